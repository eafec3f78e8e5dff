//! The manual as a whole: its links, its policies, the error messages that it quotes, and the way to production.

mod production;
mod rotation;

use flotilla_tests::{cluster::Cluster, sigstore::Sigstore};
use rcgen::KeyPair;
use regex_lite::Regex;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Messages in `troubleshooting.md` that come from docker. `production` makes it print them.
const OF_DOCKER: [&str; 2] = ["server gave HTTP response to HTTPS client", "certificate signed by unknown authority"];
/// The same for skopeo and podman, which share their code.
const OF_SKOPEO: [&str; 1] = ["invalid username/password"];

/// The files with this extension below a folder of the repository.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(Path::new(ROOT).join(folder)).unwrap().map(|entry| entry.unwrap().path());
    let all = all.flat_map(|path| if path.is_dir() { files(&path, extension) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|own| own == extension)).collect()
}

fn pages() -> Vec<PathBuf> {
    let elsewhere = [
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "benches/README.md",
        "node/README.md",
        "node/metadata/README.md",
        "tests/README.md",
        "tests/fuzz/README.md",
        "tests/spec-coverage.md",
    ];
    files(Path::new("docs"), "md").into_iter().chain(elsewhere.map(|name| Path::new(ROOT).join(name))).collect()
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

/// A symbolic link counts as a file of the folder that contains it, wherever it points.
fn is_in_manual(path: &Path) -> bool {
    let resolved = if path.is_symlink() { path.parent().unwrap() } else { path };
    resolved.canonicalize().unwrap().starts_with(Path::new(ROOT).join("docs").canonicalize().unwrap())
}

/// The text of a page without its blocks of code.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}

/// The anchors that GitHub makes of the headings of a page, and those that it keeps for earlier headings.
fn anchors(page: &Path) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
    };
    let text = prose(page);
    let kept = text.lines().filter_map(|line| line.strip_prefix("<a id=\"")?.strip_suffix("\"></a>"));
    text.lines().filter(|line| line.starts_with('#')).map(anchor).chain(kept.map(str::to_owned)).collect()
}

#[test]
fn every_link_resolves_and_the_contents_name_every_page() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = prose(&page);
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.starts_with("https://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name("").join(file) };
            let is_resolved = target.exists() && (anchor.is_empty() || anchors(&target).contains(anchor));
            // The web UI and mdBook have only the files in `docs`.
            let leaves_manual = is_resolved && is_in_manual(&page) && !is_in_manual(&target);
            if !is_resolved || leaves_manual {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");

    let contents = read("docs/SUMMARY.md");
    for page in files(Path::new("docs"), "md") {
        let name = page.strip_prefix(Path::new(ROOT).join("docs")).unwrap().display().to_string();
        assert!(contents.contains(&format!("({name})")) || name == "SUMMARY.md" || name.starts_with("adr/"), "{name}");
    }
}

#[test]
fn the_references_of_messages_and_alerts_resolve() {
    let sources = ["node", "client/src", "proto/src"].iter().flat_map(|folder| files(Path::new(folder), "rs"));
    let sources = sources.filter(|path| !path.ends_with("manual/links.rs"));
    let texts = sources.chain(files(Path::new("deploy"), "yml")).map(read);
    let released = read("tests/golden/manual-references.txt");

    let reference = Regex::new(r"(docs/[\w/-]+\.md)(?:#([\w-]+))?").unwrap();
    for text in texts.chain([released]) {
        for found in reference.captures_iter(&text) {
            let page = Path::new(ROOT).join(&found[1]);
            let has_anchor = || found.get(2).is_none_or(|anchor| anchors(&page).contains(anchor.as_str()));
            assert!(page.exists() && has_anchor(), "{}", &found[0]);
        }
    }
}

#[test]
fn every_message_in_troubleshooting_is_in_the_source() {
    let sources = ["node", "proto/src"].iter().flat_map(|folder| files(Path::new(folder), "rs"));
    let is_test = |path: &Path| path.strip_prefix(ROOT).unwrap().with_extension("").iter().any(|part| part == "tests");
    let sources = sources.filter(|path| !is_test(path));
    let texts = sources.map(|path| read(path).split("#[cfg(test)]\nmod tests").next().unwrap().to_owned());
    let code: Vec<String> = texts.collect();
    let code: Vec<&str> =
        code.iter().flat_map(|text| text.lines()).filter(|line| !line.trim().starts_with("//")).collect();
    let page = read("docs/troubleshooting.md");
    let messages: Vec<&str> =
        page.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once("` |")?.0)).collect();
    let is_in_source = |message: &str| code.iter().any(|line| message.split('…').all(|part| line.contains(part)));
    let foreign: Vec<&str> = messages.iter().copied().filter(|message| !is_in_source(message)).collect();
    assert!(messages.len() > 20);
    assert_eq!(foreign, [OF_DOCKER.as_slice(), &OF_SKOPEO].concat());
}

