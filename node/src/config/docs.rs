//! Generates the manual page from the rows of all keys.

use super::{
    key::{self, MAPPED, Rule},
    load::{DEFAULT_FILES, LENIENT, our_sections},
};
use std::{collections::BTreeSet, fmt::Write};

/// The text of `docs/config.md`.
pub fn manual() -> String {
    let ours = Vec::from_iter(our_sections().iter().map(|section| format!("`{section}`"))).join(", ");
    let mut page = format!(
        "# Configuration\n\n\
         Generated from the rows in `node/src/config/sections`; regenerate with `FLOTILLA_WRITE_DOCS=1 cargo test -p flotilla-node manual`.\n\n\
         `flotilla serve CONFIG` reads one YAML file. It has the format of registry:2's `config.yml`, with the additional \
         sections {ours}. The variable `REGISTRY_CONFIGURATION_PATH` overrides the argument. Without both, the node uses the \
         first existing file of {files}. If there is none, it uses only variables and defaults.\n\n\
         ## Durations and sizes\n\n\
         The configuration, the policy, command-line flags and web forms share one syntax.\n\n\
         | type | examples | units |\n|---|---|---|\n\
         | duration | `30s`, `1h30m`, `1.5h`, `7d`, `1w`, `30 days` | `ns`, `us`, `ms`, `s`, `m` (minutes), `h`, `d` (24 hours) \
         and `w`, or the words from `seconds` to `weeks` |\n\
         | size | `50MB`, `50G`, `1.5 TB`, `500GiB`, `500Gi` | `B`; `k`, `M`, `G` and `T` are powers of 1,000, and `Ki`, `Mi`, \
         `Gi` and `Ti` are powers of 1,024. A final `B` is optional |\n\n\
         Units are case-insensitive, except for ambiguous ones, which are rejected: `M` in a duration, and `m` \
         or bits (`Mb`) in a size. There are no months or years. Use the same spelling on all nodes, or `status` reports \
         a difference. The policy, the web UI and `flotillactl` take whole seconds only.\n\n\
         Lifetimes such as `events.keep` and `proxy.ttl` are measured by the cluster's clock, which normally advances every 5 s. A \
         value below two such steps gets a warning.\n\n\
         ## Variables\n\n\
         An environment variable overrides a key. Its name is `REGISTRY_` and the path of the key in capitals, joined by `_`: \
         `REGISTRY_HTTP_ADDR` sets `http.addr`.\n\n\
         - The value is YAML. A value that is not valid YAML, like some passwords, is used as plain text; `[*]` is a list.\n\
         - An index selects a list element: `REGISTRY_CLUSTER_PEERS_0`.\n\
         - Variables are applied in lexical order. Missing sections are created.\n\
         - `REGISTRY_STORAGE=s3` replaces the storage driver of the file, so that `REGISTRY_STORAGE_S3_BUCKET` can follow.\n\
         - Header names keep their spelling: `REGISTRY_HTTP_HEADERS_Access-Control-Allow-Origin`.\n\
         - A variable that matches no setting is ignored with a notice.\n\
         - Kubernetes sets variables for each Service whose name starts with `registry`, like `REGISTRY_PORT=tcp://…`, \
         `REGISTRY_SERVICE_HOST`, `REGISTRY_PORT_5000_TCP_ADDR` and `REGISTRY_AUTH_PORT`. They are ignored, with one notice \
         for all.\n\n\
         ## Checking a configuration\n\n\
         `flotilla config check [CONFIG]` prints the effective configuration as YAML. Each value is followed by its source: \
         `default`, `file` or the name of the variable. Secrets are masked. The line `# access:` says who may do what; each \
         start logs it, at every level. Then follow the notices, the warnings and errors of all certificates, keys and password files, \
         rules for users who do not exist, and keys with the same port. Exit codes: 0 if `flotilla serve` can start with this \
         configuration, 1 if a file or a port prevents it, and 2 if the configuration has mistakes. Then only these are \
         printed, all at once.\n\n\
         ## Common mistakes\n\n\
         | written | effect |\n|---|---|\n\
         | `access.rules` without a rule | everything is denied, with a warning |\n\
         | a misspelt or wrongly indented `access` or `rules` | the node does not start; a warning if other rules are in force |\n\
         | a misspelt or wrongly indented `ldap`, `oidc` or `workloads` | the node does not start; a warning if it has other users |\n\
         | a misspelt or wrongly indented `auth`, `http.tls` or `clientcas` | a warning; registry:2 starts with such a file, too |\n\
         | any other misspelt or wrongly indented section, like `bakup` | a warning, unless the file also has the right one |\n\
         | an empty `access`, `auth`, `http.tls` or `clientcas` | a warning |\n\n\
         A warning about a misspelt key is also a problem in `flotillactl status`.\n\n\
         ## Files\n\n\
         Text files may be in UTF-8, UTF-16 or Latin-1 (Windows-1252), with or without a byte order mark, and with any line \
         breaks. A file beyond its limit is refused. If a changed file cannot be used, its earlier content stays in force, and \
         `flotillactl status` reports that as a problem.\n\n\
         | file | limit |\n|---|---|\n\
         | configuration | 4 MiB; 64 levels; 16 MiB with all aliases written out, where each value counts 64 bytes more |\n\
         | `auth.htpasswd.path` | 64 MiB |\n\
         | certificates, keys, `auth.token.jwks`, `proxy.passwordfile` | 4 MiB |\n\n\
         ## Changes without a restart\n\n\
         A node reloads the sections `proxy`, `replication`, `notifications` and `events`, and their password files, about 2 s after \
         you save them. Change the files of all nodes: the leader's count for replication and for events about changes. Running \
         pulls go on, a running copy begins again, and no queued event is lost. The counters of the cache start at 0.\n\n\
         | change | effect |\n|---|---|\n\
         | a mistake, a missing or empty file, or a new key that is unknown or repeated | the earlier settings stay, and `status` has a problem |\n\
         | another key | waits for the next start; the log names it |\n\
         | these sections together with `auth`, `access` or `clientcas` | all waits for the next start, so that no new upstream is served by old rules |\n\
         | `events.size` | existing queues of pulls keep their size until the next start |\n\n\
         Variables still override the file. In a container, mount the folder of the file: a mount of the file alone misses its \
         replacement.\n\n\
         ## Data directory\n\n\
         With the section `cluster`, the metadata is stored in `cluster.datadir`. Without it the node runs alone, and stores \
         the metadata in `flotilla` under the storage directory, or in `/var/lib/registry/flotilla` with a bucket.\n",
        files = DEFAULT_FILES.map(|file| format!("`{file}`")).join(", "),
    );
    // Writing to a string cannot fail.
    page.push_str("\n## Supported keys\n");
    let supported = || key::all().filter(|key| matches!(key.rule, Rule::Honoured));
    for section in BTreeSet::from_iter(supported().map(|key| key::first(key.path))) {
        let _ = write!(page, "\n### {section}\n\n| key | default | effect |\n|---|---|---|\n");
        for key in supported().filter(|key| key::first(key.path) == section) {
            let default = if key.default.is_empty() { String::new() } else { format!("`{}`", key.default) };
            let _ = writeln!(page, "| `{}` | {default} | {}. |", key.path, key.text.trim_start());
        }
    }
    let mut section = |title: &str, about: &str, wanted: fn(&Rule) -> bool| {
        let _ = write!(page, "\n## {title}\n\n{about}\n\n| key | reason |\n|---|---|\n");
        for key in key::all().filter(|key| wanted(&key.rule)) {
            let fix = if key.fix.is_empty() { String::new() } else { format!(" Instead: {}.", key.fix) };
            let _ = writeln!(page, "| `{}` | {}.{fix} |", key.path, key.text);
        }
    };
    section(
        "Unsupported keys",
        "The node does not start if one of these keys would take effect. Empty or disabled keys only cause a notice.",
        |rule| matches!(rule, Rule::Refused(_)),
    );
    section(
        "Ignored keys",
        &format!(
            "These keys have no effect, and cause one notice each. The same applies to unknown keys, except in the sections that \
             registry:2 does not have ({ours}): there, an unknown key is a mistake, or in `{LENIENT}` a warning."
        ),
        |rule| matches!(rule, Rule::Ignored),
    );
    page.push_str("\n## Alternative spellings\n\n| written | read as |\n|---|---|\n");
    for (from, to) in MAPPED {
        let _ = writeln!(page, "| {from} | {to}. |");
    }
    page
}
