//! Section `storage`.

use super::clouds::{Azure, Gcs};
use crate::config::{
    Network,
    error::without_user_info,
    key::{Key, always, ignored, refused, section},
    kind::{Kind, Wrong, size, wrong},
    load::Loader,
    value::effective,
};
use serde_json::{Map, Value};
use std::{path::PathBuf, time::Duration};

/// Keys of the section that are not drivers.
pub(in crate::config) const GENERAL_KEYS: [&str; 5] = ["cache", "delete", "maintenance", "redirect", "tag"];

section! {
    /// Section `storage`.
    #[derive(Clone, Debug)]
    pub struct Storage {
        /// Allows clients to delete manifests, tags and blobs.
        delete: bool = "storage.delete.enabled", "false";
        /// `true` serves all blob downloads through the node instead of redirecting clients to the object store. If none
        /// of `disable`, `above` and `networks` is set, a node redirects most downloads, but [serves a few large layers
        /// at a time](storage.md#redirects). `false` redirects those too.
        redirect_disabled: Option<bool> = "storage.redirect.disable";
        /// [Redirects](storage.md#redirects) a download to the object store only if the blob or requested range is
        /// larger than this size. `0B` redirects downloads of any size. If it is not set, the size is `256KiB`, and
        /// ranges with a stated end are never redirected.
        redirect_above: Option<ByteCount> = "storage.redirect.above";
        /// Limits redirects to clients in these networks (CIDR ranges). When it is set, blobs in the node's blob cache
        /// are served directly even to those clients. By default, all clients are redirected.
        redirect_networks: Option<Vec<Network>> = "storage.redirect.networks";
        /// Maximum lifetime of an upload session. Uploads that are still unfinished after this time are deleted.
        upload_age: Duration = "storage.maintenance.uploadpurging.age", "168h";
        /// Puts the node in read-only mode, in which it serves reads and rejects writes with status 405. Set it on
        /// every node.
        read_only: bool = "storage.maintenance.readonly.enabled", "false";
        fn(loader) {
            /// The storage driver.
            driver: Driver = loader.driver();
        }
    }
}

impl Storage {
    /// False if the nodes send all blobs.
    pub fn redirects(&self) -> bool {
        self.redirect_disabled != Some(true)
    }

    /// True if the operator has decided which downloads are redirected.
    pub fn has_redirect_rules(&self) -> bool {
        self.redirect_disabled.is_some() || self.redirect_above.is_some() || self.redirect_networks.is_some()
    }
}

section! {
    /// The merging of blobs that came in chunks.
    #[derive(Clone, Copy, Debug)]
    pub struct Merging {
        /// Rate limit, in bytes per second per node, for [merging blobs that were uploaded in chunks](storage.md) into
        /// single objects, so that their downloads can be redirected. `off` disables merging.
        rate: super::blob_cache::Room = "storage.redirect.mergerate", "128MiB";
    }
}

/// A size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteCount(pub u64);

impl Kind for ByteCount {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let bytes = if value == 0 || value == "0" { Some(0) } else { value.as_str().and_then(size) };
        bytes.map(Self).ok_or_else(|| wrong("expected a size", "write a size, like `256KiB` or `64MiB`"))
    }
}

/// A storage driver and its settings.
#[derive(Clone, Debug)]
pub enum Driver {
    /// `filesystem`
    Filesystem(Filesystem),
    /// `s3`
    S3(Box<S3>),
    /// `azure`
    Azure(Box<Azure>),
    /// `gcs`
    Gcs(Box<Gcs>),
}

impl Driver {
    /// True for an object store.
    pub const fn is_bucket(&self) -> bool {
        !matches!(self, Self::Filesystem(_))
    }

    /// Name of the driver in the configuration.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Filesystem(_) => "filesystem",
            Self::S3(_) => "s3",
            Self::Azure(_) => "azure",
            Self::Gcs(_) => "gcs",
        }
    }

    /// True if both name the same place, or one a folder of the other. Only the marker can tell other names of one store.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let [(service, root), (other_service, other_root)] = [self, other].map(Self::place);
        service == other_service && (root.starts_with(&other_root) || other_root.starts_with(&root))
    }

    /// The driver with its bucket, and the root in it.
    fn place(&self) -> (String, PathBuf) {
        let folder = |root: &str| PathBuf::from(root.trim_matches('/'));
        let (bucket, root) = match self {
            Self::Filesystem(it) => (String::new(), std::path::absolute(&it.root_directory).unwrap_or_default()),
            Self::S3(it) => (format!("{:?} {}", it.region_endpoint, it.bucket), folder(&it.root_directory)),
            Self::Azure(it) => (
                format!("{} {}", it.service_url, it.container),
                folder(it.root_directory.as_deref().unwrap_or_default()),
            ),
            Self::Gcs(it) => (it.bucket.clone(), folder(&it.root_directory)),
        };
        (format!("{} {bucket}", self.name()), root)
    }

    /// Name of the driver in distribution's metrics.
    pub const fn metrics_name(&self) -> &'static str {
        match self {
            Self::S3(_) => "s3aws",
            _ => self.name(),
        }
    }
}

