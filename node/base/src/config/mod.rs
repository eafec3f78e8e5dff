//! Loads and checks the configuration: a YAML file in registry:2's format, and `REGISTRY_*` variables that override it.
//!
//! This module does not depend on the modules that it configures, and reads no file except the configuration file. `sections`
//! declares the keys; read `load` next.

pub mod address;
pub mod authority;
mod docs;
mod effective;
mod error;
mod inspect;
mod key;
mod kind;
mod load;
mod network;
mod overrides;
mod permissions;
mod reload;
mod resolution;
mod sections;
mod shared;
mod signing;
mod size;
mod suites;
#[cfg(test)]
mod tests;
mod typos;
mod value;
mod yaml;

pub use docs::manual;
pub use error::{ConfigError, ConfigErrors, Notice};
pub use inspect::{Inspected, Setting, Source};
pub use kind::size;
pub use load::{DEFAULT_FILES, Loaded, from_yaml, inspect, inspect_yaml, load};
pub use network::Network;
pub use reload::{Reloadable, Reloaded};
pub use sections::{
    access::{Access, AccessRule, Right, Who},
    audit::Audit,
    auth::{Htpasswd, LocalUsers, TokenAuth},
    backup::{Backup, SecondStore},
    blob_cache::{BlobCache, Room},
    clouds::{Azure, AzureLogin, Gcs},
    cluster::{Cluster, ClusterTls, Voters},
    gc::{Breaker, Gc, Rehash},
    health::{Check, Checked, Health, HttpService, Pace},
    http::{Host, Http, Http1, Net},
    ldap::{GroupSearch, Ldap},
    limits::Limits,
    log::{AccessLog, Formatter, Level, Log},
    notifications::{Endpoint, Events, Notifications},
    oidc::Oidc,
    pages::Pages,
    proxy::{Ca, DOCKER_HUB, Login, Proxy, Upstream},
    replication::ReplicationRule,
    sso::Secret,
    stateless::Stateless,
    storage::{ByteCount, Driver, Filesystem, Merging, S3, Storage},
    tls::{ClientCertificates, HttpTls, LetsEncrypt, ServerCertificate, TlsVersion},
    validation::Validation,
    web::{Served, Web},
    workloads::{ClaimTemplate, KeySource, Slot, WorkloadSource, is_safe_url},
};
pub use shared::Fingerprints;
pub use signing::SigningAlgorithm;
pub use yaml::whole_yaml;
pub use yaml::{YamlFix, read_yaml};

use std::path::PathBuf;

/// All settings of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// `log`
    pub log: Log,
    /// `audit`; `None` if the audit log is disabled
    pub audit: Option<Audit>,
    /// `http`
    pub http: Http,
    /// `http.lowercaseheaders`
    pub http1: Http1,
    /// `limits`
    pub limits: Limits,
    /// `gc`
    pub gc: Gc,
    /// `backup`; `None` if the archive is disabled
    pub backup: Option<Backup>,
    /// `backup.store`
    pub second_store: Option<SecondStore>,
    /// `storage`
    pub storage: Storage,
    /// `adopt.enabled`
    pub adopt: bool,
    /// `blobcache`
    pub blob_cache: BlobCache,
    /// `storage.redirect.mergerate`
    pub merging: Merging,
    /// `validation`
    pub validation: Validation,
    /// `catalog` and `tags`
    pub pages: Pages,
    /// `auth.htpasswd`; `None` if there is no password file
    pub htpasswd: Option<Htpasswd>,
    /// `auth.local`
    pub local_users: LocalUsers,
    /// `access`
    pub access: Access,
    /// `ui` and `api`
    pub web: Web,
    /// `auth.token`
    pub token: Option<TokenAuth>,
    /// `auth.ldap`
    pub ldap: Option<Ldap>,
    /// `auth.oidc`
    pub oidc: Option<Oidc>,
    /// `auth.workloads`
    pub workloads: Vec<WorkloadSource>,
    /// `health`
    pub health: Health,
    /// `proxy`; `None` if there is no upstream
    pub proxy: Option<Proxy>,
    /// `proxy` as the file has it, also without an upstream
    pub proxy_section: Proxy,
    /// `replication.rules`
    pub replication: Vec<ReplicationRule>,
    /// `notifications`
    pub notifications: Notifications,
    /// `events`
    pub events: Events,
    /// `cluster`; `None` for a single node
    pub cluster: Option<Cluster>,
    /// `stateless`; `None` for a member. With it, only `log`, `http`, `limits` and `blob_cache` have an effect.
    pub stateless: Option<Stateless>,
    /// Directory of the Raft log, the state and the node's identity; on a stateless node, that of its copies.
    pub data_dir: PathBuf,
    /// Fingerprints of the settings that must be the same on all nodes.
    pub fingerprints: Fingerprints,
}

impl Config {
    /// True if there is any source of users.
    pub fn has_users(&self) -> bool {
        self.has_sso() || self.token.is_some() || !self.workloads.is_empty()
    }

    /// True if users have no access until a policy gives it. Without `access.rules`, only a password file that is the sole source
    /// of people gives full access, as in registry:2.
    pub fn users_need_rules(&self) -> bool {
        self.access.rules.is_none() && (self.local_users.enabled || self.ldap.is_some() || self.oidc.is_some())
    }

    /// True if anybody can sign in on the web page.
    pub fn has_sso(&self) -> bool {
        self.local_users.enabled || self.htpasswd.is_some() || self.ldap.is_some() || self.oidc.is_some()
    }
}