#[test]
fn the_files_of_each_feature_exist() {
    let page = read("node/README.md");
    let table = page.split("\n## ").find(|section| section.starts_with("Where each feature is")).unwrap();
    let rows: Vec<&str> = table.lines().filter(|line| line.starts_with("| ")).skip(1).collect();
    assert!(rows.len() > 10);
    for row in rows {
        let folders = ["node", "node/src", "node/metadata/src/state", "tests/it"];
        for (cell, folder) in row.split('|').skip(2).zip(folders) {
            for name in cell.split('`').skip(1).step_by(2) {
                let path = Path::new(ROOT).join(folder).join(name);
                assert!(path.is_dir() || path.with_extension("rs").is_file(), "{folder}/{name}");
            }
        }
    }
}

/// An example may show single keys, and leave out the text of a digest, a key or a trusted root.
#[tokio::test]
async fn every_policy_of_the_manual_is_accepted() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let file = cluster.dir().join("policy.json");
    let keys = ["rules", "retention", "trust", "blocked", "rates", "admins", "robots"];
    let mut count = 0;
    for page in pages() {
        for block in read(&page).split("```yaml").skip(1).map(|rest| rest.split_once("```").unwrap().0) {
            let block = block.replace("sha256:…", &format!("sha256:{}", "a".repeat(64)));
            let mut policy: Value = serde_yaml_ng::from_str(&block).unwrap();
            if policy.get("webhooks").is_some() {
                let directory = cluster.dir().join("config");
                fs::create_dir_all(directory.join("teams")).unwrap();
                fs::write(directory.join("policy.yml"), "rules: []").unwrap();
                fs::write(directory.join("teams/pay.yml"), &block).unwrap();
                let mut check = std::process::Command::new(&cluster.nodes[0].program);
                check.args(["config", "check"]).arg(directory);
                let answer = flotilla_tests::process::output(&mut check, Duration::from_secs(60)).await.unwrap();
                assert!(answer.status.success(), "{}: {}", page.display(), String::from_utf8_lossy(&answer.stderr));
                continue;
            }
            if keys.iter().all(|key| policy.get(key).is_none()) {
                continue;
            }
            if policy.get("rules").is_none() {
                policy["rules"] = json!([{"repositories": ["**"], "users": ["ann"], "rights": ["pull"]}]);
            }
            if let Some(key) = policy.pointer_mut("/keys/release") {
                *key = KeyPair::generate().unwrap().public_key_pem().into();
            }
            if let Some(root) = policy.pointer_mut("/roots/sigstore") {
                *root = Sigstore::generate().unwrap().trusted_root().to_string().into();
            }
            fs::write(&file, policy.to_string()).unwrap();
            let plan = ["policy", "plan", file.to_str().unwrap()];
            let answer = cluster.nodes[0].operate(&plan, Duration::from_secs(60)).await.unwrap();
            assert!(answer.status.success(), "{}: {}", page.display(), String::from_utf8_lossy(&answer.stderr));
            count += 1;
        }
    }
    assert!(count >= 15, "{count}");
}
