//! An image in the pull-through cache.

use super::{Story, content::Content, image::Image, policy::CACHED};
use flotilla_tests::{http::full, wait::PATIENCE, wait_for};

/// Name of the upstream, with which [`CACHED`] begins.
pub const UPSTREAM: &str = "hub.test";
const TAG: &str = "latest";

impl Story {
    pub async fn fill_cache(&mut self) {
        let content = Content::image(CACHED);
        let upstream = self.site.upstream.client();
        let (_, repository) = CACHED.split_once('/').unwrap();
        for blob in &content.blobs {
            upstream.push_blob(repository, &blob.digest, full(blob.text.clone().into())).await.unwrap();
        }
        upstream.put_manifest(repository, TAG, content.manifest.text.as_bytes()).await.unwrap();

        self.site.download(CACHED, Some(TAG), &content).await.unwrap();
        wait_for("the cached tag", PATIENCE, || async { self.site.tags_of(CACHED, content.digest()).await?.pop() })
            .await;
        let mut image = Image::new(CACHED, Some(TAG.to_owned()), content, self.now);
        image.mark_seen(&self.policy, self.now);
        self.images.push(image);
    }
}
