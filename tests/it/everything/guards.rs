//! The promise that immutable tags, quotas and trust rules stay in force.

use super::{
    Story,
    content::Content,
    policy::{SMALL, SMALL_BYTES},
};
use anyhow::Result;

/// A repository with one image, which is immutable and has no signature.
pub const UNSIGNED: &str = "prod/unsigned";
const TAG: Option<&str> = Some("v1");

impl Story {
    pub async fn push_guarded_image(&self) {
        self.site.push(UNSIGNED, TAG, &Content::image(UNSIGNED)).await.unwrap();
    }

    pub async fn check_guards(&mut self) {
        let moved = self.site.push(UNSIGNED, TAG, &Content::image("another image")).await;
        self.expect_refusal(moved, "immutable");
        let deleted = self.site.operate(&format!("repository delete --yes {UNSIGNED}")).await;
        self.expect_refusal(deleted.map(drop), "immutable");
        let pulled = self.site.download(UNSIGNED, TAG, &Content::image(UNSIGNED)).await;
        self.expect_refusal(pulled, "UNTRUSTED");
        let pushed = self.site.push(SMALL, TAG, &Content::image(&"x".repeat(SMALL_BYTES))).await;
        self.expect_refusal(pushed, "quota");
    }

    pub fn expect_refusal(&mut self, result: Result<()>, word: &str) {
        let kind = format!("a request is not refused with `{word}`");
        match result {
            Ok(()) => self.violation(&kind, "it succeeded"),
            Err(error) if format!("{error:#}").contains(word) => {}
            Err(error) => self.violation(&kind, format!("{error:#}")),
        }
    }
}
