use serde::{Deserialize, Serialize};

/// Feature level of the cluster, and the newer ones that its members support.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Upgrade {
    /// Feature level that the cluster uses. After an upgrade, the new one.
    pub level: u32,
    /// Highest level that all members support. It is `level` if there is nothing to upgrade.
    pub possible: u32,
    /// Members that do not support the newest level, or do not answer: one sentence each, with the next step.
    pub obstacles: Vec<String>,
    /// Improvements of the newer levels, or of those that an upgrade has brought.
    pub brings: Vec<String>,
}
