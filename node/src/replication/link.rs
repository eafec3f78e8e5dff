//! One rule with its two ends.

use super::{
    decision::{Relation, Terms},
    local::{Local, failed},
    site::{Site, Way},
};
use crate::replication::selection::Selection as _;
use crate::{proxy::client_for, replication::sites::Sites};
use flotilla_base::config::ReplicationRule;
use flotilla_client::{
    self as client,
    http::Settings,
    parallel::Limits,
    registry::SITE,
    transfer::{Copier, Error, Remote, Route, Source as _, Target},
};
use flotilla_metadata::state::sites::is_home;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, Reference, RepositoryName, Tag, attachment::digest_in_referrers_tag},
    wire::{
        metadata as wire,
        site::{self, request::Kind},
    },
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};

/// Maximum number of entries in [`End::is_image`].
const CLASSIFIED_MAX: usize = 100_000;

/// A rule of the configuration.
pub(super) struct Link {
    pub(super) rule: ReplicationRule,
    pub(super) sites: Sites,
    pub(super) client: client::Registry,
    /// This site's `http.host`, to which a standby sends its users. May be empty.
    pub(super) own_url: String,
}

/// A rule that knows what the other side is, and which side is the source.
pub(super) struct Course {
    pub(super) link: Arc<Link>,
    /// The records of this site and of the other one, as far as they exist.
    pub(super) pairings: Pairings,
    pub(super) terms: Terms,
    /// True if this site is the source.
    pub(super) is_push: bool,
    pub(super) source: End,
    pub(super) target: End,
    pub(super) copier: Copier,
}

#[derive(Clone, Default)]
pub(super) struct Pairings {
    pub(super) own: wire::Pairing,
    pub(super) theirs: wire::Pairing,
    /// The reason why the other Flotilla treats the rule as an ordinary client.
    pub(super) refusal: Option<String>,
}

pub(super) struct End {
    pub(super) images: Arc<dyn Target>,
    pub(super) metadata: Metadata,
    pub(super) naming: Naming,
    /// For the manifests that a foreign registry has under a tag `sha256-<hex>`: true for an image, false for a list of referrers.
    /// Each is read only once, because registries count and limit these reads.
    is_image: Mutex<HashMap<Digest, bool>>,
}

/// What the repositories of this site are called at one end.
#[derive(Default)]
pub(super) struct Naming {
    /// The start of each name at this site, and what stands in its place at that end.
    local_prefix: String,
    prefix: String,
}

impl Naming {
    pub(super) fn of_other_registry(rule: &ReplicationRule) -> Self {
        Self { local_prefix: rule.local_prefix.clone(), prefix: rule.prefix.clone() }
    }

    /// The name or pattern at that end. `local` must be one of the rule's.
    pub(super) fn there(&self, local: &str) -> String {
        format!("{}{}", self.prefix, local.strip_prefix(&self.local_prefix).unwrap_or(local))
    }

    /// The name at this site; `None` if `there` lacks the prefix.
    pub(super) fn local(&self, there: &str) -> Option<RepositoryName> {
        format!("{}{}", self.local_prefix, there.strip_prefix(&self.prefix)?).parse().ok()
    }

    /// The rule's patterns of repositories at that end.
    pub(super) fn patterns(&self, rule: &ReplicationRule) -> Vec<String> {
        rule.repositories.iter().map(|pattern| self.there(pattern)).collect()
    }
}

/// The way to all that a copy of images does not cover.
pub(super) enum Metadata {
    Site(Site),
    Foreign(Arc<Remote>),
}

/// A repository at one end.
pub(super) struct Place<'a> {
    pub(super) end: &'a End,
    pub(super) name: RepositoryName,
}

fn replicated(pairing: &wire::Pairing) -> wire::Replicated {
    wire::Replicated { pairing: pairing.id.clone(), epoch: pairing.epoch, follows: None }
}

