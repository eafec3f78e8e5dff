//! The tags of cosign, in which each layer is one signature. Both sides of a copy may add their own.

use super::{Document, Error};
use crate::registry::digest_of;
use flotilla_proto::oci::Digest;
use serde_json::{Value, json};

/// Annotations of a merged manifest: the source's manifest, and hashes of the layers that came from it.
const SOURCE: &str = "dev.flotilla.merged.source";
const LAYERS: &str = "dev.flotilla.merged.layers";

pub(super) fn layers(document: &Document) -> Vec<Value> {
    document.json()["layers"].as_array().cloned().unwrap_or_default()
}

/// Two signatures of one image can have the same payload, so the annotations count, too.
fn identity(layer: &Value) -> String {
    digest_of(json!([layer["digest"], layer["annotations"]]).to_string().as_bytes()).hex().to_string()
}

/// For a result of [`merge`], the digest of its source.
pub fn merged_from(document: &Document) -> Option<Digest> {
    document.json()["annotations"][SOURCE].as_str()?.parse().ok()
}

/// The signatures of the source, and those that were added at the target. One that came from the source and is gone there is
/// dropped. `None` if the target has none of its own.
pub fn merge(source: &Document, target: &Document) -> Result<Option<Document>, Error> {
    let theirs = layers(source);
    let identities: Vec<String> = theirs.iter().map(identity).collect();
    let mut merged = target.json();
    let earlier = merged["annotations"][LAYERS].as_str().unwrap_or_default();
    let mut own = layers(target);
    own.retain(|layer| {
        let identity = identity(layer);
        !identities.contains(&identity) && !earlier.contains(&identity)
    });
    if own.is_empty() {
        return Ok(None);
    }
    merged["layers"] = [theirs, own].concat().into();
    merged["annotations"] = json!({SOURCE: source.digest.to_string(), LAYERS: identities.join(",")});
    target.rewritten(&merged).map(Some)
}
