//! Section `http.tls`: TLS of the public address.

use crate::config::{
    Host, address,
    key::{Key, ignored, keys},
    kind::{Kind, Wrong, choice, wrong},
    load::Loader,
    suites,
    value::effective,
};
use serde_json::Value;
use std::{net::IpAddr, path::PathBuf};

/// Section `http.tls`.
#[derive(Clone, Debug)]
pub struct HttpTls {
    /// Source of the certificate.
    pub certificate: ServerCertificate,
    /// `minimumtls`
    pub minimum: TlsVersion,
    /// `http.http2.disabled`, negated
    pub http2: bool,
    /// `ciphersuites`: IANA numbers of the allowed TLS 1.2 suites; `None` to allow all supported ones
    pub suites: Option<Vec<u16>>,
    /// `clientcas` and `clientauth`; `None` if client certificates are not requested
    pub clients: Option<ClientCertificates>,
}

/// Source of the certificate of the public address.
#[derive(Clone, Debug)]
pub enum ServerCertificate {
    /// Files of the operator.
    Files {
        /// `certificate`: PEM file with the certificate chain
        chain: PathBuf,
        /// `key`: PEM file with the private key
        key: PathBuf,
    },
    /// The cluster orders it.
    Ordered(LetsEncrypt),
}

/// Section `http.tls.letsencrypt`.
#[derive(Clone, Debug)]
pub struct LetsEncrypt {
    /// `hosts`, in lower case and sorted
    pub hosts: Vec<String>,
    /// `email`
    pub email: Option<String>,
    /// `directoryurl`
    pub directory: String,
}

/// Largest number of names in a certificate of Let's Encrypt.
const HOSTS_MAX: usize = 100;
const HOSTS: &str = "http.tls.letsencrypt.hosts";
const EMAIL: &str = "http.tls.letsencrypt.email";
const DIRECTORY: &str = "http.tls.letsencrypt.directoryurl";
const CACHE: &str = "http.tls.letsencrypt.cachefile";
const MINIMUM: &str = "http.tls.minimumtls";
const SUITES: &str = "http.tls.ciphersuites";
const AUTHORITIES: &str = "http.tls.clientcas";
const CLIENTS: &str = "http.tls.clientauth";

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// PEM file with the server's certificate chain. Setting it together with `http.tls.key` enables TLS on
    /// `http.addr`. The file is reloaded when it changes.
    key("http.tls.certificate");
    /// PEM file with the private key for `http.tls.certificate`. The key must not be protected by a passphrase.
    key("http.tls.key");
    /// Minimum TLS version: `tls1.2` or `tls1.3`. The values `tls1.0` and `tls1.1` are treated as `tls1.2`.
    key(MINIMUM, "tls1.2");
    /// Allowed TLS 1.2 cipher suites, such as `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`. Defaults to all supported
    /// suites. Suites that use CBC or do not provide forward secrecy are not supported and are ignored. TLS 1.3 suites
    /// are always enabled.
    key(SUITES);
    /// List of PEM files with CA certificates. Setting it enables mutual TLS (mTLS): clients must present a certificate
    /// that chains to one of these CAs. The files are reloaded when they change.
    key(AUTHORITIES);
    /// Whether a client certificate is required when `clientcas` is set. `require-and-verify-client-cert` requires one,
    /// and `verify-client-cert-if-given` also accepts clients that present none.
    key(CLIENTS, "require-and-verify-client-cert");
    /// Host names for which to obtain a certificate from [Let's Encrypt](lets-encrypt.md), as an alternative to
    /// `http.tls.certificate` and `http.tls.key`. If `cachefile` is set, it defaults to the host name in `http.host`.
    /// By setting this key, you agree to the certificate authority's terms of service.
    key(HOSTS);
    /// Contact email address for notifications from the certificate authority.
    key(EMAIL);
    /// ACME directory URL. Change it to use a different certificate authority.
    key(DIRECTORY, "https://acme-v02.api.letsencrypt.org/directory");
    [ignored(CACHE, "the account and the certificate are part of the cluster's metadata")]
};

/// Requirements for client certificates.
#[derive(Clone, Debug)]
pub struct ClientCertificates {
    /// `clientcas`: PEM files with the CA certificates
    pub authorities: Vec<PathBuf>,
    /// `clientauth`: true if clients without a certificate are rejected
    pub required: bool,
}

/// TLS version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersion {
    /// `tls1.2`
    Tls12,
    /// `tls1.3`
    Tls13,
}

impl Kind for TlsVersion {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        let old = [("tls1.0", Self::Tls12), ("tls1.1", Self::Tls12)];
        choice(value, &old).or_else(|_| choice(value, &[("tls1.2", Self::Tls12), ("tls1.3", Self::Tls13)]))
    }

    fn effective(&self) -> Option<Value> {
        Some(if *self == Self::Tls12 { "tls1.2" } else { "tls1.3" }.into())
    }
}

/// True if clients must have a certificate.
#[derive(Clone, Copy)]
struct Required(bool);

impl Kind for Required {
    fn parse(value: &Value) -> Result<Self, Wrong> {
        if value.as_str().is_some_and(|text| ["request-client-cert", "require-any-client-cert"].contains(&text)) {
            let fix =
                "write `verify-client-cert-if-given` or `require-and-verify-client-cert`, with `http.tls.clientcas`";
            return Err(wrong("client certificates without verification are not supported", fix));
        }
        let words = [("require-and-verify-client-cert", true), ("verify-client-cert-if-given", false)];
        choice(value, &words).map(Self)
    }
}

