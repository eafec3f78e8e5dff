//! The server program: reads arguments and configuration, and runs a node. It can also be called by the name `registry`.
//!
//! This is part of the library because the compiler generates the code of an async function in the crate that awaits it. In the
//! program's own crate, much of the server would be compiled a second time, and again for each commit.

mod arguments;
pub(crate) mod commands;
mod container;
mod dev;

use crate::server;
use arguments::{Command, Config};
use flotilla_base::{config, lifecycle::Lifecycle, telemetry};
use flotilla_client::{text::visible, words::count};
use flotilla_proto::admin::Collect;
use flotilla_raft::{self as raft, Failure};
use std::{io::Write as _, os::unix::process::CommandExt as _, path::Path, process::ExitCode, time::Duration};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

/// Target of the log lines of this module.
const TARGET: &str = "flotilla";
/// Exit code for a configuration with mistakes.
const MISTAKES: u8 = 2;
/// Exit code for a drill that could not be completed.
const UNDONE: u8 = 2;
/// Exit code for a failure that a restart does not fix. An operator has to act: see `docs/damage.md`.
const LASTS: u8 = 3;
/// Time that a soft stop may take in addition to `http.draintimeout`, for the handover of leadership and the last checkpoint.
const HAND_OVER_MAX: Duration = Duration::from_secs(15);
/// Time that the node has to end by itself after a hard stop.
const HARD_STOP_MAX: Duration = Duration::from_secs(10);
/// Time after which an idle thread for blocking work ends. Tokio gives work to such threads in turn, so with its default of 10 s a
/// light load keeps all the threads of the largest burst alive, and the allocator keeps a few MiB for each of them.
const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_millis(100);

/// Runs the program. `commit` is the one that git has named during its build, or empty. `manual` is the directory `docs`.
pub fn main(commit: &str, manual: &'static include_dir::Dir<'static>) -> ExitCode {
    crate::ui::manual::provide(manual);
    // Before the arguments are parsed: they may be those of any other program.
    if std::env::args_os().nth(1).is_some_and(|word| word == "entrypoint") {
        let program = arguments::program();
        let commands: Vec<&str> = program.get_subcommands().map(clap::Command::get_name).collect();
        return failed(&container::enter(std::env::args_os().skip(2).collect(), &commands));
    }
    let command = arguments::parse(commit);
    raise_open_files();
    // With huge pages, sparsely used regions of the allocator and of thread stacks take physical memory completely. If this call
    // fails, the process only uses more memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        eprintln!("flotilla: a TLS provider is already installed");
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = match builder.thread_keep_alive(BLOCKING_THREAD_IDLE_MAX).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.into()),
    };
    let code = match command {
        Command::Serve { config } => serve(&runtime, config.as_deref()),
        Command::GarbageCollect { dry_run, delete_untagged, quiet, config } => {
            runtime.block_on(garbage_collect(config.as_deref(), Collect { dry_run, delete_untagged }, quiet))
        }
        Command::Repair { accept_loss, config } => {
            offline(config.as_deref(), |config| runtime.block_on(commands::repair(config, accept_loss)))
        }
        Command::Recover { accept_loss, instead_of, ignore_archive, force, config } => {
            offline(config.as_deref(), |config| {
                runtime.block_on(commands::recover(
                    config,
                    accept_loss,
                    &commands::Choices { instead_of, ignore_archive, force },
                ))
            })
        }
        Command::Restore {
            at,
            cluster,
            list,
            drill,
            hash,
            no_record,
            second,
            accept_loss,
            undo_revocations,
            undo_purges,
            set_aside,
            force,
            config,
        } => {
            let options = commands::Options { second, accept_loss, undo_revocations, undo_purges, record: !no_record };
            let allowed = commands::Allowed { force, set_aside };
            let wanted = commands::Wanted { at, cluster };
            match drill {
                true => runtime.block_on(rehearse(config.as_deref(), &wanted, hash, options)),
                false if list => offline(config.as_deref(), |config| runtime.block_on(commands::list(config, options))),
                false => offline(config.as_deref(), |config| {
                    runtime.block_on(commands::restore(config, &wanted, allowed, options))
                }),
            }
        }
        Command::Config(Config::Check { config: Some(directory), .. }) if directory.is_dir() => {
            check_directory(&directory)
        }
        Command::Config(Config::Check { config, running }) => {
            runtime.block_on(check(config.as_deref(), running.as_deref()))
        }
        Command::Adopt(arguments::Adopt::Check { config }) => {
            offline(config.as_deref(), |config| runtime.block_on(commands::check_adoption(config)))
        }
        Command::Ready { config } => match runtime.block_on(container::ready(config)) {
            Ok(answer) => print(&answer),
            Err(error) => failed(&error),
        },
        Command::Dev { options } => match runtime.block_on(dev::run(options)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&error),
        },
    };
    // A blocking file operation that hangs must not keep the process running.
    runtime.shutdown_timeout(Duration::from_secs(1));
    code
}

