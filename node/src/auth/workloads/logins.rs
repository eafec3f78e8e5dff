//! Logins of workloads. An identity token lasts minutes, and a build may take hours. So docker exchanges it for a refresh token,
//! of which the state has a hash.

use super::{Workload, Workloads};
use crate::{
    auth::{
        NotVerified,
        records::{Error, Records, hash},
    },
    clock,
};
use bytes::Bytes;
use flotilla_proto::{
    admin::access,
    browse::Time,
    metadata::{HOUR_MS, LOGINS_MAX, WORK_MAX},
    wire::metadata as wire,
};
use std::sync::Arc;

/// Life of a login in milliseconds of replicated time.
const LIFE_MS: u64 = 6 * HOUR_MS;
/// Start of a refresh token, by which scanners find it. The id of the login, `_` and 64 hexadecimal digits follow.
const SECRET_PREFIX: &str = "flotilla_login_";
/// Maximum number of logins in an answer.
const LISTED_MAX: usize = 10_000;

/// Begins, verifies and ends logins.
pub struct WorkloadLogins {
    records: Arc<Records>,
    workloads: Workloads,
}

type Record = (wire::LoginId, wire::Login);

fn write_id(id: &wire::LoginId) -> String {
    format!("{}{:x}", hex::encode(&id.random), id.until_mono)
}

fn read_id(text: &str) -> Option<wire::LoginId> {
    let (random, until) = text.split_at_checked(32)?;
    Some(wire::LoginId { random: hex::decode(random).ok()?.into(), until_mono: u64::from_str_radix(until, 16).ok()? })
}

impl WorkloadLogins {
    pub(in crate::auth) fn new(records: Arc<Records>, workloads: Workloads) -> Self {
        Self { records, workloads }
    }

    /// True if a password has the form of a refresh token.
    pub(in crate::auth) fn is_secret(password: &str) -> bool {
        password.strip_prefix(SECRET_PREFIX).is_some_and(|rest| rest.len() > 96)
    }

    /// Records a login. Returns the workload with it, and the refresh token.
    pub async fn begin(&self, workload: &Workload) -> Result<(Workload, String), Error> {
        let random = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        let id = wire::LoginId { random, until_mono: self.records.metadata.view()?.mono()? + LIFE_MS };
        let (text, Workload { name, groups, source, .. }) = (write_id(&id), workload.clone());
        let secret = format!("{SECRET_PREFIX}{text}_{}", hex::encode(rand::random::<[u8; 32]>()));
        let (hash, began_wall) = (Bytes::copy_from_slice(&hash(&secret)), clock::wall_ms());
        let login = wire::Login { hash, name, groups, source, began_wall, ..wire::Login::default() };
        if self.records.change(wire::BeginLogin { id: Some(id), login: Some(login) }).await? == 0 {
            return Err(Error::Conflict(format!("there are {LOGINS_MAX} logins already")));
        }
        Ok((Workload { login: Some(text), ..workload.clone() }, secret))
    }

    /// The workload of a refresh token.
    pub async fn verify(&self, secret: &str) -> Result<Workload, NotVerified> {
        let (id, _) =
            secret.strip_prefix(SECRET_PREFIX).and_then(|rest| rest.split_once('_')).ok_or(NotVerified::Wrong)?;
        self.find(id, Some(hash(secret))).await
    }

    /// The workload of a login that has not ended. Without `hash`, the id must come from a token of the cluster.
    pub(in crate::auth) async fn find(&self, text: &str, hash: Option<[u8; 32]>) -> Result<Workload, NotVerified> {
        let id = read_id(text).ok_or(NotVerified::Wrong)?;
        let found = self.records.find(|view| {
            let (cluster, login) = (view.cluster()?, view.login(&id)?);
            Ok(match login.filter(|login| hash.is_none_or(|hash| login.hash == hash[..])) {
                _ if id.until_mono <= cluster.mono => Some(Err("this login has expired after 6 hours: log in again")),
                Some(login) if login.revoked => Some(Err("an operator has ended this login")),
                Some(login) if cluster.access.is_some_and(|access| access.era == login.era) => Some(Ok(login)),
                Some(_) => Some(Err("a restore of the registry has ended this login: log in again")),
                None => None,
            })
        });
        let unknown = Err("the registry does not know this login; a restore may have ended it: log in again");
        let wire::Login { name, groups, source, .. } = found.await?.unwrap_or(unknown).map_err(NotVerified::Ended)?;
        self.workloads.still_accepts(&source)?;
        Ok(Workload { name, groups, source, login: Some(write_id(&id)) })
    }

    /// The logins of the callers whose names contain `text`.
    pub async fn list(&self, text: &str) -> Result<access::Logins, Error> {
        let (mut logins, mono) = self.current().await?;
        logins.retain(|(_, login)| login.name.contains(text));
        Ok(describe(logins, mono))
    }

    /// Ends the login with this id, or all logins of the caller with this name. Returns them.
    pub async fn end(&self, which: &str) -> Result<access::Logins, Error> {
        let (mut logins, mono) = self.current().await?;
        logins.retain(|(id, login)| login.name == which || write_id(id) == which);
        if logins.is_empty() {
            return Err(Error::Unknown("no login has this id or this user: see flotillactl login list".to_owned()));
        }
        for some in logins.chunks(WORK_MAX) {
            self.records.change(wire::RevokeLogins { ids: some.iter().map(|(id, _)| id.clone()).collect() }).await?;
        }
        Ok(describe(logins, mono))
    }

    /// The logins that have not ended, and the replicated time.
    async fn current(&self) -> Result<(Vec<Record>, u64), Error> {
        let view = self.records.view().await?;
        let (cluster, mut logins) = (view.cluster()?, view.logins()?);
        let era = cluster.access.unwrap_or_default().era;
        logins.retain(|(id, login)| id.until_mono > cluster.mono && !login.revoked && login.era == era);
        Ok((logins, cluster.mono))
    }
}

fn describe(mut logins: Vec<Record>, mono: u64) -> access::Logins {
    logins.sort_by_key(|(_, login)| std::cmp::Reverse(login.began_wall));
    let describe = |(id, login): Record| access::Login {
        id: write_id(&id),
        user: login.name,
        groups: login.groups,
        began: Time(login.began_wall),
        expires: Time(clock::wall_ms() + id.until_mono - mono),
    };
    access::Logins { count: logins.len() as u64, logins: logins.into_iter().take(LISTED_MAX).map(describe).collect() }
}
