//! Files that operators change while the node runs: passwords, keys and certificates. They are loaded again when their content
//! changes. If it cannot be used, the last usable value is kept.

pub mod certificate;
mod expiry;
pub mod pem;
pub mod tls;

use anyhow::{Context, anyhow};
use flotilla_client::text;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    io,
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};
use tracing::warn;

/// Time between two checks of the files.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a file with keys or certificates in bytes.
pub const PEM_BYTES_MAX: u64 = text::FILE_BYTES_MAX;

/// Contents of files at one moment, or the errors from reading them.
pub struct Contents(BTreeMap<PathBuf, io::Result<Vec<u8>>>);

/// Hash to detect changed files without keeping a second copy of the keys in memory.
pub type Fingerprint = [u8; 32];

impl Contents {
    /// Reads files of at most `limit` bytes each. Blocks.
    pub fn read(paths: &[PathBuf], limit: u64) -> Self {
        // Opening a pipe would block all later checks of the file.
        let read = |path: &Path| match path.metadata()?.file_type().is_fifo() {
            true => Err(io::Error::other("it is a pipe, which cannot be read again")),
            false => text::read_bytes(path, limit),
        };
        Self(paths.iter().map(|path| (path.clone(), read(path))).collect())
    }

    /// Parses one of the files. Errors name it.
    pub fn parse<T>(&self, path: &Path, parse: impl FnOnce(&[u8]) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let parsed = match &self.0[path] {
            Ok(bytes) => parse(bytes),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string()).into()),
        };
        parsed.with_context(|| path.display().to_string())
    }

    /// Parses one of the files as text.
    pub fn parse_text<T>(&self, path: &Path, parse: impl FnOnce(&str) -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.parse(path, |bytes| parse(&text::decode_file(bytes)?))
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let mut hasher = Sha256::new();
        for content in self.0.values() {
            match content {
                Ok(bytes) => {
                    hasher.update((bytes.len() as u64).to_le_bytes());
                    hasher.update(bytes);
                }
                Err(error) => {
                    hasher.update(u64::MAX.to_le_bytes());
                    hasher.update(error.to_string());
                }
            }
        }
        hasher.finalize().into()
    }
}

/// Builds a value from the content of files. Blocks.
pub type Build<T> = dyn Fn(&Contents) -> anyhow::Result<T> + Send + Sync;

/// Tells why changed files are not in force. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Refusal(Arc<Mutex<Option<String>>>);

impl Refusal {
    /// The problem for the status of the node, while there is one.
    pub fn problem(&self) -> Option<String> {
        let reason = self.0.lock().clone()?;
        Some(format!("a changed file could not be reloaded, so its previous content is still in use: {reason}"))
    }

    pub fn set(&self, reason: Option<String>) {
        *self.0.lock() = reason;
    }
}

/// A value that is loaded from files.
pub struct Watched<T> {
    paths: Vec<PathBuf>,
    limit: u64,
    load: Arc<Build<T>>,
    /// The value of the last usable files.
    pub value: Arc<T>,
    loaded: Fingerprint,
    /// Fingerprint of the last files that could not be used, and true if that was reported.
    unusable: Option<(Fingerprint, bool)>,
    refusal: Refusal,
}

/// Result of a check of the files.
#[derive(Debug)]
pub enum Look {
    /// There is nothing new to report.
    Same,
    /// The changed files were loaded.
    Replaced,
    /// The changed files cannot be used, but they may be half-written.
    Unsettled,
    /// The changed files cannot be used and are the same as at the last check. Reported once.
    Refused(anyhow::Error),
}

