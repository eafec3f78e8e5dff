//! The directory of `--robot-secrets`, with one file for the secret of each new robot, like `pay/ci.secret`.
//!
//! The registry sends a secret only once, and an apply can be killed before it has written it. So an empty file is created before
//! the request. If a later apply still finds it, and that robot exists and was never used or rotated, it fetches another secret.

use super::path_within;
use anyhow::Context as _;
use flotilla_client::{admin, platform};
use flotilla_proto::admin::access::{ListRobots, Password, RotateRobot};
use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    path::{Path, PathBuf},
};

pub(super) struct SecretFiles {
    directory: PathBuf,
}

impl SecretFiles {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Creates the empty files, which also shows that the directory can be written.
    pub(super) fn reserve(&self, robots: &[String]) -> anyhow::Result<()> {
        robots.iter().try_for_each(|robot| self.write(robot, "").map(drop))
    }

    /// Deletes those files again, after the registry has refused the apply.
    pub(super) fn release(&self, robots: &[String]) -> anyhow::Result<()> {
        robots.iter().try_for_each(|robot| Ok(fs::remove_file(self.path(robot)?)?))
    }

    /// Writes the secrets of an apply, and replaces those that an earlier one has lost. Returns the file of each robot.
    pub(super) async fn deliver(
        &self,
        connection: &admin::Node,
        secrets: BTreeMap<String, Password>,
    ) -> anyhow::Result<BTreeMap<String, PathBuf>> {
        let mut written = BTreeMap::new();
        for (robot, secret) in secrets {
            written.insert(robot.clone(), self.write(&robot, &secret.0)?);
        }

        for robot in connection.ask(ListRobots {}).await?.robots {
            let name = robot.full_name();
            let is_reserved = fs::metadata(self.path(&name)?).is_ok_and(|file| file.len() == 0);
            if is_reserved && robot.last_used.is_none() && robot.former_expires.is_none() {
                let rotated = connection.ask(RotateRobot { name: name.clone(), ..RotateRobot::default() }).await?;
                written.insert(name.clone(), self.write(&name, &rotated.secret)?);
            }
        }
        Ok(written)
    }

    fn path(&self, robot: &str) -> anyhow::Result<PathBuf> {
        path_within(&self.directory, &format!("{robot}.secret"))
    }

    /// Replaces the file in one step. Only this user can read it.
    fn write(&self, robot: &str, secret: &str) -> anyhow::Result<PathBuf> {
        let path = self.path(robot)?;
        let write = |folder: &Path| -> anyhow::Result<()> {
            fs::create_dir_all(folder)?;
            let mut file = platform::temporary_with_mode(0o600).tempfile_in(folder)?;
            file.write_all(secret.as_bytes())?;
            Ok(file.persist(&path).map(drop)?)
        };
        write(path.parent().unwrap_or(&self.directory)).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}
