//! Tags under which cosign attaches a manifest to an image: `sha256-<hex>.sig`, `.att` and `.sbom`.

use super::{Digest, Tag};

/// The ending of each such tag, and a name for its content.
const KINDS: [(&str, &str); 3] = [("sig", "cosign signature"), ("att", "cosign in-toto"), ("sbom", "cosign sbom")];

/// The tags of an image, each with a name for its content. A sha512 is too long for a tag.
pub fn tags(image: &Digest) -> impl Iterator<Item = (Tag, &'static str)> + use<> {
    let stem = format!("{}-{}", image.algorithm(), image.hex());
    KINDS.into_iter().filter_map(move |(ending, kind)| Some((format!("{stem}.{ending}").parse().ok()?, kind)))
}

/// The image that a tag belongs to.
pub fn subject(tag: &str) -> Option<Digest> {
    let (digits, ending) = tag.strip_prefix("sha256-")?.split_once('.')?;
    KINDS.iter().find(|(known, _)| *known == ending).and_then(|_| format!("sha256:{digits}").parse().ok())
}
