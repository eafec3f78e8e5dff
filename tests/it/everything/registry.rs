//! The requests of clients.

use super::{
    content::{Content, Piece},
    site::{PASSWORD, PUSH_TIME, Site},
};
use anyhow::{Context, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    http::{Response, exchange, full},
    wait::{PATIENCE, saw},
    wait_for,
};
use futures_util::future::try_join_all;
use http::{Method, Request};
use serde_json::Value;
use std::time::Instant;

/// Pushes and deletes.
pub const BUILDER: &str = "builder";
/// Only pulls.
pub const DEPLOYER: &str = "deployer";
/// A person with all rights, including `scan`.
pub const ADMIN: &str = "admin";
/// The user of the oracle, who is in `ignorepulls`.
pub const OBSERVER: &str = "observer";
/// Creates the robot of a team, and is then blocked.
pub const LEAVER: &str = "leaver";
/// Has rights only by the document of a namespace.
pub const MEMBER: &str = "member";
pub const USERS: [&str; 6] = [BUILDER, DEPLOYER, ADMIN, OBSERVER, LEAVER, MEMBER];

impl Site {
    /// Sends a request with credentials like `user:password`. Repeats it only while the node has no leader.
    pub async fn send(&self, credentials: &str, method: Method, path: &str, media_type: &str, body: &str) -> Response {
        let authorization = format!("Basic {}", STANDARD.encode(credentials));
        self.send_with(&[("authorization", &authorization), ("content-type", media_type)], method, path, body).await
    }

    /// The same with any header fields.
    pub async fn send_with(&self, fields: &[(&str, &str)], method: Method, path: &str, body: &str) -> Response {
        wait_for(&format!("an answer to {method} {path}"), PATIENCE, || async {
            let address = self.next_address();
            let request = Request::builder().method(&method).uri(path).header("host", address);
            let request = fields.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            let request = request.body(full(body.to_owned().into()));
            let answer = tokio::time::timeout(PATIENCE, exchange(address, request.unwrap())).await;
            let response = answer.expect(path).expect(path);
            if response.status == 503 || response.headers.contains_key("flotilla-degraded-read") {
                saw(format_args!("{response:?}"));
                return None;
            }
            Some(response)
        })
        .await
    }

    /// Sends a request without a body.
    pub async fn ask(&self, user: &str, method: Method, path: &str) -> Response {
        self.send(&format!("{user}:{PASSWORD}"), method, path, "text/plain", "").await
    }

    /// Pushes an image. A push that took longer than `gc.promise` may have lost its first parts, and is made again.
    pub async fn push(&self, repository: &str, tag: Option<&str>, content: &Content) -> Result<()> {
        wait_for("a push within gc.promise", PATIENCE, || async {
            let start = Instant::now();
            let result = self.push_once(repository, tag, content).await;
            (start.elapsed() < PUSH_TIME).then_some(result)
        })
        .await
    }

    async fn push_once(&self, repository: &str, tag: Option<&str>, content: &Content) -> Result<()> {
        let uploads = content.blobs.iter().map(|blob| {
            self.store(Method::POST, format!("/v2/{repository}/blobs/uploads/?digest={}", blob.digest), blob)
        });
        try_join_all(uploads).await?;
        for (reference, manifest) in content.manifests(tag) {
            self.store(Method::PUT, format!("/v2/{repository}/manifests/{reference}"), manifest).await?;
        }
        Ok(())
    }

    async fn store(&self, method: Method, path: String, piece: &Piece) -> Result<Response> {
        let credentials = format!("{BUILDER}:{PASSWORD}");
        self.send(&credentials, method, &path, piece.media_type, &piece.text).await.expect(201).context(path)
    }

    /// Compares every byte of an image. This does not count as a pull, but it renews the lease of an untagged image.
    pub async fn download(&self, repository: &str, tag: Option<&str>, content: &Content) -> Result<()> {
        let manifests = content.manifests(tag).into_iter().map(|(name, piece)| (format!("manifests/{name}"), piece));
        let blobs = content.blobs.iter().map(|blob| (format!("blobs/{}", blob.digest), blob));
        for (path, piece) in manifests.chain(blobs) {
            let response = self.ask(OBSERVER, Method::GET, &format!("/v2/{repository}/{path}")).await;
            ensure!(response.expect(200).context(path.clone())?.body == piece.text, "{path} has other bytes");
        }
        Ok(())
    }

    /// The tags of an image, or `None` if the registry lacks it. This renews nothing.
    pub async fn tags_of(&self, repository: &str, digest: &str) -> Option<Vec<String>> {
        let response = self.ask(OBSERVER, Method::GET, &format!("/api/v1/images/{repository}@{digest}")).await;
        if response.status == 404 {
            return None;
        }
        let mut image: Value = serde_json::from_slice(&response.expect(200).unwrap().body).unwrap();
        Some(serde_json::from_value(image["tags"].take()).unwrap())
    }
}
