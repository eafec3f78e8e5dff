//! Leaves number and hash of the last line of this node's audit log in the state, where the other nodes keep them. So
//! `flotillactl audit verify` notices if lines are missing at the end of the log.

use crate::{
    audit::Audit,
    workers::{Report, Scope, Worker},
};
use anyhow::Context;
use async_trait::async_trait;
use flotilla_metadata::{Error, MetadataStore, Terms};
use flotilla_proto::{audit::End, wire::metadata as wire};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Time between two marks.
pub const INTERVAL: Duration = Duration::from_secs(600);
/// Longest wait for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(20);

/// Worker for the marks of one audit log.
pub struct AuditMarks {
    metadata: Arc<dyn MetadataStore>,
    audit: Audit,
    node: String,
}

impl AuditMarks {
    /// Creates the worker for the log of the node with this name.
    pub fn new(metadata: Arc<dyn MetadataStore>, audit: Audit, node: String) -> Self {
        Self { metadata, audit, node }
    }

    /// Leaves a mark, unless there are no new lines. Returns the number of marks.
    ///
    /// # Errors
    /// If the state cannot be changed within `limit`.
    pub async fn leave(&self, limit: Duration) -> anyhow::Result<u64> {
        self.audit.flush().await;
        let Some(end) = self.audit.end() else { return Ok(0) };
        if !self.is_news(&end)? {
            return Ok(0);
        }
        let End { log, number, hash } = end;
        let (log_id, hash) = (log.to_be_bytes().to_vec().into(), hash.to_vec().into());
        let mark = wire::MarkAudit { log_id, line: number, hash, node: self.node.clone() };
        let marked = self.metadata.change_with(mark, Terms::within(limit)).await;
        Ok(marked.context("cannot record the last line of the audit log")?.count)
    }

    /// True if the state does not have this line or a later one.
    fn is_news(&self, end: &End) -> Result<bool, Error> {
        let view = self.metadata.view()?;
        let marked = view.audit_mark(&end.log.to_be_bytes())?.map_or(0, |mark| mark.line);
        Ok(marked < end.number)
    }
}

#[async_trait]
impl Worker for AuditMarks {
    const NAME: &'static str = "audit_marks";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        Ok(Report { done: self.leave(LEADER_WAIT).await?, more: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use flotilla_metadata::local::LocalStore;
    use flotilla_proto::audit::{Line, hash};
    use prometheus_client::registry::Registry;

    #[tokio::test]
    async fn the_last_line_is_marked_once_the_cluster_knows_marks() {
        let dir = tempfile::tempdir().unwrap();
        let (file, metadata) = (dir.path().join("audit.json"), Arc::new(LocalStore::new()));
        let audit = Audit::open(&config::Audit::File(file.clone()), dir.path(), &mut Registry::default()).unwrap();
        let marks = AuditMarks::new(metadata.clone(), audit.clone(), "a".to_owned());
        let write = async |lines: usize| {
            for _ in 0..lines {
                audit.write(b"{\"time\":\"t\",\"event\":\"push\"}\n".to_vec()).await;
            }
        };
        let leave = || async { marks.leave(LEADER_WAIT).await.unwrap() };
        assert_eq!(leave().await, 0, "no line");
        write(2).await;
        let applied = [leave().await, leave().await];
        write(1).await;
        assert_eq!((applied, leave().await), ([1, 0], 1));
        let text = std::fs::read(file).unwrap();
        let last = text.split_inclusive(|byte| *byte == b'\n').next_back().unwrap();
        let log = Line::parse(last).unwrap().log;
        let mark = metadata.view().unwrap().audit_mark(&log.to_be_bytes()).unwrap().unwrap();
        assert_eq!((mark.line, mark.hash.as_ref(), mark.node.as_str()), (3, hash(last).as_slice(), "a"));
    }
}
