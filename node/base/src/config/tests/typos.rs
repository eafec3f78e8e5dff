//! Slips that would leave the registry open, the sentence about permissions, the limits of a file, and the examples of the manual.

use crate::config::{ConfigErrors, Loaded, from_yaml, key};
use std::path::{Path, PathBuf};

const BASE: &str = "storage:\n  filesystem: {rootdirectory: data}\n  delete: {enabled: true}\nhttp:\n  addr: :5000\n";
const AUTH: &str = "auth:\n  htpasswd:\n    realm: registry\n    path: users\n";
const RULE: &str = "- {repositories: [team/**], users: [ann], rights: [push]}\n";

fn load(text: &str) -> Result<Loaded, ConfigErrors> {
    from_yaml(&format!("{BASE}{}", text.replace("AUTH\n", AUTH).replace("RULE\n", RULE)), [])
}

fn warnings(loaded: &Loaded) -> Vec<String> {
    loaded.notices.iter().filter(|notice| notice.is_warning).map(ToString::to_string).collect()
}

#[test]
fn a_near_miss_of_access_stops_the_start() {
    let mut texts = ["Access", "acess", "acecss", "ACCESS", "\u{a0}access", "acl", "access_rules"]
        .map(|name| format!("AUTH\n{name}:\n  rules:\n    RULE\n"))
        .to_vec();
    let others = [
        "  access:\n    rules:\n      RULE\nAUTH\n",
        "AUTH\n  access:\n    rules:\n      RULE\n",
        "AUTH\n    access:\n      rules:\n        RULE\n",
        "AUTH\nredis:\n  access:\n    rules:\n      RULE\n",
        "AUTH\nlog:\n  fields:\n    access:\n      rules:\n        RULE\n",
        "AUTH\naccess:\nrules:\n  RULE\n",
        "AUTH\naccess:\nrules:\n",
        "AUTH\naccess:\n  Rules:\n    RULE\n",
        "AUTH\naccess:\n  RULE\n",
        "AUTH\naccess:\n\u{a0}\u{a0}rules:\n  RULE\n",
        "AUTH\naccess.rules:\n  RULE\n",
        "AUTH\nAccess:\n",
        "AUTH\nAccess: |\n  rules: []\n",
        "AUTH\nacl: {rules: []}\n",
        "  accessControl: {repositories: {}}\nAUTH\n",
    ];
    texts.extend(others.map(str::to_owned));
    for text in texts {
        assert!(load(&text).is_err(), "{text}");
    }
    let variable = ("REGISTRY_ACESS_RULES".to_owned(), "[]".to_owned());
    assert!(from_yaml(BASE, [variable]).is_err());
}

#[test]
fn a_near_miss_of_workloads_stops_the_start_of_an_open_registry() {
    let source = "{name: ci, issuer: 'https://ci.example', audience: r, claims: {a: b}}";
    for text in [
        "workloads: [S]",
        "auth:\nworkloads:\n- S",
        "Auth:\n  workloads: [S]",
        "  auth: {workloads: [S]}",
        "ci: S",
        "auht: {workloads: [S]}",
    ] {
        assert!(load(&text.replace('S', source)).is_err(), "{text}");
    }
    assert!(warnings(&load(&format!("AUTH\nworkloads: [{source}]")).unwrap())[0].contains("its jobs cannot log in"));
    assert!(load(&format!("auth: {{workloads: [{source}]}}")).unwrap().notices.is_empty());
}

#[test]
fn the_variable_of_podman_is_no_setting() {
    let loaded =
        from_yaml(&format!("{BASE}{AUTH}"), [("REGISTRY_AUTH_FILE".to_owned(), "auth.json".to_owned())]).unwrap();
    assert!(loaded.config.htpasswd.is_some() && warnings(&loaded)[0].contains("podman"));
}

#[test]
fn rules_without_a_rule_deny() {
    for text in ["rules:\n#   RULE\n", "rules: []\n", "rules: ~\n"] {
        let loaded = load(&format!("AUTH\naccess:\n  {text}")).unwrap();
        assert_eq!((warnings(&loaded).len(), loaded.config.access.rules), (0, Some(Vec::new())), "{text}");
    }
}

#[test]
fn a_near_miss_of_auth_or_tls_stops_the_start() {
    const FILES: &str = "{certificate: a, key: b}";
    for (text, expected) in [
        ("Auth:\n  htpasswd: {path: users}\n".to_owned(), "no password"),
        ("  auth:\n    htpasswd: {path: users}\n".to_owned(), "no password"),
        ("auth:\nhtpasswd:\n  path: users\n".to_owned(), "no password"),
        ("auth:\n\u{a0}\u{a0}htpasswd:\n\u{a0}\u{a0}\u{a0}\u{a0}path: users\n".to_owned(), "no password"),
        ("auth.htpasswd.path: users\n".to_owned(), "no password"),
        ("login: {token: {realm: r}}\n".to_owned(), "no password"),
        ("Auth: htpasswd\n".to_owned(), "no password"),
        ("  tls: {certFile: a, keyFile: b}\n".to_owned(), "not be encrypted"),
        ("  tlscertificate: a\n".to_owned(), "not be encrypted"),
        ("  tls: {certificate: a, key: b, ca: c}\n".to_owned(), "protect nothing"),
        (format!("  TLS: {FILES}\n"), "not be encrypted"),
        (format!("  tsl: {FILES}\n"), "not be encrypted"),
        (format!("tls: {FILES}\n"), "not be encrypted"),
        (format!("HTTP: {{tls: {FILES}}}\n"), "not be encrypted"),
        ("  tls:\n  certificate: a\n  key: b\n".to_owned(), "not be encrypted"),
        ("  tls: {certificate: a, key: b, clientCAs: [c]}\n".to_owned(), "protect nothing"),
    ] {
        let mistakes = load(&text).err().unwrap_or_else(|| panic!("{text}")).to_string();
        assert!(mistakes.contains(expected), "{text}: {mistakes}");
    }
}

