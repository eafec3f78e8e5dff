//! Pairs this registry with other Flotilla sites, and answers the requests of `site.proto`.
//!
//! The *home* is the site that takes the pushes to some repositories. A *replica* has copies of them, and a *standby* is a replica
//! that can become the home.
//!
//! A replication rule sends those requests to both of its ends, so the same code answers for this site and for the other one.
//!
//! The state of each site has three things (`metadata::state::sites`):
//!
//! - A **pairing** has the site's role and an epoch. The state machine refuses the pushes of clients at a standby, and the changes
//!   of a rule with another epoch. So a planned move can wait for the last push (`pairing`).
//! - A replica **holds** everything that a pairing names, until a comparison releases what the home lacks. So nothing
//!   is removed while the home is silent.
//! - A **tombstone** has the time of a removal at the site that decided it, and stays if the content returns. A site
//!   that has both the content and the tombstone has undone the removal; one that has only the content has missed it.
//!
//! `permission` alone decides who may pair a site or report its use, and the leader ends the pairings of accounts that
//! no longer may (`replication::review`). If a change of a pairing would end a replica's hold and let retention remove
//! something, collection is paused first (`takeover`). Only `replication forget` needs no pause.

mod access;
mod deleted_namespace;
mod inventory;
mod names;
pub(crate) mod pairing;
pub(crate) mod permission;
mod survey;
mod takeover;

pub(crate) use crate::registry::store_check::Depth;
pub(crate) use access::hash as access_hash;
pub(crate) use takeover::is_paused_for_lost_home;

use crate::{
    auth::{ANONYMOUS, Caller, Delete, Grant, Kind, Policy, Pull, Push, Right, Role, Scan},
    registry::{Error, Registry},
    retention::{self, running::RunningImages},
};
use bytes::Bytes;
use flotilla_metadata::{
    RequestInfo,
    state::sites::{SOURCE_PREFIX, has_ended},
};
use flotilla_proto::metadata::PREVIOUS_RELEASE;
use flotilla_proto::{
    admin::running::IMAGES_MAX,
    metadata::WORK_MAX,
    oci::{Digest, Reference, RepositoryName},
    wire::{
        metadata as wire,
        site::{self, request::Kind as Ask},
    },
};
use prost::Message as _;
use std::str::FromStr;

pub(crate) const PATH: &str = "/v2/_flotilla/site";
/// Largest request or answer.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 << 20;
const PATTERNS_MAX: usize = 1_000;
const MALFORMED: Error = Error::Invalid("the request of the other site is not valid");

/// This site's side of its pairings. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Sites {
    registry: Registry,
}

/// The sender of a request.
#[derive(Clone)]
pub(crate) enum Visitor {
    /// The rule of this site that has this name.
    Rule(String),
    Account {
        policy: Policy,
        caller: Caller,
        request: Box<RequestInfo>,
    },
}

impl Visitor {
    fn grant<K: Kind>(&self, repository: &str) -> Result<Grant<K>, Error> {
        let name: RepositoryName = parse(repository)?;
        match self {
            Self::Rule(rule) => Ok(Grant::of_rule(name, rule)),
            Self::Account { policy, caller, request } => match policy.grant(caller, &name) {
                Ok(grant) => Ok(grant.for_request((**request).clone())),
                Err(_) => Err(Error::Forbidden(format!(
                    "the rule's account needs the permission `{}` for {name}",
                    K::RIGHT.as_str()
                ))),
            },
        }
    }

    fn may<K: Kind>(&self, repository: &str) -> bool {
        self.grant::<K>(repository).is_ok()
    }

    /// True if it may learn of the images that no tag leads to. A replica with the robot of an operator needs only `pull` for that.
    fn sees_former_images(&self, repository: &str) -> bool {
        let Self::Account { policy, caller, .. } = self else { return true };
        caller.is_operators_robot() || repository.parse().is_ok_and(|name| policy.sees_former_images(caller, &name))
    }

    fn name(&self) -> String {
        match self {
            Self::Rule(rule) => format!("replication:{rule}"),
            Self::Account { caller, .. } => account_of(caller).to_owned(),
        }
    }

