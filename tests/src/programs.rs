//! Finds the programs that tests run: ours in the build folder, and others on the machine.

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// The server binary: `FLOTILLA_BIN`, else the release build of this workspace.
///
/// # Panics
/// If that build is missing, or older than its sources.
pub fn server() -> PathBuf {
    env::var_os("FLOTILLA_BIN").map_or_else(|| built("flotilla"), PathBuf::from)
}

/// The `flotillactl` binary, in the same folder as the server binary.
pub fn operator() -> PathBuf {
    built("flotillactl")
}

/// The server binary of a made-up next version, which supports one more feature level.
pub fn next_version() -> PathBuf {
    in_release_build("examples/next-version")
}

/// A program of this workspace: beside `FLOTILLA_BIN`, else in the release build.
///
/// # Panics
/// If that build is missing, or older than its sources.
pub fn built(name: &str) -> PathBuf {
    match env::var_os("FLOTILLA_BIN") {
        Some(server) => PathBuf::from(server).with_file_name(name),
        None => in_release_build(name),
    }
}

fn in_release_build(name: &str) -> PathBuf {
    // Each program is checked once, so that an edit does not end a long test.
    static CHECKED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    let target = env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(target).join("release").join(name);
    if !CHECKED.lock().contains(&program) {
        if let Err(error) = ensure_fresh(&program) {
            panic!("cannot test {}: {error:#}; `tests/run.sh build` builds it", program.display());
        }
        CHECKED.lock().push(program.clone());
    }
    program
}

/// Compares the time of a program with those of its sources, which cargo lists in a file beside it.
fn ensure_fresh(program: &Path) -> Result<()> {
    let built = fs::metadata(program)?.modified()?;
    let rule = fs::read_to_string(program.with_extension("d")).context("the list of its sources")?;
    let (_, sources) = rule.split_once(": ").context("the list of its sources is empty")?;
    for source in sources.replace("\\ ", "\0").split_whitespace() {
        let source = source.replace('\0', " ");
        // Files of git only give the program the name of its commit.
        if !source.contains("/.git/") {
            let changed = fs::metadata(&source).context(source.clone())?.modified()?;
            ensure!(changed <= built, "it is older than {source}");
        }
    }
    Ok(())
}

/// A program of the machine, searched in `PATH` and the folders of system programs.
///
/// # Panics
/// If it is not installed.
pub fn program(name: &str) -> PathBuf {
    let path = env::var("PATH").unwrap_or_default();
    let folders = path.split(':').chain(["/usr/sbin", "/sbin"]);
    let found = folders.map(|folder| Path::new(folder).join(name)).find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("{name} is not installed: `tests/run.sh real` installs it"))
}

/// A program or folder in the cache of `tests/run.sh`, which names it in a variable: `FLOTILLA_COSIGN` for `cosign`.
///
/// # Panics
/// If it is not installed.
pub fn tool(name: &str) -> PathBuf {
    let variable = format!("FLOTILLA_{}", name.to_uppercase().replace('-', "_"));
    let found = env::var_os(&variable).map(PathBuf::from).filter(|path| path.exists());
    found.unwrap_or_else(|| panic!("{name} is not installed ({variable}): `tests/run.sh real` installs it"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn a_program_that_is_older_than_a_source_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, seconds: u64| {
            let file = fs::File::create(dir.path().join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
        };
        let program = dir.path().join("flotilla");
        let rule = "DIR/flotilla: DIR/.git/index DIR/main.rs DIR/my\\ lib.rs\n";
        fs::write(program.with_extension("d"), rule.replace("DIR", dir.path().to_str().unwrap())).unwrap();
        write("main.rs", 1);
        write("my lib.rs", 1);
        assert!(ensure_fresh(&program).is_err(), "it was not built");
        write("flotilla", 2);
        ensure_fresh(&program).unwrap();
        write("my lib.rs", 3);
        let error = ensure_fresh(&program).unwrap_err().to_string();
        assert!(error.starts_with("it is older than") && error.ends_with("/my lib.rs"), "{error}");
    }
}
