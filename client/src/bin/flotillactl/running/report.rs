//! The command `running report`.

use super::{
    file,
    kubernetes::Kubernetes,
    mirror::{self, Mirror},
};
use crate::{
    Node,
    endpoint::{self, Endpoint},
    output::{self, Usage, count},
    robot_api::{Login, post, span},
};
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use flotilla_client::{Error, platform, registry::Credentials};
use flotilla_proto::admin::running::{Accepted, IMAGES_MAX, REPORT_BYTES_MAX, Report, is_source_name};
use std::{path::PathBuf, time::Duration};
use tokio::time::sleep;

/// Default of `--silent-after` with `--follow`, in intervals.
const SILENT_INTERVALS: u32 = 10;
/// Number of the references without a match that are printed.
const SHOWN_MAX: usize = 20;
/// Longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Report the images running in a Kubernetes cluster or on a host, to protect them from deletion
///
/// Connects to the public port as a robot account with the `report` permission. Each report replaces the previous one
/// from the same source. Without --file, lists Kubernetes pods and workloads using kubectl or, inside a pod, its
/// service account. If the list is incomplete or invalid, nothing is sent.
#[derive(Args)]
#[command(
    after_help = "flotillactl running report registry.example.com --source prod --username prod --password-file secret --follow\n\
    flotillactl running report registry.example.com --source web-1 --file images.txt"
)]
pub(crate) struct Arguments {
    /// Registry host; prefix it with http:// if it does not use TLS
    #[arg(value_name = "HOST")]
    registry: String,
    /// Unique name of the reporting cluster or host
    #[arg(long, value_name = "NAME", value_parser = source)]
    source: String,
    /// Read image references from this file, one per line; `-` for standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// kubeconfig context to use [default: the current context at startup]
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    context: Option<String>,
    /// Map images under FROM, such as quay.io, to the path TO in this registry; can be repeated
    #[arg(long = "mirror", value_name = "FROM=TO")]
    mirrors: Vec<Mirror>,
    /// Send the report even if it is empty; the source then protects no images
    #[arg(long)]
    allow_empty: bool,
    /// Keep running and report periodically, even after errors
    #[arg(long, short)]
    follow: bool,
    /// Interval between reports
    #[arg(long, default_value = "1m", value_parser = span, value_name = "TIME", requires = "follow")]
    interval: Duration,
    /// Warn in `status` if no report arrives for this long [default: 25h; with --follow, ten intervals]
    #[arg(long, value_parser = span, value_name = "TIME")]
    silent_after: Option<Duration>,
    #[command(flatten)]
    login: Login,
}

enum Input {
    File(PathBuf),
    Kubernetes(Kubernetes),
}

struct Reporter<'a> {
    node: &'a Node,
    arguments: &'a Arguments,
    endpoint: Endpoint,
    input: Input,
}

fn source(text: &str) -> Result<String, &'static str> {
    match is_source_name(text) {
        true => Ok(text.to_owned()),
        false => Err("use up to 63 lower-case letters, digits and ._-, and begin with a letter or digit"),
    }
}

pub(super) async fn run(node: &Node, arguments: &Arguments) -> anyhow::Result<()> {
    let (endpoint, path) = endpoint::split(&arguments.registry)?;
    if !path.is_empty() {
        bail!(Usage("name only the registry: the list of the robot decides what it can protect".to_owned()));
    }
    if arguments.follow && arguments.file.as_ref().is_some_and(|path| path == file::STDIN) {
        bail!(Usage("--follow cannot read standard input again: name a file".to_owned()));
    }
    if arguments.follow && arguments.silent_after.is_some_and(|silence| silence <= arguments.interval) {
        bail!(Usage("--silent-after must be longer than --interval".to_owned()));
    }
    let input = match &arguments.file {
        Some(path) => Input::File(path.clone()),
        None => Input::Kubernetes(Kubernetes::find(arguments.context.clone()).await?),
    };
    let reporter = Reporter { node, arguments, endpoint, input };
    if !arguments.follow {
        return reporter.print(&reporter.report().await?);
    }
    // The first process of a container ignores the signals that it does not handle.
    let stop = platform::stop_signal()?;
    tokio::select! {
        ended = reporter.follow() => ended,
        () = stop => Ok(()),
    }
}

