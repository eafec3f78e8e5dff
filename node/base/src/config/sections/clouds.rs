//! Sections `storage.azure` and `storage.gcs`.

use crate::config::{
    key::{Key, ignored, keys, refused, section},
    kind::{Kind, Wrong, wrong},
    load::Loader,
    value::effective,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;
use std::{fmt, path::PathBuf};

const RETRIES: &str = "failed requests are always repeated";

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Required. Name of the Azure storage account.
    key("storage.azure.accountname");
    /// Access key of the storage account. If it is not set, the node authenticates with an [Azure identity](clouds.md).
    key("storage.azure.accountkey");
    /// Required. Name of the container, which must already exist.
    key("storage.azure.container");
    /// Name prefix for all objects in the container.
    key("storage.azure.rootdirectory");
    /// Domain suffix of the Azure cloud, such as `core.chinacloudapi.cn`.
    key("storage.azure.realm", "core.windows.net");
    /// URL of the Blob Storage endpoint. Defaults to `https://ACCOUNT.blob.REALM`, built from `accountname` and
    /// `realm`.
    key("storage.azure.serviceurl");
    /// Authentication method: `shared_key`, `client_secret` or `default_credentials`. Defaults to `shared_key` if
    /// `accountkey` is set, and to `default_credentials` otherwise.
    key("storage.azure.credentials.type");
    /// Directory (tenant) ID for `client_secret` authentication.
    key("storage.azure.credentials.tenantid");
    /// Application (client) ID for `client_secret` authentication.
    key("storage.azure.credentials.clientid");
    /// The application's secret for `client_secret` authentication.
    key("storage.azure.credentials.secret");
    [
        ignored("storage.azure.max_retries", RETRIES),
        ignored("storage.azure.retry_delay", RETRIES),
        ignored("storage.azure.connectionstring", "set `accountname` and `accountkey`"),
        ignored("storage.gcs.chunksize", "the part size is fixed"),
        ignored("storage.gcs.maxconcurrency", "the number of concurrent requests is fixed"),
        ignored("storage.gcs.useragent", "the user agent cannot be changed"),
        refused(
            "storage.azure.skipverify",
            effective,
            "the certificate of the store is always verified",
            "add the store's CA to the CAs of the system, or name its file in SSL_CERT_FILE",
        ),
    ]
};

/// Section `storage.azure`.
#[derive(Clone, Debug)]
pub struct Azure {
    /// `accountname`
    pub account: String,
    /// `container`
    pub container: String,
    /// `rootdirectory`. The tree of registry:2 is only looked for without it.
    pub root_directory: Option<String>,
    /// `serviceurl` or its default, without a trailing slash.
    pub service_url: String,
    /// `accountkey` and `credentials`
    pub login: AzureLogin,
}

/// The credentials of a node for Azure.
#[derive(Clone, PartialEq, Eq)]
pub enum AzureLogin {
    /// The key of the account, in Base64.
    Key(String),
    /// An application of Entra ID.
    Secret {
        /// ID of its directory.
        tenant: String,
        /// Its ID.
        client: String,
        /// Its secret.
        secret: String,
    },
    /// The identity in the variables, or else that of the machine.
    Default,
}

impl fmt::Debug for AzureLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key(_) => "shared_key",
            Self::Secret { .. } => "client_secret",
            Self::Default => "default_credentials",
        })
    }
}

section! {
    /// Section `storage.gcs`.
    #[derive(Clone, Debug)]
    pub struct Gcs {
        /// Required. Name of the Google Cloud Storage bucket.
        bucket: String = "storage.gcs.bucket";
        /// JSON key file of a service account. If no key is configured, the node authenticates with a [Google Cloud
        /// identity](clouds.md).
        key_file: Option<PathBuf> = "storage.gcs.keyfile";
        /// Contents of a service account key file, as an inline alternative to `keyfile`.
        credentials: ServiceAccount = "storage.gcs.credentials";
        /// Name prefix for all objects in the bucket.
        root_directory: String = "storage.gcs.rootdirectory";
    }
}

/// The key of a service account of Google as JSON, if there is one.
#[derive(Clone)]
pub struct ServiceAccount(pub Option<String>);

impl Kind for ServiceAccount {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if !effective(value) {
            return Ok(Self(None));
        }
        let value = &value.as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_else(|| value.clone());
        match ["client_email", "private_key", "private_key_id"].iter().all(|name| value[name].is_string()) {
            true => Ok(Self(Some(value.to_string()))),
            false => Err(wrong(
                "expected the key of a service account",
                "write its fields below this key, at least `client_email`, `private_key` and `private_key_id`",
            )),
        }
    }
}

