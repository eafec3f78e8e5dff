//! `flotillactl verify`: starts a verification on the node and waits for its result.

use crate::{
    Node,
    output::{self, count, line, lines},
};
use anyhow::Context;
use clap::Args;
use flotilla_client::progress::Progress;
use flotilla_proto::admin::{Verification, Verify, requests::GetVerification};
use std::{process::ExitCode, time::Duration};

/// Interval at which the progress is queried.
const POLL: Duration = Duration::from_millis(200);
/// Exit code if there are differences, or blobs that are known to be missing or damaged.
pub(crate) const DIFFERS: u8 = 1;
/// Exit code if the verification could not be completed.
pub(crate) const UNDONE: u8 = 2;

/// Verify the metadata, both blob stores and their metadata backups, and repair what can be repaired
///
/// Exits with 0 if there are no inconsistencies, 1 if there are some, and 2 if the verification could not be completed.
#[derive(Args)]
#[command(after_help = "flotillactl verify\nflotillactl verify --hash --rate 50MiB")]
pub(crate) struct Arguments {
    /// Also read every blob and verify its digest
    #[arg(long)]
    hash: bool,
    /// Read rate limit in bytes per second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = size, requires = "hash")]
    rate: Option<u64>,
}

/// Runs a verification and prints its result.
pub(crate) async fn run(node: &Node, Arguments { hash, rate }: Arguments) -> ExitCode {
    let ended = match wait(node, Verify { hash, rate }).await {
        Ok(seen) => node.show(&seen, verification).map(|()| code(&seen)),
        Err(error) => Err(error),
    };
    ended.unwrap_or_else(|error| output::failed(&error, ExitCode::from(UNDONE)))
}

fn code(seen: &Verification) -> ExitCode {
    match seen {
        seen if seen.differences_all > 0 || seen.suspects > 0 => ExitCode::from(DIFFERS),
        seen if !seen.is_clean() => ExitCode::from(UNDONE),
        _ => ExitCode::SUCCESS,
    }
}

/// Runs a verification, and waits for its end.
pub(crate) async fn wait(node: &Node, verify: Verify) -> anyhow::Result<Verification> {
    let asked = node.open()?;
    let mut seen = asked.ask(verify).await?;
    let progress = Progress::shown();
    while seen.running {
        progress.verification(&seen);
        tokio::time::sleep(POLL).await;
        let now = asked.ask(GetVerification {}).await?;
        anyhow::ensure!(
            now.run == seen.run,
            "the node was restarted or replaced during the verification: run it again"
        );
        seen = now;
    }
    Ok(seen)
}

/// Prints the result of a verification.
fn verification(seen: &Verification) -> anyhow::Result<()> {
    lines("", &seen.differences)?;
    if let Some(error) = &seen.error {
        line(&format!("the verification ended early: {error}"))?;
    }
    if seen.new_checksums > 0 {
        line(&format!("{} got new checksums", count(seen.new_checksums, "blob")))?;
    }
    if seen.suspects > 0 {
        line(
            "the content of suspect blobs is missing or damaged: `flotillactl broken` lists the images to push again",
        )?;
    }
    line(&format!(
        "{} differences; {} blobs ({} suspect), {} read, {} objects in the store",
        seen.differences_all,
        seen.blobs,
        seen.suspects,
        output::size(seen.bytes),
        seen.keys
    ))
}

/// Parses a size in bytes, like `1024`, `50MiB` or `2GiB`.
fn size(text: &str) -> anyhow::Result<u64> {
    let bytes = text.parse().ok().or_else(|| flotilla_proto::units::parse_size(text));
    bytes.filter(|bytes| *bytes > 0).context("write a size above 0, like 50MB or 1GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_their_units() {
        for (text, bytes) in
            [("1", 1), ("7B", 7), ("2KiB", 2_048), ("50MiB", 50 << 20), ("3GiB", 3 << 30), ("50MB", 50_000_000)]
        {
            assert_eq!(size(text).unwrap(), bytes, "{text}");
        }
        for text in ["", "0", "0MiB", "MiB", "-1", "99999999999GiB"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
