//! Robots that keep the name and the secret that they had at Harbor. A rotation gives them an ordinary secret.
//!
//! A system robot becomes an operator's robot. The robot of a project has no team, so it keeps its rights whoever leaves, and whoever
//! manages its namespace manages it.

use super::{
    Allowed, IMPORTED_ALLOWED_MAX, Manager, PREFIX, Robots,
    changes::{ensure_room, life_ms},
    end_after, is_name, time_left,
};
use crate::auth::{Access, Caller, NotVerified, records::Error};
use flotilla_metadata::clock;
use flotilla_proto::refuse;
use flotilla_proto::{
    admin::{
        access::{ImportRobot, LIFE},
        namespaces::namespace_of,
    },
    wire::metadata as wire,
};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use std::{net::IpAddr, num::NonZeroU32};

/// Harbor's parameters of PBKDF2. It takes the text of the salt as it is.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");
const HASH_BYTES: usize = 16;
const SALT_BYTES_MAX: usize = 64;
/// `created_by` of the robot of a project, which sets it apart from an operator's robot. It is stored, so it must not change.
pub(in crate::auth) const CREATED_BY_HARBOR: &str = "Harbor (imported)";
/// Each import computes the end of the secret anew, so two ends that are this close are the same.
const END_TOLERANCE_MS: u64 = 60_000;

pub(super) fn is_imported(secret: &wire::RobotSecret) -> bool {
    !secret.salt.is_empty()
}

/// True if two robots are equal in all that comes from Harbor.
fn is_same_import(present: &wire::Robot, new: &wire::Robot, mono: u64) -> bool {
    let (Some(present_secret), Some(new_secret)) = (&present.secret, &new.secret) else { return false };
    let left_ms = |secret: &wire::RobotSecret| time_left(secret, mono).unwrap_or(u64::MAX);

    let has_same_secret = present_secret.hash == new_secret.hash && present_secret.salt == new_secret.salt;
    let has_same_end = left_ms(present_secret).abs_diff(left_ms(new_secret)) <= END_TOLERANCE_MS;
    has_same_secret && has_same_end && present.allow == new.allow && present.created_by == new.created_by
}

impl Robots {
    /// Returns false if a robot of this name has got its secret here: an import must not undo a rotation. A dry run also returns
    /// false if the robot is already as requested.
    pub(crate) async fn import(&self, manager: &Manager, asked: ImportRobot) -> Result<bool, Error> {
        let ImportRobot { name, allow, expires, hash, salt, namespace, dry_run } = asked;
        if !is_name(&name) && !ImportRobot::is_foreign_name(&name) {
            refuse!(Invalid, "expected the name of a robot of Harbor, like robot$pay+ci");
        }
        let allowed = Allowed::parse_list(&allow, IMPORTED_ALLOWED_MAX)?;
        if let Some(namespace) = &namespace
            && let Some(entry) = allowed.iter().find(|entry| namespace_of(&entry.pattern) != Some(namespace))
        {
            refuse!(Invalid, "{entry} is outside the robot's namespace {namespace}");
        }
        let has_salt = (1..=SALT_BYTES_MAX).contains(&salt.0.len());
        let Some(hash) = hex::decode(&hash.0).ok().filter(|hash| hash.len() == HASH_BYTES && has_salt) else {
            refuse!(Invalid, "expected a hash of 32 hexadecimal digits, and its salt");
        };

        let view = self.view_for_change(manager).await?;
        if let Some(other) = view.robot_with_secret(&hash)?.filter(|other| *other != name) {
            refuse!(AlreadyExists, "the robot {other} has the same hash: delete it first");
        }
        // The robot would take over the user's login name.
        if view.local_user(&name)?.is_some() {
            refuse!(AlreadyExists, "{name} is the name of a local user");
        }
        let present = view.robot(&name)?;
        match &present {
            None => ensure_room(&view, &name)?,
            Some(robot) if robot.secret.as_ref().is_some_and(is_imported) => {}
            Some(_) => return Ok(false),
        }
        let cluster = view.cluster()?;
        drop(view);

        let now = clock::wall_ms();
        let left_at_harbor = expires.map(|end| end.0.saturating_sub(now));
        let left = left_at_harbor.into_iter().chain(self.life_limit_ms()).min();
        let mut secret = wire::RobotSecret {
            hash: hash.into(),
            salt: salt.0,
            // Nobody has seen the secret here, so it does not end with the admin who has imported it.
            receiver: Some(wire::Receiver::default()),
            ..Default::default()
        };
        if let Some(left) = left {
            end_after(&mut secret, left, &cluster);
        }
        let record = wire::Robot {
            allow: allowed.iter().map(ToString::to_string).collect(),
            secret: Some(secret),
            life_ms: life_ms(LIFE)?,
            created_wall: present.as_ref().map_or(now, |robot| robot.created_wall),
            used_day: present.as_ref().map_or(0, |robot| robot.used_day),
            created_by: if namespace.is_some() { CREATED_BY_HARBOR.to_owned() } else { String::new() },
            ..wire::Robot::default()
        };

        let is_change = present.as_ref().is_none_or(|present| !is_same_import(present, &record, cluster.mono));
        if dry_run {
            return Ok(is_change);
        }
        if is_change {
            let expected = present.and_then(|robot| robot.secret).unwrap_or_default().hash;
            let change = wire::SetRobot { name: name.clone(), expected, robot: Some(record) };
            self.propose(&name, change, &manager.receiver().name).await?;
        }
        Ok(true)
    }

    /// `None` if no robot of this name has a secret from Harbor, so that the password may be a user's.
    pub(in crate::auth) async fn verify_imported(
        &self,
        access: &Access,
        name: &str,
        password: &str,
        client: Option<IpAddr>,
    ) -> Option<Result<Caller, NotVerified>> {
        let secret = self.imported_secret(name)?;
        let hash = secret.hash.clone();

        // People can choose such a secret, so guesses get the same delays as those at a user's password.
        let is_right = move |password: &str, _: &str| {
            pbkdf2::verify(PBKDF2_HMAC_SHA256, ITERATIONS, secret.salt.as_bytes(), password.as_bytes(), &secret.hash)
                .is_ok()
        };
        if let Err(refusal) = self.imported_checks.verify(name, password, client, &hex::encode(&hash), is_right).await {
            return Some(Err(refusal));
        }
        Some(self.find(access, |_| Ok(name.to_owned()), |stored| stored == hash).await)
    }

    /// The name of the robot as a caller, if it has a secret from Harbor.
    pub(in crate::auth) fn imported_name(&self, name: &str) -> Option<String> {
        self.imported_secret(name).map(|_| format!("{PREFIX}{name}"))
    }

    fn imported_secret(&self, name: &str) -> Option<wire::RobotSecret> {
        let record = self.records.metadata.view().ok()?.robot(name).ok()??;
        record.secret.into_iter().chain(record.former).find(is_imported)
    }
}
