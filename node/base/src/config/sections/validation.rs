//! Section `validation`.

use crate::config::{
    key::{Key, ignored, refused, section},
    kind::{Kind, Wrong, choice},
    value::effective,
};
use regex_lite::Regex;
use serde_json::Value;

section! {
    /// Section `validation`.
    #[derive(Clone, Debug, Default)]
    pub struct Validation {
        /// Regular expressions for the URLs of foreign layers, which are layers stored outside the registry. Every such
        /// URL in a pushed manifest must match one of them. By default, all HTTP and HTTPS URLs are allowed.
        allowed_urls: Vec<Regex> = "validation.manifests.urls.allow";
        /// Regular expressions for foreign layer URLs that are not allowed. A manifest with a matching URL is rejected.
        denied_urls: Vec<Regex> = "validation.manifests.urls.deny";
        /// Whether the manifests listed in an image index must exist when the index is pushed. `all` requires all of
        /// them, and `none` allows an index to list missing manifests.
        "validation.manifests.indexes.platforms", "all";
        fn(loader) {
            /// `validation.manifests.indexes.platforms` is `none`
            sparse_indexes: bool = loader.read::<Sparse>("validation.manifests.indexes.platforms").0;
        }
    }
}

pub(in crate::config) const KEYS: &[Key] = &[
    ignored("validation.enabled", "references of manifests are always validated"),
    ignored("validation.disabled", "references of manifests are always validated"),
    refused(
        "validation.manifests.indexes.platformlist",
        effective,
        "an index can require the manifests of all platforms or of none, but not of selected platforms",
        "set `validation.manifests.indexes.platforms` to `all` or `none`",
    ),
];

/// True if an index may list manifests that do not exist.
struct Sparse(bool);

impl Kind for Sparse {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        choice(value, &[("all", false), ("none", true)]).map(Self)
    }
}
