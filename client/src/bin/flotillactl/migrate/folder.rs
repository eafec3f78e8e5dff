//! The files of a migration. Some have secrets or their hashes, so only their owner can read any of them.

use anyhow::{Context as _, ensure};
use flotilla_client::{harbor::translate::Extras, platform, text};
use flotilla_proto::{admin::access::Password, browse::Time, oci::RepositoryName};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write as _,
    path::{self, Path, PathBuf},
};

pub(super) const REPORT: &str = "report.txt";
pub(super) const POLICY: &str = "policy.yml";
pub(super) const CONFIG: &str = "config.yml";
pub(super) const PROJECTS: &str = "projects.yml";
pub(super) const ROBOTS: &str = "robots.yml";
pub(super) const USERS: &str = "users.yml";
const DOCUMENTS: &str = "namespaces";
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The content of [`PROJECTS`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Projects {
    /// The URL from which they were read.
    pub(super) harbor: String,
    /// True if some rights are those of LDAP groups, and must not reach the groups within them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) refuse_nested_groups: bool,
    /// The projects that were left out, because Harbor did not return their settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unreadable: Vec<String>,
    /// The projects that have required signatures in this or an earlier run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) signed: BTreeSet<String>,
    pub(super) projects: BTreeMap<String, Extras>,
}

/// An item of [`ROBOTS`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Robot {
    pub(super) name: String,
    /// The namespace whose owners manage it; `None` for a system robot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) namespace: Option<String>,
    /// Only for the reader of the file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) description: String,
    /// Empty if it can do nothing at Harbor. Then an earlier import of it is deleted.
    pub(super) allow: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<SaltedHash>,
}

/// An item of [`USERS`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct User {
    pub(super) name: String,
    /// The hash of the password, as a PHC string. Without it, the user is skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hash: Option<Password>,
    /// True if Harbor no longer has the user. Then an earlier import is removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) deleted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SaltedHash {
    pub(super) hash: Password,
    pub(super) salt: Password,
}

/// Such a name becomes part of paths and patterns.
pub(super) fn check_namespace(name: &str) -> anyhow::Result<()> {
    ensure!(
        !name.contains('/') && name.parse::<RepositoryName>().is_ok(),
        "{name:?} cannot be the name of a namespace"
    );
    Ok(())
}

/// The file with the document of a namespace.
pub(super) fn document(namespace: &str) -> String {
    format!("{DOCUMENTS}/{namespace}.yml")
}

pub(super) struct Folder(PathBuf);

impl Folder {
    /// Refuses a folder with other content, because a new draft moves the whole folder aside.
    pub(super) fn at(path: &Path) -> anyhow::Result<Self> {
        let folder = Self(path::absolute(path)?.components().collect());
        let is_unused = !path.exists() || fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none());
        ensure!(
            is_unused || folder.has_files(),
            "{} is not the folder of a migration: choose another --dir",
            path.display()
        );
        Ok(folder)
    }

    pub(super) fn has_files(&self) -> bool {
        self.path(PROJECTS).is_file() && self.path(DOCUMENTS).is_dir()
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    pub(super) fn text(&self, file: &str) -> anyhow::Result<String> {
        text::read(&self.path(file), FILE_BYTES_MAX)
            .with_context(|| format!("cannot read {}", self.path(file).display()))
    }

    pub(super) fn yaml<T: DeserializeOwned>(&self, file: &str) -> anyhow::Result<T> {
        serde_yaml_ng::from_str(&self.text(file)?)
            .with_context(|| format!("there is a mistake in {}", self.path(file).display()))
    }

    /// Empty for the folder of a version that moved no users.
    pub(super) fn users(&self) -> anyhow::Result<Vec<User>> {
        if self.path(USERS).exists() { self.yaml(USERS) } else { Ok(Vec::new()) }
    }

    /// Writes all files or none. Earlier ones may have been edited, so they are kept; returns their new folder.
    pub(super) fn replace(&self, files: &BTreeMap<String, String>) -> anyhow::Result<Option<PathBuf>> {
        let parent = self.0.parent().context("it has no parent")?;
        fs::create_dir_all(parent)?;
        let fresh = platform::temporary_with_mode(0o700).tempdir_in(parent)?;
        fs::create_dir(fresh.path().join(DOCUMENTS))?;
        for (name, content) in files {
            platform::private_file()
                .write(true)
                .create_new(true)
                .open(fresh.path().join(name))?
                .write_all(content.as_bytes())?;
        }

        let aside = self.has_files().then(|| self.unused_name());
        match &aside {
            Some(aside) => fs::rename(&self.0, aside)?,
            None if self.0.exists() => fs::remove_dir(&self.0)?,
            None => {}
        }
        fs::rename(fresh.path(), &self.0)?;
        Ok(aside)
    }

    fn unused_name(&self) -> PathBuf {
        let numbered = |number: u32| PathBuf::from(format!("{}.{number}", self.0.display()));
        (1..u32::MAX).map(numbered).find(|path| !path.exists()).unwrap_or_default()
    }
}
