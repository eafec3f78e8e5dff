//! Checks that no import runs against the order in `node/README.md`. Tests may import everything.

use regex_lite::Regex;
use std::{
    fs,
    iter::Peekable,
    path::{Path, PathBuf},
};

const PAGE: &str = include_str!("../README.md");

/// The parts of a module, from the lowest to the highest.
fn order(module: &str) -> Vec<&'static str> {
    let (_, rest) = PAGE.split_once(&format!("```\n{module}:\n")).expect("the page has this order");
    rest.split_once("```").unwrap().0.split_whitespace().collect()
}

/// The position of the innermost part that contains `path`. A part may be a submodule, like `storage::marker`. The workers of all
/// features have the position of `workers`.
fn position(parts: &[&str], path: &[&str]) -> Option<usize> {
    let is_worker =
        matches!(path, ["audit" | "auth" | "blobcache" | "registry" | "retention", "worker" | "workers", ..]);
    let path = if is_worker { &["workers"] } else { path };
    let containing = parts.iter().enumerate().filter(|(_, part)| path.starts_with(&Vec::from_iter(part.split("::"))));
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

/// The imports of the module `me` that run against an order.
fn upward(source: &str, me: &[&str]) -> Vec<String> {
    let mut wrong = paths(source, me);
    wrong.retain(|path| {
        let (depth, parts) = if me[0] == "raft" && path[0] == "raft" { (1, order("raft")) } else { (0, order("node")) };
        let place = |path: &[&str]| position(&parts, path.get(depth..)?);
        // `raft/mod.rs` exports all parts, so they must not import from it.
        me.len() > depth && place(path).zip(place(me)).is_none_or(|(theirs, mine)| theirs > mine)
    });
    wrong.iter().map(|path| format!("{} imports {}", me.join("::"), path.join("::"))).collect()
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let entries = entries
        .filter(|path| !["tests", "bin", "lib", "imports"].iter().any(|name| path.file_stem().unwrap() == *name));
    entries.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

#[test]
fn no_import_runs_upwards() {
    let (root, mut wrong) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), Vec::new());
    let files = sources(&root);
    assert!(files.len() > 200);
    for file in files {
        let Some(name) = file.strip_prefix(&root).unwrap().to_str().unwrap().strip_suffix(".rs") else { continue };
        let me: Vec<&str> = name.split('/').filter(|part| *part != "mod").collect();
        let has_place = me == ["storage"] || position(&order("node"), &me).is_some();
        assert!(has_place, "add {name} to the order in node/README.md");
        wrong.extend(upward(&fs::read_to_string(&file).unwrap(), &me));
    }
    assert!(wrong.is_empty(), "against the order in node/README.md: {wrong:#?}");
}

#[test]
fn every_way_to_write_an_import_is_seen() {
    let source = "use crate::{clock as time, http::{self, Front}, raft::{error::Error, host::Host, Options}}; // crate::node\n\
                  pub(in crate::raft) fn f() { super::super::port::accept::listen(\"crate::dev\"); super::link::Link; }";
    let expected = ["http::self", "http::Front", "raft::host::Host", "raft::Options", "raft::port::accept::listen"];
    assert_eq!(upward(source, &["raft", "net", "tls"]), expected.map(|path| format!("raft::net::tls imports {path}")));
}