    /// Patterns of the repositories on which it has a right.
    fn scope(&self, right: Right) -> Vec<String> {
        match self {
            Self::Rule(_) => vec!["**".to_owned()],
            Self::Account { policy, caller, .. } => scope_of(policy, caller, right),
        }
    }

    fn may_use(&self, pairing: &wire::Pairing) -> bool {
        match self {
            Self::Rule(_) => true,
            Self::Account { caller, .. } => is_pairing_of(caller, pairing),
        }
    }

    fn may_act_for_site(&self, right: Right) -> bool {
        match self {
            Self::Rule(_) => true,
            Self::Account { policy, caller, .. } => policy.may_act_for_site(caller, right),
        }
    }

    fn ensure_admin(&self) -> Result<(), Error> {
        match self {
            Self::Account { policy, caller, .. } if policy.role(caller) != Role::Admin => {
                Err(Error::Forbidden(format!("`access: true` needs {} in `admins` of the policy", self.name())))
            }
            Self::Account { .. } | Self::Rule(_) => Ok(()),
        }
    }
}

fn account_of(caller: &Caller) -> &str {
    caller.name().unwrap_or(ANONYMOUS)
}

fn is_pairing_of(caller: &Caller, pairing: &wire::Pairing) -> bool {
    pairing.account == account_of(caller) && !has_ended(pairing)
}

fn scope_of(policy: &Policy, caller: &Caller, right: Right) -> Vec<String> {
    policy.scope_of(caller, right).iter().flat_map(|scope| scope.patterns()).map(str::to_owned).collect()
}

fn parse<T: FromStr>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|_| MALFORMED)
}

fn digest(stored: &[u8]) -> Result<Digest, Error> {
    Digest::from_bytes(stored).ok_or(MALFORMED)
}

