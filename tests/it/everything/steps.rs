//! The daily work of clients: pushes and deletes.

use super::{
    Story,
    content::Content,
    image::{Cause, Image, Usage},
    policy::{APP, BUILDS, DOCS, LAST_MAX, MOVING_TAG, NIGHTLY, RELEASE_PREFIX, SIGNED},
    registry::BUILDER,
};
use http::Method;
use rand::{Rng, seq::IndexedRandom};
use std::time::Duration;

/// Time after which clients stop using an image. By then, unused images of the same age are gone.
const SERVICE_LIFE: Duration = Duration::from_secs(45);

#[derive(Clone, Copy)]
enum Naming {
    Build,
    Release,
    Moving,
    Digest,
}

/// The kinds of images in repositories that keep what is pulled. Those that expire are last, so that the others outlast newer images.
const KINDS: [(Naming, Usage); 15] = [
    (Naming::Build, Usage::Pulled),
    (Naming::Build, Usage::PlatformPulled),
    (Naming::Build, Usage::PulledByAdmin),
    (Naming::Build, Usage::RunsByTag),
    (Naming::Build, Usage::RunsByDigest),
    (Naming::Digest, Usage::Pulled),
    (Naming::Digest, Usage::PulledOnce),
    (Naming::Digest, Usage::PlatformPulled),
    (Naming::Digest, Usage::RunsByDigest),
    (Naming::Moving, Usage::RunsByDigest),
    (Naming::Moving, Usage::Unused),
    (Naming::Release, Usage::Unused),
    (Naming::Build, Usage::PulledOnce),
    (Naming::Build, Usage::Unused),
    (Naming::Digest, Usage::Unused),
];

impl Story {
    pub async fn take_step(&mut self) {
        match self.random.random_range(0..16) {
            0..3 => {
                let (naming, usage) = *KINDS.choose(&mut self.random).unwrap();
                self.push_application(naming, usage).await;
            }
            3 => self.push_application(Naming::Build, Usage::Unused).await,
            4 => self.push_application(Naming::Digest, Usage::PulledOnce).await,
            5..7 => self.push(BUILDS, Naming::Build, Usage::Unused).await,
            7 => self.push(BUILDS, Naming::Digest, Usage::Unused).await,
            8 => self.delete(Cause::TagDelete).await,
            9 => self.delete(Cause::ImageDelete).await,
            10..12 => self.create_or_delete_repository().await,
            12 => self.retire_old_images().await,
            _ => self.check_some_image().await,
        }
    }

    pub async fn push_one_of_each(&mut self) {
        for (naming, usage) in KINDS {
            self.push_application(naming, usage).await;
        }
        for _ in 0..=LAST_MAX {
            self.push(NIGHTLY, Naming::Build, Usage::Unused).await;
        }
        self.create_or_delete_repository().await;
    }

    pub async fn push_running_images(&mut self) {
        for (naming, usage) in
            [(Naming::Build, Usage::RunsByTag), (Naming::Moving, Usage::RunsByDigest), (Naming::Moving, Usage::Unused)]
        {
            self.push_application(naming, usage).await;
        }
    }

    pub async fn delete_one_of_each(&mut self) {
        for cause in [Cause::TagDelete, Cause::ImageDelete] {
            self.push_application(Naming::Build, Usage::Unused).await;
            self.delete(cause).await;
        }
        self.create_or_delete_repository().await;
        self.observe().await;
    }

    async fn push_application(&mut self, naming: Naming, usage: Usage) {
        let repository = if self.random.random() { APP } else { SIGNED };
        self.push(repository, naming, usage).await;
    }

    async fn push(&mut self, repository: &'static str, naming: Naming, usage: Usage) {
        let number = self.images.len();
        let tag = match naming {
            Naming::Build => Some(format!("b{number}")),
            Naming::Release => Some(format!("{RELEASE_PREFIX}{number}")),
            Naming::Moving => Some(MOVING_TAG.to_owned()),
            Naming::Digest => None,
        };
        let content = self.invent_content(repository, usage);
        let before = self.read_clock().await;
        let mut image = Image { usage, ..Image::new(repository, tag, content, before) };
        self.tell(format!("push {image} with {} platforms: {usage:?}", image.content.platforms.len()));
        if let Err(refusal) = self.site.push(repository, image.tag.as_deref(), &image.content).await {
            return self.violation("a push is refused", format!("{image}: {refusal:#}"));
        }
        if image.tag.is_some() {
            for older in self.images.iter_mut().filter(|older| older.repository == repository) {
                older.newer_tags += 1;
                if older.tag == image.tag {
                    older.tag = None;
                    older.replaced = Some(before);
                    older.mark_seen(&self.policy, before);
                }
            }
        }
        image.mark_seen(&self.policy, before);
        self.images.push(image);
        if self.images[number].reported_name().is_some() {
            self.report_running_images().await;
        }
        self.pull_used_images().await;
    }

    fn invent_content(&mut self, repository: &str, usage: Usage) -> Content {
        let label = format!("image {}", self.images.len());
        let mut content = if repository == NIGHTLY {
            Content::heavy(&label)
        } else if usage == Usage::PlatformPulled || self.random.random_bool(0.3) {
            Content::index(&label)
        } else {
            Content::image(&label)
        };
        if self.random.random_bool(0.2) {
            content.attach_sbom();
        }
        if repository == SIGNED {
            content.sign(&self.site.key);
        }
        content
    }

    /// Deletes an unused image, or only its tag.
    async fn delete(&mut self, cause: Cause) {
        let candidates = self.select(|image| {
            let is_unused = image.usage == Usage::Unused && !image.is_release() && !image.has_moving_tag();
            image.tag.is_some() && is_unused && [APP, SIGNED, BUILDS].contains(&image.repository)
        });
        let Some(&number) = candidates.choose(&mut self.random) else { return };
        let image = &self.images[number];
        let reference = if cause == Cause::TagDelete { image.reference() } else { image.content.digest() };
        let path = format!("/v2/{}/manifests/{reference}", image.repository);
        let response = self.site.ask(BUILDER, Method::DELETE, &path).await;
        // Retention may have been faster.
        if response.status != 202 && response.status != 404 {
            return self.violation("a delete is refused", format!("{image}: {:?}", response.body));
        }
        self.record_removal(number, cause);
        self.images[number].is_present = cause == Cause::TagDelete;
    }

    /// The repository has one image. Its name stays free while it waits for its undelete.
    async fn create_or_delete_repository(&mut self) {
        match self.images.iter().rposition(|image| image.repository == DOCS) {
            Some(number) if self.images[number].removal.is_some() => {}
            Some(number) if self.images[number].is_present => {
                if let Err(refusal) = self.site.operate(&format!("repository delete --yes {DOCS}")).await {
                    return self.violation("a delete is refused", refusal);
                }
                self.record_removal(number, Cause::RepositoryDelete);
                self.images[number].is_present = false;
            }
            _ => self.push(DOCS, Naming::Build, Usage::Unused).await,
        }
    }

    async fn retire_old_images(&mut self) {
        for image in self.images.iter_mut().filter(|image| image.pushed + SERVICE_LIFE < self.now) {
            image.usage = Usage::Unused;
        }
        self.report_running_images().await;
    }

    async fn check_some_image(&mut self) {
        let candidates = self.select(|image| image.must_stay(&self.policy, self.now));
        if let Some(&number) = candidates.choose(&mut self.random) {
            self.check_content(number).await;
        }
    }
}
