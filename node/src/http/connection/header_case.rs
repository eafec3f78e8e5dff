//! The letter case of header names in HTTP/1.1 responses.
//!
//! Header names are case-insensitive, but scripts written for registry:2 often run `grep Docker-Content-Digest`.

use flotilla_base::config;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HeaderCase {
    /// `Docker-Content-Digest`, as Go's HTTP server writes it.
    #[default]
    Title,
    /// `docker-content-digest`
    Lower,
}

impl HeaderCase {
    pub(crate) fn from_config(http1: config::Http1) -> Self {
        if http1.lowercase_headers { Self::Lower } else { Self::Title }
    }

    /// Converts a lowercase name. This is only needed for responses that bypass hyper.
    pub(in crate::http) fn apply(self, name: &str) -> Vec<u8> {
        let mut name = name.as_bytes().to_vec();
        if self == Self::Title {
            let initials = name.split_mut(|byte| *byte == b'-').filter_map(|word| word.first_mut());
            initials.for_each(u8::make_ascii_uppercase);
        }
        name
    }
}