/// True for the id of a site or the name of a rule.
pub(crate) fn is_label(text: &str) -> bool {
    text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn are_patterns(patterns: &[String]) -> bool {
    patterns.len() <= PATTERNS_MAX
        && patterns
            .iter()
            .all(|pattern| pattern.len() <= RepositoryName::MAX && pattern.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// The source of running images through which a site reports. With an empty name, the start of all its sources.
fn source_name(site: &str, name: &str) -> String {
    format!("{SOURCE_PREFIX}{site}:{name}")
}

impl Sites {
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry }
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Says why this site cannot use its blob store, if it cannot.
    pub(crate) async fn store_problem(&self, depth: Depth) -> Option<&'static str> {
        self.registry.store_check().problem(&self.registry, depth).await
    }

    /// Returns the encoded answer.
    pub(crate) async fn answer(&self, visitor: Visitor, request: site::Request) -> Result<Bytes, Error> {
        let site::Request { kind, site, replicated } = request;
        if !is_label(&site) {
            return Err(MALFORMED);
        }
        let kind = kind.ok_or(MALFORMED)?;

        if let Some(refusal) = permission::refusal(&self.registry.metadata().view()?, &visitor, &site, &kind)? {
            // This answer makes a rule of any release copy as an ordinary client. One with `failover` cannot.
            return match kind {
                Ask::Meet(site::Meet { pairing: Some(theirs), .. })
                    if !theirs.failover && !visitor.scope(Right::Push).is_empty() =>
                {
                    Ok(site::Met { refusal, ..Default::default() }.encode_to_vec().into())
                }
                _ => Err(Error::Forbidden(refusal)),
            };
        }

        let nothing = |()| Vec::new();
        let answer = match kind {
            Ask::Meet(asked) => self.meet(&visitor, &site, asked).await?.encode_to_vec(),
            Ask::GetSurvey(asked) => self.site_survey(visitor, site, replicated, asked).await?,
            Ask::ReportUse(asked) => self.take_use(&visitor, &site, asked).await.map(nothing)?,
            Ask::GetInventory(asked) => {
                let may_scan = visitor.may::<Scan>(&asked.repository);
                let grant = visitor.grant(&asked.repository)?.replicating(replicated);
                let sees_former_images = visitor.sees_former_images(&asked.repository);
                let items = self.inventory(grant, site, asked.references, sees_former_images).await?;
                site::Inventory { items, may_scan }.encode_to_vec()
            }
            Ask::Remove(asked) => {
                // The breaker does not count what the home has removed by itself, so only a paired rule may say that.
                let replicated = replicated.ok_or(MALFORMED)?;
                self.pairing_of(&visitor, &replicated.pairing).await?;
                let grant = visitor.grant(&asked.repository)?.replicating(Some(replicated));
                self.follow_removal(&grant, &site, &asked).await.map(nothing)?
            }
            Ask::Release(asked) => self.release(&visitor, asked).await.map(nothing)?,
            Ask::GetScan(asked) => self
                .registry
                .trust()
                .export_scan(&visitor.grant(&asked.repository)?, digest(&asked.digest)?)
                .await?
                .encode_to_vec(),
            Ask::PutScan(asked) => self
                .registry
                .trust()
                .import_scan(&visitor.grant(&asked.repository)?, digest(&asked.digest)?, asked.copy.ok_or(MALFORMED)?)
                .await
                .map(nothing)?,
            Ask::GetAccess(asked) => {
                visitor.ensure_admin()?;
                if !asked.knows_level_7 {
                    return Err(Error::Conflict(format!(
                        "this site is too old to copy access with the other one: upgrade it to {PREVIOUS_RELEASE} or later"
                    )));
                }
                let view = self.registry.view().await?;
                self.registry.threads().in_turn(move || access::read(&view, &asked.account)).await??.encode_to_vec()
            }
            Ask::PutAccess(copy) => {
                self.replace_access(&visitor, &replicated.ok_or(MALFORMED)?, copy).await.map(nothing)?
            }
        };
        Ok(answer.into())
    }

    /// Whoever may pull an image may keep it, but a stranger only where it could push it again.
    async fn take_use(&self, visitor: &Visitor, site: &str, asked: site::ReportUse) -> Result<(), Error> {
        if !is_label(&asked.name) || asked.used.len() > IMAGES_MAX {
            return Err(MALFORMED);
        }
        let is_stranger = matches!(visitor, Visitor::Account { caller: Caller::Anonymous, .. });
        if is_stranger && !asked.used.iter().all(|image| visitor.may::<Push>(&image.repository)) {
            return Err(Error::Forbidden("a report of the images in use needs a login".to_owned()));
        }
        let is_valid = |image: &wire::RunningImage| {
            visitor.may::<Pull>(&image.repository) && image.reference.parse::<Reference>().is_ok()
        };
        RunningImages::of(&self.registry)
            .report_site(
                source_name(site, &asked.name),
                &visitor.name(),
                asked.used.into_iter().filter(is_valid).collect(),
            )
            .await
    }

    async fn follow_removal(&self, grant: &Grant<Delete>, site: &str, asked: &site::Remove) -> Result<(), Error> {
        let reference: Reference = parse(&asked.reference)?;
        let expected = digest(&asked.digest)?;
        let mut runs = retention::runs_in(&self.registry.view().await?, grant.repository(), &reference)?;
        runs.retain(|source| !source.starts_with(&source_name(site, "")));
        if !runs.is_empty() && !asked.withdrawal {
            return Err(Error::Conflict(format!("it stays while the image runs in {}", runs.join(", "))));
        }
        let removed = match &reference {
            Reference::Tag(tag) => {
                self.registry.delete_tag(grant, tag, Some(&|present| present == Some(&expected))).await
            }
            Reference::Digest(digest) => self.registry.delete_unlisted(grant, *digest).await.map(drop),
        };
        match removed {
            // The next comparison sees what has happened to it.
            Err(Error::ManifestUnknown(_) | Error::NameUnknown(_) | Error::PreconditionFailed) => Ok(()),
            removed => removed,
        }
    }

    async fn release(&self, visitor: &Visitor, asked: wire::ReleaseCopies) -> Result<(), Error> {
        visitor.grant::<Push>(&asked.repository)?;
        self.pairing_of(visitor, &asked.pairing).await?;
        let references = || asked.released.iter().chain(&asked.kept).chain(&asked.spared);
        if references().count() > WORK_MAX {
            return Err(MALFORMED);
        }
        references().try_for_each(|text| parse::<Reference>(text).map(drop))?;
        self.registry.change(asked).await.map(drop)
    }
}
