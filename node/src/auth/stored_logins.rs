//! Logins that the cluster's state has a record of, with a hash of their secret. docker gets one in exchange for an identity token,
//! which lasts only minutes, or for the password of the directory, which it should not keep. People also get one for the web page.

use super::{
    Caller, Logins, NotVerified, Person, Sso, Workload, Workloads,
    records::{Error, Records, hash, unavailable},
    sso::{Callback, accounts},
};
use bytes::Bytes;
use flotilla_metadata::{
    self as metadata, View,
    clock::{self, millis},
    state::accounts::has_present_password,
};
use flotilla_proto::admin::Refused;
use flotilla_proto::{
    admin::access::{self, LoginKind as Kind},
    browse::Time,
    metadata::{HOUR_MS, LOGINS_MAX, SHARED_LOGINS_MAX, WORK_MAX},
    wire::metadata::{self as wire, LoginKind},
};
use std::{sync::Arc, time::Duration};

/// Life of a workload's login in milliseconds of replicated time.
const LIFE_MS: u64 = 6 * HOUR_MS;
/// Life of a login for the API.
const API_LIFE: Duration = Duration::from_secs(3_600);
/// Number of records from which those of ended logins are removed.
const CROWDED: u64 = SHARED_LOGINS_MAX / 2;
/// Start of a secret, by which scanners find it. The id of the login, `_` and 64 hexadecimal digits follow.
const SECRET_PREFIX: &str = "flotilla_login_";
/// Maximum number of logins in an answer.
const LISTED_MAX: usize = 10_000;

/// Begins, verifies and ends logins.
pub(crate) struct StoredLogins {
    records: Arc<Records>,
    workloads: Workloads,
    sso: Sso,
}

/// A new login.
pub(crate) struct Begun {
    /// Its id.
    pub id: String,
    /// Its secret, which the cluster does not keep.
    pub secret: String,
    /// Time until it ends.
    pub life: Duration,
}

pub(super) type Record = (wire::LoginId, wire::Login);

#[derive(Clone, Copy)]
enum Purpose<'a> {
    Client,
    Api,
    Page(Option<&'a Callback>),
}

fn write_id(id: &wire::LoginId) -> String {
    format!("{}{:x}", hex::encode(&id.random), id.until_mono)
}

fn read_id(text: &str) -> Option<wire::LoginId> {
    let (random, until) = text.split_at_checked(32)?;
    Some(wire::LoginId { random: hex::decode(random).ok()?.into(), until_mono: u64::from_str_radix(until, 16).ok()? })
}

fn random_id() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}

impl StoredLogins {
    pub(super) fn new(records: Arc<Records>, workloads: Workloads, sso: Sso) -> Self {
        Self { records, workloads, sso }
    }

    /// True if a password or a cookie has the form of a login's secret.
    pub(crate) fn is_secret(text: &str) -> bool {
        text.strip_prefix(SECRET_PREFIX).is_some_and(|rest| rest.len() > 96)
    }

    /// Records a login for a workload.
    pub(crate) async fn begin_for_workload(&self, workload: &Workload) -> Result<Begun, Error> {
        let Workload { name, groups, source, .. } = workload.clone();
        let login = Some(wire::Login { name, groups, source, ..wire::Login::default() });
        let full = || {
            Error::Refused(Refused::Conflict(format!(
                "there are {SHARED_LOGINS_MAX} logins already, and the remaining capacity is reserved for human users"
            )))
        };
        self.begin(random_id(), Duration::from_millis(LIFE_MS), wire::BeginLogin { login, ..Default::default() })
            .await?
            .ok_or_else(full)
    }

    /// Records a login for a client of a person.
    pub(crate) async fn begin_for_client(&self, person: &Person) -> Result<Begun, Error> {
        self.begin_for(person, Purpose::Client).await
    }

    /// Records a short login with which a person can also manage robots.
    pub(crate) async fn begin_for_api(&self, person: &Person) -> Result<Begun, Error> {
        self.begin_for(person, Purpose::Api).await
    }