section! {
    /// Section `storage.filesystem`.
    #[derive(Clone, Debug)]
    pub struct Filesystem {
        /// Directory in which blobs are stored.
        root_directory: PathBuf = "storage.filesystem.rootdirectory", "/var/lib/registry";
    }
}

section! {
    /// Section `storage.s3`.
    #[derive(Clone)]
    pub struct S3 {
        /// Required. Name of the S3 bucket.
        bucket: String = "storage.s3.bucket";
        /// Region of the bucket. Required unless `regionendpoint` is set.
        region: String = "storage.s3.region", "us-east-1";
        /// URL or host name of an S3-compatible service other than AWS. Defaults to the `AWS_ENDPOINT_URL_S3` or
        /// `AWS_ENDPOINT_URL` environment variable.
        region_endpoint: Option<String> = "storage.s3.regionendpoint";
        /// Access key ID. If it is not set, the AWS credential chain is used: environment variables, profile, web
        /// identity, container credentials and instance metadata.
        access_key: Option<String> = "storage.s3.accesskey";
        /// Secret access key for `accesskey`.
        secret_key: Option<String> = "storage.s3.secretkey";
        /// Session token, if `accesskey` is a temporary credential.
        session_token: Option<String> = "storage.s3.sessiontoken";
        /// Key prefix for all objects in the bucket.
        root_directory: String = "storage.s3.rootdirectory";
        /// Uses HTTPS if `regionendpoint` does not include a scheme.
        secure: bool = "storage.s3.secure", "true";
        /// Skipping TLS certificate verification is not supported. If this key is `true`, the node does not start
        /// unless `regionendpoint` uses plain HTTP.
        skip_verify: bool = "storage.s3.skipverify", "false";
        /// Uses path-style URLs, which have the bucket name in the path instead of the host name. Defaults to `true` if
        /// `regionendpoint` is set.
        force_path_style: bool = "storage.s3.forcepathstyle", "false";
        /// Enables server-side encryption for new objects.
        encrypt: bool = "storage.s3.encrypt", "false";
        /// ID of the KMS key to use when `encrypt` is enabled.
        key_id: Option<String> = "storage.s3.keyid";
        /// Storage class for new objects. Defaults to the bucket's storage class.
        storage_class: Option<String> = "storage.s3.storageclass";
        /// Canned ACL to apply to new objects.
        object_acl: Option<String> = "storage.s3.objectacl";
        /// URL or host name of the object store to use in redirects. Set it if clients reach the object store at a
        /// different address than `regionendpoint`.
        redirect_endpoint: Option<String> = "storage.s3.redirectendpoint";
    }
}

impl Default for S3 {
    fn default() -> Self {
        Self::read(&Loader::new(Value::Null))
    }
}

impl std::fmt::Debug for S3 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { bucket, region, region_endpoint, root_directory, .. } = self;
        let endpoint = region_endpoint.as_deref().map(without_user_info);
        let flags = [self.secure, self.skip_verify, self.force_path_style, self.encrypt];
        let options = [&self.key_id, &self.storage_class, &self.object_acl];
        let keys = [&self.access_key, &self.secret_key, &self.session_token].map(Option::is_some);
        write!(f, "S3 {bucket:?} {region:?} {endpoint:?} {root_directory:?} {flags:?} {options:?} {keys:?}")
    }
}

const DRIVER: &str =
    "use `storage.filesystem`, `storage.azure`, `storage.gcs`, or `storage.s3` with any S3-compatible service";
const COMPATIBLE: &str = "use `storage.s3` with the service's S3-compatible address as `regionendpoint`";
const AGE: &str = "storage.maintenance.uploadpurging.age";
const COPIES: &str = "objects are never copied within the bucket";
const ENDPOINT: &str = "set `regionendpoint` to the endpoint you want";

pub(in crate::config) const KEYS: &[Key] = &[
    ignored("storage.filesystem.maxthreads", "the runtime limits the number of threads for file I/O"),
    ignored("storage.s3.v4auth", "requests are always signed with version 4"),
    ignored("storage.s3.chunksize", "the part size is fixed"),
    ignored("storage.s3.multipartcopychunksize", COPIES),
    ignored("storage.s3.multipartcopymaxconcurrency", COPIES),
    ignored("storage.s3.multipartcopythresholdsize", COPIES),
    ignored("storage.s3.useragent", "the user agent cannot be changed"),
    ignored("storage.s3.usedualstack", ENDPOINT),
    ignored("storage.s3.accelerate", ENDPOINT),
    ignored("storage.s3.loglevel", "log lines of the S3 client follow `log.level`"),
    refused(
        "storage.s3.usefipsendpoint",
        effective,
        "automatic selection of FIPS endpoints is not supported",
        "set `regionendpoint` to the FIPS endpoint",
    ),
    ignored(
        "storage.maintenance.uploadpurging",
        "expired upload sessions are always removed, on every node; only `age` can be set",
    ),
    ignored("storage.cache", "no cache is needed: every node has all blob descriptors in its replicated state"),
    ignored("storage.tag", "tags are read from the replicated state, not from the store"),
    refused("storage.inmemory", always, "all images would be lost when the node stops", "use `storage.filesystem`"),
    refused("storage.swift", always, "the native protocol of this service is not supported", COMPATIBLE),
    refused("storage.oss", always, "the native protocol of this service is not supported", COMPATIBLE),
    refused("storage.*", always, "unknown storage driver", DRIVER),
];

