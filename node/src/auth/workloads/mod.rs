//! Workloads: CI jobs and pods, which send an identity token of their platform as the password (section `auth.workloads`).
//!
//! `keys` follows the keys of an issuer, and `claims` makes a name and groups of a token. The sign-in of people uses both, too.

pub(super) mod claims;
pub(super) mod keys;

use super::{
    NotVerified,
    token::{Proof, TokenError, external::Identified},
};
use anyhow::Context as _;
use flotilla_base::config::WorkloadSource;
use flotilla_metadata::clock;
use futures_util::future::{BoxFuture, join_all};
use keys::Keys;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use tracing::{debug, info};

/// Maximum size of all groups of a workload in bytes. They must fit into its tokens.
const GROUPS_BYTES_MAX: usize = 8 << 10;

/// A workload that has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workload {
    /// Begins with the name of its source and a colon, like its groups.
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    /// Hash over the settings of its source.
    pub(super) source: String,
    /// Id of its login, if it has one.
    pub(super) login: Option<String>,
}

/// All sources of workloads. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Workloads(Arc<[Source]>);

struct Source {
    settings: WorkloadSource,
    stamp: String,
    keys: Keys,
}

impl Workload {
    pub(super) fn proof(&self) -> Proof {
        match self.login.clone() {
            Some(id) => Proof::Login { id },
            None => Proof::Workload { source: self.source.clone(), groups: self.groups.clone() },
        }
    }
}

/// Hash over the settings that decide which tokens are accepted, and what they mean.
pub(super) fn stamp(settings: &WorkloadSource) -> anyhow::Result<String> {
    let WorkloadSource { name, issuer, audience, claims, user, groups, keys: _ } = settings;
    let templates: Vec<_> = [user].into_iter().chain(groups).map(|template| &template.written).collect();
    Ok(hex::encode(&Sha256::digest(serde_json::to_vec(&(name, issuer, audience, claims, templates))?)[..8]))
}

impl Workloads {
    /// Reads the files of the sources, and asks no issuer yet.
    pub(crate) fn open(sources: &[WorkloadSource]) -> anyhow::Result<Self> {
        let open = |settings: &WorkloadSource| {
            let keys = Keys::open(settings, "auth.workloads").with_context(|| format!("source {}", settings.name))?;
            Ok(Source { settings: settings.clone(), stamp: stamp(settings)?, keys })
        };
        sources.iter().map(open).collect::<anyhow::Result<_>>().map(Self)
    }

    /// An endless task that keeps the keys of all issuers current.
    pub(crate) fn watch(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move { drop(join_all(this.0.iter().map(|source| source.keys.follow())).await) })
    }

    /// The name of each source, with the reason why its keys cannot be read now.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&str, Option<String>)> {
        self.0.iter().map(|source| (source.settings.name.as_str(), source.keys.failure()))
    }

    /// One problem for each source that fails.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failures = self.failures().filter_map(|(name, failure)| Some((name, failure?)));
        let problem = |(name, failure)| {
            format!("cannot read the keys of {name} in auth.workloads, so its jobs may be denied access: {failure}")
        };
        failures.map(problem).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|source| source.settings.name == name)
    }

    /// Fails unless this node has the settings that a workload has logged in with.
    pub(super) fn still_accepts(&self, stamp: &str) -> Result<(), NotVerified> {
        let changed = NotVerified::Ended("the registry's settings for this issuer have changed: log in again");
        self.0.iter().any(|source| source.stamp == stamp).then_some(()).ok_or(changed)
    }

    /// The workload of an identity token. The first source that accepts it counts. `None` if the password is no such token. All
    /// refusals look alike; the log has the reason if the issuer has signed the token.
    pub(super) async fn verify(&self, password: &str) -> Option<Result<Workload, NotVerified>> {
        let token = Identified::read(password.trim()).ok().filter(|_| !self.is_empty())?;
        let (mut refusal, mut reasons) = (NotVerified::Wrong, Vec::new());
        for Source { settings, stamp, keys } in self.0.iter().filter(|source| token.is_from(&source.settings.issuer)) {
            let signed = match keys.verify(&token).await {
                Ok(signed) => signed,
                Err(error) => {
                    debug!("{} refuses an identity token: {error}", settings.name);
                    refusal = if error == TokenError::Unavailable { NotVerified::Unavailable } else { refusal };
                    continue;
                }
            };
            match claims::read(settings, signed, clock::wall_ms()) {
                Ok((_, groups)) if groups.iter().map(|group| group.len() + 3).sum::<usize>() > GROUPS_BYTES_MAX => {
                    reasons.push(format!(
                        "{}: its groups have more than {} KiB",
                        settings.name,
                        GROUPS_BYTES_MAX >> 10
                    ));
                }
                Ok((name, groups)) => return Some(Ok(Workload { name, groups, source: stamp.clone(), login: None })),
                Err(reason) => reasons.push(format!("{}: {reason}", settings.name)),
            }
        }
        if !reasons.is_empty() {
            info!("refused an identity token; {}", reasons.join("; "));
        }
        Some(Err(refusal))
    }
}