    /// Records a login for the web page. A `callback` of the provider gets only one.
    pub(crate) async fn begin_for_page(&self, person: &Person, callback: Option<&Callback>) -> Result<Begun, Error> {
        self.begin_for(person, Purpose::Page(callback)).await
    }

    async fn begin_for(&self, person: &Person, purpose: Purpose<'_>) -> Result<Begun, Error> {
        let life = self.sso.life_for(person).map_err(|error| Error::Refused(Refused::Conflict(error.to_string())))?;
        let (kind, life, callback) = match purpose {
            Purpose::Client => (LoginKind::Client, life, None),
            Purpose::Api => (LoginKind::Client, life.min(API_LIFE), None),
            Purpose::Page(callback) => (LoginKind::Page, life.min(Logins::LIFE), callback),
        };
        let login = wire::Login {
            name: person.name.clone(),
            kind: kind.into(),
            manages: matches!(purpose, Purpose::Api),
            ..Default::default()
        };
        let confirmed_mono =
            if person.login.is_some() { person.asked.mono } else { self.records.metadata.view()?.mono()? };
        let verified = wire::Person { account: person.password_stamp.clone(), confirmed_mono, ..Default::default() };
        if person.login.is_none() {
            self.records.register(person, callback.is_some()).await?;
        }

        let account_key = person.key.clone();
        let command =
            wire::BeginLogin { login: Some(login), person: Some(verified), account_key, ..Default::default() };
        match self.begin(callback.map_or_else(random_id, Callback::login), life, command).await? {
            Some(begun) => Ok(begun),
            None => Err(self.explain_refusal(person, callback.is_some())?),
        }
    }

    fn explain_refusal(&self, person: &Person, is_sign_in: bool) -> Result<Error, metadata::Error> {
        Ok(match accounts::check(&self.records.metadata.view()?.person(&person.key)?.unwrap_or_default()) {
            Err(reason) => Error::Refused(Refused::Denied(reason.to_string())),
            Ok(()) if self.count()? >= LOGINS_MAX => {
                Error::Refused(Refused::Conflict(format!("there are {LOGINS_MAX} logins already")))
            }
            Ok(()) if is_sign_in => Error::Refused(Refused::Denied("this sign-in was used before".to_owned())),
            Ok(()) => Error::Refused(Refused::Outdated("this account has just changed: try again".to_owned())),
        })
    }

    /// Adds an id and a secret to the command. `None` if the state refuses it.
    async fn begin(
        &self,
        random: Bytes,
        life: Duration,
        mut command: wire::BeginLogin,
    ) -> Result<Option<Begun>, Error> {
        let until_mono = self.records.metadata.view()?.mono()? + millis(life);
        let id = write_id(command.id.insert(wire::LoginId { random, until_mono }));
        let secret = format!("{SECRET_PREFIX}{id}_{}", hex::encode(rand::random::<[u8; 32]>()));
        let login = command.login.get_or_insert_default();
        login.hash = Bytes::copy_from_slice(&hash(&secret));
        login.began_wall = clock::wall_ms();
        Ok((self.records.change(command).await? > 0).then_some(Begun { id, secret, life }))
    }

    fn count(&self) -> Result<u64, metadata::Error> {
        Ok(self.records.metadata.view()?.cluster()?.access.unwrap_or_default().logins)
    }

    /// The caller of a secret that a client has sent.
    pub(crate) async fn verify(&self, secret: &str) -> Result<Caller, NotVerified> {
        self.verify_for(secret, false).await
    }

    /// The caller of a secret in the cookie of the web page.
    pub(crate) async fn verify_cookie(&self, secret: &str) -> Result<Caller, NotVerified> {
        self.verify_for(secret, true).await
    }

    async fn verify_for(&self, secret: &str, is_page: bool) -> Result<Caller, NotVerified> {
        let (id, _) =
            secret.strip_prefix(SECRET_PREFIX).and_then(|rest| rest.split_once('_')).ok_or(NotVerified::Wrong)?;
        let hash = hash(secret);
        self.find(id, |login| login.hash == hash[..] && (login.kind() == LoginKind::Page) == is_page).await
    }