impl<T: Send + Sync + 'static> Watched<T> {
    /// Loads files of at most `limit` bytes each for the first time. Blocks.
    pub fn open(
        paths: Vec<PathBuf>,
        limit: u64,
        load: impl Fn(&Contents) -> anyhow::Result<T> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let contents = Contents::read(&paths, limit);
        let value = Arc::new(load(&contents)?);
        let (loaded, refusal) = (contents.fingerprint(), Refusal::default());
        Ok(Self { paths, limit, load: Arc::new(load), value, loaded, unusable: None, refusal })
    }

    /// Checks the files once.
    pub async fn look(&mut self) -> Look {
        let (paths, limit, load, loaded) = (self.paths.clone(), self.limit, self.load.clone(), self.loaded);
        let read = spawn_blocking(move || {
            let contents = Contents::read(&paths, limit);
            let seen = contents.fingerprint();
            (seen, (seen != loaded).then(|| load(&contents)))
        });
        let (seen, value) = match read.await {
            Ok((_, None)) => {
                self.unusable = None;
                self.refusal.set(None);
                return Look::Same;
            }
            Ok((seen, Some(value))) => (seen, value),
            Err(failure) => (Fingerprint::default(), Err(anyhow!(failure))),
        };
        match (value, self.unusable) {
            (Ok(value), _) => {
                (self.value, self.loaded, self.unusable) = (Arc::new(value), seen, None);
                self.refusal.set(None);
                Look::Replaced
            }
            (Err(_), Some((last, true))) if last == seen => Look::Same,
            (Err(error), Some((last, false))) if last == seen => {
                self.unusable = Some((seen, true));
                self.refusal.set(Some(format!("{error:#}")));
                Look::Refused(error)
            }
            // The files may be half-replaced: two files cannot be replaced in one step.
            (Err(_), _) => {
                self.unusable = Some((seen, false));
                Look::Unsettled
            }
        }
    }
}

/// A value whose files are checked before a request uses it, at most once in [`INTERVAL`].
pub struct OnDemand<T> {
    /// The value, and the time of the last check.
    last: Arc<Mutex<(Arc<T>, Instant)>>,
    /// Locked during a check of the files.
    files: Arc<tokio::sync::Mutex<Watched<T>>>,
    refusal: Refusal,
}

impl<T> Clone for OnDemand<T> {
    fn clone(&self) -> Self {
        Self { last: self.last.clone(), files: self.files.clone(), refusal: self.refusal.clone() }
    }
}

impl<T: Send + Sync + 'static> OnDemand<T> {
    /// Checks `files` from now on.
    pub fn new(files: Watched<T>) -> Self {
        let last = Mutex::new((files.value.clone(), Instant::now()));
        Self { last: Arc::new(last), refusal: files.refusal.clone(), files: Arc::new(tokio::sync::Mutex::new(files)) }
    }

    /// The reason for a refusal of the files, and an endless task that keeps it current while there are no requests.
    pub fn watch(&self) -> (Refusal, BoxFuture<'static, ()>) {
        let this = self.clone();
        let checks = async move {
            loop {
                sleep(INTERVAL).await;
                this.get().await;
            }
        };
        (self.refusal.clone(), Box::pin(checks))
    }

    /// The value of the current files, or of the last usable ones. If the request is cancelled, the check of the files goes on.
    /// Otherwise clients that disconnect at once could start many checks at the same time.
    #[expect(clippy::disallowed_methods, reason = "a soft stop need not wait for a check")]
    pub async fn get(&self) -> Arc<T> {
        let (last, checked) = self.last();
        if checked.elapsed() < INTERVAL {
            return last;
        }
        let Ok(mut files) = self.files.clone().try_lock_owned() else { return last };
        let newest = self.last.clone();
        let check = tokio::spawn(async move {
            if let Look::Refused(error) = files.look().await {
                warn!("failed to reload a changed file; keeping its previous content: {error:#}");
            }
            let value = files.value.clone();
            *newest.lock() = (value.clone(), Instant::now());
            value
        });
        check.await.unwrap_or(last)
    }

    /// The last value, without a check of the files, and the time of the last check.
    pub fn last(&self) -> (Arc<T>, Instant) {
        self.last.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_check_goes_on_if_its_request_is_cancelled() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        let files = Watched::open(vec![path.clone()], PEM_BYTES_MAX, move |files| {
            files.parse(&path, |bytes| Ok(bytes.to_vec()))
        });
        let value = OnDemand::new(files.unwrap());
        std::fs::write(file.path(), "new").unwrap();
        tokio::time::advance(INTERVAL).await;
        assert!(value.get().now_or_never().is_none());
        drop(value.files.lock().await);
        assert_eq!(*value.last().0, b"new");
    }
}
