//! The command `benchmark`: starts three nodes of each registry on this machine, measures them, and writes one report.
//!
//! Only one registry runs at a time, on a new bucket. Both get the same schedule and the same content.
//!
//! * `options`: the command line.
//! * `phases`: the measurements. `meter`: resources. `docker`: the real client.
//! * `cluster`: what the phases need from a registry. `flotilla` and `distribution` implement it, with `node`.
//! * `bucket`, `gateway`: the distant bucket. `disk`: the model of a cloud volume.
//! * `server`, `metrics`: child processes, and their metrics.

mod bucket;
mod cluster;
mod disk;
mod distribution;
mod docker;
mod flotilla;
pub(crate) mod gateway;
mod meter;
mod metrics;
mod node;
mod options;
mod phases;
mod server;

pub(crate) use options::Options;

use crate::{
    cli, progress,
    results::{Output, Phase, RegistryResult, Report},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use bucket::Bucket;
use distribution::Distribution;
use flotilla::Flotilla;
use node::Certificate;
use options::Product;
use phases::Runner;
use std::{path::Path, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

/// Runs the benchmark. After an error or a signal, it still writes the phases that have ended.
pub(crate) async fn run(options: &Options) -> Result<()> {
    ensure!(options.seconds >= Duration::from_secs(1), "--seconds must be at least 1");
    ensure!(!options.products().is_empty(), "registry:2 has no online garbage collection; choose another phase");
    let output = Output::new(&options.out)?;

    // The paths of Unix sockets in it are limited to about 100 bytes, so its name is short.
    let work = tempfile::Builder::new().prefix("bench-").tempdir().context("cannot create a temporary directory")?;
    let mut report = describe_setup(options, work.path()).await?;

    // Dropping the measurement stops all servers.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let ended = tokio::select! {
        ended = measure_all(options, work.path(), &mut report) => ended,
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("terminated")),
    };
    report.aborted = ended.as_ref().err().map(|error| format!("{error:#}"));

    let has_results = report.registries.iter().any(|registry| !registry.phases.is_empty());
    if has_results {
        output.write(&report)?;
        cli::print(&report.to_text())?;
        eprintln!("The report is in {output}.");
    }
    ended?;
    report.check()
}

/// A report without phases. It runs each binary once, so that a missing one is noticed before the first measurement.
async fn describe_setup(options: &Options, home: &Path) -> Result<Report> {
    let first_line = async |program: &Path, flag: &str| {
        let mut command = server::isolated(program, home);
        command.arg(flag);
        anyhow::Ok(server::run_to_end(command).await?.lines().next().unwrap_or_default().to_owned())
    };

    let mut report = Report::new(options.seed, options.describe());
    report.commit = options.commit.clone();

    let minio = first_line(&options.minio, "--version").await.context("MinIO is required; name it with --minio")?;
    report.settings.insert("bucket".to_owned(), minio);

    if options.phases().contains(&Phase::Docker) {
        let docker = docker::Engine::version(home).await;
        let docker = docker.context("cannot run the phase docker; leave it out with --phases steady,gc,failover")?;
        report.settings.insert("docker".to_owned(), docker);
    }

    for product in options.products() {
        let version = match product {
            Product::Flotilla => {
                let programs = options.flotilla_programs();
                for tool in [&programs.ctl, &programs.seed] {
                    first_line(tool, "--help").await.context("--bin must name a directory with the built binaries")?;
                }
                first_line(&programs.server, "--version").await?
            }
            Product::Registry2 => first_line(&options.registry2, "--version")
                .await
                .context("name registry:2 with --registry2, or leave it out with --only flotilla")?,
        };
        let name = product.name().to_owned();
        report.registries.push(RegistryResult { name, version: Some(version), ..RegistryResult::default() });
    }
    Ok(report)
}

async fn measure_all(options: &Options, work: &Path, report: &mut Report) -> Result<()> {
    let certificate = Certificate::generate(work)?;

    for (product, result) in options.products().into_iter().zip(&mut report.registries) {
        let scratch = tempfile::tempdir_in(work)?;
        let directory = scratch.path();
        let bucket = Bucket::start(&options.minio, options.bucket_rtt, directory);
        let mut bucket = progress::step(&format!("{}: starting the bucket", result.name), bucket).await?;

        match product {
            Product::Flotilla => {
                let cluster = Flotilla::start(options, &mut bucket, &certificate, directory).await?;
                Runner { options, cluster, bucket, directory }.run(result).await?;
            }
            Product::Registry2 => {
                let cluster = Distribution::start(&options.registry2, &bucket, &certificate, directory).await?;
                Runner { options, cluster, bucket, directory }.run(result).await?;
            }
        }
    }
    Ok(())
}
