//! All kinds of problems. Their sources are the labels of the metric `flotilla_problems`.

use super::Kind;
use flotilla_proto::admin::{Remedy, Severity};

/// Declares a constant for each row of source, severity, next step and usual remedies, and the list of all.
macro_rules! kinds {
    ($($name:ident = $source:literal, $severity:ident, $next_step:literal $(, $remedy:ident)*;)+) => {
        $(pub const $name: Kind = Kind {
            source: $source,
            severity: Severity::$severity,
            next_step: $next_step,
            remedies: &[$(Remedy::$remedy),*],
        };)+
        pub const ALL: &[Kind] = &[$($name),+];
    };
}

kinds! {
    NODE = "node", Critical, "look up the message in docs/runbooks/README.md";
    HEALTH = "health", Critical, "check /debug/health on the node's metrics port";
    STORE = "store", Critical, "check the blob store and the node's `storage` settings; see docs/storage.md (or docs/disaster-recovery.md if it is lost)";
    ARCHIVE = "archive", Critical, "do not delete any data directory; run flotillactl backup status; see docs/backup.md", FixFirstStore;
    DRILL = "archive", Critical, "run flotillactl verify --hash, and then repeat the drill; see docs/backup.md", VerifyAndDrill;
    HISTORY = "history", Critical, "follow docs/damage.md", Decide, ConfirmLoss;
    CONFLICT = "history", Critical, "choose one history; see \"Two histories\" in docs/disaster-recovery.md";
    BLOBS = "blobs", Critical, "run flotillactl broken; see docs/monitoring.md", PushBrokenImages, Purge;
    EXPIRED = "certificates", Critical, "follow docs/runbooks/certificates.md";
    LOGINS = "logins", Critical, "run flotillactl access test; see docs/people.md";
    AUDIT = "audit", Critical, "check the disk or the process that reads the audit log; see docs/audit.md";
    AUTHENTICATION = "settings", Critical, "compare the output of flotilla config check on the nodes; see docs/members.md";
    SETTINGS = "settings", Warning, "compare the output of flotilla config check on the nodes; see docs/members.md";
    MISSPELT = "settings", Warning, "correct the configuration file and restart the node, or remove the key; see docs/config.md";
    SECOND_STORE = "copy", Warning, "run flotillactl store status; see docs/second-store.md", FixSecondStore;
    SCHEDULED_PURGE = "purge", Warning, "if nobody intended it, revoke that login and run flotillactl gc pause; otherwise wait, or run flotillactl store purge; see docs/second-store.md";
    HAZARD = "store", Warning, "correct the lifecycle rules or the storage class of the bucket; see docs/storage.md";
    CACHE = "cache", Warning, "add the names to proxy.local, or run flotillactl repository delete; see docs/pull-through.md";
    EXPIRING = "certificates", Warning, "follow docs/runbooks/certificates.md";
    LETS_ENCRYPT = "letsencrypt", Warning, "check the DNS names and port 443; see docs/lets-encrypt.md";
    MEMBERS = "members", Warning, "if a machine is lost, follow docs/runbooks/replace-node.md", StartNodes;
    CLOCK = "clock", Warning, "check the time service (NTP) of the machine";
    DISK = "disk", Warning, "follow docs/runbooks/full-disk.md", FreeDiskSpace;
    SLOW_DISK = "disk", Warning, "give the node a volume with more IOPS; see docs/scaling.md";
    UPGRADE = "upgrade", Warning, "follow docs/runbooks/upgrade.md";
    FILES = "files", Warning, "correct the file; the node reloads it automatically";
    REMOTES = "settings", Warning, "correct it with flotillactl config apply, or in the configuration file; see docs/gitops.md";
    PASSWORD_FILES_DIFFER = "settings", Warning, "copy the same file to all nodes, or move to local users; see docs/users.md";
    PASSWORD_FILE_EMPTY = "files", Warning, "add a user with htpasswd -B, or remove auth.htpasswd; see docs/users.md";
    WORKLOADS = "workloads", Warning, "check that the node can reach the issuer; see docs/workloads.md";
    ACCOUNTS = "accounts", Warning, "remove the cause, or block these accounts; see docs/accounts.md";
    LEAVERS = "accounts", Warning, "confirm or delete the webhook, or assign other owners; see docs/teams.md";
    LOGIN_LIMIT = "logins", Warning, "find the caller in flotillactl login list, and revoke its logins; see docs/workloads.md";
    ROBOTS = "robots", Warning, "run flotillactl robot rotate and store the new secret, or delete the robot; see docs/robots.md";
    LOAD = "load", Warning, "run flotillactl top; then set a rate limit, raise the limit or add nodes; see docs/scaling.md";
    REPLICATION = "replication", Warning, "run flotillactl replication status; see docs/replication.md";
    WEBHOOKS = "webhooks", Warning, "check the webhook receiver; see docs/events.md";
    SCANNER = "scanner", Warning, "start a scanner; see docs/trust.md";
    COLLECTION = "collection", Warning, "run flotillactl gc status; see docs/gc.md", Decide, ResumeGc;
    RUNNING = "running", Warning, "start its reporter, or run flotillactl running forget; see docs/running.md";
    TRASH = "trash", Warning, "restore it if it is needed, and correct the rule; see docs/retention.md";
    ADOPTION = "adoption", Warning, "run flotillactl adopt status; see docs/migrate-from-registry2.md";
    WORKERS = "workers", Warning, "run flotillactl workers on the node, and remove the cause; the worker retries automatically";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn the_manual_names_each_source_and_has_each_page() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let manual = std::fs::read_to_string(root.join("docs/monitoring.md")).unwrap();
        for kind in ALL {
            let row = manual.lines().find(|line| line.starts_with(&format!("| `{}`", kind.severity.as_str()))).unwrap();
            assert!(row.contains(&format!("`{}`", kind.source)), "{kind:?}");
            for page in kind.next_step.split(' ').filter(|word| word.starts_with("docs/")) {
                assert!(root.join(page).exists(), "{page}");
            }
        }
    }
}
