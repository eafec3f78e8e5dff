//! Robots: accounts for machines, each with its own list of rights. The state has only the hashes of their secrets.
//!
//! This file verifies them. `manager` decides which robots a user may have, `changes` creates them, `problems` watches their
//! secrets, `leavers` ends those of people who have left, `imported` has those from Harbor, and `declared` those in files.

mod changes;
mod declared;
mod imported;
mod leavers;
mod manager;
mod problems;

pub(crate) use changes::NAMESPACE_ROBOTS_MAX;
pub(crate) use declared::DeclaredRobot;
pub(super) use imported::CREATED_BY_HARBOR;
pub(crate) use manager::Manager;
pub(super) use manager::first_missing;
pub(super) use problems::Findings;

use super::{
    Access, Caller, NotVerified, Right,
    password_checks::PasswordChecks,
    pattern::is_pattern,
    records::{Error, Records, hash, unavailable},
};
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::access::ImportRobot,
    browse::Time,
    metadata::{SAFE_ACCESS_LEVEL, WORK_MAX},
    oci::RepositoryName,
    wire::metadata as wire,
};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use tokio::time::Instant;

/// Start of a robot's name as a caller.
pub(crate) const PREFIX: &str = "robot:";
/// Start of a secret, by which scanners find it. 64 hexadecimal digits follow.
const SECRET_PREFIX: &str = "flotilla_robot_";
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of entries in the list of a robot.
const ALLOWED_MAX: usize = 100;
/// The same if an operator or an admin imports or edits it. Harbor's system robots often list each project.
const IMPORTED_ALLOWED_MAX: usize = 1_000;
const DAY_MS: u64 = 86_400_000;
pub(super) const LIFE_MS_MAX: u64 = 3_650 * DAY_MS;

/// A robot that has logged in.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Robot {
    /// With [`PREFIX`].
    pub(super) name: String,
    pub(super) allowed: Vec<Allowed>,
    pub(super) team: Option<wire::Team>,
    /// True if it belongs to the registry.
    pub(super) is_of_operator: bool,
    pub(super) is_of_namespace: bool,
    /// For the robot of a user: the person who has got its newest secret, or else its creator.
    pub(super) holder: Option<String>,
    /// Identifies the secret that it used.
    pub(super) stamp: String,
    /// True if the person who received that secret has lost their access.
    pub(super) may_only_pull: bool,
}

/// Rights on the repositories of a pattern.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Allowed {
    pub(super) pattern: String,
    pub(super) rights: Vec<Right>,
}

/// Verifies and changes robots.
pub(crate) struct Robots {
    records: Arc<Records>,
    /// Robots that were used today, although their records do not say so yet.
    used: Mutex<BTreeSet<String>>,
    /// The last use on this node of each former secret that ends soon, by the name of its robot.
    former_uses: Mutex<BTreeMap<String, Instant>>,
    imported_checks: PasswordChecks,
}

/// True if a password has the form of a robot's secret.
pub(super) fn is_secret(password: &str) -> bool {
    password.strip_prefix(SECRET_PREFIX).is_some_and(|rest| rest.len() == 64)
}

fn stamp(hash: &[u8]) -> String {
    hex::encode(&hash[..hash.len().min(8)])
}

pub(super) fn has_working_secret(record: &wire::Robot, mono: u64) -> bool {
    record.secret.iter().chain(&record.former).any(|secret| !has_ended(secret, mono))
}

/// The person who has got a secret. Below feature level 5, only the creator of a robot was recorded.
pub(super) fn receiver(robot: &wire::Robot, secret: &wire::RobotSecret) -> wire::Receiver {
    let creator =
        || wire::Receiver { name: robot.created_by.clone(), account_key: robot.created_by.clone(), at_wall: 0 };
    secret.receiver.clone().unwrap_or_else(creator)
}

/// The time in milliseconds for which a secret still works; `None` if it has no end. The replicated clock stands still while the
/// cluster is down, and the wall clock can be set back, so the earlier end counts.
pub(super) fn time_left(secret: &wire::RobotSecret, mono: u64) -> Option<u64> {
    let by_mono = secret.until_mono.map(|until| until.saturating_sub(mono));
    let by_wall = wall_end(secret).map(|until| until.saturating_sub(clock::wall_ms()));
    by_mono.into_iter().chain(by_wall).min()
}

fn wall_end(secret: &wire::RobotSecret) -> Option<u64> {
    secret.until_wall.into_iter().chain(secret.grace_until_wall).min()
}

