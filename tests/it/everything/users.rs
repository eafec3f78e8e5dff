//! The use of images: pulls, and reports of what runs.

use super::{
    Story,
    image::{Image, Usage},
    registry::{ADMIN, DEPLOYER},
};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Time that the nodes get to record a pull: twice the interval at which they do.
pub const RECORDING: Duration = Duration::from_secs(4);
const PULL_INTERVAL: Duration = Duration::from_secs(2);

impl Story {
    /// Pulls the images whose turn it is. Clients give up an image if a slow machine has let its time run out.
    pub async fn pull_used_images(&mut self) {
        let before = self.now;
        let due = self.select(|image| is_pull_due(image, before) && image.must_stay(&self.policy, before + RECORDING));
        if due.is_empty() {
            return;
        }
        let failures = join_all(due.iter().map(|number| self.pull(&self.images[*number]))).await;
        let after = self.read_clock().await;
        for (number, failure) in due.into_iter().zip(failures) {
            let image = &mut self.images[number];
            if image.must_stay(&self.policy, after + RECORDING) {
                match failure {
                    None => image.pulls.push(before),
                    Some(failure) => self.violation("a pull of an image in use fails", failure),
                }
            }
        }
    }

    /// Pulls from every node, because one that is killed loses its last pulls. Returns the first failure.
    async fn pull(&self, image: &Image) -> Option<String> {
        let user = if image.usage == Usage::PulledByAdmin { ADMIN } else { DEPLOYER };
        let reference = match image.usage {
            Usage::PlatformPulled => &image.content.platforms[0].digest,
            _ => image.reference(),
        };
        let path = format!("/v2/{}/manifests/{reference}", image.repository);
        let pulls = self.site.cluster.nodes.iter().map(|_| self.site.ask(user, Method::GET, &path));
        let error = join_all(pulls).await.into_iter().find_map(|response| response.expect(200).err())?;
        Some(format!("{image}: {error}"))
    }

    pub async fn create_reporter(&mut self) {
        match self.site.operate("robot create reporter --allow **:report --json").await {
            Ok(printed) => {
                let robot: Value = serde_json::from_str(&printed).unwrap();
                self.reporter = Some(format!("reporter:{}", robot["secret"].as_str().unwrap()));
            }
            Err(refusal) => self.violation("a feature is refused", refusal),
        }
    }

    pub async fn report_running_images(&mut self) {
        let Some(credentials) = &self.reporter else { return };
        let names: Vec<_> = self.images.iter().filter_map(Image::reported_name).collect();
        let report = json!({"images": names}).to_string();
        let path = "/api/v1/running/production";
        let response = self.site.send(credentials, Method::POST, path, "application/json", &report).await;
        if !response.status.is_success() {
            self.reporter = None;
            return self.violation("a feature is refused", format!("{path}: {} {:?}", response.status, response.body));
        }
        let after = self.read_clock().await;
        for image in &mut self.images {
            image.is_running = image.reported_name().is_some() && image.must_stay(&self.policy, after);
        }
    }
}

fn is_pull_due(image: &Image, now: Duration) -> bool {
    match image.usage {
        Usage::PulledOnce => image.pulls.is_empty(),
        Usage::Pulled | Usage::PlatformPulled | Usage::PulledByAdmin => {
            image.pulls.last().is_none_or(|pull| *pull + PULL_INTERVAL <= now)
        }
        Usage::Unused | Usage::RunsByTag | Usage::RunsByDigest => false,
    }
}