impl Loader {
    pub(super) fn http_tls(&self) -> Option<HttpTls> {
        let paths = ["http.tls.certificate", "http.tls.key"];
        let [certificate, key]: [Option<PathBuf>; 2] = paths.map(|path| self.read(path));
        if certificate.is_some() != key.is_some() {
            let missing = if key.is_some() { paths[0] } else { paths[1] };
            self.mistake(missing, "TLS needs certificate and key", "set the path of the PEM file, or remove both");
        }
        let minimum = self.read(MINIMUM);
        if self.get(MINIMUM).and_then(Value::as_str).is_some_and(|text| ["tls1.0", "tls1.1"].contains(&text)) {
            self.notice(MINIMUM, "is raised to `tls1.2`, the lowest supported version");
        }
        let (suites, clients) = (self.suites(), self.clients());
        let ordered = self.lets_encrypt();
        if ordered.is_some() && certificate.is_some() {
            let fix = "remove `http.tls.letsencrypt`, or `certificate` and `key`";
            self.mistake(paths[0], "a certificate comes from a file or from Let's Encrypt, not from both", fix);
        }
        if certificate.is_none() && key.is_none() && ordered.is_none() && clients.is_some() {
            let fix = "set http.tls.certificate and http.tls.key";
            self.mistake(AUTHORITIES, "client certificates need TLS", fix);
        }
        let is_http1_only: bool = self.read("http.http2.disabled");
        let files = certificate.zip(key).map(|(chain, key)| ServerCertificate::Files { chain, key });
        let certificate = files.or(ordered.map(ServerCertificate::Ordered))?;
        Some(HttpTls { certificate, minimum, http2: !is_http1_only, suites, clients })
    }

    fn lets_encrypt(&self) -> Option<LetsEncrypt> {
        let (mut hosts, email, directory): (Vec<String>, Option<String>, String) =
            (self.read(HOSTS), self.read(EMAIL), self.read(DIRECTORY));
        // An e-mail address alone does not ask for certificates.
        if hosts.is_empty() && !self.get(CACHE).is_some_and(effective) {
            self.has_no_effect("http.tls.letsencrypt");
            return None;
        }
        if hosts.is_empty() {
            let authority = self.get("http.host").and_then(|host| Host::parse(host).ok()).map(|host| host.authority);
            hosts.extend(authority.map(|text| address::split(&text).map_or(&*text, |(host, _)| host).to_owned()));
            self.uses(HOSTS, hosts.clone(), Some("http.host"));
        }
        let hosts = hosts.iter().flat_map(|text| text.split([',', ' '])).filter(|host| !host.is_empty());
        let mut hosts: Vec<String> = hosts.map(|host| host.trim_end_matches('.').to_ascii_lowercase()).collect();
        hosts.sort();
        hosts.dedup();
        let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        let is_name = |host: &str| host.split('.').all(is_label) && host.parse::<IpAddr>().is_err();
        if let Some(host) = hosts.iter().find(|host| !is_name(host)) {
            let fix = "write names like `registry.example.com`, without scheme, port or `*`";
            self.mistake(HOSTS, format!("{host:?} is not a DNS name"), fix);
        } else if !(1..=HOSTS_MAX).contains(&hosts.len()) {
            self.mistake(HOSTS, "a certificate needs 1 to 100 names", "write `[registry.example.com]`");
        }
        if !directory.starts_with("https://") || directory.parse::<http::Uri>().is_err() {
            self.mistake(DIRECTORY, "expected a URL with https", "write the URL of the authority's directory");
        }
        Some(LetsEncrypt { hosts, email: email.filter(|email| !email.is_empty()), directory })
    }

    fn suites(&self) -> Option<Vec<u16>> {
        let names: Vec<String> = self.read(SUITES);
        if names.is_empty() {
            return None;
        }
        let (mut wanted, mut of_tls13, mut left_out) = (Vec::new(), false, Vec::new());
        for name in &names {
            match suites::find(name) {
                Some(suites::Suite::Tls12(number)) => wanted.push(number),
                Some(suites::Suite::Tls13) => of_tls13 = true,
                Some(suites::Suite::Weak) => left_out.push(name.as_str()),
                None => self.mistake(SUITES, format!("unknown cipher suite {name}"), "correct or remove the name"),
            }
        }
        if !left_out.is_empty() {
            self.notice(SUITES, format!("has weak cipher suites, which are left out: {}", left_out.join(", ")));
            let kept: Vec<&str> = names.iter().map(String::as_str).filter(|name| !left_out.contains(name)).collect();
            self.uses(SUITES, kept, Some(SUITES));
        }
        Some(wanted).filter(|wanted| !wanted.is_empty() || of_tls13)
    }

    fn clients(&self) -> Option<ClientCertificates> {
        let authorities: Vec<PathBuf> = self.read::<Vec<String>>(AUTHORITIES).into_iter().map(PathBuf::from).collect();
        let Required(required) = self.read(CLIENTS);
        if !authorities.is_empty() {
            return Some(ClientCertificates { authorities, required });
        }
        if self.is_written(CLIENTS) {
            self.mistake(CLIENTS, "this key needs CA certificates", "set http.tls.clientcas to their PEM files");
        } else {
            self.has_no_effect(CLIENTS);
        }
        None
    }
}
