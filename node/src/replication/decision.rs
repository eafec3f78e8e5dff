//! The decision about one tag or manifest, from what the source and the target have and have removed. No I/O.

use flotilla_proto::{
    oci::{Digest, Reference, attachment, cosign},
    wire::{
        metadata::Tombstone,
        site::{Content, Item},
    },
};
use std::collections::HashSet;

pub(super) const SURPLUS: &str = flotilla_base::frozen_text::SURPLUS_TAG;
pub(super) const SURPLUS_IMAGE: &str = "only the target has this image";
pub(super) const SURPLUS_SIGNATURE: &str =
    "only the target has this signature or attachment; it may have been withdrawn";
pub(super) const IN_USE: &str = "the source has removed it, but it is in use at the target";
pub(super) const KEPT: &str = "the target has this tag with another digest, and `overwrite` is off";
pub(super) const NEWER: &str = "the target's tag was set later than the source's";
pub(super) const UNKNOWN_ORDER: &str =
    "the target's tag is not the one that this rule last wrote there, and may be newer";
pub(super) const RESTORED: &str = "the source was restored since it set this tag, so the target's may be newer";
pub(super) const REMOVED: &str = "it was removed at the target, and the source does not know of that";
pub(super) const OTHER_REMOVED: &str = "the source has removed this tag, but the target's points to another image";
/// Deletions in a day that need no operator, however few tags the rule has.
pub(super) const FREE_DELETES: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// One side is another kind of registry, or an older Flotilla.
    Foreign,
    /// The target is a replica of its home.
    Replica,
    /// A replica that can take over.
    Standby,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub(super) relation: Relation,
    pub(super) overwrite: bool,
    pub(super) deletes: bool,
    /// True if the rule also deletes the untagged images that a foreign source lacks.
    pub(super) deletes_images: bool,
    pub(super) scans: bool,
    /// True if blobs that the source has lost are copied back to it.
    pub(super) repairs_source: bool,
    /// Time of the source's last restore, if that is this cluster; otherwise 0.
    pub(super) restored_wall: u64,
}

/// The side that has changed a tag last. It only counts if a foreign registry does not tell the push time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Newer {
    /// Also if there is no conflict.
    Source,
    Target,
    Unknown,
}

