//! The promise that what was removed returns within `undo`.

use super::{
    Story,
    image::{Cause, Removal},
    verdict::Promise,
};
use rand::Rng;

impl Story {
    /// Records that an image or its tag is gone, and decides if and when to undo that.
    pub fn record_removal(&mut self, number: usize, cause: Cause) {
        self.tell(format!("{cause:?} removed {}", self.images[number]));
        let is_needed = cause == Cause::RepositoryDelete || !self.verdict.is_exercised(Promise::Undoes(cause));
        let is_undone = is_needed || self.random.random_bool(0.5);
        let delay = self.policy.undo.mul_f64(self.random.random_range(0.0..0.9));
        let image = &mut self.images[number];
        let tag = image.tag.take();
        // If its tag was removed before, the undo of that must also bring the image back.
        if is_undone && image.removal.is_none() {
            let deadline = image.seen + self.policy.undo;
            image.removal = Some(Removal { cause, tag, deadline, undo_at: image.seen + delay });
        }
    }

    pub async fn undo_due_removals(&mut self) {
        for number in 0..self.images.len() {
            if let Some(removal) = self.images[number].removal.take_if(|removal| removal.undo_at <= self.now) {
                self.undo(number, removal).await;
            }
        }
    }

    async fn undo(&mut self, number: usize, removal: Removal) {
        let Removal { cause, tag, deadline, .. } = removal;
        let image = &self.images[number];
        let command = match cause {
            Cause::RepositoryDelete => format!("repository undelete {}", image.repository),
            _ => format!("undelete {}", image.name(tag.as_deref())),
        };
        self.tell(&command);
        if let Err(refusal) = self.site.operate(&command).await {
            if self.read_clock().await < deadline {
                let detail = format!("{:.1?} before the end of undo: {refusal}", deadline - self.now);
                self.violation(&format!("a removal cannot be undone: {cause:?}"), detail);
            }
            return;
        }
        let image = &mut self.images[number];
        image.is_undeleted = tag.is_some() && cause != Cause::RepositoryDelete;
        image.tag = tag;
        image.mark_seen(&self.policy, self.now);
        if self.check_content(number).await {
            self.verdict.exercise(Promise::Undoes(cause));
        }
    }
}
