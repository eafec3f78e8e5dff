//! Replaces the state file by a smaller one with the same content, while entries are applied.
//!
//! Another thread copies a checkpoint, as for a snapshot. Meanwhile the checkpointer keeps the overlays that it writes. It then
//! applies these to the copy, and installs it. Until `CURRENT` names the copy, a crash leaves the old file in force.

use super::{Request, StateHandle};
use crate::storage::disk::ROOMY;
use std::{fs, io, path::PathBuf, sync::atomic::Ordering};
use tokio_util::sync::CancellationToken;

pub struct Size {
    /// It changes with each snapshot or rewrite.
    pub path: PathBuf,
    pub(crate) file_bytes: u64,
    /// Size of the file when it was opened; 0 if it was created.
    pub(crate) opened_bytes: u64,
    /// Free disk space that a copy may take.
    pub(crate) room_bytes: u64,
    /// Change of the total size of all records since this file was opened or created.
    pub(crate) growth_bytes: i64,
}

impl StateHandle {
    pub async fn size(&self) -> io::Result<Size> {
        let database = self.shared.database();
        self.read(move || {
            let disk = rustix::fs::statvfs(&database.path)?;
            Ok(Size {
                path: database.path.clone(),
                file_bytes: fs::metadata(&database.path)?.len(),
                opened_bytes: database.opened_bytes,
                room_bytes: disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(ROOMY),
                growth_bytes: database.growth_bytes.load(Ordering::Relaxed),
            })
        })
        .await
    }

    /// Size of all records. Reads the whole state.
    pub(crate) async fn live_bytes(&self) -> io::Result<u64> {
        let view = self.durable_view().await?;
        self.read(move || view.live_bytes()).await
    }

    /// After a failure, the old file stays in use.
    pub async fn rewrite(&self, stop: CancellationToken) -> io::Result<()> {
        let view = self.request(Request::BeginRewrite).await?;
        let shared = self.shared.clone();
        let copy = self.read(move || view.copy_until(&shared.options, &shared.staging, &stop).map(Box::new)).await;
        self.request(|answer| Request::FinishRewrite(copy, answer)).await
    }

    async fn read<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        self.shared.options.threads.block(work).await.map_err(io::Error::other)?
    }
}
