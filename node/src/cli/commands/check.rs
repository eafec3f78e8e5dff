//! `flotilla config check`.

use crate::{
    auth::{Htpasswd, Sso, Workloads, token::External},
    http::connection::tls,
    proxy, stateless,
};
use flotilla_base::config::{self, Config, ConfigErrors, Upstream, address};
use flotilla_blobstore as blobstore;
use flotilla_client::{
    text::{self, visible},
    words::count,
};
use flotilla_raft as raft;
use std::{
    fmt::Write as _,
    fs::{self, File},
    io,
    path::Path,
};

/// Result of the check.
pub(crate) struct Checked {
    /// Configuration that a node would use, with notices, warnings and errors as comments.
    pub page: String,
    /// The files and ports because of which a node would not start.
    pub errors: Vec<String>,
}

/// Prints the configuration that a node would use, and checks the files that it names.
///
/// # Errors
/// All mistakes in the configuration.
pub(crate) fn check(
    file: Option<&Path>,
    env: impl IntoIterator<Item = (String, String)>,
) -> Result<Checked, ConfigErrors> {
    let inspected = config::inspect(file, env)?;
    let mut page = inspected.to_string();
    let unreadable: Vec<_> =
        inspected.files().into_iter().filter_map(|(key, path)| Some((key, path, readable(path).err()?))).collect();
    let mut errors: Vec<String> =
        unreadable.iter().map(|(key, path, error)| format!("{key}: cannot read {path:?}: {error}")).collect();
    errors.extend(collisions(&inspected.loaded.config));
    let mut warnings = Vec::new();
    for (section, result) in contents(&inspected.loaded.config) {
        match result {
            // This was already reported.
            _ if unreadable.iter().any(|(key, ..)| key.starts_with(section)) => {}
            Ok(flaws) => warnings.extend(flaws.iter().map(|flaw| format!("{section}: {flaw}"))),
            Err(error) => errors.push(format!("{section}: {error:#}")),
        }
    }
    for (kind, text) in warnings.iter().map(|text| ("warning", text)).chain(errors.iter().map(|text| ("error", text))) {
        // Writing to a string cannot fail.
        let _ = writeln!(page, "# {kind}: {}", visible(text));
    }
    Ok(Checked { page, errors })
}

/// The last line of the check, for the comments that its `page` has.
pub(crate) fn verdict(page: &str) -> String {
    let lines_of = |kind: &str| page.lines().filter(|line| line.starts_with(kind)).count() as u64;
    match (lines_of("# error: "), lines_of("# warning: ")) {
        (0, 0) => "# The configuration is valid.\n".to_owned(),
        (0, warnings) => format!("# The configuration is valid, with {} above.\n", count(warnings, "warning")),
        (errors, _) => format!("# A node would not start: correct the {} above.\n", count(errors, "error")),
    }
}

/// An error for each two keys with one port.
fn collisions(config: &Config) -> Vec<String> {
    let mut listeners = vec![("http.addr", &config.http.addr)];
    listeners.extend(config.http.debug_addr.iter().map(|address| ("http.debug.addr", address)));
    listeners.extend(config.cluster.iter().map(|cluster| ("cluster.addr", &cluster.addr)));
    let mut errors = Vec::new();
    for (number, (key, one)) in listeners.iter().enumerate() {
        for (earlier, other) in listeners[..number].iter().filter(|(_, other)| address::collide(one, other)) {
            errors.push(format!("{key} ({one}) has the same port as {earlier} ({other}): change one of them"));
        }
    }
    errors
}

fn readable(path: &Path) -> io::Result<()> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    File::open(path).map(drop)
}

