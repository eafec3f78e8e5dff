//! Generates `docs/metrics.md` from the output of `/metrics`. The help text of a metric is the only source of its row:
//! a description, followed by ` Labels: ` and the labels if it has any. Label values go in parentheses.

use std::collections::BTreeMap;

const PREFACE: &str = "# Metrics\n\n\
    This page lists every Prometheus metric that Flotilla exports. See [Monitoring](monitoring.md) for alerts and a \
    dashboard, and the [glossary](glossary.md) for definitions of terms.\n\n\
    Configure Prometheus to scrape `/metrics` on the metrics port (`http.debug.addr`) of each node. Use \
    `http.debug.prometheus` to change the path or disable metrics. Nodes respond in the Prometheus text format 0.0.4, \
    or in OpenMetrics 1.0 if the scraper requests it. Times are in seconds and sizes are in bytes. Labels never \
    contain repository names, digests or user names.\n\n\
    This page is generated from the help text of each metric. To regenerate it, run \
    `FLOTILLA_WRITE_DOCS=1 cargo test -p flotilla-node the_metrics_page`.\n";

/// A section of the page. A metric belongs to the section with the longest prefix of its name.
struct Section {
    heading: &'static str,
    prefixes: &'static [&'static str],
    introduction: Option<&'static str>,
}

const SECTIONS: &[Section] = &[
    Section {
        heading: "Node",
        prefixes: &[
            "flotilla_account_",
            "flotilla_admission_",
            "flotilla_build_",
            "flotilla_disk_",
            "flotilla_login",
            "flotilla_policy_",
            "flotilla_problems",
            "flotilla_quota_",
            "flotilla_readiness",
            "flotilla_replication_",
            "flotilla_repositories",
            "flotilla_retention_",
            "flotilla_store_",
            "flotilla_trust_",
            "flotilla_workload_",
        ],
        introduction: Some(
            "These metrics cover the state of the node and of features such as [admission control](scaling.md), \
             [quotas and retention](retention.md), the [policy](policy.md), [trust rules](trust.md), \
             [replication](replication.md) and [account reviews](accounts.md).",
        ),
    },
    Section {
        heading: "HTTP",
        prefixes: &["flotilla_audit_", "flotilla_http_", "flotilla_upload_"],
        introduction: Some("The TLS metrics in this section describe the public port (`http.tls`)."),
    },
    Section { heading: "Health", prefixes: &["flotilla_health_"], introduction: None },
    Section {
        heading: "Blob store",
        prefixes: &["flotilla_blobcache_", "flotilla_blobstore_", "flotilla_store_fenced"],
        introduction: Some("See [Storage](storage.md) for a description of the blob store and the blob cache."),
    },
    Section {
        heading: "Stateless nodes",
        prefixes: &["flotilla_stateless_"],
        introduction: Some(
            "Only [stateless nodes](stateless.md) export these metrics. They also export the HTTP, admission, \
             readiness and process metrics, and `flotilla_blobcache_reads_total`.",
        ),
    },
    Section {
        heading: "Pull-through cache",
        prefixes: &["flotilla_proxy_", "registry_proxy_"],
        introduction: Some(
            "These metrics are exported only if an [upstream registry](pull-through.md) is configured. The \
             `registry_proxy_*` metrics have the same names as in Distribution.",
        ),
    },
    Section {
        heading: "Events",
        prefixes: &["flotilla_events_", "registry_notifications_"],
        introduction: Some(
            "These metrics are exported only if [webhooks](events.md) are configured. The `registry_notifications_*` \
             metrics have the same names as in Distribution 3.",
        ),
    },
    Section {
        heading: "Raft",
        prefixes: &["flotilla_cluster_", "flotilla_raft_"],
        introduction: Some("The TLS metrics in this section describe the cluster port (`cluster.tls`)."),
    },
    Section {
        heading: "Garbage collection",
        prefixes: &[
            "flotilla_gc_day_",
            "flotilla_gc_paused",
            "flotilla_gc_queue_",
            "flotilla_gc_suspect_blobs",
            "flotilla_storage_",
        ],
        introduction: Some(
            "The `flotilla_gc_*` metrics in this section come from the replicated metadata, so they are the same on \
             all nodes. The `queue` label is one of `sessions`, `links`, `manifests`, `untagged`, `trash_manifests`, \
             `trash_tags`, `garbage`, `condemned`, `deleting`, `bereaved`, `repositories` and `hours`. The \
             [garbage collection design](gc-design.md) describes each queue.",
        ),
    },
    Section {
        heading: "Backup",
        prefixes: &["flotilla_backup_"],
        introduction: Some(
            "Only the leader writes the [metadata backup](backup.md), so use the maximum across all nodes. For \
             example, `time() - max(flotilla_backup_complete_timestamp_seconds) > 120` means that a restore would \
             lose the last two minutes of changes.",
        ),
    },
    Section {
        heading: "Second store",
        prefixes: &["flotilla_second_store_"],
        introduction: Some(
            "Only the leader writes to the [second store](second-store.md), so use the maximum lag across all nodes.",
        ),
    },
    Section {
        heading: "Workers and process",
        prefixes: &["flotilla_gc_", "flotilla_workers_", "process_"],
        introduction: Some(
            "These metrics describe the background work and resource usage of each node. If \
             `flotilla_gc_miscounts_total` is above 0, see [Garbage collection](gc.md).",
        ),
    },
    Section {
        heading: "registry:2-compatible metrics",
        prefixes: &["registry_http_", "registry_storage_"],
        introduction: Some(
            "These metrics support dashboards and alerts that were built for registry:2 (Distribution). They report \
             the same measurements as the metrics above, with the names and histogram buckets of registry:2. Flotilla \
             does not export `registry_storage_cache_*`, because it has no descriptor cache, or `go_*`, because it is \
             not written in Go.\n\n\
             As in registry:2, the `handler` label is `base`, `manifest`, `tags`, `blob`, `blob_upload`, \
             `blob_upload_chunk` or `catalog`. Other requests use `referrers`, `discover`, `search`, `token`, `ui`, \
             `api`, `probe`, `root` or `none`.\n\n\
             The `action` label is `PutContent` (writing an object in one request), `Writer` (writing an object in \
             parts), `Reader`, `Stat`, `Delete`, `List` or `URLFor` (signing a redirect). Manifests are stored in the \
             metadata database, so they cause no storage actions.",
        ),
    },
];

