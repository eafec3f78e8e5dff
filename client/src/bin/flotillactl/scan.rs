//! The command `scan`.

use crate::{
    Node,
    endpoint::{self, Endpoint},
    output::{self, Usage},
    robot_api::{Login, post, span},
    trivy::{Trivy, cut},
};
use anyhow::bail;
use clap::Args;
use flotilla_client::{Error, Registry, platform, registry::Credentials};
use flotilla_proto::{
    browse::Time,
    trust::{
        Counts, DetailedFinding, DetailedReport, Due, FAILURE_BYTES_MAX, REPORT_BYTES_MAX, Report, Severity, System,
        Wanted,
    },
};
use serde::{Serialize, de::IgnoredAny};
use std::{path::PathBuf, process::ExitCode, time::Duration};
use tokio::time::{Instant, sleep};

/// Time between two questions while nothing is due, and after an error.
const IDLE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(5);
/// Time between two passes over all images, which find what a busy or absent scanner has missed.
const SWEEP: Duration = Duration::from_secs(600);
/// Age of a database from which the scanner warns.
const OLD_MS: u64 = 7 * 24 * 3_600_000;

/// Scan images for vulnerabilities with Trivy and upload the results
///
/// Connects to the public port as a robot account with the `scan` permission. Do not run it on cluster nodes, because
/// Trivy unpacks untrusted images. You can run several scanners, each with its own TRIVY_CACHE_DIR. Without --follow,
/// exits with 1 if a scan failed.
#[derive(Args)]
#[command(after_help = "flotillactl scan registry.example.com --username scanner --password-file secret --follow")]
pub(crate) struct Arguments {
    /// Registry host; prefix it with http:// if it does not use TLS
    #[arg(value_name = "HOST")]
    registry: String,
    /// Keep running when no scans are pending, and after errors
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    login: Login,
    /// Path to the Trivy binary
    #[arg(long, default_value = "trivy", value_name = "FILE")]
    trivy: PathBuf,
    /// Timeout for scanning one image
    #[arg(long, default_value = "10m", value_parser = span, value_name = "TIME")]
    limit: Duration,
    /// Interval between checks for vulnerability database updates
    #[arg(long, default_value = "1h", value_parser = span, value_name = "TIME")]
    refresh: Duration,
}

/// One line of the output.
#[derive(Serialize)]
struct Scanned {
    image: String,
    findings: Option<Counts>,
    failure: Option<String>,
    system: Option<System>,
}

struct Scanner<'a> {
    node: &'a Node,
    arguments: &'a Arguments,
    endpoint: Endpoint,
    trivy: Trivy,
    /// The registry, and true if it has no TLS; `None` after an error.
    connection: Option<(Registry, bool)>,
    /// The time at which the database was made, and that of the last look for a newer one.
    database: Option<(Time, Instant)>,
    /// Place of the pass over all images, while one runs.
    cursor: Option<String>,
    swept: Instant,
    has_failed: bool,
}

