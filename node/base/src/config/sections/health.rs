//! Section `health`.

use crate::config::{
    address,
    key::{Key, keys},
    load::Loader,
    value,
};
use serde_json::Value;
use std::{path::PathBuf, time::Duration};

/// Section `health`.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// `storagedriver`; `None` if the store is not checked
    pub storage: Option<Pace>,
    /// `file`, `http` and `tcp`
    pub checks: Vec<Check>,
    /// `diskfree`, in percent
    pub disk_free: u64,
}

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Periodically checks that the cluster's marker object can be read from the blob store. A failure is reported in
    /// the metrics and as status 503 at `/debug/health`. Regardless of this key, a node [takes itself out of the load
    /// balancer](outages.md) if it cannot use the blob store while another node can.
    key("health.storagedriver.enabled", "true");
    /// Interval between blob store health checks.
    key("health.storagedriver.interval", "10s");
    /// Number of consecutive failures after which the blob store is reported as unhealthy.
    key("health.storagedriver.threshold", "3");
    /// File checks for taking a node out of service, as a list of `{file, interval}`. While any of these files exists,
    /// the node responds to all requests, including `/readyz`, with status 503. `interval` defaults to `10s` and must
    /// be at least `1s`. A node can have up to 64 file, HTTP and TCP checks in total.
    key("health.file");
    /// HTTP checks, as a list of `{uri, headers, statuscode, timeout, interval, threshold}`. The node sends a HEAD
    /// request to each `uri` and follows redirects. After `threshold` consecutive attempts that do not return
    /// `statuscode`, it goes out of service as with `health.file`. The defaults are `statuscode: 200`, `timeout: 5s`,
    /// `interval: 10s` and `threshold: 1`.
    key("health.http");
    /// TCP checks, as a list of `{addr, timeout, interval, threshold}`. After `threshold` consecutive failures to
    /// connect to `addr`, the node goes out of service as with `health.file`. The defaults are `timeout: 5s`,
    /// `interval: 10s` and `threshold: 1`.
    key("health.tcp");
    /// Minimum free space, in percent, on the disk that holds the data directory. Below it, `flotillactl status`
    /// reports a problem for the node. Lower it for a large disk that is shared with other applications.
    key("health.diskfree", "15");
};

/// Timing of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// `interval`
    pub interval: Duration,
    /// `timeout`
    pub timeout: Duration,
    /// `threshold`: number of consecutive failures that make the check fail
    pub threshold: u32,
}

/// One element of `health.file`, `health.http` or `health.tcp`.
#[derive(Clone, Debug)]
pub struct Check {
    /// Name in logs and reports.
    pub name: String,
    /// Target of the check.
    pub what: Checked,
    /// Timing of the check.
    pub pace: Pace,
}

/// Target of a health check.
#[derive(Clone, Debug)]
pub enum Checked {
    /// A file that must not exist.
    File(PathBuf),
    /// A service that must respond.
    Http(HttpService),
    /// An address that must accept connections.
    Tcp(String),
}

/// An HTTP service and its expected response.
#[derive(Clone)]
pub struct HttpService {
    /// `uri`
    pub uri: String,
    /// `headers`; they may contain secrets
    pub headers: Vec<(String, String)>,
    /// `statuscode`
    pub status: u16,
}

impl std::fmt::Debug for HttpService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpService").field("uri", &self.uri).field("status", &self.status).finish_non_exhaustive()
    }
}