/// The end of a secret by the wall clock. The replicated clock only runs slower, so an end by it counts only if no other was stored
/// with it. So two reads agree.
pub(super) fn end_of(secret: &wire::RobotSecret, mono: u64) -> Option<Time> {
    let by_mono = secret.until_mono.filter(|until| secret.until_wall.is_none() || *until <= mono);
    let by_mono = by_mono.map(|until| (clock::wall_ms() + until).saturating_sub(mono));
    by_mono.into_iter().chain(wall_end(secret)).min().map(Time)
}

/// Ends a secret for good. Its hash changes, too: sites compare secrets without their ends, and a concurrent change of the robot
/// must fail.
pub(super) fn revoke(secret: &mut wire::RobotSecret) {
    secret.hash = Sha256::digest(&secret.hash).to_vec().into();
    secret.until_mono = Some(0);
    secret.grace_until_wall = None;
}

/// Makes a secret end after `left_ms`, unless it ends earlier.
pub(super) fn end_after(secret: &mut wire::RobotSecret, left_ms: u64, cluster: &wire::Cluster) {
    let earlier = |present: Option<u64>, now: u64| present.into_iter().chain([now.saturating_add(left_ms)]).min();
    secret.until_mono = earlier(secret.until_mono, cluster.mono);
    if cluster.feature_level >= SAFE_ACCESS_LEVEL {
        secret.until_wall = earlier(secret.until_wall, clock::wall_ms());
    }
}

/// A name without its namespace.
pub(super) fn short_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// The full name of the robot that a client means. The secret tells apart the robots that share a short name.
fn meant_name(view: &View, typed: &str, hash: &[u8]) -> Result<String, metadata::Error> {
    let Some(name) = view.robot_with_secret(hash)?.filter(|name| name != typed) else { return Ok(typed.to_owned()) };
    // After the rename of its namespace, its former name works for as long as pulls are forwarded.
    let is_meant = short_name(&name) == typed || view.renamed(typed)?.is_some_and(|present| present.as_str() == name);
    Ok(if is_meant { name } else { typed.to_owned() })
}

pub(super) fn has_ended(secret: &wire::RobotSecret, mono: u64) -> bool {
    time_left(secret, mono) == Some(0)
}

impl Allowed {
    fn parse(text: &str) -> Result<Self, Error> {
        let wrong = |problem: &str| {
            Error::Refused(Refused::Invalid(format!("{text:?} {problem}: write it like pay/**:pull,push")))
        };
        let (pattern, rights) = text.trim().split_once(':').ok_or_else(|| wrong("specifies no permissions"))?;
        if !is_pattern(pattern) {
            return Err(wrong("does not begin with a pattern of repository names"));
        }
        let right = |name: &str| match Right::named(name.trim()) {
            Some(Right::Manage) => Err(Error::Refused(Refused::Invalid(
                "a robot cannot have `manage`: only people create robots".to_owned(),
            ))),
            right => right.ok_or_else(|| wrong("has permissions other than pull, push, delete, own, scan and report")),
        };
        let rights: BTreeSet<Right> = rights.split(',').map(right).collect::<Result<_, _>>()?;
        Ok(Self { pattern: pattern.to_owned(), rights: rights.into_iter().collect() })
    }

    fn parse_list(allow: &[String], entries_max: usize) -> Result<Vec<Self>, Error> {
        if !(1..=entries_max).contains(&allow.len()) {
            refuse!(Invalid, "a robot needs 1 to {entries_max} entries like pay/**:pull,push");
        }
        allow.iter().map(|text| Self::parse(text)).collect()
    }

    /// The list of a record. What this version cannot read permits nothing.
    pub(super) fn of(record: &wire::Robot) -> Vec<Self> {
        record.allow.iter().filter_map(|text| Self::parse(text).ok()).collect()
    }
}

impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rights: Vec<_> = self.rights.iter().map(|right| right.as_str()).collect();
        write!(f, "{}:{}", self.pattern, rights.join(","))
    }
}

/// True if the robot belongs to the registry: an operator or an admin has created it, and not given it to a namespace.
pub(super) fn is_of_operator(record: &wire::Robot) -> bool {
    record.team.is_none() && record.created_by.is_empty() && !record.of_namespace
}

impl Robot {
    /// True if it may rotate its own secret.
    pub(crate) fn has_team(&self) -> bool {
        self.team.is_some() || self.is_of_namespace
    }

    /// The robot as a caller, whatever its secret.
    pub(super) fn of(name: &str, record: &wire::Robot, stamp: String) -> Caller {
        Caller::Robot(Arc::new(Self::new(name, record, stamp)))
    }

    fn new(name: &str, record: &wire::Robot, stamp: String) -> Self {
        let receiver = record.secret.as_ref().and_then(|secret| secret.receiver.as_ref());
        let receiver = receiver.map(|receiver| &receiver.name).filter(|name| !name.is_empty());
        Self {
            name: format!("{PREFIX}{name}"),
            allowed: Allowed::of(record),
            team: record.team.clone(),
            is_of_operator: is_of_operator(record),
            is_of_namespace: record.of_namespace,
            holder: Some(receiver.unwrap_or(&record.created_by).clone())
                .filter(|name| !is_of_operator(record) && !name.is_empty()),
            stamp,
            may_only_pull: false,
        }
    }
}