    /// The caller of the login that a token of the cluster names.
    pub(super) async fn resume(&self, id: &str) -> Result<Caller, NotVerified> {
        self.find(id, |_| true).await
    }

    async fn find(&self, text: &str, is_meant: impl Fn(&wire::Login) -> bool) -> Result<Caller, NotVerified> {
        let id = read_id(text).ok_or(NotVerified::Wrong)?;
        let found = self.records.find(|view| {
            let (cluster, login) = (view.cluster()?, view.login(&id)?);
            let ended = match login.filter(&is_meant) {
                _ if id.until_mono <= cluster.mono => "this login has expired: log in again",
                Some(login) if login.revoked && login.kind() == LoginKind::Workload => {
                    "an operator has revoked this login"
                }
                Some(login) if login.revoked => {
                    if let Some(Err(reason)) = view.person(&login.name)?.as_ref().map(accounts::check) {
                        return Ok(Some(Err(reason)));
                    }
                    "this login was revoked by its user, an operator or an account change: log in again"
                }
                Some(login) if cluster.access.is_some_and(|access| access.era == login.era) => {
                    return Ok(Some(self.caller(view, write_id(&id), login)));
                }
                Some(_) => "a restore of the registry has revoked this login: log in again",
                None => return Ok(None),
            };
            Ok(Some(Err(NotVerified::Ended(ended))))
        });
        let unknown = "the registry does not know this login; an operator, a restore or 100 newer ones (1,000 for a job) may have revoked it: log in again";
        found.await?.unwrap_or(Err(NotVerified::Ended(unknown)))
    }

    fn caller(&self, view: &View, id: String, login: wire::Login) -> Result<Caller, NotVerified> {
        if login.kind() == LoginKind::Workload {
            let wire::Login { name, groups, source, .. } = login;
            self.workloads.still_accepts(&source)?;
            return Ok(Caller::Workload(Arc::new(Workload { name, groups, source, login: Some(id) })));
        }
        let account = view.account(&login.name).map_err(unavailable)?.ok_or(NotVerified::Wrong)?;
        self.sso.still_accepts(view, &account)?;
        if !has_present_password(&account.record, &account.record.account) {
            return Err(accounts::NEW_PASSWORD);
        }
        let is_kept = login.kind() == LoginKind::Client && !login.manages;
        Ok(Caller::Person(Arc::new(Person {
            login: Some(id),
            login_began_wall: Some(login.began_wall),
            is_kept,
            ..Person::of(account)
        })))
    }

    /// The logins of the callers whose names contain `text`.
    pub(crate) async fn list(&self, text: &str) -> Result<access::Logins, Error> {
        let view = self.records.view().await?;
        let mut logins = current(&view, view.logins()?)?;
        let is_shown_as =
            |name: &str| view.person(name).is_ok_and(|person| person.is_some_and(|it| it.display_name.contains(text)));
        logins.retain(|(_, login)| login.name.contains(text) || is_shown_as(&login.name));
        Ok(self.describe(&view, logins)?)
    }

    /// The logins of one person.
    pub(crate) async fn list_own(&self, person: &Person) -> Result<access::Logins, Error> {
        let view = self.records.view().await?;
        Ok(self.describe(&view, own(&view, person)?)?)
    }

    /// Ends the login with this id, or all logins of the caller with this name. Returns them.
    pub(crate) async fn end(&self, which: &str) -> Result<access::Logins, Error> {
        let view = self.records.view().await?;
        let mut logins = current(&view, view.logins()?)?;
        logins.retain(|(id, login)| login.name == which || write_id(id) == which);
        let ended = self.revoke(view, logins, "no login has this id or this user: see flotillactl login list").await?;
        self.make_room().await?;
        Ok(ended)
    }

