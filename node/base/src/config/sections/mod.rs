//! The sections of the file: their types, keys and parsers.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod blob_cache;
pub(crate) mod clouds;
pub(crate) mod cluster;
mod elements;
pub(crate) mod gc;
mod headers;
pub(crate) mod health;
pub(crate) mod http;
pub(crate) mod ldap;
pub(crate) mod limits;
pub(crate) mod log;
pub(crate) mod notifications;
pub(crate) mod oidc;
pub(crate) mod pages;
pub(crate) mod proxy;
pub(crate) mod replication;
pub(crate) mod sso;
pub(crate) mod stateless;
pub(crate) mod storage;
pub(crate) mod tls;
pub(crate) mod validation;
pub(crate) mod web;
pub(crate) mod workloads;

use super::{
    Config, Driver, Log, Pages, Validation,
    key::{Key, enabled_elements, ignored, key, refused},
    load::Loader,
    value::effective,
};
use std::path::PathBuf;

/// The rows of all keys, in the order of the manual.
pub(super) const ALL: &[&[Key]] = &[
    &[key(
        "version",
        "",
        "Version of the configuration file format. The only supported value is `0.1`. It cannot be overridden by an \
         environment variable.",
    )],
    log::Log::KEYS,
    log::KEYS,
    audit::KEYS,
    http::Http::KEYS,
    http::Http1::KEYS,
    http::KEYS,
    tls::KEYS,
    limits::Limits::KEYS,
    gc::Gc::KEYS,
    backup::KEYS,
    storage::Filesystem::KEYS,
    storage::S3::KEYS,
    clouds::KEYS,
    clouds::Gcs::KEYS,
    storage::Storage::KEYS,
    storage::Merging::KEYS,
    storage::KEYS,
    &[key(
        "adopt.enabled",
        "false",
        "Imports the existing registry:2 data in the blob store before the node starts serving clients. See [Migrate \
         from registry:2](migrate-from-registry2.md).",
    )],
    blob_cache::BlobCache::KEYS,
    cluster::Cluster::KEYS,
    stateless::Stateless::KEYS,
    ldap::KEYS,
    oidc::KEYS,
    workloads::KEYS,
    auth::KEYS,
    access::KEYS,
    web::Web::KEYS,
    health::KEYS,
    validation::Validation::KEYS,
    validation::KEYS,
    pages::Pages::KEYS,
    proxy::KEYS,
    replication::KEYS,
    notifications::KEYS,
    ABSENT,
];

/// Sections of registry:2 that are not supported.
const ABSENT: &[Key] = &[
    ignored("middleware.storage", "blobs come from the store or through the node, not from a content delivery network"),
    refused("middleware", enabled_elements, "middleware is not supported", "remove it, or set `disabled: true`"),
    ignored("redis", "the nodes replicate their state without Redis"),
    refused("policy", effective, "repository classes are not supported", "remove the key"),
    ignored("compatibility", "schema 1 manifests are always rejected"),
    ignored("reporting", "reports to Bugsnag or New Relic are not supported; use the log and the metrics"),
];

impl Config {
    pub(super) fn read(loader: &Loader) -> Self {
        let version: String = loader.read("version");
        if !["", "0.1"].contains(&version.as_str()) {
            loader.mistake("version", "unknown version of the file format", "write `version: 0.1`");
        }
        let (storage, cluster) = (loader.storage(), loader.cluster());
        let (htpasswd, token) = (loader.htpasswd(), loader.token());
        let local_users = loader.local_users();
        let workloads = loader.workloads(token.is_some());
        let web = web::Web::read(loader);
        let (ldap, oidc) = (loader.ldap(), loader.oidc(web.ui.is_enabled()));
        let directory = ldap.iter().map(|ldap| ("auth.ldap", &ldap.name));
        let sso: Vec<_> = directory.chain(oidc.iter().map(|oidc| ("auth.oidc", &oidc.source.name))).collect();
        loader.check_sources(&sso, &workloads, token.is_some());
        let access = loader.access(access::Sources {
            file: htpasswd.is_some() || local_users.enabled,
            sso: !sso.is_empty(),
            tokens: token.is_some(),
            workloads: !workloads.is_empty(),
        });
        let (notifications, replication) = (loader.notifications(), loader.replication());
        let mut gc = loader.gc();
        if storage.driver.is_bucket() && !loader.is_written("gc.rehash") {
            gc.rehash = gc::Rehash::Off;
            loader.uses("gc.rehash", "off", None);
        }
        let proxy_section = loader.proxy();
        let is_alone = cluster.as_ref().is_none_or(|cluster| cluster.peers.is_empty());
        let keeps_disk = !is_alone || !storage.driver.is_bucket() || loader.is_written("cluster.datadir");
        let backup = loader.backup(&mut gc, keeps_disk);
        let second_store = loader.second_store(&storage.driver, backup.is_some());
        let stateless = loader.stateless();
        let data_dir = match (&stateless, &cluster, &storage.driver) {
            (Some(stateless), ..) => stateless.directory.clone(),
            (None, Some(_), _) => loader.read("cluster.datadir"),
            (None, None, Driver::Filesystem(filesystem)) => filesystem.root_directory.join("flotilla"),
            (None, None, _) => PathBuf::from("/var/lib/registry/flotilla"),
        };
        let config = Self {
            log: Log::read(loader),
            audit: loader.audit(),
            http: loader.http(),
            http1: http::Http1::read(loader),
            limits: loader.limits(),
            gc,
            backup,
            second_store,
            storage,
            adopt: loader.read("adopt.enabled"),
            merging: storage::Merging::read(loader),
            blob_cache: blob_cache::BlobCache::read(loader),
            validation: Validation::read(loader),
            pages: Pages::read(loader),
            access,
            web,
            ldap,
            oidc,
            htpasswd,
            local_users,
            token,
            workloads,
            health: loader.health(),
            proxy: (!proxy_section.upstreams.is_empty()).then(|| proxy_section.clone()),
            proxy_section,
            events: loader.events(
                &gc,
                !notifications.endpoints.is_empty(),
                replication.iter().any(|rule| rule.is_push),
            ),
            replication,
            notifications,
            cluster,
            stateless,
            data_dir,
            // Last, because it needs the values that were read above.
            fingerprints: loader.fingerprints(),
        };

        loader.check_resolution(&config.gc);
        config
    }
}
