//! Checks that no import runs against the order in `node/README.md`. Tests may import everything.

use regex_lite::Regex;
use std::{
    fs,
    iter::Peekable,
    path::{Path, PathBuf},
};

const PAGE: &str = include_str!("../README.md");

/// The crates with an order, their sources, and a number of files that each certainly has.
const CRATES: [(&str, &str, usize); 4] =
    [("node", "src", 200), ("base", "base/src", 50), ("blobstore", "blobstore/src", 50), ("raft", "raft/src", 50)];

/// The modules of a crate, from the lowest to the highest.
fn order(name: &str) -> Vec<&'static str> {
    let (_, rest) = PAGE.split_once(&format!("```\n{name}:\n")).expect("the page has this order");
    rest.split_once("```").unwrap().0.split_whitespace().collect()
}

/// The position of the innermost part that contains `path`. A part may be a submodule, like `storage::marker`, or `*` for all that
/// is not listed. The workers of all features have the position of `workers`.
fn position(parts: &[&str], path: &[&str]) -> Option<usize> {
    let is_worker = matches!(path, ["auth" | "registry" | "retention", "worker" | "workers", ..]);
    let path = if is_worker { &["workers"] } else { path };
    let contains = |part: &str| part == "*" || path.starts_with(&Vec::from_iter(part.split("::")));
    let containing = parts.iter().enumerate().filter(|(_, part)| contains(part));
    containing.max_by_key(|(_, part)| part.len()).map(|(position, _)| position)
}

/// All paths into this crate in the source of the module `me`, from the root of the crate.
fn paths<'a>(source: &'a str, me: &[&'a str]) -> Vec<Vec<&'a str>> {
    let token = Regex::new(r#"//.*|"(?:\\(?s:.)|[^"\\])*"|'"'|pub\([^)]*\)|::|\w+|\S"#).unwrap();
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut tokens = token.find_iter(code).map(|token| token.as_str()).peekable();
    let mut found = Vec::new();
    while let Some(token) = tokens.next() {
        let start = match token {
            "crate" => Vec::new(),
            "super" => me[..me.len() - 1].to_vec(),
            _ => continue,
        };
        if tokens.next_if_eq(&"::").is_some() {
            follow(&mut tokens, start, &mut found);
        }
    }
    found
}

/// Reads what follows `path::`.
fn follow<'a>(
    tokens: &mut Peekable<impl Iterator<Item = &'a str>>,
    mut path: Vec<&'a str>,
    found: &mut Vec<Vec<&'a str>>,
) {
    match tokens.next().unwrap() {
        "{" => {
            while tokens.next_if_eq(&"}").is_none() {
                follow(tokens, path.clone(), found);
                // Also `as name`.
                while tokens.next_if(|token| *token != "}").is_some_and(|token| token != ",") {}
            }
            return;
        }
        "super" => _ = path.pop(),
        name => path.push(name),
    }
    match tokens.next_if_eq(&"::") {
        Some(_) => follow(tokens, path, found),
        None => found.push(path),
    }
}

/// The imports of the module `me` that run against the order of its crate.
fn upward(parts: &[&str], source: &str, me: &[&str]) -> Vec<String> {
    let mut wrong = paths(source, me);
    // What the root of a crate exports has no position, and may come from any of its modules.
    wrong.retain(|path| position(parts, path).zip(position(parts, me)).is_none_or(|(theirs, mine)| theirs > mine));
    wrong.iter().map(|path| format!("{} imports {}", me.join("::"), path.join("::"))).collect()
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let entries = entries.filter(|path| {
        !["tests", "testing", "bin", "lib", "module_order"].iter().any(|name| path.file_stem().unwrap() == *name)
    });
    entries.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

#[test]
fn no_import_runs_upwards() {
    let mut wrong = Vec::new();
    for (name, folder, files_min) in CRATES {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
        let parts = order(name);
        let files = sources(&root);
        assert!(files.len() > files_min, "{name}");
        for file in files {
            let Some(module) = file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs") else {
                continue;
            };
            let me: Vec<&str> = module.split('/').filter(|part| *part != "mod").collect();
            let has_place = me == ["storage"] || position(&parts, &me).is_some();
            assert!(has_place, "add {module} to the order of {name} in node/README.md");
            wrong.extend(upward(&parts, &fs::read_to_string(&file).unwrap(), &me));
        }
    }
    assert!(wrong.is_empty(), "against the order in node/README.md: {wrong:#?}");
}

#[test]
fn every_way_to_write_an_import_is_seen() {
    let source = "use crate::{slot as cell, store::{self, RaftStore}, {error::Error, host::Host, Options}}; // crate::start\n\
                  pub(in crate::port) fn f() { super::super::port::accept::listen(\"crate::status\"); super::link::Link; }";
    let expected = ["store::self", "store::RaftStore", "host::Host", "Options", "port::accept::listen"];
    assert_eq!(
        upward(&order("raft"), source, &["net", "tls"]),
        expected.map(|path| format!("net::tls imports {path}"))
    );
}