#[test]
fn a_section_that_protects_nothing_gets_a_warning() {
    for (text, expected) in [
        ("auth: {}\n", "no password"),
        ("  tls: {certificate: a, key: b, clientcas: []}\n", "no certificate"),
        ("---\nAUTH\n", "first document"),
        ("AUTH\naccess:\n#  rules:\n", "full access"),
    ] {
        let warnings = warnings(&load(text).unwrap());
        assert!(warnings.iter().any(|warning| warning.contains(expected)), "{text}: {warnings:?}");
    }
}

#[test]
fn other_keys_get_no_warning() {
    for text in [
        "log: {accesslog: {disabled: true}, fields: {access: internal}}\n",
        "redis: {addr: 'a:1', tls: {certificate: a, key: b}}\n",
        "  headers: {Access-Control-Allow-Origin: ['*'], Auth: [a], Access: [b]}\n",
        "  debug: {tls: {enabled: false, certificate: a}}\n",
        "log: {access: {disabled: true}, fields: {certificate: a}}\n",
        "aws: {access: {key: {id: a}}}\nssl: {enabled: false}\noauth: {client: a}\n",
        "AUTH\nshared: &rules\n  RULE\naccess: {rules: *rules}\n",
    ] {
        assert_eq!(warnings(&load(text).unwrap()), [""; 0], "{text}");
    }
}

#[test]
fn a_near_miss_of_another_section_gets_a_warning() {
    for (text, section) in [
        ("bakup: {sync: true}\n", "`backup`"),
        ("audti: {enabled: true}\n", "`audit`"),
        ("Notifications: {endpoints: []}\n", "`notifications`"),
        ("  gc: {grace: 96h}\n", "`gc`"),
    ] {
        let warnings = warnings(&load(text).unwrap());
        assert!(warnings.len() == 1 && warnings[0].contains(section), "{text}: {warnings:?}");
    }
    for text in ["x-backup: &b {sync: true}\nbackup: *b\n", "app: {name: a}\n", "backups: none\n", "owner: {team: a}\n"]
    {
        assert_eq!(warnings(&load(text).unwrap()), [""; 0], "{text}");
    }
}

#[test]
fn one_sentence_says_who_may_do_what() {
    let sentence = |text: &str| load(text).unwrap().config.permissions().replace("; connections are not encrypted", "");
    assert_eq!(sentence(""), "everybody may pull, push and delete in all repositories, without a password");
    assert_eq!(sentence("AUTH\n"), "every user in users may pull, push and delete in all repositories");
    assert!(
        sentence("proxy: {remoteurl: 'https://a.example'}\n").ends_with("; images of upstreams can only be pulled")
    );
    let rules = "AUTH\naccess:\n  rules:\n  RULE\n  - {repositories: [a, b, c, d, e], users: [$all], rights: [pull]}\n  \
                 - {repositories: ['**'], users: [$authenticated], rights: [push]}\n";
    assert_eq!(
        sentence(rules),
        "anonymous clients may pull in a, b, c and 2 more; every user in users may pull in all repositories, push in all \
         repositories; 1 user has rules by name; everything else is denied"
    );
}

#[test]
fn a_text_beyond_the_limits_is_refused() {
    let doubled: String = (1..60).map(|level| format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1)).collect();
    for (text, expected) in [
        (format!("a: &a {}\nb: [{}*a]\n", "x".repeat(100_000), "*a,".repeat(30_000)), "too many values"),
        (format!("a: &a [{}]\nb: [{}*a]\n", "1,".repeat(10_000), "*a,".repeat(10_000)), "too many values"),
        (format!("a: &a [{}*a]\n", "1,".repeat(200_000)), "too many values"),
        (format!("? {}\n: [{}]\n", "k".repeat(1_000_000), "1,".repeat(100_000)), "a key is longer"),
        (format!("z: it 'is\na: {}\n", "[".repeat(100_000)), "nested more than 64"),
        (format!("a0: &a0 x\n{doubled}"), "limit"),
        (format!("a: {}{}\n", "[".repeat(100_000), "]".repeat(100_000)), "nested more than 64"),
        (format!("a: {}\n", "{a: ".repeat(100_000)), "nested more than 64"),
        (format!("a: {}\n", "[']',".repeat(100_000)), "nested more than 64"),
        (format!("a:\n{}x\n", "- ".repeat(100_000)), "nested more than 64"),
    ] {
        let problem = load(&text).err().unwrap().0.remove(0).problem;
        assert!(problem.contains(expected), "{}: {problem}", &text[..20]);
    }
}

