//! The default of `limits.memory`.

use std::{fs, path::Path};

/// The budget without a limit. It fits the smallest recommended node.
const BUDGET_WITHOUT_LIMIT: u64 = 512 << 20;
const BUDGET_MIN: u64 = 32 << 20;
/// Memory that a node needs besides the budget, at least.
const OWN_BYTES: u64 = 224 << 20;
/// Version 1 of cgroups shows a missing limit as a larger number.
const LIMIT_MAX: u64 = 1 << 60;

pub(super) fn default_budget() -> u64 {
    budget(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default(), Path::new("/sys/fs/cgroup"))
}

/// Follows from the lowest limit among the `groups` of a process and their parents. In a container, its group is the `root`.
pub(super) fn budget(groups: &str, root: &Path) -> u64 {
    let mut limits: Vec<u64> = Vec::new();
    for line in groups.lines() {
        let (controller, file, group) = match (line.split_once("::/"), line.split_once(":memory:/")) {
            (Some((_, group)), _) => ("", "memory.max", group),
            (_, Some((_, group))) => ("memory", "memory.limit_in_bytes", group),
            (None, None) => continue,
        };
        let read = |folder: &Path| {
            fs::read_to_string(root.join(controller).join(folder).join(file)).ok()?.trim().parse::<u64>().ok()
        };
        limits.extend(Path::new(group).ancestors().filter_map(read));
    }
    let limit = limits.into_iter().min().filter(|limit| *limit < LIMIT_MAX);
    limit.map_or(BUDGET_WITHOUT_LIMIT, |limit| (limit / 2).min(limit.saturating_sub(OWN_BYTES)).max(BUDGET_MIN))
}