const HTTP_KEYS: [&str; 6] = ["uri", "headers", "statuscode", "timeout", "interval", "threshold"];
/// Maximum number of checks per node.
const CHECKS_MAX: usize = 64;
/// Default interval; also the timeout of file and storage checks.
const INTERVAL: Duration = Duration::from_secs(10);
/// Shortest interval; lower values are raised to it.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Default timeout of HTTP and TCP checks.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Loader {
    pub(super) fn health(&self) -> Health {
        let interval = Some(self.read::<Duration>("health.storagedriver.interval")).filter(|time| !time.is_zero());
        let interval = paced(interval.unwrap_or(INTERVAL));
        let threshold: String = self.read("health.storagedriver.threshold");
        let threshold = self.count("health.storagedriver.threshold", &threshold, 3, u32::MAX);
        let storage = Pace { interval, timeout: INTERVAL, threshold };
        for (path, value) in [
            ("health.storagedriver.interval", Value::from(value::printed(storage.interval))),
            ("health.storagedriver.threshold", Value::from(storage.threshold)),
        ] {
            self.uses(path, value, self.is_written(path).then_some(path));
        }

        let mut checks = Vec::new();
        for path in self.elements("health.file", &["file", "interval"]) {
            let Some(file) = self.required_at(&path, "file") else { continue };
            let pace = Pace { timeout: INTERVAL, threshold: 1, ..self.pace(&path) };
            checks.push((path, Check { name: file.clone(), what: Checked::File(file.into()), pace }));
        }
        for path in self.elements("health.http", &HTTP_KEYS) {
            let Some(uri) = self.required_at(&path, "uri") else { continue };
            let parsed = uri.parse::<::http::Uri>().ok();
            let is_sound = (uri.starts_with("http://") || uri.starts_with("https://"))
                && uri.bytes().all(|byte| byte.is_ascii_graphic());
            let authority = parsed.as_ref().and_then(|uri| uri.authority()).filter(|_| is_sound);
            if authority.is_none_or(|authority| authority.host().is_empty() || authority.as_str().contains('@')) {
                let fix = "write http://host:port/path; put credentials into `headers`";
                self.mistake(&format!("{path}.uri"), "expected an http(s) URL without user and password", fix);
            }
            let status = self.number_at(&format!("{path}.statuscode"), 200, 599);
            let status = u16::try_from(status).unwrap_or(200);
            let service =
                HttpService { uri: uri.clone(), headers: self.headers_at(&format!("{path}.headers")), status };
            let pace = self.pace(&path);
            checks.push((path, Check { name: uri, what: Checked::Http(service), pace }));
        }
        for path in self.elements("health.tcp", &["addr", "timeout", "interval", "threshold"]) {
            let Some(mut addr) = self.required_at(&path, "addr") else { continue };
            if addr.starts_with(':') {
                addr.insert_str(0, "localhost");
            }
            if address::split(&addr).is_none_or(|(host, _)| host.is_empty()) {
                self.mistake(&format!("{path}.addr"), "expected an address", "write `host:port` or `[ipv6]:port`");
            }
            let pace = self.pace(&path);
            checks.push((path, Check { name: addr.clone(), what: Checked::Tcp(addr), pace }));
        }
        for (at, (path, check)) in checks.iter().enumerate() {
            if checks[..at].iter().any(|(_, earlier)| earlier.name == check.name) {
                self.mistake(path, "another check has the same target", "remove one of the two");
            }
        }
        if checks.len() > CHECKS_MAX {
            self.mistake("health", format!("there are more than {CHECKS_MAX} checks"), "remove some");
        }
        let enabled: bool = self.read("health.storagedriver.enabled");
        let disk_free: usize = self.read("health.diskfree");
        if disk_free > 99 {
            self.mistake("health.diskfree", "expected a number from 1 to 99", "write a percentage, like `15`");
        }
        let checks = checks.into_iter().map(|(path, check)| without_query(&path, check)).collect();
        Health { storage: enabled.then_some(storage), checks, disk_free: disk_free as u64 }
    }

    fn pace(&self, path: &str) -> Pace {
        let interval = self.duration_at(&format!("{path}.interval")).filter(|time| !time.is_zero()).unwrap_or(INTERVAL);
        let timeout = self.duration_at(&format!("{path}.timeout")).filter(|time| !time.is_zero()).unwrap_or(TIMEOUT);
        let threshold = self.number_at(&format!("{path}.threshold"), 1, u32::MAX);
        Pace { interval: paced(interval), timeout, threshold }
    }
}

/// The log and the metrics port show the name of a check, and the query of its URL may have a token. Its key takes that place.
fn without_query(key: &str, check: Check) -> Check {
    match (&check.what, check.name.split_once('?')) {
        (Checked::Http(_), Some((url, _))) => Check { name: format!("{url} ({key})"), ..check },
        _ => check,
    }
}

fn paced(interval: Duration) -> Duration {
    interval.max(INTERVAL_MIN)
}
