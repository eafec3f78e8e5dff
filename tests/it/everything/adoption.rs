//! The images of registry:2, and the commit of their adoption.

use super::{
    Story,
    content::Content,
    image::Image,
    policy::{ADOPTED, Policy},
    site::{Site, suggested_option},
};
use flotilla_tests::old_tree::OldTree;
use std::{fs, time::Duration};

/// A repository whose image is deleted before the commit.
const DISCARDED: &str = "old/discarded";

fn old_tree(site: &Site) -> OldTree {
    OldTree(site.cluster.dir().join("store"))
}

/// Writes the tree, and returns its images. Nobody pulls them here: their clients still use registry:2.
pub fn write_old_tree(site: &Site) -> Vec<Image> {
    let tree = old_tree(site);
    tree.image(DISCARDED, "latest", DISCARDED);
    let mut images = Vec::new();
    for (tag, content) in [
        (Some("image"), Content::image("old image")),
        (Some("index"), Content::index("old index")),
        (None, Content::image("old untagged image")),
    ] {
        for blob in &content.blobs {
            tree.blob(ADOPTED, &blob.text);
        }
        for (_, manifest) in content.manifests(tag) {
            tree.manifest(ADOPTED, &manifest.text);
        }
        if let Some(tag) = tag {
            tree.tag(ADOPTED, tag, content.digest());
        }
        let mut image = Image::new(ADOPTED, tag.map(str::to_owned), content, Duration::ZERO);
        image.is_adopted = true;
        image.mark_seen(&Policy::first(), Duration::ZERO);
        images.push(image);
    }
    images
}

impl Story {
    /// Commits after a delete, which the operator has to accept. From then on, the adopted images are like any others.
    pub async fn commit_adoption(&mut self) {
        for number in self.select(|image| image.is_adopted && image.is_present) {
            self.check_content(number).await;
        }
        self.tell("adopt commit");
        self.site.operate(&format!("delete --image {DISCARDED}:latest")).await.unwrap();
        match self.site.operate("adopt commit").await {
            Ok(_) => self.violation("the commit gives up an image without asking", DISCARDED),
            Err(refusal) => {
                let consent = suggested_option(&refusal.to_string(), "--accept").unwrap_or_default();
                if let Err(refusal) = self.site.operate(&format!("adopt commit {consent}")).await {
                    return self.violation("the commit is refused", refusal);
                }
            }
        }
        fs::remove_dir_all(old_tree(&self.site).path("")).unwrap();
        for image in &mut self.images {
            image.is_adopted = false;
        }
    }
}
