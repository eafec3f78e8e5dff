//! The secrets of people who have lost their access.
//!
//! Such a secret can only pull; each request finds that out from the account of its receiver. The leader adds a grace period, in
//! which production can move to a new secret, and then revokes it. If the person returns earlier, the secret works as before, so a
//! mistake in the directory does not break every pipeline.

use super::{DAY_MS, Robots, has_ended, problems::leaver, revoke};
use crate::auth::{Access, records::Error};
use flotilla_metadata::View;
use flotilla_proto::admin::Refused;
use flotilla_proto::{metadata::REVOCATION_LEVEL, wire::metadata as wire};

const GRACE_MS: u64 = 7 * DAY_MS;

/// Begins or cancels the grace period of a secret, and revokes the secret once that is over.
fn update_grace(secret: &mut wire::RobotSecret, has_left: bool, cluster: &wire::Cluster) {
    match secret.grace_until_wall {
        Some(end) if end <= cluster.wall => revoke(secret),
        Some(_) if !has_left => secret.grace_until_wall = None,
        None if has_left && !has_ended(secret, cluster.mono) => secret.grace_until_wall = Some(cluster.wall + GRACE_MS),
        Some(_) | None => {}
    }
}

impl Robots {
    /// Updates the grace periods of all secrets. Returns the number of changed robots.
    pub(crate) async fn follow_leavers(&self, access: &Access) -> Result<u64, Error> {
        // A standby gets the revocations from its home, whose users it may not know.
        if !self.records.has_level(REVOCATION_LEVEL)? || self.records.ensure_users_may_change_access().is_err() {
            return Ok(0);
        }

        let users = access.users_of_file().await;
        let find_changes = move |view: &View| {
            let cluster = view.cluster()?;
            let mut changes = Vec::new();
            for (name, before) in view.robots()? {
                let mut robot = before.clone();
                for secret in robot.secret.iter_mut().chain(&mut robot.former) {
                    let has_left = leaver(view, &users, &before, secret)?.is_some();
                    update_grace(secret, has_left, &cluster);
                }
                if robot != before {
                    changes.push((name, before.secret, robot));
                }
            }
            Ok(changes)
        };

        let mut count = 0;
        for (name, expected, robot) in self.records.scan(find_changes).await? {
            match self.set(&name, expected, Some(robot), "").await {
                Ok(()) => count += 1,
                // Somebody has just changed the robot. The next pass sees that.
                Err(Error::Refused(Refused::Outdated(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_metadata::clock;

    #[test]
    fn a_return_cancels_the_grace_period_but_revives_no_secret() {
        let at = |days: u64| wire::Cluster { wall: clock::wall_ms() + days * DAY_MS, ..Default::default() };
        let fresh = wire::RobotSecret { hash: vec![7; 32].into(), ..Default::default() };

        let mut secret = fresh.clone();
        update_grace(&mut secret, true, &at(0));
        update_grace(&mut secret, true, &at(6));
        assert!(secret.grace_until_wall.is_some() && !has_ended(&secret, 0));

        let mut of_returner = secret.clone();
        update_grace(&mut of_returner, false, &at(6));
        assert_eq!(of_returner, fresh);

        update_grace(&mut secret, false, &at(7));
        assert!(has_ended(&secret, 0) && secret.hash != fresh.hash);
    }
}
