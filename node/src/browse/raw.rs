//! Manifests and blobs as they are stored: to read them, and to download them.

use super::{Browser, Error, configs::BYTES_MAX, repository};
use crate::auth::{Grant, Pull};
use bytes::Bytes;
use flotilla_blobstore::ByteStream;
use flotilla_proto::oci::Digest;
use futures_util::{StreamExt as _, stream};
use std::{future::ready, iter::repeat_n};

/// Largest text of a document in bytes.
const SHOWN_MAX: usize = 64 << 10;

/// A manifest or a blob as text.
pub(crate) struct Document {
    /// True for a manifest.
    pub is_manifest: bool,
    /// Its size in bytes.
    pub size: u64,
    /// The beginning of its content, indented as JSON; empty if the blob is too large to read.
    pub text: String,
    /// True if `text` has all of it.
    pub is_whole: bool,
}

/// The bytes of a manifest or a blob.
pub(crate) struct Download {
    /// Their number.
    pub size: u64,
    /// The bytes.
    pub stream: ByteStream,
}

impl Browser {
    /// Reads the result of [`Browser::manifest_body`], or without one the blob.
    pub(crate) async fn document(
        &self,
        grant: &Grant<Pull>,
        digest: Digest,
        manifest: Option<Bytes>,
    ) -> Result<Document, Error> {
        if let Some(body) = manifest {
            let size = body.len() as u64;
            let (text, is_whole) = self.in_turn(move || indented(&body)).await?;
            return Ok(Document { is_manifest: true, size, text, is_whole });
        }
        let size = self.registry.blob(grant, digest).await?.value.size;
        let (text, is_whole) = self.configs.read(grant, digest, indented).await?;
        Ok(Document { is_manifest: false, size, text, is_whole: is_whole && size <= BYTES_MAX })
    }

    /// Opens the result of [`Browser::manifest_body`], or without one the blob.
    pub(crate) async fn download(
        &self,
        grant: &Grant<Pull>,
        digest: Digest,
        manifest: Option<Bytes>,
    ) -> Result<Download, Error> {
        if let Some(body) = manifest {
            return Ok(Download { size: body.len() as u64, stream: stream::once(ready(Ok(body))).boxed() });
        }
        let blob = self.registry.blob(grant, digest).await?.value;
        let size = blob.size;
        Ok(Download { size, stream: self.registry.read_blob(blob, 0..size).await? })
    }

    /// The manifest with this digest, if there is one.
    pub(crate) async fn manifest_body(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Option<Bytes>, Error> {
        let name = grant.repository().clone();
        self.read(move |view| Ok(view.manifest_body(repository(view, &name)?.id, &digest)?)).await
    }
}

/// Changes only the white space outside of strings, so that the order of keys and the form of numbers stay. Also returns false if
/// the text was cut.
fn indented(json: &[u8]) -> (String, bool) {
    let (mut text, mut depth, mut in_string, mut is_escaped) = (Vec::new(), 0_usize, false, false);
    for &byte in json {
        if text.len() >= SHOWN_MAX {
            return (String::from_utf8_lossy(&text).into_owned(), false);
        }
        // Beside the outer brackets, it is not JSON.
        if in_string || depth == 0 && !matches!(byte, b'{' | b'[') {
            (in_string, is_escaped) = (in_string && (is_escaped || byte != b'"'), !is_escaped && byte == b'\\');
            text.push(byte);
            continue;
        }
        if byte.is_ascii_whitespace() {
            continue;
        }
        let (was_open, closes) = (matches!(text.last(), Some(b'{' | b'[')), matches!(byte, b'}' | b']'));
        depth -= usize::from(closes);
        if was_open != closes || text.last() == Some(&b',') {
            text.push(b'\n');
            text.extend(repeat_n(b' ', 2 * depth.min(20)));
        }
        text.push(byte);
        text.extend((byte == b':').then_some(b' '));
        depth += usize::from(matches!(byte, b'{' | b'['));
        in_string = byte == b'"';
    }
    (String::from_utf8_lossy(&text).into_owned(), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_and_other_text_stays() {
        let json = r#"{"a":[1,{"b":"x,\"{: \\"}],   "c":{},"d":[],"e":null}"#;
        let pretty = serde_json::to_string_pretty(&serde_json::from_str::<serde_json::Value>(json).unwrap()).unwrap();
        assert_eq!(indented(json.as_bytes()), (pretty.clone(), true));
        assert_eq!(indented(pretty.as_bytes()).0, pretty);
        assert_eq!(indented(b"no json: \"a, b}\n").0, "no json: \"a, b}\n");
        let (deep, is_whole) = indented(&[b'['; 100_000]);
        assert!(!is_whole && deep.len() < SHOWN_MAX + 100);
    }
}