/// Checks the files of `flotillactl config`.
fn check_directory(directory: &Path) -> ExitCode {
    let files = match flotilla_client::config_files::read_directory(directory) {
        Ok(files) => files,
        Err(error) => return failed(&error.into()),
    };
    match crate::config_files::read(&files) {
        Ok(declared) => print(&format!("the policy and {} are valid\n", count(declared.teams() as u64, "team"))),
        Err(mistakes) => {
            for mistake in mistakes {
                eprintln!("{}", visible(&directory.join(mistake.to_string()).to_string_lossy()));
            }
            ExitCode::from(MISTAKES)
        }
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    eprintln!("flotilla: {}", commands::explain(error));
    ExitCode::FAILURE
}

fn refused(mistakes: &config::ConfigErrors) -> ExitCode {
    eprintln!("flotilla: {mistakes}");
    ExitCode::from(MISTAKES)
}

fn env() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(k, v)| (k.to_string_lossy().into_owned(), v.to_string_lossy().into_owned()))
}

fn print(page: &str) -> ExitCode {
    match std::io::stdout().write_all(page.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        // A reader like `head` has all that it wants.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => failed(&anyhow::Error::new(error).context("cannot write to standard output")),
    }
}

/// Runs a command for a stopped node, and prints its output.
fn offline(file: Option<&Path>, run: impl FnOnce(&config::Config) -> anyhow::Result<String>) -> ExitCode {
    match load_member(file) {
        Ok(config) => match run(&config) {
            Ok(page) => print(&page),
            Err(error) => failed(&error),
        },
        Err(mistakes) => refused(&mistakes),
    }
}

/// The configuration for a command that needs the metadata or the store.
fn load_member(file: Option<&Path>) -> Result<config::Config, config::ConfigErrors> {
    let config = config::load(file, env())?.config;
    if config.stateless.is_none() {
        return Ok(config);
    }
    Err(config::ConfigErrors(vec![config::ConfigError {
        key: "stateless".to_owned(),
        value: None,
        problem: "a stateless node has neither metadata nor a store".to_owned(),
        fix: "run this command with the configuration of a member".to_owned(),
    }]))
}

/// Runs a drill. The exit codes are those of `flotillactl verify`.
async fn rehearse(file: Option<&Path>, wanted: &commands::Wanted, hash: bool, options: commands::Options) -> ExitCode {
    let config = match load_member(file) {
        Ok(config) => config,
        Err(mistakes) => return refused(&mistakes),
    };
    match commands::rehearse(&config, wanted, hash, options).await {
        Ok(commands::Drilled { page, is_complete }) => {
            let printed = print(&page);
            if is_complete { printed } else { ExitCode::FAILURE }
        }
        Err(error) => {
            failed(&error);
            ExitCode::from(UNDONE)
        }
    }
}

async fn check(file: Option<&Path>, running: Option<&str>) -> ExitCode {
    // Shows what a node logs when it opens these files.
    let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr);
    warnings.with_ansi(false).with_target(false).without_time().init();
    let commands::Checked { mut page, errors } = match commands::check(file, env()) {
        Ok(checked) => checked,
        Err(mistakes) => return refused(&mistakes),
    };

    if let Some(metrics_port) = running.filter(|_| errors.is_empty()) {
        let config = match load_member(file) {
            Ok(config) => config,
            Err(mistakes) => return refused(&mistakes),
        };
        match commands::check_running(&config, metrics_port).await {
            Ok(comments) => page += &comments,
            Err(error) => return failed(&error),
        }
    }

    let printed = print(&format!("{page}{}", commands::verdict(&page)));
    if errors.is_empty() { printed } else { ExitCode::FAILURE }
}

async fn garbage_collect(file: Option<&Path>, collect: Collect, quiet: bool) -> ExitCode {
    let config = match load_member(file) {
        Ok(config) => config,
        Err(mistakes) => return refused(&mistakes),
    };
    match commands::garbage_collect(&config, collect).await {
        Ok(commands::Output { report, note, breaker }) => {
            if let Some(note) = note.filter(|_| !quiet) {
                eprintln!("flotilla: {note}");
            }
            let printed = if quiet { ExitCode::SUCCESS } else { print(&report) };
            match breaker {
                Some(reason) => failed(&anyhow::anyhow!(
                    "garbage collection has paused itself: {reason}; if these deletes are intended, run \
                     `flotillactl gc resume`"
                )),
                None => printed,
            }
        }
        Err(error) => failed(&error),
    }
}