/// The cells of a metric's row, without its name.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Row<'a> {
    kind: &'a str,
    labels: &'a str,
    description: &'a str,
}

impl<'a> Row<'a> {
    fn new(kind: &'a str, help: &'a str) -> Self {
        assert!(!help.contains(['|', '\\', '"', '[']), "help text must not contain links, |, \\ or \": {help}");
        // `Registry::register` appends a full stop, but `encode_descriptor` does not.
        let help = help.trim_end_matches('.');
        let (description, labels) = help.split_once(" Labels: ").unwrap_or((help, ""));
        Self { kind, labels, description: description.trim_end_matches('.') }
    }

    /// Whether the help text names `label` outside of the parentheses that hold label values.
    fn has_label(&self, label: &str) -> bool {
        self.labels.split(['(', ')']).step_by(2).any(|names| names.contains(&format!("`{label}`")))
    }
}

/// Label names of a sample line such as `name{a="x",b="y"} 1`.
fn label_names(sample: &str) -> impl Iterator<Item = &str> {
    let labels = sample.split_once('{').map_or("", |(_, labels)| labels);
    labels.split('"').step_by(2).filter_map(|part| part.trim_start_matches(',').strip_suffix('='))
}

/// Rows by metric name. Panics if a sample has a label that its help text does not name.
fn rows(exposition: &str) -> BTreeMap<&str, Row<'_>> {
    let mut rows = BTreeMap::new();
    let mut lines = exposition.lines().peekable();
    while let Some(line) = lines.next() {
        let help = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' '));
        let Some((name, help)) = help else { panic!("expected a HELP line: {line}") };
        let kind = lines.next().and_then(|line| line.strip_prefix("# TYPE ")?.strip_prefix(name));
        let Some(kind) = kind else { panic!("{name} has no TYPE line") };
        let row = Row::new(kind.trim(), help);

        while let Some(sample) = lines.next_if(|line| !line.starts_with('#')) {
            for label in label_names(sample).filter(|label| *label != "le") {
                assert!(row.has_label(label), "the help text of {name} does not name the label `{label}`");
            }
        }
        assert_eq!(*rows.entry(name).or_insert(row), row, "{name} has two different definitions");
    }
    rows
}

/// Heading of the section that lists the metric. Panics if there is none.
fn heading_of(name: &str) -> &'static str {
    let prefixes = SECTIONS.iter().flat_map(|section| section.prefixes.iter().map(|prefix| (*prefix, section.heading)));
    let longest = prefixes.filter(|(prefix, _)| name.starts_with(*prefix)).max_by_key(|(prefix, _)| prefix.len());
    let Some((_, heading)) = longest else { panic!("{name} is in no section: add a prefix to SECTIONS") };
    heading
}

/// The page for `exposition`, which is the concatenated output of one or more nodes in the Prometheus text format.
pub(super) fn generate(exposition: &str) -> String {
    let rows = rows(exposition);
    let mut page = PREFACE.to_owned();
    for section in SECTIONS {
        page.extend(["\n## ", section.heading, "\n\n"]);
        if let Some(introduction) = section.introduction {
            page.extend([introduction, "\n\n"]);
        }
        page.push_str("| Name | Type | Labels | Description |\n|---|---|---|---|\n");
        for (name, row) in rows.iter().filter(|(name, _)| heading_of(name) == section.heading) {
            let Row { kind, labels, description } = row;
            page.push_str(&format!("| `{name}` | {kind} | {labels} | {description}. |\n"));
        }
    }
    page
}