impl Robots {
    pub(super) fn new(records: Arc<Records>) -> Self {
        Self { records, used: Mutex::default(), former_uses: Mutex::default(), imported_checks: PasswordChecks::new(1) }
    }

    /// The robot with this name and secret.
    pub(super) async fn verify(&self, access: &Access, name: &str, secret: &str) -> Result<Caller, NotVerified> {
        let hash = hash(secret);
        self.find(access, |view| meant_name(view, name, &hash), |stored| stored == hash).await
    }

    /// The name of the robot as a caller, if it exists. The secret need not be right.
    pub(super) fn known_name(&self, typed: &str, secret: &str) -> Option<String> {
        let view = self.records.metadata.view().ok()?;
        let name = meant_name(&view, typed, &hash(secret)).ok()?;
        view.robot(&name).ok()?.map(|_| format!("{PREFIX}{name}"))
    }

    /// The robot that got a token, if the secret that it used still works.
    pub(super) async fn resume(&self, access: &Access, subject: &str, used: &str) -> Result<Caller, NotVerified> {
        let name = subject.strip_prefix(PREFIX).ok_or(NotVerified::Wrong)?;
        self.find(access, |_| Ok(name.to_owned()), |stored| stamp(stored) == used).await
    }

    async fn find(
        &self,
        access: &Access,
        name: impl Fn(&View) -> Result<String, metadata::Error>,
        is_meant: impl Fn(&[u8]) -> bool,
    ) -> Result<Caller, NotVerified> {
        let found = self.records.find(|view| {
            let name = name(view)?;
            let Some(record) = view.robot(&name)? else { return Ok(None) };
            let secret = record.secret.iter().chain(&record.former).find(|secret| is_meant(&secret.hash)).cloned();
            let mono = view.mono()?;
            Ok(secret.map(|secret| (name, record, secret, mono)))
        });
        let (name, record, secret, mono) = found.await?.ok_or(NotVerified::Wrong)?;
        self.record_former_use(&name, &record, &secret, mono);
        if has_ended(&secret, mono) {
            return Err(NotVerified::Ended("this robot account secret has expired or was rotated: use a new one"));
        }
        if record.used_day < clock::wall_ms() / DAY_MS {
            self.used.lock().insert(name.clone());
        }

        let may_only_pull = access.has_left(&receiver(&record, &secret).account_key).await.map_err(unavailable)?;
        Ok(Caller::Robot(Arc::new(Robot { may_only_pull, ..Robot::new(&name, &record, stamp(&secret.hash)) })))
    }

    /// Stores the day of use of some robots, at most once a day for each. Returns their number.
    pub(crate) async fn record_uses(&self) -> Result<u64, Error> {
        let names: Vec<String> = self.used.lock().iter().take(WORK_MAX).cloned().collect();
        if names.is_empty() {
            return Ok(0);
        }
        let count =
            self.records.change(wire::UseRobots { names: names.clone(), day: clock::wall_ms() / DAY_MS }).await?;
        self.used.lock().retain(|name| names.binary_search(name).is_err());
        Ok(count)
    }
}

/// True for a valid name of a robot. It needs no quoting in a shell, a URL or YAML.
pub(crate) fn is_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_inner = |letter: char| is_plain(letter) || "-_.".contains(letter);
    name.len() <= NAME_BYTES_MAX && name.starts_with(is_plain) && name.ends_with(is_plain) && name.chars().all(is_inner)
}

/// The same for a name that may have a namespace.
fn is_full_name(name: &str) -> bool {
    is_name(short_name(name))
        && name.rsplit_once('/').is_none_or(|(namespace, _)| namespace.parse::<RepositoryName>().is_ok())
}

/// The same, or the name of an imported robot.
pub(crate) fn is_any_name(name: &str) -> bool {
    is_full_name(name) || ImportRobot::is_foreign_name(name)
}

/// The valid entries of a robot's list, for the audit log.
pub(crate) fn valid(allow: &[String]) -> Vec<String> {
    allow.iter().take(IMPORTED_ALLOWED_MAX).filter_map(|text| Some(Allowed::parse(text).ok()?.to_string())).collect()
}

/// Anything but a name may be a secret, and is not repeated.
pub(super) fn unknown(name: &str) -> Error {
    Error::Refused(Refused::NotFound(if is_any_name(name) {
        format!("there is no robot named {name}")
    } else {
        "this is not a valid robot name".to_owned()
    }))
}
