//! Bugs that a simulation can contain, to show that its checks find them.

use std::{fs, path::Path};

/// A planted bug. Each variant describes the faulty behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Writes to the log are answered before they are on disk.
    AnswerBeforeSync,
    /// A node that believes that it leads reads its own state without asking the others.
    ReadWithoutQuorum,
    /// A node whose disk was emptied continues with its old id.
    ReuseNodeId,
    /// A push that was not answered is sent again with a new request id.
    RetryWithoutRequestId,
    /// A checkpoint, and so a snapshot, does not contain the members.
    ForgetMembers,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 5] = [
        Self::AnswerBeforeSync,
        Self::ReadWithoutQuorum,
        Self::ReuseNodeId,
        Self::RetryWithoutRequestId,
        Self::ForgetMembers,
    ];
}

/// Empties a data directory, except for its identity, which no longer says that there was a log.
pub fn keep_only_identity(dir: &Path) {
    for name in ["identity.json", "identity-copy.json"] {
        let path = dir.join(name);
        let Ok(text) = fs::read_to_string(&path) else { return };
        // The first line has the checksum of the rest.
        let (head, rest) = text.split_once("\",").unwrap();
        let rest = rest.replace("\"log_seen\": true", "\"log_seen\": false");
        let head = &head[..head.len() - 8];
        fs::write(&path, format!("{head}{:08x}\",{rest}", crc32fast::hash(rest.as_bytes()))).unwrap();
    }
    for name in ["log", "state"] {
        // A node that has just joined has neither.
        _ = fs::remove_dir_all(dir.join(name));
    }
}

/// Removes the members from the state in a data directory.
pub fn forget_members(dir: &Path) {
    let state = dir.join("state");
    let Ok(current) = fs::read_to_string(state.join("CURRENT")) else { return };
    let database = redb::Database::open(state.join(current)).unwrap();
    let change = database.begin_write().unwrap();
    {
        let mut raft = change.open_table(redb::TableDefinition::<&str, &[u8]>::new("raft")).unwrap();
        raft.remove("membership").unwrap();
    }
    change.commit().unwrap();
}
