//! The choice among the platforms of an index.

use super::Digest;
use serde_json::Value;
use std::{collections::BTreeSet, fmt, str::FromStr};

/// Annotation with which BuildKit names the image of an attestation.
const ATTESTS: &str = "vnd.docker.reference.digest";

/// Like `linux/amd64` or `linux/arm/v7`. Without a variant, it means all of them.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Wanted {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl FromStr for Wanted {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split('/').collect();
        let is_word =
            |part: &&str| !part.is_empty() && part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.'));
        if !(2..=3).contains(&parts.len()) || !parts.iter().all(is_word) {
            return Err(format!("{text:?} is not a platform: write it like linux/amd64 or linux/arm/v7"));
        }
        Ok(Self {
            os: parts[0].to_owned(),
            architecture: parts[1].to_owned(),
            variant: parts.get(2).map(ToString::to_string),
        })
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

impl Wanted {
    fn matches(&self, platform: &Value) -> bool {
        let variant = platform["variant"].as_str().or((self.architecture == "arm64").then_some("v8"));
        platform["os"] == self.os
            && platform["architecture"] == self.architecture
            && (self.variant.is_none() || self.variant.as_deref() == variant)
    }
}

/// The entries of an index for these platforms, with their attestations and the entries without a platform. An empty list
/// means all platforms.
pub fn select(index: &[u8], wanted: &[Wanted]) -> BTreeSet<Digest> {
    let index: Value = serde_json::from_slice(index).unwrap_or_default();
    let entries = || index["manifests"].as_array().into_iter().flatten();
    let digest = |text: &Value| text.as_str()?.parse::<Digest>().ok();
    let is_wanted =
        |platform: &Value| wanted.is_empty() || platform.is_null() || wanted.iter().any(|it| it.matches(platform));
    let mut selected: BTreeSet<Digest> =
        entries().filter(|entry| is_wanted(&entry["platform"])).filter_map(|entry| digest(&entry["digest"])).collect();
    for entry in entries() {
        if digest(&entry["annotations"][ATTESTS]).is_some_and(|image| selected.contains(&image)) {
            selected.extend(digest(&entry["digest"]));
        }
    }
    selected
}