impl Loader {
    pub(super) fn storage(&self) -> Storage {
        let mut storage = Storage::read(self);
        if storage.upload_age.is_zero() {
            self.ignored(AGE, "with zero, no upload could ever finish");
            storage.upload_age = self.default(AGE);
        }
        storage
    }

    pub(super) fn driver(&self) -> Driver {
        let none = Map::new();
        let section = self.get("storage").and_then(Value::as_object).unwrap_or(&none);
        let drivers: Vec<&str> = section.keys().map(String::as_str).filter(|key| !GENERAL_KEYS.contains(key)).collect();
        if drivers.is_empty() && !self.is_stateless() {
            self.mistake("storage", "no storage driver is set", "set `storage.filesystem` or `storage.s3`");
        } else if drivers.len() > 1 {
            let fix = "keep one; with variables, REGISTRY_STORAGE=<driver> replaces the driver of the file";
            self.mistake("storage", format!("{} storage drivers are set: {}", drivers.len(), drivers.join(", ")), fix);
        }
        let (filesystem, s3) = (Filesystem::read(self), self.s3(section.contains_key("s3")));
        let azure = self.azure(section.contains_key("azure")).map(|azure| Driver::Azure(Box::new(azure)));
        let gcs = self.gcs(section.contains_key("gcs")).map(|gcs| Driver::Gcs(Box::new(gcs)));
        s3.map(|s3| Driver::S3(Box::new(s3))).or(azure).or(gcs).unwrap_or(Driver::Filesystem(filesystem))
    }

    /// Reads all keys, but checks them only if the driver is selected.
    fn s3(&self, is_chosen: bool) -> Option<S3> {
        let mut s3 = S3::read(self);
        s3.root_directory = s3.root_directory.trim_matches('/').to_owned();
        if !s3.root_directory.is_empty() {
            self.uses("storage.s3.rootdirectory", s3.root_directory.as_str(), Some("storage.s3.rootdirectory"));
        }
        if s3.region_endpoint.is_some() && !self.is_written("storage.s3.forcepathstyle") {
            s3.force_path_style = true;
            self.uses("storage.s3.forcepathstyle", true, None);
        }
        s3.storage_class = s3.storage_class.map(|class| class.to_ascii_uppercase()).filter(|class| class != "NONE");
        if !is_chosen {
            return None;
        }
        if matches!(s3.storage_class.as_deref(), Some("GLACIER" | "DEEP_ARCHIVE")) {
            let fix = "choose a class whose objects can be read at once, such as STANDARD";
            self.mistake("storage.s3.storageclass", "nobody could pull images of this class", fix);
        }
        if s3.bucket.is_empty() {
            self.mistake("storage.s3.bucket", "the s3 driver needs a bucket", "set the name of an existing bucket");
        }
        if !self.is_written("storage.s3.region") && s3.region_endpoint.is_none() {
            self.mistake("storage.s3.region", "AWS needs a region", "set the bucket's region, or `regionendpoint`");
        }
        let is_plain = |url: &String| url.starts_with("http://") || !s3.secure && !url.contains("://");
        if s3.skip_verify && !s3.region_endpoint.as_ref().is_some_and(is_plain) {
            let fix = "remove it, and add the store's CA to the CAs of the system, or name its file in SSL_CERT_FILE";
            self.mistake("storage.s3.skipverify", "the certificate of the store is always verified", fix);
        }
        if s3.access_key.is_some() != s3.secret_key.is_some() {
            let keys = ["storage.s3.accesskey", "storage.s3.secretkey"];
            let [set, missing] = if s3.access_key.is_some() { keys } else { [keys[1], keys[0]] };
            let problem = "accesskey and secretkey belong together";
            match s3.region_endpoint {
                Some(_) => self.mistake(missing, problem, "set both, or neither to use the AWS credential chain"),
                None => {
                    self.ignored(set, format!("{problem}; the AWS credential chain is used instead"));
                    self.has_no_effect(set);
                    (s3.access_key, s3.secret_key) = (None, None);
                }
            }
        }
        Some(s3)
    }
}
