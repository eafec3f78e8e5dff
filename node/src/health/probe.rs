//! Targets of the health checks.

use super::{Kind, http};
use crate::storage::monitor::Monitors;
use flotilla_base::config;
use std::{path::PathBuf, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const NO_MARKER: &str = "the marker flotilla.json is missing";

pub(super) enum Probe {
    /// Passes if the file does not exist.
    File(PathBuf),
    /// Passes if the service answers with the expected status.
    Http(http::Target),
    /// Passes if the address accepts a connection.
    Tcp(String),
    /// Passes if the marker can be read, by a report of the primary's monitor that is at most this old.
    Storage(Monitors, Duration),
}

impl Probe {
    pub(super) fn new(check: &config::Check) -> anyhow::Result<Self> {
        Ok(match &check.what {
            config::Checked::File(path) => Self::File(path.clone()),
            config::Checked::Http(service) => Self::Http(http::Target::new(service)?),
            config::Checked::Tcp(address) => Self::Tcp(address.clone()),
        })
    }

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::File(_) => Kind::File,
            Self::Http(_) => Kind::Http,
            Self::Tcp(_) => Kind::Tcp,
            Self::Storage(..) => Kind::Storage,
        }
    }

    /// Longest wait for [`Probe::check`]; then the wait itself counts as a failure. File operations cannot be cancelled, so the
    /// caller keeps waiting for them. The other checks apply the limit themselves.
    pub(super) fn patience(&self, limit: Duration) -> Duration {
        match self {
            Self::File(_) | Self::Storage(..) => limit,
            Self::Http(_) | Self::Tcp(_) => Duration::MAX,
        }
    }

    /// Runs the check once.
    pub(super) async fn check(&self, limit: Duration) -> Result<(), String> {
        let late = |_| format!("no answer in {} s", limit.as_secs_f32());
        match self {
            Self::File(path) => match tokio::fs::metadata(path).await {
                Ok(_) => Err("file exists".to_owned()),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error.to_string()),
            },
            Self::Http(target) => timeout(limit, target.ask()).await.map_err(late)?,
            Self::Tcp(address) => match timeout(limit, TcpStream::connect(address)).await.map_err(late)? {
                Ok(_) => Ok(()),
                Err(error) => Err(format!("cannot connect: {error}")),
            },
            Self::Storage(monitors, age_max) => {
                let report = monitors.recent_report(monitors.stores().primary_id(), *age_max).await;
                match report.failure {
                    Some(failure) => Err(failure),
                    None => report.marker.map(drop).ok_or_else(|| NO_MARKER.to_owned()),
                }
            }
        }
    }
}
