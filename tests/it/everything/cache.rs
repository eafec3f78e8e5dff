//! An image in the pull-through cache.

use super::{
    Story,
    content::{Content, Piece},
    image::Image,
    policy::CACHED,
    registry::OBSERVER,
    site::PASSWORD,
};
use crate::access::basic;
use flotilla_tests::{
    cluster::Node,
    http::{empty, full},
    wait::PATIENCE,
    wait_for,
};
use futures_util::future::join_all;
use http::Method;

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

        self.roll_out(&content).await;
        self.site.download(CACHED, Some(TAG), &content).await.unwrap();
        wait_for("the cached tag", PATIENCE, || async { self.site.tags_of(CACHED, content.digest()).await?.pop() })
            .await;
        let mut image = Image::new(CACHED, Some(TAG.to_owned()), content, self.now);
        image.mark_seen(&self.policy, self.now);
        self.images.push(image);
    }

    /// All stateless nodes pull the blobs at once, before the cache has them. They share them, and report that to the members.
    async fn roll_out(&self, content: &Content) {
        let stateless = &self.site.stateless;
        let login = basic(OBSERVER, PASSWORD);
        let pull = async |node: &Node, blob: &Piece| {
            let path = format!("/v2/{CACHED}/blobs/{}", blob.digest);
            let answer = node.client().send_body(Method::GET, &path, &[("authorization", &login)], empty()).await;
            assert_eq!(answer.unwrap().expect(200).unwrap().body, blob.text);
        };
        for blob in &content.blobs {
            join_all(stateless.nodes.iter().map(|node| pull(node, blob))).await;
        }
        assert!(stateless.fetched("peer").await > 0 && stateless.fetched("relay").await == 0);

        wait_for("the reports of the stateless nodes", PATIENCE, || async {
            (self.site.read("status").await["stateless"]["nodes"] == stateless.nodes.len()).then_some(())
        })
        .await;
    }
}
