//! The entry point of the image. It takes the same arguments as that of registry:2. If it runs as root, it gives the folders of the
//! registry to the user `flotilla`, and starts the registry as this user. Otherwise, or if root may not do that, the registry runs
//! as the current user.

use super::{
    env,
    folders::Folders,
    rights::{Rights, USER},
};
use crate::cli::commands;
use flotilla_base::config;
use std::{ffi::OsString, os::unix::process::CommandExt as _, path::Path, process::Command};

/// Replaces this process by the one that `arguments` mean. `commands` are those of this program. Returns only after a failure.
pub(crate) fn enter(arguments: Vec<OsString>, commands: &[&str]) -> anyhow::Error {
    let words = complete(arguments, commands);
    let is_registry = Path::new(&words[0]).file_name().is_some_and(|name| name == "registry" || name == "flotilla");
    let serves = is_registry && words.get(1).is_some_and(|word| word == "serve");
    let rights = if serves { prepare(words.get(2).map(Path::new)) } else { Rights::Unchanged };
    let error = rights.assume().err().unwrap_or_else(|| Command::new(&words[0]).args(&words[1..]).exec());
    anyhow::Error::new(error).context(format!("cannot run {}", words[0].display()))
}

/// The whole command line, with at least one word.
fn complete(arguments: Vec<OsString>, commands: &[&str]) -> Vec<OsString> {
    let first = arguments.first().map(|word| word.to_string_lossy()).unwrap_or_default();
    let front: &[&str] = if first.is_empty() || first.ends_with(".yml") || first.ends_with(".yaml") {
        &["registry", "serve"]
    } else if first.starts_with('-') || first == "help" || commands.contains(&&*first) {
        &["registry"]
    } else {
        &[]
    };
    front.iter().map(OsString::from).chain(arguments).collect()
}

/// Prepares the folders, and returns the least rights that suffice.
fn prepare(file: Option<&Path>) -> Rights {
    // The registry itself refuses mistakes, and data of registry:2 that it is not to adopt. Nothing is changed then.
    let Ok(loaded) = config::load(file, env()) else { return Rights::Unchanged };
    let folders = Folders::of(&loaded.config);
    if folders.is_foreign() && !loaded.config.adopt {
        return Rights::Unchanged;
    }
    let (known, mut user, mut rights) = (errors(file), rustix::process::geteuid().as_raw(), Rights::Unchanged);
    if user == 0 && Rights::User.with(|| ()).is_some() {
        (user, rights) = (USER, Rights::User);
        folders.take_over();
    }
    let problems = |rights: Rights| {
        let found = rights.with(|| {
            let folder = folders.unwritable().map(|folder| format!("cannot write to {}", folder.display()));
            let tree =
                folders.unlinkable().map(|tree| format!("cannot make hard links to the files in {}", tree.display()));
            // Files that only root can read cause further errors.
            folder
                .into_iter()
                .chain(tree)
                .chain(errors(file).into_iter().filter(|error| !known.contains(error)))
                .collect()
        });
        found.unwrap_or_else(|| vec!["cannot change the user".to_owned()])
    };
    let found: Vec<String> = problems(rights);
    found.iter().for_each(|problem| eprintln!("entrypoint: {problem}"));
    if found.is_empty() {
        rights
    } else if rights == Rights::User && problems(Rights::Overriding).is_empty() {
        eprintln!(
            "entrypoint: user {user} runs the registry with the capability DAC_OVERRIDE because of this; `chown {user}` avoids it"
        );
        Rights::Overriding
    } else {
        eprintln!(
            "entrypoint: user {user} runs the registry: on the host, run `chown -R {user}` on what is mounted there"
        );
        rights
    }
}

/// Errors of the configuration and its files, as this thread sees them.
fn errors(file: Option<&Path>) -> Vec<String> {
    commands::check(file, env()).map_or_else(|mistakes| vec![mistakes.to_string()], |checked| checked.errors)
}

#[cfg(test)]
mod tests {
    #[test]
    fn arguments_mean_what_they_mean_for_registry_2() {
        for (given, meant) in [
            ("", "registry serve"),
            ("/etc/a.yaml", "registry serve /etc/a.yaml"),
            ("serve a.yml", "registry serve a.yml"),
            ("--version", "registry --version"),
            ("flotillactl status", "flotillactl status"),
        ] {
            let words = super::complete(given.split_whitespace().map(Into::into).collect(), &["serve"]);
            assert_eq!(words.join(" ".as_ref()), meant);
        }
    }
}
