//! Replaces the state file by a smaller one with the same content, while entries are applied.
//!
//! Another thread copies a checkpoint, as for a snapshot. Meanwhile the writer notes the keys that change. It then brings these up to
//! date in the copy, and installs it. Until `CURRENT` names the copy, a crash leaves the old file in force.

use super::{StateHandle, Task};
use crate::raft::storage::disk::ROOMY;
use std::{fs, io};
use tokio_util::sync::CancellationToken;

pub(crate) struct Size {
    pub(crate) file_bytes: u64,
    /// Free disk space that a copy may take.
    pub(crate) room_bytes: u64,
}

impl StateHandle {
    pub(crate) async fn size(&self) -> io::Result<Size> {
        let database = self.shared.database();
        self.read(move || {
            let disk = rustix::fs::statvfs(&database.path)?;
            let room_bytes = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(ROOMY);
            Ok(Size { file_bytes: fs::metadata(&database.path)?.len(), room_bytes })
        })
        .await
    }

    /// Size of all records. Reads the whole state.
    pub(crate) async fn live_bytes(&self) -> io::Result<u64> {
        let view = self.durable_view().await?;
        self.read(move || view.live_bytes()).await
    }

    /// After a failure, the old file stays in use.
    pub(crate) async fn rewrite(&self, stop: CancellationToken) -> io::Result<()> {
        let view = self.ask(Task::BeginRewrite).await?;
        let shared = self.shared.clone();
        let copy = self.read(move || view.copy_until(&shared.options, &shared.staging, &stop).map(Box::new)).await;
        let old = self.shared.database();
        self.ask(|answer| Task::FinishRewrite(copy, answer)).await?;
        // Deleting a large file takes time, which the writer should not spend.
        self.shared.options.threads.block(move || drop(old)).await.map_err(io::Error::other)
    }

    async fn read<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        self.shared.options.threads.block(work).await.map_err(io::Error::other)?
    }
}