impl fmt::Debug for ServiceAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "***" } else { "None" })
    }
}

impl Loader {
    /// Reads all keys, but checks them only if the driver is selected.
    pub(super) fn azure(&self, is_chosen: bool) -> Option<Azure> {
        // Values from Secrets often end with a line break.
        let text = |path: &'static str| self.read::<String>(path).trim().to_owned();
        let required = |path: &'static str, is_needed: bool, fix: &str| {
            let value = text(path);
            if is_chosen && is_needed && value.is_empty() && !self.has_mistake(path) {
                self.mistake(path, "this key is missing", fix);
            }
            value
        };
        let account = required("storage.azure.accountname", true, "set the name of the storage account");
        let container = required("storage.azure.container", true, "set the name of an existing container");
        let kind = text("storage.azure.credentials.type");
        let key =
            required("storage.azure.accountkey", kind == "shared_key", "set it, or choose another `credentials.type`");
        let [tenant, client, secret] = [
            "storage.azure.credentials.tenantid",
            "storage.azure.credentials.clientid",
            "storage.azure.credentials.secret",
        ]
        .map(|path| {
            required(path, kind == "client_secret", "`client_secret` needs `tenantid`, `clientid` and `secret`")
        });
        let (realm, url) = (text("storage.azure.realm"), text("storage.azure.serviceurl"));
        let root_directory: Option<String> = self.read("storage.azure.rootdirectory");
        if !is_chosen {
            return None;
        }
        self.check_root("storage.azure.rootdirectory", root_directory.as_deref().unwrap_or_default());
        let is_name = |text: &str| {
            !text.starts_with('.')
                && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'$'))
        };
        for (path, name) in [("accountname", &account), ("container", &container), ("realm", &realm)] {
            if !is_name(name) {
                self.mistake(
                    &format!("storage.azure.{path}"),
                    "expected a name",
                    "write it in lower case, without a URL or slashes",
                );
            }
        }
        let place = url.strip_prefix("https://").or(url.strip_prefix("http://"));
        if !url.is_empty() && place.is_none_or(|place| place.is_empty() || place.contains(['?', '#', '@', ';', ' '])) {
            let fix = "write `https://ACCOUNT.blob.core.windows.net`; SAS tokens are not supported";
            self.mistake("storage.azure.serviceurl", "expected a URL without a query", fix);
        }
        let login = match kind.as_str() {
            "client_secret" => AzureLogin::Secret { tenant, client, secret },
            "shared_key" | "" if !key.is_empty() => {
                if BASE64_STANDARD.decode(&key).is_err() {
                    let fix = "copy the whole key of the account, not its connection string";
                    self.mistake("storage.azure.accountkey", "expected Base64", fix);
                }
                AzureLogin::Key(key)
            }
            "" if !secret.is_empty() => {
                self.mistake("storage.azure.credentials.type", "`secret` needs a type", "set it to `client_secret`");
                AzureLogin::Default
            }
            "default_credentials" | "default" | "shared_key" | "" => AzureLogin::Default,
            _ => {
                let fix = "write `shared_key`, `client_secret` or `default_credentials`";
                self.mistake("storage.azure.credentials.type", "unknown type", fix);
                AzureLogin::Default
            }
        };
        let service_url = if url.is_empty() {
            format!("https://{account}.blob.{realm}")
        } else {
            url.trim_end_matches('/').to_owned()
        };
        Some(Azure { account, container, root_directory, service_url, login })
    }

    /// Like [`Self::azure`].
    pub(super) fn gcs(&self, is_chosen: bool) -> Option<Gcs> {
        let gcs = Gcs::read(self);
        if !is_chosen {
            return None;
        }
        self.check_root("storage.gcs.rootdirectory", &gcs.root_directory);
        if gcs.key_file.as_ref().is_some_and(|path| path.to_string_lossy().contains("private_key")) {
            self.mistake("storage.gcs.keyfile", "expected the name of a file", "write the key itself as `credentials`");
        }
        if gcs.bucket.is_empty() || gcs.bucket.contains('/') {
            let fix = "set the name of an existing bucket, without `gs://`";
            self.mistake("storage.gcs.bucket", "the gcs driver needs the name of a bucket", fix);
        }
        Some(gcs)
    }

    fn check_root(&self, path: &str, root: &str) {
        let is_odd = |folder: &str| ["", ".", ".."].contains(&folder) || folder.contains(char::is_control);
        if root.trim_matches('/').split_terminator('/').any(is_odd) {
            self.mistake(
                path,
                "a folder is empty, `.` or `..`, or has a control character",
                "write it like `/team/images`",
            );
        }
    }
}