pub(crate) async fn run(node: &Node, arguments: Arguments) -> anyhow::Result<ExitCode> {
    let (endpoint, path) = endpoint::split(&arguments.registry)?;
    if !path.is_empty() {
        bail!(Usage("name only the registry: the list of the robot decides what is scanned".to_owned()));
    }
    let mut scanner = Scanner {
        node,
        arguments: &arguments,
        endpoint,
        trivy: Trivy::new(arguments.trivy.clone(), arguments.limit)?,
        connection: None,
        database: None,
        cursor: None,
        swept: Instant::now(),
        has_failed: false,
    };
    // So that trivy ends too, and the file with the login is removed.
    let stop = platform::stop_signal()?;
    let is_done = tokio::select! {
        worked = scanner.work() => worked.map(|()| true)?,
        () = stop => false,
    };
    Ok(if arguments.follow || is_done && !scanner.has_failed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Scanner<'_> {
    async fn work(&mut self) -> anyhow::Result<()> {
        let mut said = String::new();
        loop {
            match self.step().await {
                Ok(true) => said.clear(),
                Ok(false) if self.arguments.follow => {
                    said.clear();
                    sleep(IDLE).await;
                }
                Err(error) if self.arguments.follow && !output::is_unread(&error) => {
                    let problem = output::describe(&error);
                    if problem != said {
                        output::complain(&format!("{problem}; trying again"));
                    }
                    (said, self.connection) = (problem, None);
                    sleep(PAUSE).await;
                }
                ended => return ended.map(drop),
            }
        }
    }

    /// Asks for work, and does it. Returns false if there is no more.
    async fn step(&mut self) -> anyhow::Result<bool> {
        let (registry, is_plain) = self.connect().await?;
        let database = self.refresh(is_plain).await?;
        if self.cursor.is_none() && self.swept.elapsed() >= SWEEP {
            self.cursor = Some(String::new());
        }
        let wanted = Wanted { database, cursor: self.cursor.clone() };
        let Due { image, next } = post(&registry, "/api/v1/scans", &wanted).await?;
        if self.cursor.is_some() {
            self.swept = Instant::now();
        }
        self.cursor = next;
        let Some(image) = image else { return Ok(self.cursor.is_some()) };
        let digest = image.rsplit('@').next().unwrap_or_default().to_owned();
        let mut report = DetailedReport::from(Report { digest, database, findings: None, failure: None });
        match self.trivy.scan(&registry, &self.endpoint.host, &image, is_plain).await {
            Ok((findings, system)) => {
                report.findings = Some(findings);
                report.system = Some(system);
            }
            Err(error) => report.failure = Some(cut(&format!("{error:#}"), FAILURE_BYTES_MAX, true)),
        }
        while serde_json::to_vec(&report)?.len() > REPORT_BYTES_MAX {
            report.findings.iter_mut().for_each(shrink);
        }
        match self.post_report(&image, &report).await {
            // The image was deleted meanwhile.
            Err(error) if has_status(&error, 404) => return Ok(true),
            posted => posted?,
        };
        self.has_failed |= report.failure.is_some();
        self.print(image, report).map(|()| true)
    }

    async fn post_report(&mut self, image: &str, report: &DetailedReport) -> anyhow::Result<IgnoredAny> {
        // A token in the file may have ended during the scan.
        let (registry, _) = self.connect().await?;
        post(&registry, &format!("/api/v1/scans/{image}"), report).await
    }

    fn print(
        &self,
        image: String,
        DetailedReport { findings, failure, system, .. }: DetailedReport,
    ) -> anyhow::Result<()> {
        let counts = |findings: Vec<DetailedFinding>| {
            Counts::of(
                &Severity::ALL
                    .map(|severity| findings.iter().filter(|it| it.finding.severity == severity).count() as u64),
            )
        };
        let gap = system.as_ref().and_then(System::gap).map(|gap| format!(", but {gap}")).unwrap_or_default();
        self.node.show(&Scanned { image, findings: findings.map(counts), failure, system }, |scanned| {
            let failed = || format!("failed: {}", scanned.failure.as_deref().unwrap_or_default());
            output::line(&format!(
                "{}  {}{gap}",
                scanned.image,
                scanned.findings.map_or_else(failed, |it| it.to_string())
            ))
        })
    }

    /// The registry with the present login, which Trivy gets too.
    async fn connect(&mut self) -> anyhow::Result<(Registry, bool)> {
        let encoded = self.arguments.login.encoded(&self.endpoint.host).await?;
        self.trivy.log_in(&self.endpoint.host, &encoded)?;
        let (registry, is_plain) = match &mut self.connection {
            Some(known) => known,
            none => none.insert(self.endpoint.connect(Credentials::Anonymous).await?),
        };
        Ok((registry.authorized(&format!("Basic {encoded}"))?, *is_plain))
    }

    /// The time of the database. A newer one begins a pass over all images; if none can be fetched, the old one is used.
    async fn refresh(&mut self, is_plain: bool) -> anyhow::Result<Time> {
        if let Some((made, _)) = self.database.filter(|(_, looked)| looked.elapsed() < self.arguments.refresh) {
            return Ok(made);
        }
        let made = match (self.trivy.update(is_plain).await, self.trivy.database().await) {
            (Err(error), Err(_)) => return Err(error.context("cannot fetch the database")),
            (Err(error), Ok(made)) => {
                output::complain(&format!("cannot fetch a newer database: {error:#}"));
                made
            }
            (Ok(()), made) => made?,
        };
        if self.database.replace((made, Instant::now())).is_none_or(|(before, _)| before != made) {
            self.cursor = Some(String::new());
        }
        if output::now().saturating_sub(made.0) > OLD_MS {
            output::complain(&format!("the database was made {}, so it lacks newer findings", output::ago(made.0)));
        }
        Ok(made)
    }
}

fn has_status(error: &anyhow::Error, status: u16) -> bool {
    error.downcast_ref().and_then(Error::status).is_some_and(|own| own == status)
}

/// Drops the titles and links, or without any the less severe half of the findings.
fn shrink(findings: &mut Vec<DetailedFinding>) {
    if findings.iter().all(|detailed| detailed.title.is_none() && detailed.link.is_none()) {
        findings.truncate(findings.len() / 2);
    }
    for detailed in findings {
        detailed.title = None;
        detailed.link = None;
    }
}