fn serve(runtime: &tokio::runtime::Runtime, file: Option<&Path>) -> ExitCode {
    let (file, config::Loaded { config, notices }) = match config::inspect(file, env()) {
        Ok(inspected) => (config::Reloadable::new(&inspected, env()), inspected.loaded),
        Err(mistakes) => return refused(&mistakes),
    };
    // The exporter needs the runtime for its connection.
    let telemetry = {
        let _inside = runtime.enter();
        telemetry::init(&config.log, name_in_traces(&config))
    };
    let telemetry = match telemetry {
        Ok(telemetry) => telemetry,
        Err(error) => return failed(&error),
    };
    if let Some(name) = flotilla_client::http::Proxies::unusable_variable() {
        warn!(target: TARGET, "{name} is not the URL of an HTTP proxy: write http://host:port, and percent-encode a password in it");
    }
    if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty())
        && let Err(error) = std::fs::File::open(&file)
    {
        warn!(target: TARGET, "SSL_CERT_FILE has no effect: cannot read {}: {error}", file.display());
    }
    for notice in notices {
        match notice.is_warning {
            true => warn!(target: telemetry::PERMISSIONS_TARGET, key = notice.key, "{notice}"),
            false => info!(target: TARGET, key = notice.key, "{notice}"),
        }
    }
    info!(target: telemetry::PERMISSIONS_TARGET, "{}", config.access_line());
    let result = runtime.block_on(run(config, file));
    if let Err(error) = &result {
        tracing::error!(target: TARGET, "the node failed: {}", commands::explain(error));
    }
    drop(telemetry);
    match result {
        Ok(Ended::Stopped) => ExitCode::SUCCESS,
        Ok(Ended::Restarts) => failed(&start_again()),
        Err(error)
            if error.downcast_ref::<Failure>().is_some_and(|failure| failure.lasts)
                || error.downcast_ref::<raft::Error>().is_some_and(raft::Error::lasts) =>
        {
            ExitCode::from(LASTS)
        }
        Err(_) => ExitCode::FAILURE,
    }
}

fn name_in_traces(config: &config::Config) -> &str {
    match (&config.cluster, &config.stateless) {
        (Some(cluster), _) => &cluster.advertise,
        (None, Some(stateless)) if !stateless.advertise.is_empty() => &stateless.advertise,
        (None, Some(_)) => "stateless",
        (None, None) => "single",
    }
}

/// Way in which a node has ended.
enum Ended {
    Stopped,
    /// It wants to start again.
    Restarts,
}

/// Replaces this process by a new one with the same process id, so that no supervisor is needed. Returns only after a failure.
fn start_again() -> anyhow::Error {
    let mut arguments = std::env::args_os();
    // The file may have been replaced by an upgrade.
    let program = std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let error = std::process::Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    anyhow::Error::new(error).context("cannot start again: start this node")
}

async fn run(config: config::Config, file: Option<config::Reloadable>) -> anyhow::Result<Ended> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut hup = signal(SignalKind::hangup())?;
    let lifecycle = Lifecycle::new();
    let soft_stop_max = config.http.drain_timeout + HAND_OVER_MAX;
    let node = server::run(config, file, lifecycle.clone());
    tokio::pin!(node);
    loop {
        tokio::select! {
            result = &mut node => return result.map(|()| if lifecycle.restarts() { Ended::Restarts } else { Ended::Stopped }),
            () = either(&mut term, &mut int) => break,
            // Without a handler, the signal would end the process at once.
            Some(()) = hup.recv() => info!(target: TARGET, "ignoring SIGHUP: changed files are reloaded automatically"),
        }
    }
    info!(target: TARGET, "stopping: waiting for running requests to end; a second signal ends them at once");
    lifecycle.leave();
    tokio::select! {
        result = &mut node => return result.map(|()| Ended::Stopped),
        () = either(&mut term, &mut int) => warn!(target: TARGET, "second signal: stopping at once"),
        () = tokio::time::sleep(soft_stop_max) => warn!(target: TARGET, "stopping takes too long: ending all work at once"),
    }
    lifecycle.stop();
    match tokio::time::timeout(HARD_STOP_MAX, node).await {
        Ok(result) => result.map(|()| Ended::Stopped),
        Err(_) => anyhow::bail!("the node did not stop within {} s", HARD_STOP_MAX.as_secs()),
    }
}

async fn either(term: &mut Signal, int: &mut Signal) {
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
}

/// Raises the limit of open files to its maximum. A connection takes one or two file descriptors, and the usual limit is 1024.
fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit.current != limit.maximum && setrlimit(Resource::Nofile, raised).is_err() {
        eprintln!("flotilla: cannot raise the limit of open files");
    }
}