impl Pairings {
    /// True if a course for one is right for the other.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let essence =
            |pairing: &wire::Pairing| (replicated(pairing), pairing.peer().to_owned(), pairing.account.clone());
        essence(&self.own) == essence(&other.own) && essence(&self.theirs) == essence(&other.theirs)
    }
}

impl Link {
    pub(super) fn open(rule: ReplicationRule, sites: Sites, own_url: String) -> anyhow::Result<Self> {
        let mut client = client_for(&rule.remote, Settings::default())?;
        if let Some(agent) = &rule.user_agent {
            client = client.with_header(http::header::USER_AGENT, agent)?;
        }
        Ok(Self { client, rule, sites, own_url })
    }

    /// The URL as it was written.
    pub(super) fn url(&self) -> String {
        format!("{}/{}", self.rule.remote.url, self.rule.prefix).trim_end_matches('/').to_owned()
    }

    pub(super) fn other_site(&self) -> Result<Site, Error> {
        let other = self.sites.registry().metadata().view().and_then(|view| view.site_id()).map_err(failed)?;
        Ok(Site { way: Way::There(self.client.clone()), other, replicated: None })
    }

    pub(super) fn remote(&self) -> Remote {
        self.remote_with(self.client.clone())
    }

    fn remote_with(&self, client: client::Registry) -> Remote {
        let limits = Limits { memory: self.sites.registry().settings().spare_memory.clone(), rate: self.rule.rate };
        Remote::new(client, &self.rule.remote.url).with_limits(limits).sending_in_parallel()
    }

    pub(super) fn course(self: &Arc<Self>, pairings: Pairings, restored_wall: u64) -> Result<Course, Error> {
        let rule = &self.rule;
        let Pairings { own, theirs, .. } = &pairings;
        let relation = match own.peer() {
            "" => Relation::Foreign,
            _ if rule.failover => Relation::Standby,
            _ => Relation::Replica,
        };
        let is_push = if rule.failover { is_home(own) } else { rule.is_push };
        let mut copier = Copier::new(rule.rate).with_platforms(rule.platforms.clone());
        let naming = Naming::of_other_registry(rule);
        let there = if relation == Relation::Foreign {
            let remote = Arc::new(if is_push { self.remote().for_pushes() } else { self.remote() });
            End::new(remote.clone(), Metadata::Foreign(remote), naming)
        } else {
            copier = copier.allowing_gaps();
            let client = self.client.with_header(SITE, &format!("{} {}", theirs.id, theirs.epoch))?;
            let site = Site { replicated: Some(replicated(theirs)), ..self.other_site()? };
            End::new(Arc::new(self.remote_with(client)), Metadata::Site(site), naming)
        };
        let here = End::local(&self.sites, rule, own);
        let (source, target) = if is_push { (here, there) } else { (there, here) };
        let restored_wall = if is_push { restored_wall } else { 0 };
        let terms = Terms {
            relation,
            overwrite: rule.overwrite,
            deletes: rule.deletes,
            deletes_images: rule.follows_source_deletions(),
            scans: rule.scans,
            // A mirror must not push to the registry that it copies from.
            repairs_source: is_push || rule.failover,
            restored_wall,
        };
        Ok(Course { link: self.clone(), pairings, terms, is_push, source, target, copier })
    }
}

impl Course {
    pub(super) fn rule(&self) -> &ReplicationRule {
        &self.link.rule
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.terms.relation == Relation::Foreign
    }

    /// Scans travel if the rule's account may scan. For a standby they must, so there the missing right shows as a failure.
    pub(super) fn terms_with(&self, may_scan: bool) -> Terms {
        Terms { scans: self.terms.scans && (may_scan || self.rule().failover), ..self.terms }
    }
}

impl End {
    fn new(images: Arc<dyn Target>, metadata: Metadata, naming: Naming) -> Self {
        Self { images, metadata, naming, is_image: Mutex::default() }
    }

