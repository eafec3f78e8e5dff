//! Tags that attach something to an image.
//!
//! cosign stores signatures under `sha256-<hex>.sig`, and clients of a registry without the referrers API list the referrers of an
//! image in an index under `sha256-<hex>`. But mirroring tools such as oc-mirror give the second kind of name to the image itself.
//! So the name alone does not show that a tag is an attachment: [`subject`] decides from the tag and its target.

use super::{Digest, Tag, cosign};
use serde::{Deserialize, de::IgnoredAny};

/// Maximum number of hex characters of a digest in its referrers tag.
const REFERRERS_TAG_HEX_MAX: usize = 64;

/// The manifest that a tag points to.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Its digest.
    pub digest: Digest,
    /// Its bytes.
    pub body: &'a [u8],
}

#[derive(Deserialize)]
struct Index {
    // Unlike a plain `Option`, this fails without the field. Go writes an empty list as null.
    #[serde(deserialize_with = "Option::deserialize")]
    manifests: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    platform: Option<IgnoredAny>,
    artifact_type: Option<IgnoredAny>,
}

impl Target<'_> {
    /// True if this manifest, found under the [`referrers_tag`] of `image`, is a list of its referrers. False if it is an image:
    /// `image` itself, a single manifest, or an index of platforms.
    pub fn lists_referrers_of(&self, image: &Digest) -> bool {
        let is_platform = |entry: &Entry| entry.platform.is_some() && entry.artifact_type.is_none();
        let is_list = |index: Index| !index.manifests.iter().flatten().any(is_platform);
        self.digest != *image && serde_json::from_slice(self.body).is_ok_and(is_list)
    }
}

/// The image to which a tag attaches its target; `None` if the target is an image in its own right.
pub fn subject(tag: &str, target: Target<'_>) -> Option<Digest> {
    cosign::subject(tag).or_else(|| digest_in_referrers_tag(tag).filter(|image| target.lists_referrers_of(image)))
}

/// The digest in the name of a tag that may be an attachment. For all other tags, [`subject`] is `None` whatever their target.
pub fn named_after(tag: &str) -> Option<Digest> {
    cosign::subject(tag).or_else(|| digest_in_referrers_tag(tag))
}

/// The digest in a tag of the form `sha256-<hex>`.
pub fn digest_in_referrers_tag(tag: &str) -> Option<Digest> {
    format!("sha256:{}", tag.strip_prefix("sha256-")?).parse().ok()
}

/// The tag under which clients list the referrers of an image if the registry has no referrers API. It cuts off a SHA-512.
pub fn referrers_tag(image: &Digest) -> Tag {
    let hex = image.hex();
    let tag = format!("{}-{}", image.algorithm(), &hex[..hex.len().min(REFERRERS_TAG_HEX_MAX)]);
    tag.parse().expect("letters, digits and a dash are a tag")
}

/// The [`referrers_tag`], if it contains the whole digest. Only such a tag is deleted and restored with its image.
pub fn exact_referrers_tag(image: &Digest) -> Option<Tag> {
    (image.hex().len() <= REFERRERS_TAG_HEX_MAX).then(|| referrers_tag(image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::Algorithm;

    #[test]
    fn the_target_decides_if_a_tag_is_an_attachment() {
        let image = Digest::of(Algorithm::Sha256, b"image");
        let other = Digest::of(Algorithm::Sha256, b"other");
        let list = referrers_tag(&image).to_string();
        let signature = format!("{list}.sig");
        for (tag, digest, body, is_attachment) in [
            (&*signature, other, r#"{"layers": []}"#, true),
            (&*list, other, r#"{"manifests": [{"artifactType": "a/b"}]}"#, true),
            (&*list, other, r#"{"manifests": [{"artifactType": "a/b", "platform": {}}]}"#, true),
            (&*list, other, r#"{"manifests": []}"#, true),
            (&*list, other, r#"{"manifests": null}"#, true),
            (&*list, image, r#"{"manifests": []}"#, false),
            (&*list, other, r#"{"manifests": [{"platform": {"os": "linux"}}]}"#, false),
            (&*list, other, r#"{"layers": []}"#, false),
            ("v1", other, r#"{"manifests": []}"#, false),
        ] {
            let target = Target { digest, body: body.as_bytes() };
            assert_eq!(subject(tag, target), is_attachment.then_some(image), "{tag} {body}");
        }
    }
}
