//! Reads a list of images from a file or from standard input.

use super::reference;
use anyhow::{Context as _, ensure};
use flotilla_client::text;
use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    path::Path,
};

/// The name that means standard input.
pub(super) const STDIN: &str = "-";
/// Largest list in bytes. Unlike a report, it may repeat lines and be in UTF-16.
const BYTES_MAX: u64 = 64 << 20;
/// Number of characters of a wrong line that the error shows.
const SHOWN_MAX: usize = 200;

/// All references of the list. One wrong line fails it, because a report without that line would give up an image.
pub(super) fn images(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    if path == STDIN {
        return parse(&read_stdin().context("cannot read standard input")?);
    }
    let text = text::read(path, BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| path.display().to_string())
}

fn read_stdin() -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= BYTES_MAX, "the list is too large: the limit is {} MiB", BYTES_MAX >> 20);
    Ok(text::decode_file(&bytes)?)
}

fn parse(text: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split_once('#').map_or(line, |(before, _)| before).trim();
        if line.is_empty() {
            continue;
        }
        let image = reference::parse(line).with_context(|| {
            let shown: String = line.chars().take(SHOWN_MAX).collect();
            format!("line {}: {shown:?} is not a valid reference", index + 1)
        })?;
        images.insert(image.to_owned());
    }
    Ok(images)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_blank_lines_and_repetitions_are_dropped() {
        let images = parse("# hosts\n\n  app \t\n[::1]:5000/a/b:v1 # web\ndocker://app").unwrap();
        assert_eq!(Vec::from_iter(images), ["[::1]:5000/a/b:v1", "app"]);
    }

    #[test]
    fn a_wrong_line_fails_the_list() {
        let id = format!("sha256:{}", "a".repeat(64));
        let wrong_tag = format!("app:<none>@{id}");
        for wrong in
            ["IMAGE", "a:v1 b:v1", "75de3463cef1", &id, &wrong_tag, "a@sha256:75de", "https://a.test/b", "\"a.test/b"]
        {
            let error = parse(&format!("app\n\n{wrong}")).unwrap_err().to_string();
            assert!(error.starts_with("line 3: "), "{error}");
        }
    }
}