impl Reporter<'_> {
    /// Prints each failure, each change, and the first success after the start or a failure.
    async fn follow(&self) -> anyhow::Result<()> {
        let mut was_accepted = false;
        loop {
            let result = self.report().await;
            match &result {
                Ok(accepted) if was_accepted && !accepted.changed => {}
                Ok(accepted) => self.print(accepted)?,
                Err(error) => output::complain(&format!("{}; trying again", output::describe(error))),
            }
            was_accepted = result.is_ok();
            let interval = self.arguments.interval;
            sleep(if was_accepted { interval } else { interval.min(RETRY_MAX) }).await;
        }
    }

    async fn report(&self) -> anyhow::Result<Accepted> {
        let login = self.arguments.login.encoded(&self.endpoint.host).await?;
        let report = self.collect().await.context("nothing was reported")?;
        let (registry, _) = self.endpoint.connect(Credentials::Anonymous).await?;
        let path = format!("/api/v1/running/{}", self.arguments.source);
        let mut accepted: Accepted =
            post(&registry.authorized(&format!("Basic {login}"))?, &path, &report).await.map_err(with_advice)?;

        // For a mirrored image, only the name at the mirror is expected to match.
        let listed = accepted.unmatched.len();
        accepted.unmatched.retain(|image| !mirror::is_original(&self.arguments.mirrors, image, &report.images));
        accepted.unknown = accepted.unknown.saturating_sub((listed - accepted.unmatched.len()) as u64);
        Ok(accepted)
    }

    async fn collect(&self) -> anyhow::Result<Report> {
        let Arguments { allow_empty, follow, interval, silent_after, .. } = *self.arguments;
        let images = match &self.input {
            Input::File(path) => file::images(path)?,
            Input::Kubernetes(cluster) => cluster.images().await?,
        };
        ensure!(allow_empty || !images.is_empty(), "the list of images is empty; if nothing runs, pass --allow-empty");
        let silence = silent_after.or(follow.then(|| interval.saturating_mul(SILENT_INTERVALS)));
        let mut report = Report {
            images: images.iter().flat_map(|image| mirror::names_at(&self.arguments.mirrors, image)).collect(),
            ..Default::default()
        };
        // The original names count, too: an engine may fall back to them.
        report.images.extend(images);
        report.silence_ms = silence.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        ensure!(
            report.images.len() <= IMAGES_MAX && serde_json::to_vec(&report)?.len() <= REPORT_BYTES_MAX,
            "the list of {} references is too large: the limits of a source are {IMAGES_MAX} references and {} MiB",
            report.images.len(),
            REPORT_BYTES_MAX >> 20
        );
        Ok(report)
    }

    fn print(&self, accepted: &Accepted) -> anyhow::Result<()> {
        self.node.show(accepted, |accepted| {
            let mut text = format!("{} protects {}", self.arguments.source, count(accepted.protected, "reference"));
            if accepted.unknown > 0 {
                text += &format!("; not in this registry or not permitted: {}", accepted.unknown);
            }
            output::line(&text)?;
            let (shown, others) = accepted.unmatched.split_at(accepted.unmatched.len().min(SHOWN_MAX));
            output::lines("no match: ", shown)?;
            if !others.is_empty() {
                output::line("--json lists more references without a match")?;
            }
            output::lines("restored from the trash: ", &accepted.restored)?;
            output::lines("warning: deleted, and in the trash: ", &accepted.deleted)
        })
    }
}

fn with_advice(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref().and_then(Error::status).map(|status| status.as_u16()) {
        Some(403) => error.context("the account needs the permission `report`"),
        Some(404 | 405) => error.context("the registry takes no reports (it needs a newer Flotilla, with api.enabled, and a proxy must pass /api/v1/)"),
        _ => error,
    }
}
