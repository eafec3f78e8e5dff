//! The `trivy` command, as `scan` runs it. It inherits the environment, except for filters of severity and fix: those
//! are for the rules to decide.

mod artifact;

use crate::output::Usage;
use anyhow::{Context as _, anyhow, bail, ensure};
use flotilla_client::{Registry, platform, text};
use flotilla_proto::{
    browse::Time,
    trust::{
        Coverage, DetailedFinding, Finding, LINK_BYTES_MAX, REPORTED_MAX, Severity, System, TEXT_BYTES_MAX,
        TITLE_BYTES_MAX,
    },
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::json;
use std::{
    cmp::Reverse,
    fs::{self, File},
    io::BufReader,
    path::PathBuf,
    process::Stdio,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

/// Largest output of one run in bytes, and of its messages.
const OUTPUT_BYTES_MAX: u64 = 512 << 20;
const MESSAGES_BYTES_MAX: u64 = 16 << 20;
/// Longest time for fetching or reading the database.
const DATABASE_LIMIT: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
#[error("trivy does not support the type of this artifact")]
struct UnsupportedArtifact;

/// The program and its settings.
pub(crate) struct Trivy {
    program: PathBuf,
    limit: Duration,
    /// Has the login and the output of the last run. Only this user can read it.
    dir: TempDir,
}

#[derive(Deserialize)]
struct Version {
    #[serde(rename = "VulnerabilityDB")]
    database: Option<Database>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Database {
    updated_at: Time,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    artifact_name: String,
    metadata: Option<Metadata>,
    results: Option<Vec<Target>>,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(rename = "OS")]
    os: Option<Os>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Os {
    family: String,
    name: String,
    #[serde(rename = "EOSL")]
    has_ended: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Target {
    class: Option<String>,
    packages: Option<Vec<IgnoredAny>>,
    vulnerabilities: Option<Vec<Vulnerability>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Vulnerability {
    #[serde(rename = "VulnerabilityID")]
    id: String,
    pkg_name: String,
    installed_version: String,
    fixed_version: String,
    severity: String,
    title: String,
    #[serde(rename = "PrimaryURL")]
    link: String,
}

impl Vulnerability {
    fn describe(self) -> DetailedFinding {
        let short = |text: &str| cut(text, TEXT_BYTES_MAX, false);
        let mut detailed = DetailedFinding::from(Finding {
            id: short(if self.id.is_empty() { "unnamed" } else { &self.id }),
            package: short(&self.pkg_name),
            installed: short(&self.installed_version),
            severity: Severity::named(&self.severity).unwrap_or(Severity::Unknown),
            fixed: Some(short(&self.fixed_version)).filter(|fixed| !fixed.is_empty()),
            seen: None,
        });
        detailed.title = Some(cut(&self.title, TITLE_BYTES_MAX, false)).filter(|title| !title.is_empty());
        detailed.link = Some(self.link).filter(|link| (1..=LINK_BYTES_MAX).contains(&link.len()));
        detailed
    }
}

/// Trivy has a target for each list of packages that it has checked. An image without a system needs one for its programs.
fn system(os: Option<Os>, targets: &[Target]) -> System {
    let Os { family, name, has_ended } = os.unwrap_or_default();
    let mut with_packages =
        targets.iter().filter(|target| target.packages.is_some() || target.vulnerabilities.is_some());
    let is_checked = with_packages.any(|target| family.is_empty() || target.class.as_deref() == Some("os-pkgs"));
    // Trivy looks up Debian's advisories by the number of a release. For testing and sid, it lists the packages and finds nothing.
    let is_rolling = family == "debian" && !name.starts_with(|letter: char| letter.is_ascii_digit());
    let coverage = match (is_checked && !is_rolling, has_ended) {
        (false, _) => Coverage::Uncovered,
        (true, true) => Coverage::EndOfLife,
        (true, false) => Coverage::Covered,
    };
    // Trivy calls a system that it does not know `none`.
    let family = if family == "none" { "" } else { &family };
    System { name: cut(format!("{family} {name}").trim(), TEXT_BYTES_MAX, false), coverage }
}

/// The start of a text, or with `keeps_end` its end, in at most `bytes` bytes.
pub(crate) fn cut(text: &str, bytes: usize, keeps_end: bool) -> String {
    match keeps_end {
        true => text[text.ceil_char_boundary(text.len().saturating_sub(bytes))..].to_owned(),
        false => text[..text.floor_char_boundary(bytes)].to_owned(),
    }
}

impl Trivy {
    /// `limit` is the longest time of one scan.
    pub(crate) fn new(program: PathBuf, limit: Duration) -> anyhow::Result<Self> {
        if std::env::var_os("TRIVY_SERVER").is_some_and(|server| !server.is_empty()) {
            bail!(Usage(
                "TRIVY_SERVER is not supported, because each result must name the database that made it: unset the variable; \
                 scanners can share a database by TRIVY_DB_REPOSITORY"
                    .to_owned()
            ));
        }

        let dir = platform::temporary_with_mode(0o700).prefix("flotilla-scan-").tempdir();
        Ok(Self { program, limit, dir: dir.context("cannot create a temporary folder")? })
    }

    /// Gives Trivy a login for one host. From its variables, it would send that to the hosts of its databases, too.
    pub(crate) fn log_in(&self, host: &str, encoded: &str) -> anyhow::Result<()> {
        let config = json!({"auths": {host: {"auth": encoded}}});
        fs::write(self.dir.path().join("config.json"), config.to_string()).context("cannot write a temporary file")
    }

    /// Fetches the database if there is a newer one.
    pub(crate) async fn update(&self, is_plain: bool) -> anyhow::Result<()> {
        // Trivy has one switch for all hosts, so a database from elsewhere keeps its TLS.
        let has_own = std::env::var_os("TRIVY_DB_REPOSITORY").is_some();
        self.run(&["image", "--download-db-only"], is_plain && has_own, DATABASE_LIMIT).await
    }

    /// The time at which the database was made.
    pub(crate) async fn database(&self) -> anyhow::Result<Time> {
        self.run(&["version", "--format", "json"], false, DATABASE_LIMIT).await?;
        Ok(self.output::<Version>()?.database.context("trivy has no database")?.updated_at)
    }

    /// The findings of an image like `team/app@sha256:…`, worst first, and its system.
    pub(crate) async fn scan(
        &self,
        registry: &Registry,
        host: &str,
        image: &str,
        is_plain: bool,
    ) -> anyhow::Result<(Vec<DetailedFinding>, System)> {
        match self.scan_source("--image-src=remote", &format!("{host}/{image}"), is_plain).await {
            Err(error) if error.is::<UnsupportedArtifact>() => {}
            result => return result,
        }

        let layout = self.folder()?;
        let download = timeout(self.limit, artifact::save_as_image(registry, image, layout.path())).await;
        download.context("the download of the artifact has not ended in time")??;
        self.scan_source("--input", &layout.path().to_string_lossy(), is_plain).await
    }

    /// `flag` tells Trivy what kind of source `image` is.
    async fn scan_source(
        &self,
        flag: &str,
        image: &str,
        is_plain: bool,
    ) -> anyhow::Result<(Vec<DetailedFinding>, System)> {
        let fixed = "image --skip-db-update --scanners vuln --format json --list-all-pkgs=true --exit-code 0 \
            --severity UNKNOWN,LOW,MEDIUM,HIGH,CRITICAL --ignore-unfixed=false";
        self.run(&fixed.split(' ').chain([flag, image]).collect::<Vec<_>>(), is_plain, self.limit).await?;
        let Output { artifact_name, metadata, results } = self.output()?;
        ensure!(artifact_name == image, "trivy has reported on another image");
        let targets = results.unwrap_or_default();
        let system = system(metadata.and_then(|metadata| metadata.os), &targets);
        let all = targets.into_iter().flat_map(|target| target.vulnerabilities).flatten();
        let mut findings: Vec<_> = all.map(Vulnerability::describe).collect();
        // A package can be in an image twice, and the registry counts it once.
        findings.sort_unstable();
        findings.dedup_by(|one, other| one.finding == other.finding);
        findings.sort_by_key(|detailed| Reverse((detailed.finding.severity, detailed.finding.fixed.is_some())));
        findings.truncate(REPORTED_MAX);
        Ok((findings, system))
    }

    async fn run(&self, arguments: &[&str], is_insecure: bool, limit: Duration) -> anyhow::Result<()> {
        let (dir, mut command) = (self.dir.path(), Command::new(&self.program));
        command.args(arguments).arg("--quiet").args(is_insecure.then_some("--insecure")).kill_on_drop(true);
        // Trivy unpacks layers there, and cannot clean up if it is killed.
        let unpacked = self.folder()?;
        command.env(platform::TEMP_VARIABLE, unpacked.path());
        command.env("DOCKER_CONFIG", dir).env("TRIVY_TIMEOUT", format!("{}s", limit.as_secs() + 1));
        command.envs(["TRIVY_DISABLE_TELEMETRY", "TRIVY_SKIP_VERSION_CHECK"].map(|name| (name, "true")));
        command
            .stdin(Stdio::null())
            .stdout(File::create(dir.join("output"))?)
            .stderr(File::create(dir.join("messages"))?);
        let mut child = command.spawn().with_context(|| format!("cannot run {}", self.program.display()))?;
        let Ok(status) = timeout(limit, child.wait()).await else {
            child.kill().await?;
            bail!("trivy has not ended within {} s", limit.as_secs());
        };
        let status = status?;
        if status.success() {
            return Ok(());
        }
        let messages = text::read(&dir.join("messages"), MESSAGES_BYTES_MAX).unwrap_or_default();
        ensure!(!messages.contains("unsupported artifact type"), UnsupportedArtifact);
        let words = messages.rsplit("Fatal error").next().unwrap_or_default().split_whitespace();
        Err(anyhow!("trivy ended with {status}: {}", cut(&words.collect::<Vec<_>>().join(" "), 400, true)))
    }

    /// An empty folder, which goes when it is dropped.
    fn folder(&self) -> anyhow::Result<TempDir> {
        tempfile::tempdir_in(&self.dir).context("cannot create a temporary folder")
    }

    fn output<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        let file = File::open(self.dir.path().join("output"))?;
        ensure!(file.metadata()?.len() <= OUTPUT_BYTES_MAX, "the output of trivy is larger than 512 MiB");
        serde_json::from_reader(BufReader::new(file)).context("the output of trivy is not the expected JSON")
    }
}
