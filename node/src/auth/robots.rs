//! Robots: accounts for machines, each with its own list of rights. The state has only the hashes of their secrets.

use super::{
    Caller, NotVerified, Policy, Right,
    pattern::{covers, is_pattern},
    records::{Error, Records, hash},
};
use crate::{clock, metadata::View};
use bytes::Bytes;
use flotilla_proto::{
    admin::access::{self, CreateRobot, Credentials, LIFE, OVERLAP, RotateRobot},
    browse::Time,
    metadata::{ROBOTS_MAX, WORK_MAX},
    time,
    wire::metadata as wire,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// Start of a robot's name as a caller.
pub const PREFIX: &str = "robot:";
/// Start of a secret, by which scanners find it. 64 hexadecimal digits follow.
const SECRET_PREFIX: &str = "flotilla_robot_";
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of entries in the list of a robot.
const ALLOWED_MAX: usize = 100;
const DAY_MS: u64 = 86_400_000;
const LIFE_MS_MAX: u64 = 3_650 * DAY_MS;

/// A robot that has logged in.
#[derive(Debug, PartialEq, Eq)]
pub struct Robot {
    /// With [`PREFIX`].
    pub(super) name: String,
    pub(super) allowed: Vec<Allowed>,
    /// Identifies the secret that it used.
    pub(super) stamp: String,
}

/// Rights on the repositories of a pattern.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Allowed {
    pub(super) pattern: String,
    pub(super) rights: Vec<Right>,
}

/// A permission to see and change robots.
pub struct Manager {
    /// A user with the patterns of each of their rights; `None` for an operator.
    user: Option<(String, BTreeMap<Right, BTreeSet<String>>)>,
}

/// Verifies and changes robots.
pub struct Robots {
    records: Arc<Records>,
    /// Robots that were used today, although their records do not say so yet.
    used: Mutex<BTreeSet<String>>,
}

/// True if a password has the form of a robot's secret.
pub(super) fn is_secret(password: &str) -> bool {
    password.strip_prefix(SECRET_PREFIX).is_some_and(|rest| rest.len() == 64)
}

fn stamp(hash: &[u8]) -> String {
    hex::encode(&hash[..hash.len().min(8)])
}

fn has_ended(secret: &wire::RobotSecret, mono: u64) -> bool {
    secret.until_mono.is_some_and(|until| until <= mono)
}

impl Allowed {
    fn parse(text: &str) -> Result<Self, Error> {
        let wrong = |problem: &str| Error::Invalid(format!("{text:?} {problem}: write it like pay/**:pull,push"));
        let (pattern, rights) = text.trim().split_once(':').ok_or_else(|| wrong("names no rights"))?;
        if !is_pattern(pattern) {
            return Err(wrong("does not begin with a pattern of repository names"));
        }
        let right = |name: &str| match Right::named(name.trim()) {
            Some(Right::Manage) => {
                Err(Error::Invalid("a robot cannot have `manage`: only people create robots".to_owned()))
            }
            right => right.ok_or_else(|| wrong("has other rights than pull, push, delete, scan and report")),
        };
        let rights: BTreeSet<Right> = rights.split(',').map(right).collect::<Result<_, _>>()?;
        Ok(Self { pattern: pattern.to_owned(), rights: rights.into_iter().collect() })
    }

    /// The list of a record. What this version cannot read permits nothing.
    fn of(record: &wire::Robot) -> Vec<Self> {
        record.allow.iter().filter_map(|text| Self::parse(text).ok()).collect()
    }
}

impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rights: Vec<_> = self.rights.iter().map(|right| right.as_str()).collect();
        write!(f, "{}:{}", self.pattern, rights.join(","))
    }
}

impl Robot {
    pub(super) fn of(name: &str, record: &wire::Robot, stamp: String) -> Caller {
        Caller::Robot(Arc::new(Self { name: format!("{PREFIX}{name}"), allowed: Allowed::of(record), stamp }))
    }
}

impl Manager {
    /// Only for the requests of operators, who may do everything.
    pub(crate) fn of_operator() -> Self {
        Self { user: None }
    }

    /// The caller's permission; `None` if it manages no repository.
    pub fn of(policy: &Policy, caller: &Caller) -> Option<Self> {
        let name = caller.name().filter(|_| policy.manages(caller))?.to_owned();
        let rights = Right::ALL.into_iter().chain([Right::Manage, Right::Scan, Right::Report]);
        Some(Self { user: Some((name, rights.map(|right| (right, policy.patterns(caller, right))).collect())) })
    }

    /// Patterns of the repositories that a user manages.
    pub fn patterns(&self) -> Vec<String> {
        self.user.iter().flat_map(|(_, patterns)| patterns[&Right::Manage].iter().cloned()).collect()
    }

    fn has(&self, right: Right, entry: &Allowed) -> bool {
        self.user.as_ref().is_none_or(|(_, patterns)| patterns[&right].iter().any(|own| covers(own, &entry.pattern)))
    }

