//! The promise that a purged image is gone at once. The oracle notices if it takes a layer of another image with it.

use super::{Story, content::Content, guards::UNSIGNED, policy::SIGNED, registry::OBSERVER};
use http::Method;

impl Story {
    pub async fn purge_leaked_image(&mut self) {
        let refused = self.site.operate(&format!("delete --purge --yes {UNSIGNED}:v1")).await;
        self.expect_refusal(refused.map(drop), "immutable");

        // It shares its configuration with all other images.
        let mut content = Content::index(&format!("leaked at {:?}", self.now));
        content.attach_sbom();
        content.sign(&self.site.key);
        let purged = async {
            self.site.push(SIGNED, Some("leaked"), &content).await?;
            self.site.operate(&format!("delete --purge --yes {SIGNED}@{}", content.digest())).await
        };
        if let Err(error) = purged.await {
            return self.violation("an image cannot be purged", format!("{error:#}"));
        }

        let own_blobs =
            content.blobs.iter().filter(|blob| blob.text.contains("leaked") || blob.text.contains(content.digest()));
        for blob in own_blobs {
            let response = self.site.ask(OBSERVER, Method::GET, &format!("/v2/{SIGNED}/blobs/{}", blob.digest)).await;
            if response.status != 404 {
                self.violation("a purged layer is served", &blob.text);
            }
        }
    }
}
