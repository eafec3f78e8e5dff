//! Sections `catalog` and `tags`.

use crate::config::{
    key::section,
    kind::{Kind, Wrong, number, wrong},
    load::Loader,
};
use serde_json::Value;

/// Maximum number of names in one response.
const NAMES_MAX: i64 = 100_000;

section! {
    /// Sections `catalog` and `tags`: maximum number of names per page.
    #[derive(Clone, Copy, Debug)]
    pub struct Pages {
        /// Maximum number of repositories per page of `/v2/_catalog`, up to 100000. A client that requests more
        /// receives this many, with a `Link` header for the next page.
        "catalog.maxentries", "1000";
        /// Maximum number of tags per page when a client requests pagination with the `n` parameter, up to 100000.
        "tags.maxtags", "100000";
        fn(loader) {
            /// `catalog.maxentries`
            catalog: usize = loader.names("catalog.maxentries");
            /// `tags.maxtags`
            tags: usize = loader.names("tags.maxtags");
        }
    }
}

/// Number of names per page. As in registry:2, values below 1 mean the default.
struct Names(Option<usize>);

impl Kind for Names {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let names = value.as_str().and_then(number);
        let names = names.ok_or_else(|| wrong("expected a number", "write a number, like `1000`"))?;
        Ok(Self(usize::try_from(names.min(NAMES_MAX)).ok().filter(|names| *names > 0)))
    }

    fn effective(&self) -> Option<Value> {
        self.0.map(Value::from)
    }
}

impl Loader {
    fn names(&self, path: &'static str) -> usize {
        self.read::<Names>(path).0.unwrap_or_else(|| self.default(path))
    }
}