    fn sees(&self, record: &wire::Robot) -> bool {
        self.user.is_none()
            || record.allow.iter().all(|text| Allowed::parse(text).is_ok_and(|entry| self.has(Right::Manage, &entry)))
    }

    /// Fails unless the manager has all that a secret for this list gives.
    fn may_give(&self, allowed: &[Allowed]) -> Result<(), Error> {
        for entry in allowed {
            if let Some(right) = [Right::Manage].iter().chain(&entry.rights).find(|right| !self.has(**right, entry)) {
                let (right, pattern) = (right.as_str(), &entry.pattern);
                return Err(Error::Beyond(format!(
                    "you lack the right `{right}` for {pattern}, so you cannot give {entry}"
                )));
            }
        }
        Ok(())
    }
}

impl Robots {
    pub(super) fn new(records: Arc<Records>) -> Self {
        Self { records, used: Mutex::default() }
    }

    /// The robot with this name and secret.
    pub(super) async fn verify(&self, name: &str, secret: &str) -> Result<Caller, NotVerified> {
        let hash = hash(secret);
        self.find(name, |stored| stored == hash).await
    }

    /// The robot that got a token, if the secret that it used still works.
    pub(super) async fn resume(&self, subject: &str, used: &str) -> Result<Caller, NotVerified> {
        self.find(subject.strip_prefix(PREFIX).ok_or(NotVerified::Wrong)?, |stored| stamp(stored) == used).await
    }

    async fn find(&self, name: &str, is_meant: impl Fn(&[u8]) -> bool) -> Result<Caller, NotVerified> {
        let found = self.records.find(|view| {
            let Some(record) = view.robot(name)? else { return Ok(None) };
            let secret = record.secret.iter().chain(&record.former).find(|secret| is_meant(&secret.hash)).cloned();
            let mono = view.mono()?;
            Ok(secret.map(|secret| (record, secret, mono)))
        });
        let (record, secret, mono) = found.await?.ok_or(NotVerified::Wrong)?;
        if has_ended(&secret, mono) {
            return Err(NotVerified::Ended("this secret of the robot has expired or was replaced: use a new one"));
        }
        if record.used_day < clock::wall_ms() / DAY_MS {
            self.used.lock().insert(name.to_owned());
        }
        Ok(Robot::of(name, &record, stamp(&secret.hash)))
    }

    /// Stores the day of use of some robots, at most once a day for each. Returns their number.
    pub async fn note_uses(&self) -> Result<u64, Error> {
        let names: Vec<String> = self.used.lock().iter().take(WORK_MAX).cloned().collect();
        if names.is_empty() {
            return Ok(0);
        }
        let count =
            self.records.change(wire::UseRobots { names: names.clone(), day: clock::wall_ms() / DAY_MS }).await?;
        self.used.lock().retain(|name| names.binary_search(name).is_err());
        Ok(count)
    }

    /// The robots whose repositories the manager manages.
    pub async fn list(&self, manager: &Manager) -> Result<access::Robots, Error> {
        let view = self.records.view().await?;
        let (all, mono) = (view.robots()?.into_iter(), view.mono()?);
        let seen = all.filter(|(_, record)| manager.sees(record));
        Ok(access::Robots { robots: seen.map(|(name, record)| describe(name, record, mono)).collect() })
    }

    /// Creates a robot.
    pub async fn create(&self, manager: &Manager, asked: CreateRobot) -> Result<Credentials, Error> {
        let CreateRobot { name, allow, life } = asked;
        if !is_name(&name) {
            let form = "lower-case letters and digits, with `-`, `_` or `.` between them";
            return Err(Error::Invalid(format!("the name of a robot has up to {NAME_BYTES_MAX} {form}, like ci-pay")));
        }
        if !(1..=ALLOWED_MAX).contains(&allow.len()) {
            return Err(Error::Invalid(format!("a robot needs 1 to {ALLOWED_MAX} entries like pay/**:pull,push")));
        }
        let allowed = allow.iter().map(|text| Allowed::parse(text)).collect::<Result<Vec<_>, _>>()?;
        manager.may_give(&allowed)?;
        let record = wire::Robot {
            allow: allowed.iter().map(ToString::to_string).collect(),
            life_ms: life_ms(life.as_deref().unwrap_or(LIFE))?,
            created_wall: clock::wall_ms(),
            created_by: manager.user.as_ref().map(|(name, _)| name.clone()).unwrap_or_default(),
            ..wire::Robot::default()
        };
        let view = self.records.view().await?;
        if view.robot(&name)?.is_some() {
            return Err(Error::Conflict(format!(
                "there is a robot named {name} already: rotate it, or choose another name"
            )));
        }
        if view.cluster()?.access.is_some_and(|access| access.robots >= ROBOTS_MAX) {
            return Err(Error::Conflict(format!("there are {ROBOTS_MAX} robots already: delete some")));
        }
        self.give_secret(name, record, view.mono()?).await
    }

