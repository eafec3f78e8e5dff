//! Waits for a condition. A wait that fails prints what it last saw.

use std::{
    cell::RefCell,
    collections::VecDeque,
    fmt::Arguments,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// Limit of a wait for something that must happen. It only ends a test that would hang, and says nothing about speed.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Pause after the first polls of a wait.
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// Pause in a long wait. Many conditions start a program, which takes CPU time from the nodes and from other tests.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Number of observations that a failed wait prints.
const SEEN_MAX: usize = 6;
/// Number of characters of each of them.
const CHARACTERS_MAX: usize = 8_000;

tokio::task_local! {
    static SEEN: RefCell<VecDeque<String>>;
}

/// Records an observation for the [`wait_for`] whose condition is running, if there is one. The harness does this for each HTTP
/// response and for the output of each command.
pub fn saw(observation: Arguments<'_>) {
    let _outside_of_a_wait = SEEN.try_with(|seen| {
        let mut seen = seen.borrow_mut();
        if seen.len() == SEEN_MAX {
            seen.pop_front();
        }
        seen.push_back(format!("{:.CHARACTERS_MAX$}", observation.to_string()));
    });
}

/// The beginning of a body or an output as text, for [`saw`].
pub(crate) fn excerpt(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(CHARACTERS_MAX)])
}

/// Polls `condition` until it returns a value.
///
/// # Panics
/// If `limit` passes first. The message names `what`, and has the observations of the last poll.
pub async fn wait_for<T, F>(what: &str, limit: Duration, mut condition: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let start = Instant::now();
    loop {
        let poll = async { (condition().await, SEEN.with(RefCell::take)) };
        let (value, seen) = SEEN.scope(RefCell::default(), poll).await;
        if let Some(value) = value {
            return value;
        }
        assert!(start.elapsed() < limit, "waited {limit:?} for {what}; last seen:\n{}", Vec::from(seen).join("\n"));
        tokio::time::sleep(pause_after(start.elapsed())).await;
    }
}

/// The pause before the next poll. It makes a wait at most a quarter longer, but a measured time must be exact.
fn pause_after(waited: Duration) -> Duration {
    if is_timed() { PAUSE_MIN } else { (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX) }
}

/// True if the test has the machine for itself, so that times mean something: the stages `deadlines` and `timing`.
pub fn is_timed() -> bool {
    std::env::var_os("FLOTILLA_TIMING").is_some()
}

/// Like [`wait_for`] with a limit of [`in_time`], but a timed test also fails if its last, successful poll ends too late.
pub async fn wait_in_time<T, F>(what: &str, limit: Duration, condition: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let start = Instant::now();
    let value = wait_for(what, in_time(limit), condition).await;

    if is_timed() {
        let took = start.elapsed();
        println!("waited {took:.1?} of at most {limit:?} for {what}");
        assert!(took < limit, "{what} came too late");
    }
    value
}

/// The time that a test allows for something that must take at most `limit`. Among other tests, this only detects a hang.
///
/// The limit is exact when the test runs alone: in CI if its module is named `deadlines`, and otherwise in `tests/run.sh deep`.
pub fn in_time(limit: Duration) -> Duration {
    if is_timed() { limit } else { limit + PATIENCE / 2 }
}

/// The files in the blob cache of a data directory that are written completely. A node writes them in the background.
pub fn cached_blocks(data: &Path) -> Vec<PathBuf> {
    // A name ends with the length of its block, and checksums follow the block.
    let is_complete = |path: &Path| {
        let block_bytes: u64 = path.to_str()?.rsplit('-').next()?.parse().ok()?;
        Some(path.metadata().ok()?.len() > block_bytes)
    };
    let entries = std::fs::read_dir(data.join("blobcache")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| is_complete(path) == Some(true)).collect()
}

/// Waits until [`cached_blocks`] finds exactly `count` files, and returns them.
pub async fn wait_for_cached_blocks(data: &Path, count: usize) -> Vec<PathBuf> {
    wait_for(&format!("{count} files in the blob cache"), PATIENCE, || async {
        Some(cached_blocks(data)).filter(|files| files.len() == count)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::run;
    use std::process::Command;

    #[tokio::test]
    #[should_panic(expected = "for the answer; last seen:\n\"expr\" \"40\" \"+\" \"1\": exit status: 0\n41")]
    async fn a_failed_wait_prints_the_output_that_its_condition_got() {
        wait_for("the answer", Duration::ZERO, || async {
            let answer = run(Command::new("expr").args(["40", "+", "1"]), PATIENCE).await.unwrap();
            (answer == "42\n").then_some(())
        })
        .await;
    }
}
