//! Login names in answers.

use flotilla_proto::{
    admin::findings::Ranking,
    browse::{Deletion, Holders, Image, Images, Repositories, Stamp, Trash},
    trust::FindingList,
};
use serde::Serialize;

/// An answer. Each must say where it has login names, because anonymous visitors do not see them.
pub(crate) trait Answer: Serialize {
    /// All its stamps.
    fn stamps(&mut self) -> Vec<&mut Stamp>;

    /// Replaces the login names by `a user`.
    fn hide_users(&mut self) {
        for stamp in self.stamps().into_iter().filter(|stamp| stamp.is_user) {
            stamp.by = Some("a user".to_owned());
            stamp.display_name = None;
        }
    }
}

impl Answer for Repositories {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.repositories.iter_mut().map(|repository| &mut repository.pushed).collect()
    }
}

impl Answer for Images {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.images.iter_mut().map(|image| &mut image.pushed).chain([&mut self.repository.pushed]).collect()
    }
}

impl Answer for Trash {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.items.iter_mut().map(|item| &mut item.deleted).chain([&mut self.repository.pushed]).collect()
    }
}

impl Answer for Image {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        self.history.iter_mut().map(|former| &mut former.set).chain([&mut self.pushed]).collect()
    }
}

impl Answer for Holders {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Answer for Ranking {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Answer for FindingList {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Answer for Deletion {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}