    /// Gives a robot a new secret. The present one works for a while; one from before that ends at once.
    pub async fn rotate(&self, manager: &Manager, asked: RotateRobot) -> Result<Credentials, Error> {
        let RotateRobot { name, overlap, life } = asked;
        let overlap = overlap.as_deref().unwrap_or(OVERLAP);
        let overlap = time::span(overlap).or((overlap == "0").then_some(0)).filter(|ms| *ms <= LIFE_MS_MAX);
        let overlap =
            overlap.ok_or_else(|| Error::Invalid("the overlap must be a time like 0, 1h or 7d".to_owned()))?;
        let view = self.records.view().await?;
        let (record, mono) = (seen(&view, manager, &name)?, view.mono()?);
        manager.may_give(&Allowed::of(&record))?;
        let end = |secret: wire::RobotSecret| {
            // Nodes whose time lags must refuse it, too.
            let end = if overlap == 0 { 0 } else { mono + overlap };
            wire::RobotSecret { until_mono: Some(secret.until_mono.map_or(end, |until| until.min(end))), ..secret }
        };
        let (former, life_ms) = (record.secret.clone().map(end), life.as_deref().map_or(Ok(record.life_ms), life_ms)?);
        self.give_secret(name, wire::Robot { former, life_ms, ..record }, mono).await
    }

    /// Deletes a robot.
    pub async fn delete(&self, manager: &Manager, name: &str) -> Result<(), Error> {
        let record = seen(&self.records.view().await?, manager, name)?;
        self.set(name, record.secret, None).await
    }

    async fn give_secret(&self, name: String, mut record: wire::Robot, mono: u64) -> Result<Credentials, Error> {
        let secret = format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
        let until_mono = (record.life_ms > 0).then_some(mono + record.life_ms);
        let before =
            record.secret.replace(wire::RobotSecret { hash: Bytes::copy_from_slice(&hash(&secret)), until_mono });
        self.set(&name, before, Some(record.clone())).await?;
        Ok(Credentials { robot: describe(name, record, mono), secret })
    }

    async fn set(
        &self,
        name: &str,
        before: Option<wire::RobotSecret>,
        robot: Option<wire::Robot>,
    ) -> Result<(), Error> {
        let change = wire::SetRobot { name: name.to_owned(), expected: before.unwrap_or_default().hash, robot };
        match self.records.change(change).await? {
            0 => Err(Error::Conflict(format!("somebody else has just changed the robot {name}: try again"))),
            _ => Ok(()),
        }
    }
}

/// True for a valid name of a robot. It needs no quoting in a shell, a URL or YAML.
pub fn is_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_inner = |letter: char| is_plain(letter) || "-_.".contains(letter);
    name.len() <= NAME_BYTES_MAX && name.starts_with(is_plain) && name.ends_with(is_plain) && name.chars().all(is_inner)
}

/// The valid entries of a robot's list, for the audit log.
pub fn valid(allow: &[String]) -> Vec<String> {
    allow.iter().take(ALLOWED_MAX).filter_map(|text| Some(Allowed::parse(text).ok()?.to_string())).collect()
}

fn seen(view: &View, manager: &Manager, name: &str) -> Result<wire::Robot, Error> {
    let record = view.robot(name)?.filter(|record| manager.sees(record));
    record.ok_or_else(|| unknown(name))
}

/// Anything but a name may be a secret, and is not repeated.
pub(super) fn unknown(name: &str) -> Error {
    Error::Unknown(if is_name(name) {
        format!("there is no robot named {name}")
    } else {
        "this is no name of a robot".to_owned()
    })
}

/// 0 for `never`.
fn life_ms(text: &str) -> Result<u64, Error> {
    let life = time::span(text).filter(|ms| (1..=LIFE_MS_MAX).contains(ms)).or((text == "never").then_some(0));
    life.ok_or_else(|| Error::Invalid("the life must be a time like 12h or 90d, at most 3650d, or `never`".to_owned()))
}

fn describe(name: String, record: wire::Robot, mono: u64) -> access::Robot {
    let end = |secret: &wire::RobotSecret| Some(Time((clock::wall_ms() + secret.until_mono?).saturating_sub(mono)));
    let day = |day: u64| time::rfc3339(day * DAY_MS).split('T').next().map(str::to_owned);
    access::Robot {
        name,
        created: Time(record.created_wall),
        expires: record.secret.as_ref().and_then(end),
        expired: record.secret.as_ref().is_none_or(|secret| has_ended(secret, mono)),
        former_expires: record.former.as_ref().filter(|secret| !has_ended(secret, mono)).and_then(end),
        last_used: Some(record.used_day).filter(|day| *day > 0).and_then(day),
        created_by: Some(record.created_by).filter(|user| !user.is_empty()),
        allow: record.allow,
    }
}
