//! The rules of the policy that forbid a write: immutable tags, quotas, and rights for some tags only. The proposer
//! looks them up, and apply decides (`metadata::state::guards`).
//!
//! For a push or a delete, the proposer writes a guard into the command: the version of the policy, the tags that may
//! change, and the quotas. If the policy has another version by then, apply refuses the command, and the proposer makes
//! a new guard. Usage is a counter for each path, so a quota costs one read (`metadata::state::usage`).

use super::{Error, Registry, quotas::is_copy_from_home};
use crate::{
    auth::{Grant, Kind, Push},
    retention::Rules,
};
use bytes::Bytes;
use flotilla_metadata::{
    self as metadata, View,
    query::{Order, RepositoryId},
    state::sites::{self, Fence, is_home},
};
use flotilla_proto::{
    metadata::{
        TAGS_DELETED_MAX,
        changes::{Change, Guarded},
    },
    oci::{Digest, Tag, content},
    wire::metadata as wire,
};
use wire::forbidden::Reason;

/// Maximum number of attempts of a write whose guard is outdated when it is applied.
const ATTEMPTS: u32 = 8;

/// The effect of a command that rules may forbid.
#[derive(Clone, Copy)]
pub(super) enum Effect<'a> {
    Push(&'a [String]),
    DeleteTag(&'a str),
    DeleteManifest(Digest),
    DeleteRepository,
    Undelete,
}

impl Registry {
    /// Like [`Registry::write`], for a command that `change` makes with its guard.
    pub(super) async fn write_guarded<K: Kind, C: Change>(
        &self,
        grant: &Grant<K>,
        effect: Effect<'_>,
        change: impl Fn(Option<wire::Guard>) -> C,
    ) -> Result<C::Outcome, Error> {
        self.check_write(grant)?;
        for _ in 0..ATTEMPTS {
            let guard = self.guard(grant, effect).await?;
            match self.write(grant, Guarded(change(guard))).await?.map_err(|forbidden| forbidden.reason) {
                Ok(outcome) => return Ok(outcome),
                Err(Some(Reason::Quota(exceeded))) => return Err(self.no_room(exceeded).await),
                // If the tag may be changed, it was set after the guard was made.
                Err(Some(Reason::Tag(tag))) => {
                    let view = self.0.metadata.view()?;
                    check_tag(&view, &*self.rules(&view, grant.repository().as_str())?, grant, &tag)?;
                }
                Err(None) => self.check_fence(grant, matches!(effect, Effect::Push(_)))?,
            }
        }
        Err(metadata::Error::Overloaded.into())
    }

    /// Fails if a push could not set this tag now. Returns the image that it points to, if that is another one.
    pub(crate) async fn would_replace(
        &self,
        grant: &Grant<Push>,
        tag: &Tag,
        digest: Digest,
    ) -> Result<Option<Digest>, Error> {
        check_right(grant, tag.as_str())?;
        let view = self.view().await?;
        let Some(repository) = view.repository(grant.repository())? else { return Ok(None) };
        let replaced = view.tag(repository.id, tag)?.map(|target| target.digest).filter(|present| *present != digest);
        if replaced.is_some() {
            check_tag(&view, &*self.rules(&view, grant.repository().as_str())?, grant, tag.as_str())?;
        }
        Ok(replaced)
    }

    /// `None` if no rule limits the command. No barrier is needed, except before a refusal: apply notices an old state.
    pub(super) async fn guard<K: Kind>(
        &self,
        grant: &Grant<K>,
        effect: Effect<'_>,
    ) -> Result<Option<wire::Guard>, Error> {
        let view = self.0.metadata.view()?;
        let name = grant.repository().as_str();
        if self.rules(&view, name)?.guard() == wire::Guard::default()
            && grant.has_all_tags()
            && grant.replicated().is_none()
        {
            return Ok(None);
        }
        let reads_tags = matches!(effect, Effect::DeleteManifest(_) | Effect::DeleteRepository);
        let view = if reads_tags { self.view().await? } else { view };
        let rules = self.rules(&view, name)?;
        let mut guard = rules.guard();
        guard.replicated = grant.replicated().cloned();
        let repository = view.repository(grant.repository())?;
        // The tags of a cached repository follow their upstream.
        let no_rules = Rules::default();
        let deleting = if repository.as_ref().is_some_and(|repository| repository.cached) { &no_rules } else { &rules };
        match (effect, repository.map(|repository| repository.id)) {
            (Effect::Push(tags), id) => {
                tags.iter().try_for_each(|tag| check_right(grant, tag))?;
                guard.free = tags.iter().filter(|tag| rules.immutable(&view, name, tag).is_none()).cloned().collect();
                if !is_copy_from_home(&view, grant)? {
                    guard.quotas = rules.quotas_of(name);
                }
                if let Some(id) = id.filter(|_| !guard.quotas.is_empty()) {
                    guard.build_caches = build_caches(&view, id, tags)?;
                }
            }
            (Effect::Undelete, _) if grant.is_for_client() => guard.quotas = rules.quotas_of(name),
            (Effect::DeleteTag(tag), _) => {
                guard.free.extend(check_tag(&view, deleting, grant, tag).ok().map(|()| tag.to_owned()))
            }
            (Effect::DeleteManifest(digest), Some(id)) => {
                // All tags are checked, so that a refused delete removes none.
                let mut last = None;
                loop {
                    let tags = view.tags_of(id, &digest, last.as_ref(), TAGS_DELETED_MAX as usize)?;
                    tags.iter().try_for_each(|tag| check_tag(&view, deleting, grant, tag.as_str()))?;
                    guard.free.extend(tags.iter().filter(|_| last.is_none()).map(ToString::to_string));
                    let Some(tag) = tags.last() else { break };
                    last = Some(tag.clone());
                }
            }
            (Effect::DeleteRepository, id) => {
                let is_fixed = |tag: &str| check_tag(&view, deleting, grant, tag).is_err();
                let fixed = id.map(|id| view.list_tags(Order::Name, id, &[], 1, &is_fixed)).transpose()?;
                fixed.iter().flatten().try_for_each(|tag| check_tag(&view, deleting, grant, &tag.name))?;
                guard.tag_writes = view.cluster()?.retention.map(|retention| retention.tag_writes);
            }
            (Effect::Undelete, _) | (Effect::DeleteManifest(_), None) => {}
        }
        Ok(Some(guard))
    }

    /// Fails if a pairing with another site forbids a change.
    fn check_fence<K: Kind>(&self, grant: &Grant<K>, is_push: bool) -> Result<(), Error> {
        let name = grant.repository();
        let fence = sites::fence(self.0.metadata.view()?.tables(), name.as_str(), grant.replicated(), is_push)
            .map_err(metadata::Error::from)?;
        Err(Error::Forbidden(match fence {
            None => return Ok(()),
            Some(Fence::Outdated) => format!("the home of {name} has moved"),
            Some(Fence::Standby(pairing)) if is_home(&pairing) => {
                format!("the home of {name} is moving to the other site: push there in a moment")
            }
            Some(Fence::Standby(pairing)) => format!(
                "this site is the standby for {name}: push to its home, or let an operator run flotillactl replication takeover {}",
                pairing.rule
            ),
        }))
    }
}

/// The present targets of these tags that are build caches.
fn build_caches(view: &View, id: RepositoryId, tags: &[String]) -> Result<Vec<Bytes>, Error> {
    let mut caches = Vec::new();
    for tag in tags.iter().flat_map(|tag| tag.parse()) {
        if let Some(target) = view.tag(id, &tag)?
            && view
                .manifest_body(id, &target.digest)?
                .is_some_and(|body| content::Kind::of(&body) == content::Kind::BuildCache)
        {
            caches.push(target.digest.to_bytes().into());
        }
    }
    Ok(caches)
}

fn check_right<K>(grant: &Grant<K>, tag: &str) -> Result<(), Error> {
    let refusal = || {
        format!(
            "your permissions in {} do not cover the tag {tag}: use a permitted tag, or ask its owners",
            grant.repository()
        )
    };
    grant.has_tag(tag).then_some(()).ok_or_else(|| Error::Forbidden(refusal()))
}

/// Fails if the tag may not be moved or deleted.
fn check_tag<K>(view: &View, rules: &Rules, grant: &Grant<K>, tag: &str) -> Result<(), Error> {
    check_right(grant, tag)?;
    let name = grant.repository();
    let Some(rule) = rules.immutable(view, name.as_str(), tag) else { return Ok(()) };
    let rule = rules.immutable_origin(rule);
    let document = if rule.namespace.is_none() { " of the policy" } else { "" };
    Err(Error::Immutable(format!(
        "the tag {name}:{tag} is immutable and cannot be moved or deleted (immutable {rule}{document}): push under another tag"
    )))
}