/// Opens the certificates, keys and passwords of each section as a node does. Returns their flaws.
fn contents(config: &Config) -> [(&'static str, anyhow::Result<Vec<String>>); 12] {
    let cluster =
        config.cluster.as_ref().and_then(|cluster| Some(raft::check_tls(cluster.tls.as_ref()?, &cluster.advertise)));
    let users = config.htpasswd.as_ref().map(|htpasswd| {
        let users = Htpasswd::open(&htpasswd.path, 1)?;
        Ok(Vec::from_iter(config.access.unknown_users(|user| config.local_users.enabled || users.had(user))))
    });
    let tokens = config.token.as_ref().map(|token| External::open(token).map(|_| Vec::new()));
    let second_store = config.second_store.iter().try_for_each(|second| blobstore::check_driver(&second.driver));
    let endpoints = || config.proxy.iter().flat_map(|proxy| &proxy.upstreams).flat_map(Upstream::endpoints);
    let mut password_files = endpoints().filter_map(Upstream::password_file).filter(|path| path.is_file());
    let passwords = password_files.try_for_each(|path| text::read(path, text::FILE_BYTES_MAX).map(drop));
    let check_ca = |remote: &Upstream| match remote.ca_file() {
        Some(path) if path.is_file() => proxy::read_ca_file(path).map(drop),
        _ => Ok(()),
    };
    let upstream_cas = endpoints().try_for_each(check_ca);
    let rule_cas = config.replication.iter().try_for_each(|rule| check_ca(&rule.remote));
    [
        ("storage", blobstore::check(&config.storage).map(|()| Vec::new()).map_err(Into::into)),
        ("backup.store", second_store.map(|()| Vec::new()).map_err(Into::into)),
        ("proxy.passwordfile", passwords.map(|()| Vec::new()).map_err(Into::into)),
        ("proxy.upstreams", upstream_cas.map(|()| Vec::new())),
        ("replication.rules", rule_cas.map(|()| Vec::new())),
        ("http.tls", config.http.tls.as_ref().map_or_else(|| Ok(Vec::new()), tls::check)),
        ("cluster.tls", cluster.transpose().map(Option::unwrap_or_default)),
        ("stateless.ca", config.stateless.as_ref().map(stateless::client_of).transpose().map(|_| Vec::new())),
        ("auth.htpasswd", users.transpose().map(Option::unwrap_or_default)),
        ("auth", Sso::open(config).map(|_| Vec::new())),
        ("auth.workloads", Workloads::open(&config.workloads).map(|_| Vec::new())),
        ("auth.token", tokens.transpose().map(Option::unwrap_or_default)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_that_a_start_would_stumble_over_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("config.yml");
        let checked = |text: &str| {
            fs::write(&config, text.replace("DIR", &dir.path().display().to_string())).unwrap();
            let checked = check(Some(&config), [("REGISTRY_STORAGE".to_owned(), "filesystem".to_owned())]).unwrap();
            let lines = checked.page.lines().filter(|line| line.starts_with("# error: ")).map(str::to_owned);
            (checked.errors.is_empty(), lines.collect::<Vec<_>>())
        };
        let [one, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(vec!["x".to_owned()]).unwrap());
        for (name, text) in [
            ("users", String::new()),
            ("one.crt", one.cert.pem()),
            ("one.key", one.signing_key.serialize_pem()),
            ("other.key", other.signing_key.serialize_pem()),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let tls = "http: {tls: {certificate: DIR/one.crt, key: DIR/KEY}}\nauth: {htpasswd: {path: DIR/users}}\n";
        assert_eq!(checked(&tls.replace("KEY", "one.key")), (true, Vec::new()));
        for (text, expected) in [
            (tls.replace("KEY", "other.key"), "do not match"),
            (tls.replace("KEY", "none"), "http.tls.key: cannot read"),
            ("http: {tls: {certificate: DIR, key: DIR/one.key}}".to_owned(), "not a file"),
            ("http: {addr: ':5000', debug: {addr: 'localhost:5000'}}".to_owned(), "the same port as http.addr"),
            ("cluster: {addr: '127.0.0.1:5000'}".to_owned(), "the same port as http.addr"),
            ("auth: {htpasswd: {path: DIR/none}}".to_owned(), "auth.htpasswd.path"),
            (
                "auth: {token: {realm: 'https://a/', service: s, issuer: i, jwks: DIR/one.crt}}".to_owned(),
                "auth.token: ",
            ),
            (
                "cluster: {tls: {certificate: DIR/one.crt, key: DIR/other.key, ca: DIR/one.crt}}".to_owned(),
                "cluster.tls: ",
            ),
        ] {
            let (starts, lines) = checked(&text);
            assert!(!starts && lines.len() == 1 && lines[0].contains(expected), "{expected}: {lines:?}");
        }
        let rules = "access: {rules: [{repositories: [a], users: [Ann, '*'], rights: [pull]}]}";
        assert!(checked(&(tls.replace("KEY", "one.key") + rules)).0);
        let page = check(Some(&config), [("REGISTRY_STORAGE".to_owned(), "filesystem".to_owned())]).unwrap().page;
        assert!(page.contains(r#"not in the password file: "*", "Ann""#) && page.contains("# access: "), "{page}");
        fs::remove_file(&config).unwrap();
        assert_eq!(check(Some(&config), []).err().unwrap().0[0].key, "configuration file");
    }
}