    pub(super) fn local(sites: &Sites, rule: &ReplicationRule, pairing: &wire::Pairing) -> Self {
        let way = Way::Here { sites: sites.clone(), rule: rule.name().to_owned() };
        let site = Site { way, other: pairing.peer().to_owned(), replicated: Some(replicated(pairing)) };
        // A replica takes what its home has accepted. A foreign source with gaps may be damaged, so the configuration decides.
        let allows_gaps = !pairing.peer().is_empty() || !rule.platforms.is_empty();
        let images = Local::new(sites.registry().clone(), rule.name(), replicated(pairing), allows_gaps);
        Self::new(Arc::new(images), Metadata::Site(site), Naming::default())
    }

    pub(super) fn place(&self, repository: &RepositoryName) -> Result<Place<'_>, Error> {
        let text = self.naming.there(repository.as_str());
        Ok(Place { end: self, name: text.parse().map_err(|error| Error::Invalid(format!("{text}: {error}")))? })
    }

    pub(super) fn site(&self) -> Result<&Site, Error> {
        match &self.metadata {
            Metadata::Site(site) => Ok(site),
            Metadata::Foreign(_) => {
                Err(Error::Invalid("the other registry is not a Flotilla of this version".to_owned()))
            }
        }
    }
}

impl Place<'_> {
    pub(super) fn route_to<'a>(&'a self, target: &'a Self) -> Route<'a> {
        Route {
            source: &*self.end.images,
            from: &self.name,
            target: &*target.end.images,
            to: &target.name,
            is_within: false,
            keeps_time: true,
        }
    }

    /// The items for at most [`WORK_MAX`] references, or without any, all that exist.
    pub(super) async fn inventory(&self, references: &[&Reference]) -> Result<site::Inventory, Error> {
        let references = references.iter().take(WORK_MAX).map(ToString::to_string).collect();
        self.end
            .site()?
            .ask(Kind::GetInventory(site::GetInventory { repository: self.name.to_string(), references }))
            .await
    }

    /// One item, and true if the rule may scan here.
    pub(super) async fn item(&self, reference: &Reference) -> Result<(site::Item, bool), Error> {
        let Metadata::Foreign(remote) = &self.end.metadata else {
            let mut inventory = self.inventory(&[reference]).await?;
            return Ok((inventory.items.pop().unwrap_or_default(), inventory.may_scan));
        };
        let Some(head) = remote.resolve(&self.name, reference).await? else { return Ok(Default::default()) };
        let content = site::Content {
            digest: head.digest.to_bytes().into(),
            set_wall: head.pushed.map(|pushed| pushed.wall),
            time_unknown: head.pushed.is_some_and(|pushed| pushed.is_unknown),
            is_image: matches!(reference, Reference::Tag(tag) if self.is_image_under_digest_tag(tag, head.digest).await?),
            ..Default::default()
        };
        Ok((site::Item { content: Some(content), ..Default::default() }, false))
    }

    /// True if the tag has the form `sha256-<hex>`, and its `target` is an image.
    async fn is_image_under_digest_tag(&self, tag: &Tag, target: Digest) -> Result<bool, Error> {
        let Some(named) = digest_in_referrers_tag(tag.as_str()) else { return Ok(false) };
        let known = self.end.is_image.lock().get(&target).copied();
        if let Some(is_image) = (named == target).then_some(true).or(known) {
            return Ok(is_image);
        }

        let is_image = self.end.images.manifest(&self.name, target).await?.subject_under(tag).is_none();
        let mut classified = self.end.is_image.lock();
        if classified.len() >= CLASSIFIED_MAX {
            classified.clear();
        }
        classified.insert(target, is_image);
        Ok(is_image)
    }

    pub(super) async fn has(&self, digest: Digest) -> Result<bool, Error> {
        Ok(self.item(&Reference::Digest(digest)).await?.0.content.is_some())
    }
}