    /// Removes the records of ended logins if room is getting short. Returns their number.
    pub(crate) async fn make_room(&self) -> Result<u64, Error> {
        if self.count()? < CROWDED {
            return Ok(0);
        }
        let ended = self.records.scan(|view| {
            let cluster = view.cluster()?;
            Ok(Vec::from_iter(view.logins()?.into_iter().filter(|login| !is_open(&cluster, login)).map(|(id, _)| id)))
        });
        let mut count = 0;
        for ids in ended.await?.chunks(WORK_MAX) {
            count += self.records.change(wire::ForgetLogins { ids: ids.to_vec() }).await?;
        }
        Ok(count)
    }

    /// The problem of a cluster that has no room for logins.
    pub(crate) fn problem(&self) -> Option<String> {
        let count = self.count().ok().filter(|count| *count >= SHARED_LOGINS_MAX)?;
        let refused = if count >= LOGINS_MAX { "people and jobs" } else { "jobs" };
        Some(format!("there are {count} logins, so further {refused} get none"))
    }

    /// Ends the login with this id, if it is one of this person. Returns it.
    pub(crate) async fn end_own(&self, person: &Person, id: &str) -> Result<access::Logins, Error> {
        let view = self.records.view().await?;
        let mut logins = own(&view, person)?;
        logins.retain(|(own, _)| write_id(own) == id);
        self.revoke(view, logins, "you have no login with this id").await
    }

    async fn revoke(&self, view: View, logins: Vec<Record>, none: &str) -> Result<access::Logins, Error> {
        if logins.is_empty() {
            return Err(Error::Refused(Refused::NotFound(none.to_owned())));
        }
        let ids: Vec<_> = logins.iter().map(|(id, _)| id.clone()).collect();
        let ended = self.describe(&view, logins)?;
        drop(view);
        for some in ids.chunks(WORK_MAX) {
            self.records.change(wire::RevokeLogins { ids: some.to_vec() }).await?;
        }
        Ok(ended)
    }

    pub(super) fn describe(&self, view: &View, mut logins: Vec<Record>) -> Result<access::Logins, metadata::Error> {
        logins.sort_by_key(|(_, login)| std::cmp::Reverse(login.began_wall));
        let (count, mono) = (logins.len() as u64, view.mono()?);
        let describe = |(id, login): Record| {
            let (user, began, person) = (login.name.clone(), Time(login.began_wall), view.person(&login.name)?);
            let kind = match login.kind() {
                LoginKind::Workload => Kind::Workload,
                LoginKind::Client => Kind::Client,
                LoginKind::Page => Kind::Page,
            };
            let (groups, expires) = (login.groups.clone(), Time(clock::wall_ms() + id.until_mono - mono));
            let refused = self.caller(view, String::new(), login).err().map(|reason| reason.to_string());
            let display_name = person.map(|person| person.display_name).filter(|name| !name.is_empty());
            Ok(access::Login { id: write_id(&id), user, display_name, groups, began, expires, kind, refused })
        };
        Ok(access::Logins {
            count,
            logins: logins.into_iter().take(LISTED_MAX).map(describe).collect::<Result<_, metadata::Error>>()?,
        })
    }
}

/// Those of `logins` that have not ended.
fn current(view: &View, mut logins: Vec<Record>) -> Result<Vec<Record>, metadata::Error> {
    let cluster = view.cluster()?;
    logins.retain(|login| is_open(&cluster, login));
    Ok(logins)
}

fn is_open(cluster: &wire::Cluster, (id, login): &Record) -> bool {
    id.until_mono > cluster.mono && !login.revoked && login.era == cluster.access.unwrap_or_default().era
}

fn own(view: &View, person: &Person) -> Result<Vec<Record>, metadata::Error> {
    open_logins(view, &view.person(&person.name)?.unwrap_or_default())
}

/// The logins of an account that have not ended.
pub(super) fn open_logins(view: &View, account: &wire::Person) -> Result<Vec<Record>, metadata::Error> {
    let mut logins = Vec::new();
    for id in &account.logins {
        logins.extend(view.login(id)?.map(|login| (id.clone(), login)));
    }
    current(view, logins)
}