#[test]
fn an_unknown_key_in_a_section_of_ours_is_a_mistake_or_in_blobcache_a_warning() {
    for section in crate::config::load::our_sections() {
        match from_yaml(&format!("{{storage: filesystem, {section}: {{dsik: off}}}}"), []) {
            Ok(loaded) => assert!(section == "blobcache" && loaded.notices[0].is_warning, "{section}"),
            Err(mistakes) => assert!(section != "blobcache" && mistakes.to_string().contains("dsik"), "{mistakes}"),
        }
    }
}

fn pages(dir: &Path) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] }).collect()
}

/// An example may leave out the storage and the users. A block without any of our sections is for another program.
#[test]
fn every_configuration_of_the_manual_is_valid() {
    let (root, mut count) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), 0);
    for page in pages(&root.join("docs")).into_iter().chain([root.join("README.md")]) {
        let text = String::from_utf8_lossy(&std::fs::read(&page).unwrap()).into_owned();
        for block in text.split("```yaml").skip(1).map(|rest| rest.split_once("```").unwrap().0) {
            let value: serde_json::Value =
                serde_yaml_ng::from_str(block).unwrap_or_else(|error| panic!("{page:?}: {error}"));
            if !value.as_object().is_some_and(|map| map.keys().any(|name| key::is_section(name))) {
                continue;
            }
            let mut variables = Vec::new();
            if value.get("storage").is_none() && value.get("stateless").is_none() {
                variables.push(("REGISTRY_STORAGE", "filesystem"));
            }
            if value.get("access").is_some() && value.get("auth").is_none() {
                variables.extend([("REGISTRY_AUTH_HTPASSWD_PATH", "users"), ("REGISTRY_AUTH_HTPASSWD_REALM", "r")]);
            }
            let loaded = from_yaml(block, variables.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())));
            let notices = loaded.unwrap_or_else(|mistakes| panic!("{page:?}: {mistakes}\n{block}")).notices;
            assert!(notices.is_empty(), "{page:?}: {notices:?}");
            count += 1;
        }
    }
    assert!(count >= 10, "{count}");
}

#[test]
fn a_mistake_in_a_rule_of_replication_stops_the_start() {
    let load = |rule: &str| {
        crate::config::from_yaml(&format!("{{storage: filesystem, replication: {{rules: [{{name: a, {rule}}}]}}}}"), [])
    };
    let to = |more: &str| format!("to: 'https://West.test/a/b/', repositories: '**', {more}");
    let config = load(&to("rate: 1MiB/s")).unwrap().config;
    let rule = &config.replication[0];
    assert_eq!(
        (rule.remote.url.as_str(), rule.prefix.as_str(), rule.rate),
        ("https://west.test", "a/b/", Some(1 << 20))
    );
    assert!(config.events.enabled && rule.interval.is_none() && rule.overwrite && !rule.deletes);
    for (rule, expected) in [
        ("to: west.test, repositories: a".to_owned(), "must be a URL"),
        ("to: 'https://west.test/v2', repositories: a".to_owned(), "without `/v2`"),
        ("to: 'https://west.test'".to_owned(), "`repositories` is missing"),
        ("to: 'https://west.test', repositories: a, untagged: true".to_owned(), "`untagged` needs `from`"),
        ("from: 'https://west.test', repositories: a, useragent: ''".to_owned(), "`useragent` must be one line"),
        (to("from: 'https://b.test'"), "either"),
        (to("newest: 3"), "need `from`"),
        (to("newest: 0"), "from 1 on"),
        (to("platforms: [amd64]"), "like linux/amd64"),
        (to("failover: true, tags: ['v*']"), "a whole copy"),
        (to("failover: true, access: true"), "without a path"),
        (to("delete: true"), "unknown key `delete`"),
        (to("tags: []"), "`tags` must be"),
        (to("tags: [1.10]"), "in quotes"),
        (to("interval: 10"), "a duration"),
        (to("rate: 1"), "from `64KiB` on"),
        (to("overwrite: never"), "true or false"),
        (to("}, {name: a, ") + &to(""), "another rule has this name"),
    ] {
        let said = load(&rule).err().map(|mistakes| mistakes.to_string()).unwrap_or_default();
        assert!(said.contains(expected), "{rule}: {said}");
    }
}

#[test]
fn sizes_have_fractions_and_the_units_of_kubernetes() {
    for (text, bytes) in [("1.5TB", 1_500_000_000_000), ("500Gi", 500 << 30), ("1.5 GiB", 3 << 29), ("0.05kB", 50)] {
        assert_eq!(crate::config::size(text), Some(bytes), "{text}");
    }
    for wrong in [".GB", "1.2.3GB", "1,5GB", "500Gb", "99999999TiB"] {
        assert_eq!(crate::config::size(wrong), None, "{wrong}");
    }
}