pub(super) struct Case<'a> {
    pub(super) terms: Terms,
    pub(super) reference: &'a Reference,
    pub(super) source: &'a Item,
    pub(super) target: &'a Item,
    /// True if the target's item is attached to an image that the source has.
    pub(super) has_image: bool,
    pub(super) newer: Newer,
    /// True if an operator wants the source's state.
    pub(super) is_confirmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    Copy,
    /// Both have a tag of cosign, and the target's may have signatures of its own.
    Merge,
    CopyScan,
    /// The home lacks an image that its standby uses, or its scan.
    CopyBack,
    CopyScanBack,
    /// The source has lost a blob of this manifest, and the target perhaps another one.
    Repair,
    /// Subject to the limit on deletions.
    Remove,
    /// A removal without that limit: the standby follows what the breaker of its home has let pass, or an operator has confirmed it.
    Expire,
    /// Removes a signature, even while its image runs.
    Withdraw,
    /// An operator must decide, for this reason.
    Hold(&'static str),
    /// This difference stays.
    Report(&'static str),
}

/// True if the deletions of a day need an operator. `tags` includes them.
pub(super) fn is_too_many(deletions: u64, tags: u64) -> bool {
    deletions > FREE_DELETES && deletions * 10 > tags
}

/// The image that a tag or manifest is attached to. For a tag, `is_image` has what [`attachment::subject`] found at the item's site;
/// an absent tag is judged by its name.
pub(super) fn subject_of(reference: &Reference, item: &Item) -> Option<Digest> {
    match reference {
        Reference::Tag(_) if item.content.as_ref().is_some_and(|content| content.is_image) => None,
        // A site of the previous release does not set `is_image`.
        Reference::Tag(tag) => attachment::named_after(tag.as_str())
            .filter(|image| item.content.as_ref().is_none_or(|content| content.digest != image.to_bytes())),
        Reference::Digest(_) => Digest::from_bytes(item.content.as_ref()?.subject.as_ref()?),
    }
}

/// True if the source has a foreign layer of a manifest that the target lacks.
fn lacks_foreign_layer(source: &Content, target: &Content) -> bool {
    let stored: HashSet<_> = source.foreign_layers.iter().filter(|it| it.is_stored).map(|it| &it.digest).collect();
    target.foreign_layers.iter().any(|layer| !layer.is_stored && stored.contains(&layer.digest))
}

/// True if a side that has the item has seen this removal, so that the item has come back after it.
fn has_seen(item: &Item, removal: &Tombstone) -> bool {
    item.tombstone.as_ref().is_some_and(|own| own.at_wall >= removal.at_wall)
}

impl Case<'_> {
    pub(super) fn decide(&self) -> Action {
        match (&self.source.content, &self.target.content, self.reference) {
            (None, None, _) => Action::Nothing,
            (Some(source), None, _) => self.missing(source),
            (None, Some(target), _) => self.surplus(target),
            (Some(source), Some(target), Reference::Digest(_)) => self.common_manifest(source, target),
            // A push of the same digest renews the time.
            (Some(source), Some(target), _) if source.digest == target.digest => {
                let is_renewed = source.set_wall.zip(target.set_wall).is_some_and(|(source, target)| source > target);
                if is_renewed { Action::Copy } else { Action::Nothing }
            }
            (Some(_), Some(target), Reference::Tag(tag)) => match self.replacement() {
                hold @ Action::Hold(_) if target.copied || target.set_wall.is_none() => hold,
                _ if cosign::subject(tag.as_str()).is_some() && !self.is_standby() => Action::Merge,
                action => action,
            },
        }
    }

    /// True if the target lacks content that a copy should have brought. An older push time does not count.
    pub(super) fn differs_after_copy(&self) -> bool {
        match (&self.source.content, &self.target.content, self.reference) {
            (Some(source), Some(target), Reference::Tag(_)) => source.digest != target.digest,
            _ => self.decide() == Action::Copy,
        }
    }

    fn is_standby(&self) -> bool {
        self.terms.relation == Relation::Standby
    }

    /// The reason of a held item for the operator. For a tag with two digests it names both, because one will be overwritten.
    pub(super) fn explain(&self, reason: &str) -> String {
        let digest = |item: &Item| Digest::from_bytes(&item.content.as_ref()?.digest);
        match (digest(self.source), digest(self.target)) {
            (Some(source), Some(target)) if source != target => {
                format!("{reason} (source {source}, target {target})")
            }
            _ => reason.to_owned(),
        }
    }

    /// The decision about a tag with two digests. Because a copy keeps its time, two rules that overlap come to rest.
    pub(super) fn replacement(&self) -> Action {
        let (Some(source), Some(target)) = (&self.source.content, &self.target.content) else { return Action::Nothing };
        // A second signature moves its tag.
        if !self.terms.overwrite && subject_of(self.reference, self.source).is_none() {
            return Action::Report(KEPT);
        }
        match (source.set_wall, target.set_wall) {
            _ if self.is_confirmed => Action::Copy,
            (Some(source), Some(target)) if target > source => Action::Hold(NEWER),
            (Some(source), None) if source <= self.terms.restored_wall => Action::Hold(RESTORED),
            _ => match self.newer {
                Newer::Source => Action::Copy,
                Newer::Target => Action::Hold(NEWER),
                Newer::Unknown => Action::Hold(UNKNOWN_ORDER),
            },
        }
    }

    fn missing(&self, source: &Content) -> Action {
        let is_foreign = self.terms.relation == Relation::Foreign;
        match &self.target.tombstone {
            _ if source.leaving && !source.used => Action::Nothing,
            _ if self.is_confirmed => Action::Copy,
            Some(removal) if is_foreign && removal.automatic && removal.digest == source.digest => Action::Nothing,
            Some(removal) if !is_foreign && (removal.followed || !removal.automatic) => {
                let has_returned = has_seen(self.source, removal) || source.set_wall > Some(removal.at_wall);
                if has_returned { Action::Copy } else { Action::Hold(REMOVED) }
            }
            Some(_) | None => Action::Copy,
        }
    }

    fn common_manifest(&self, source: &Content, target: &Content) -> Action {
        match (source.scan, target.scan) {
            _ if target.damaged && !source.damaged => Action::Copy,
            _ if lacks_foreign_layer(source, target) && !source.damaged => Action::Copy,
            _ if source.damaged && self.terms.repairs_source => Action::Repair,
            (source, target) if source == target || !self.terms.scans => Action::Nothing,
            (Some(source), Some(target)) if !self.is_standby() && source.database_wall < target.database_wall => {
                Action::Nothing
            }
            (Some(_), _) => Action::CopyScan,
            (None, _) if self.is_standby() => Action::CopyScanBack,
            (None, _) => Action::Nothing,
        }
    }

    /// The source's removal, if the rule follows it and the target's item is not newer.
    fn removal(&self, target: &Content) -> Option<&Tombstone> {
        let removal = self.source.tombstone.as_ref()?;
        let is_newer = match target.set_wall {
            // The time of a manifest is that of its copy, which may have been under way during the removal.
            Some(_) if matches!(self.reference, Reference::Digest(_)) && !removal.digest.is_empty() => false,
            Some(set) => set > removal.at_wall,
            None => removal.at_wall <= self.terms.restored_wall,
        };
        (self.terms.deletes && !is_newer && !has_seen(self.target, removal)).then_some(removal)
    }

    /// True if a client has set the tag at the target, and the source has removed a tag of this name with another image. The source
    /// may never have seen the target's, for example after a takeover.
    fn is_targets_own(&self, target: &Content, removal: &Tombstone) -> bool {
        let is_tag = matches!(self.reference, Reference::Tag(_));
        let has_other_image = !removal.digest.is_empty() && removal.digest != target.digest;
        self.terms.relation != Relation::Foreign && is_tag && !target.copied && has_other_image
    }

    fn surplus(&self, target: &Content) -> Action {
        let is_tag = matches!(self.reference, Reference::Tag(_));
        let is_attachment = subject_of(self.reference, self.target).is_some();
        let removal = self.removal(target);
        let leaves_images = self.terms.relation == Relation::Foreign && !self.terms.deletes_images;
        let is_automatic = removal.is_some_and(|removal| removal.automatic);
        if self.is_standby() && target.used && !is_tag && !is_attachment && (is_automatic || removal.is_none()) {
            return Action::CopyBack;
        }
        match removal {
            // It is decided after its tags and indexes.
            _ if target.held => Action::Nothing,
            Some(removal) if self.is_targets_own(target, removal) => {
                if self.is_confirmed {
                    Action::Expire
                } else {
                    Action::Hold(OTHER_REMOVED)
                }
            }
            Some(_) if self.newer != Newer::Source => Action::Report(OTHER_REMOVED),
            Some(_) if self.has_image => Action::Withdraw,
            None if self.has_image && !self.is_standby() => Action::Report(SURPLUS_SIGNATURE),
            None if self.has_image && self.is_confirmed => Action::Withdraw,
            None if self.has_image => Action::Hold(SURPLUS_SIGNATURE),
            _ if target.has_subject => Action::Nothing,
            // The image leaves with its tags, by the target's own collection.
            Some(_) if leaves_images && !is_tag && !is_attachment => Action::Nothing,
            Some(_) if is_automatic && target.used => Action::Report(IN_USE),
            Some(_) if is_automatic && self.is_standby() => Action::Expire,
            Some(_) => Action::Remove,
            None if is_tag => Action::Report(SURPLUS),
            None if self.is_standby() && !target.leaving => Action::Report(SURPLUS_IMAGE),
            None => Action::Nothing,
        }
    }
}
