//! The content of the images, and a client that pushes and pulls them as docker does.

use super::history::Image;
use anyhow::{Result, ensure};
use bytes::Bytes;
use flotilla_tests::http::{Client, Noise, digest_of, full, manifest, path_of};
use http::Method;

/// Above the default of `storage.redirect.above`.
const LAYER_BYTES: u64 = 300_000;

pub(super) fn layer_bytes(layer: u8) -> Bytes {
    let mut noise = Noise::new(layer.into(), LAYER_BYTES);
    std::iter::from_fn(|| noise.take()).collect::<Vec<_>>().concat().into()
}

impl Image {
    pub(super) fn repository_name(self) -> String {
        format!("team/app{}", self.repository)
    }

    pub(super) fn config(self) -> Bytes {
        format!(r#"{{"tag": {}}}"#, self.tag).into()
    }

    pub(super) fn digest(self) -> String {
        digest_of(self.manifest().as_bytes())
    }

    fn manifest(self) -> String {
        let config = self.config();
        manifest(&digest_of(&config), config.len() as u64, &[(digest_of(&layer_bytes(self.layer)), LAYER_BYTES)])
    }

    fn path(self, kind: &str, reference: &str) -> String {
        format!("/v2/{}/{kind}/{reference}", self.repository_name())
    }

    fn tag_name(self) -> String {
        format!("v{}", self.tag)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pushed {
    AllBytes,
    /// The registry said that it has a blob already.
    WithoutSomeBlob,
}

pub(super) async fn push(client: &Client, image: Image) -> Result<Pushed> {
    let mut pushed = Pushed::AllBytes;
    for blob in [layer_bytes(image.layer), image.config()] {
        let digest = digest_of(&blob);
        if client.send(Method::HEAD, &image.path("blobs", &digest)).await?.status == 200 {
            pushed = Pushed::WithoutSomeBlob;
        } else {
            client.push_blob(&image.repository_name(), &digest, full(blob)).await?;
        }
    }

    client.put_manifest(&image.repository_name(), &image.tag_name(), image.manifest().as_bytes()).await?;
    Ok(pushed)
}

pub(super) async fn delete(client: &Client, image: Image) -> Result<()> {
    client.send(Method::DELETE, &image.path("manifests", &image.digest())).await?.expect(202)?;
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pulled {
    Intact,
    UnknownTag,
}

/// Redirects name Google's host, so their paths are sent to `bucket` instead.
pub(super) async fn pull(client: &Client, bucket: &Client, image: Image) -> Result<Pulled> {
    let response = client.send(Method::GET, &image.path("manifests", &image.tag_name())).await?;
    if response.status == 404 {
        return Ok(Pulled::UnknownTag);
    }
    ensure!(response.expect(200)?.body == image.manifest(), "the tag has another manifest");

    for blob in [layer_bytes(image.layer), image.config()] {
        let mut response = client.send(Method::GET, &image.path("blobs", &digest_of(&blob))).await?;
        if response.status == 307 {
            response = bucket.send(Method::GET, &path_of(response.header("location"))).await?;
        }
        ensure!(response.expect(200)?.body == blob, "a blob has wrong bytes");
    }
    Ok(Pulled::Intact)
}
