use crate::audit::End;
use serde::{Deserialize, Serialize};

/// Last line of an audit log that the cluster knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditMark {
    /// ID of the log.
    pub log: String,
    /// Number of the line.
    pub number: u64,
    /// SHA-256 of the line, hexadecimal.
    pub hash: String,
    /// Name of the node that writes the log.
    pub node: String,
    /// Time of the mark in UTC.
    pub time: String,
}

impl AuditMark {
    /// The line; `None` if a field is invalid.
    pub fn end(&self) -> Option<End> {
        let hash = hex::decode(&self.hash).ok()?.try_into().ok()?;
        Some(End { log: u128::from_str_radix(&self.log, 16).ok()?, number: self.number, hash })
    }
}
