//! Names of images as people write them.

use super::{Algorithm, Digest, DigestError, NameError, RepositoryName, Tag, TagError};
use std::{fmt, str::FromStr};

/// The first digits of a digest, or all of them. The algorithm may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestPrefix {
    algorithm: Option<Algorithm>,
    digits: String,
}

impl DigestPrefix {
    /// Smallest number of digits.
    pub const MIN: usize = 7;

    /// The digest, if no digit is missing.
    pub fn whole(&self) -> Option<Digest> {
        format!("{}:{}", self.algorithm.unwrap_or(Algorithm::Sha256), self.digits).parse().ok()
    }

    /// True if the digest begins like this.
    pub fn matches(&self, digest: &Digest) -> bool {
        self.ranges().any(|(first, last)| (first..=last).contains(digest))
    }

    /// The first and the last digest that begin like this, for each possible algorithm.
    pub fn ranges(&self) -> impl Iterator<Item = (Digest, Digest)> {
        let is_meant = |algorithm: &Algorithm| self.algorithm.is_none_or(|ours| ours == *algorithm);
        [Algorithm::Sha256, Algorithm::Sha512].into_iter().filter(is_meant).filter_map(|algorithm| {
            let missing = (2 * algorithm.size()).checked_sub(self.digits.len())?;
            let filled = |digit: &str| format!("{algorithm}:{}{}", self.digits, digit.repeat(missing)).parse().ok();
            filled("0").zip(filled("f"))
        })
    }
}

impl FromStr for DigestPrefix {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let (algorithm, digits) = match text.split_once(':') {
            Some((algorithm, digits)) => (Some(algorithm.parse()?), digits),
            None => (None, text),
        };
        let prefix = Self { algorithm, digits: digits.to_owned() };
        let is_valid = digits.len() >= Self::MIN && prefix.ranges().next().is_some();
        is_valid.then_some(prefix).ok_or(DigestError::Encoded)
    }
}

impl fmt::Display for DigestPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.algorithm {
            Some(algorithm) => write!(f, "{algorithm}:{}", self.digits),
            None => f.write_str(&self.digits),
        }
    }
}

/// One image of a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// By its tag.
    Tag(Tag),
    /// By its digest, or the beginning of that.
    Digest(DigestPrefix),
}

/// `team/app:v1` or `team/app@sha256:…`. As in docker, the default tag is `latest`, and a digest overrides the tag. A host is
/// dropped if it has a port; without one, it cannot be told from a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageName {
    /// The repository.
    pub repository: RepositoryName,
    /// The image in it.
    pub selector: Selector,
}

/// Errors of image names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// Invalid repository.
    #[error(transparent)]
    Name(#[from] NameError),
    /// Invalid tag.
    #[error(transparent)]
    Tag(#[from] TagError),
    /// Invalid digest.
    #[error("a digest is sha256: and 64 lower-case hexadecimal digits, or at least {} of them", DigestPrefix::MIN)]
    Digest,
}

impl ImageName {
    /// Drops `docker://` and `host:port/` from the beginning of a name.
    pub fn without_host(text: &str) -> &str {
        Self::split_host(text).1
    }

    /// The `host:port` that [`ImageName::without_host`] drops.
    pub fn host(text: &str) -> Option<&str> {
        Self::split_host(text).0
    }

    fn split_host(text: &str) -> (Option<&str>, &str) {
        let text = text.strip_prefix("docker://").unwrap_or(text);
        let is_host = |host: &str| host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        text.split_once('/').filter(|(host, _)| is_host(host)).map_or((None, text), |(host, rest)| (Some(host), rest))
    }
}

impl FromStr for ImageName {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        let text = Self::without_host(text);
        let (tagged, digest) = text.split_once('@').map_or((text, None), |(tagged, digest)| (tagged, Some(digest)));
        let (name, tag) = tagged.split_once(':').unwrap_or((tagged, "latest"));
        let (repository, tag) = (name.parse()?, Selector::Tag(tag.parse()?));
        let digest = digest.map(str::parse).transpose().map_err(|_| ImageError::Digest)?;
        Ok(Self { repository, selector: digest.map_or(tag, Selector::Digest) })
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.selector {
            Selector::Tag(tag) => write!(f, "{}:{tag}", self.repository),
            Selector::Digest(digest) => write!(f, "{}@{digest}", self.repository),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_as_in_docker() {
        for (text, meant) in [
            ("app", "app:latest"),
            ("team/app:V1", "team/app:V1"),
            ("127.0.0.1:5000/team/app:5000", "team/app:5000"),
            ("docker://[::1]:5000/app", "app:latest"),
            ("ghcr.io/org/app", "ghcr.io/org/app:latest"),
            ("app:v1@sha256:0123456", "app@sha256:0123456"),
            ("app@0123456789ab", "app@0123456789ab"),
        ] {
            assert_eq!(text.parse::<ImageName>().unwrap().to_string(), meant);
        }
        for wrong in ["", "App", "app:", "app@", "app@012345", "app@md5:0123456", "app@012345G", "a:b/c", ":v1"] {
            assert!(wrong.parse::<ImageName>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_prefix_matches_the_digests_that_begin_with_it() {
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
            let (digest, other) = (Digest::of(algorithm, b"a"), Digest::of(algorithm, b"b"));
            for text in [&digest.hex()[..7], &digest.hex()[..12], &digest.to_string()[..20], &digest.to_string()] {
                let prefix: DigestPrefix = text.parse().unwrap();
                assert!(prefix.matches(&digest) && !prefix.matches(&other), "{text}");
                assert_eq!(prefix.whole(), Some(digest).filter(|digest| digest.to_string() == text));
            }
        }
        assert!(format!("sha256:{}", "0".repeat(65)).parse::<DigestPrefix>().is_err());
    }
}
