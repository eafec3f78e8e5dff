//! The promise that what is in use is served.

use super::{
    Story,
    image::{Cause, Form, Reason},
    policy::{KEPT_BY_PULLS, NIGHTLY},
    verdict::Promise,
};
use futures_util::{StreamExt, stream};

/// Number of images that are looked up at once.
const LOOKUPS: usize = 8;

impl Story {
    /// Looks up all images, and judges the removals since the last call.
    pub async fn observe(&mut self) {
        let before = self.now;
        let present = self.select(|image| image.is_present);
        let images = present.iter().map(|number| &self.images[*number]);
        let lookups = images.map(|image| self.site.tags_of(image.repository, image.content.digest()));
        let answers: Vec<_> = stream::iter(lookups).buffered(LOOKUPS).collect().await;
        self.read_clock().await;
        for (number, tags) in present.into_iter().zip(answers) {
            let expected = self.images[number].tag.as_ref();
            let is_unchanged = tags.as_ref().is_some_and(|tags| expected.is_none_or(|tag| tags.contains(tag)));
            if !is_unchanged {
                self.judge_removal(number);
            }
            match tags {
                Some(_) => self.images[number].mark_seen(&self.policy, before),
                None => self.images[number].is_present = false,
            }
        }
    }

    /// The removal happened at an unknown moment since the image was last seen. So only reasons that held both then and now count.
    fn judge_removal(&mut self, number: usize) {
        let image = &self.images[number];
        let form = image.form();
        if image.repository == NIGHTLY {
            self.verdict.exercise(Promise::RetentionPassesBreaker);
        }
        match image.reasons(&self.policy, self.now).into_iter().find(|reason| image.seen_reasons.contains(reason)) {
            Some(reason) => {
                let detail = format!("{image}, pushed at {:.1?}, pulled at {:.1?}", image.pushed, image.pulls.last());
                self.violation(&format!("an image that must stay is removed: {form:?}, {reason:?}"), detail);
            }
            None => self.count_survivors(number),
        }
        let cause = match form {
            Form::Tagged => Cause::Retention,
            Form::Untagged => Cause::UntaggedCollection,
        };
        self.record_removal(number, cause);
    }

    /// Counts the images that would have gone no later than the removed one, but for a single reason.
    fn count_survivors(&mut self, removed_number: usize) {
        let removed = &self.images[removed_number];
        for (number, image) in self.images.iter().enumerate() {
            let [reason] = image.reasons(&self.policy, self.now)[..] else { continue };
            let is_neighbor = image.repository == removed.repository;
            let both_expire = [image, removed].iter().all(|image| KEPT_BY_PULLS.contains(&image.repository));
            let is_comparable = match reason {
                Reason::AmongLast => is_neighbor,
                _ => number < removed_number && (is_neighbor || both_expire),
            };
            if is_comparable && image.is_present && image.form() == removed.form() {
                self.verdict.exercise(Promise::Keeps(image.form(), reason));
            }
        }
    }

    /// Downloads an image, and returns true if it is complete. An image that was removed meanwhile is judged as a removal.
    pub async fn check_content(&mut self, number: usize) -> bool {
        let image = &self.images[number];
        let form = image.form();
        let Err(error) = self.site.download(image.repository, image.tag.as_deref(), &image.content).await else {
            return true;
        };
        self.observe().await;
        let image = &self.images[number];
        if image.is_present && image.form() == form {
            self.violation("an image is listed, but not served completely", format!("{image}: {error:#}"));
        }
        false
    }
}
