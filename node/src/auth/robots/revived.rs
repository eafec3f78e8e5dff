//! Secrets that the restore of an earlier moment would give back to people who have left.

use super::{has_ended, problems::leaver};
use crate::metadata::{self, View};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeSet;

/// Hashes of the secrets that work in a state.
#[derive(Default)]
pub(crate) struct WorkingSecrets(BTreeSet<Bytes>);

/// A robot of a restored state in which the secrets of leavers have ended.
pub(crate) struct Ended {
    pub name: String,
    pub record: wire::Robot,
    /// The people who had received these secrets.
    pub leavers: BTreeSet<String>,
}

impl WorkingSecrets {
    pub(crate) fn of(view: &View) -> Result<Self, metadata::Error> {
        let mono = view.mono()?;
        let secrets = view.robots()?.into_iter().flat_map(|(_, robot)| robot.secret.into_iter().chain(robot.former));
        Ok(Self(secrets.filter(|secret| !has_ended(secret, mono)).map(|secret| secret.hash).collect()))
    }

    /// Ends the secrets of leavers that work in the earlier state `restored`, but not in this one. The others stay, because
    /// production may depend on them. `restored` has the later accounts, and `users` are those of the password file.
    pub(crate) fn end_revived(&self, restored: &View, users: &BTreeSet<String>) -> Result<Vec<Ended>, metadata::Error> {
        let mono = restored.mono()?;
        let mut ended = Vec::new();
        for (name, before) in restored.robots()? {
            let mut record = before.clone();
            let mut leavers = BTreeSet::new();
            for secret in record.secret.iter_mut().chain(&mut record.former) {
                let is_revived = !has_ended(secret, mono) && !self.0.contains(&secret.hash);
                if is_revived && let Some(leaver) = leaver(restored, users, &before, secret)? {
                    secret.until_mono = Some(0);
                    leavers.insert(leaver);
                }
            }
            if !leavers.is_empty() {
                ended.push(Ended { name, record, leavers });
            }
        }
        Ok(ended)
    }
}
