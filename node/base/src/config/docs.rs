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
         This page is the reference for a node's configuration file. It explains how the file is loaded, and \
         lists [every supported key](#supported-keys) with its default value.\n\n\
         `flotilla serve CONFIG` reads a single YAML file. The format is that of registry:2's `config.yml`, with \
         these additional sections: {ours}.\n\n\
         The `REGISTRY_CONFIGURATION_PATH` environment variable takes precedence over the `CONFIG` argument. If \
         neither is given, the node uses the first of these files that exists: {files}. If there is no \
         configuration file, it uses only environment variables and defaults.\n\n\
         This page is generated from `node/base/src/config`. To regenerate it, run `FLOTILLA_WRITE_DOCS=1 cargo test \
         -p flotilla-base manual`.\n\n\
         ## Durations and sizes\n\n\
         Durations and sizes use the same syntax in the configuration file, the policy, command-line flags and \
         the web UI.\n\n\
         | Type | Examples | Units |\n\
         |---|---|---|\n\
         | Duration | `30s`, `1h30m`, `1.5h`, `7d`, `1w`, `30 days` | `ns`, `us`, `ms`, `s`, `m` (minutes), `h`, \
         `d` (24 hours) and `w`. You can also spell out the units from `seconds` to `weeks`. Months and years \
         are not supported. |\n\
         | Size | `50MB`, `50G`, `1.5 TB`, `500GiB`, `500Gi` | `B` for bytes; `k`, `M`, `G` and `T` for powers \
         of 1,000; `Ki`, `Mi`, `Gi` and `Ti` for powers of 1,024. A trailing `B` is optional. |\n\n\
         Units are case-insensitive, but ambiguous spellings are rejected: `M` in a duration, and `m` or a bit \
         unit such as `Mb` in a size. Write each value the same way on all nodes, or `flotillactl status` \
         reports that their configurations differ. The policy, the web UI and `flotillactl` accept only whole \
         seconds.\n\n\
         Lifetimes such as `events.keep` and `proxy.ttl` are measured by the cluster clock, which normally ticks \
         every 5 seconds. A value shorter than two ticks causes a warning.\n\n\
         ## Variables\n\n\
         You can override a key with an environment variable. To form its name, write the key's path in \
         uppercase, replace the dots with underscores, and add the prefix `REGISTRY_`. For example, \
         `REGISTRY_HTTP_ADDR` sets `http.addr`.\n\n\
         - Values are parsed as YAML. A value that is not valid YAML, as with some passwords, is used as a plain \
         string. `[*]` is read as a list.\n\
         - To set one element of a list, append its index, as in `REGISTRY_CLUSTER_PEERS_0`.\n\
         - Variables are applied in lexical order, and missing sections are created as needed.\n\
         - `REGISTRY_STORAGE=s3` replaces the storage driver set in the file. You can then configure the new \
         driver with variables such as `REGISTRY_STORAGE_S3_BUCKET`.\n\
         - HTTP header names keep their case and hyphens, as in \
         `REGISTRY_HTTP_HEADERS_Access-Control-Allow-Origin`.\n\
         - A variable that does not match any key is ignored, and the node logs a notice.\n\
         - For each Service whose name starts with `registry`, Kubernetes injects variables such as \
         `REGISTRY_PORT=tcp://…`, `REGISTRY_SERVICE_HOST`, `REGISTRY_PORT_5000_TCP_ADDR` and \
         `REGISTRY_AUTH_PORT`. The node ignores them and logs a single notice.\n\n\
         ## Checking a configuration\n\n\
         Run `flotilla config check [CONFIG]` to validate a configuration without starting the node. It prints:\n\n\
         - The effective configuration as YAML, with secrets masked. Each value is followed by its source: \
         `default`, `file` or the name of an environment variable.\n\
         - A line starting with `# access:` that summarizes who has which permissions. The node also logs this \
         summary at startup, regardless of the log level.\n\
         - Notices, warnings and errors, including problems with certificates, private keys and password files, \
         access rules for users that do not exist, and listen addresses that use the same port.\n\n\
         | Exit code | Meaning |\n\
         |---|---|\n\
         | 0 | `flotilla serve` can start with this configuration. |\n\
         | 1 | A problem with a file or a port would prevent the node from starting. |\n\
         | 2 | The configuration is invalid. The command prints all configuration errors and nothing else. |\n\n\
         ## Common mistakes\n\n\
         | Mistake | Result |\n\
         |---|---|\n\
         | `access.rules` contains no rules | The node logs a warning and denies all access. |\n\
         | `access` or `rules` is misspelled or incorrectly indented | The node does not start. If other access \
         rules are in effect, it starts with a warning. |\n\
         | `ldap`, `oidc` or `workloads` is misspelled or incorrectly indented | The node does not start. If \
         another source of users is configured, it starts with a warning. |\n\
         | `auth`, `http.tls` or `clientcas` is misspelled or incorrectly indented | The node does not start. |\n\
         | Any other section is misspelled or incorrectly indented, such as `bakup` | The node logs a warning, \
         unless the file also contains the correct section. |\n\
         | `access`, `auth`, `http.tls` or `clientcas` is empty | The node logs a warning. |\n\n\
         `flotillactl status` also reports each warning about a misspelled key as a problem.\n\n\
         ## Files\n\n\
         The configuration file and the text files that it refers to can be encoded in UTF-8, in UTF-16 with a \
         byte order mark, or in Latin-1 (Windows-1252), with any style of line ending. Each file must use one encoding. A file that \
         exceeds its size limit is rejected. If a file changes and the new version cannot be loaded, the node \
         continues to use the previous version, and `flotillactl status` reports a problem.\n\n\
         | File | Limit |\n\
         |---|---|\n\
         | Configuration file | 4 MiB and 64 levels of nesting. After YAML aliases are expanded, the limit is 16 \
         MiB, counting 64 bytes of overhead per value. |\n\
         | `auth.htpasswd.path` | 64 MiB |\n\
         | Certificates, private keys, `auth.token.jwks` and `proxy.passwordfile` | 4 MiB |\n\n\
         ## Changes without a restart\n\n\
         A node reloads the `proxy`, `replication`, `notifications` and `events` sections, including their \
         password files, about 2 seconds after you save a change. Update the file on every node, because \
         replication and events about changes use the settings of whichever node is the leader.\n\n\
         A reload does not interrupt pulls or lose queued events. Replication transfers in progress are \
         restarted, and the pull-through cache's counters are reset to zero.\n\n\
         | Change | Result |\n\
         |---|---|\n\
         | The file is invalid, missing or empty, or has a new unknown or duplicate key | The node keeps its \
         previous settings, and `flotillactl status` reports a problem. |\n\
         | You change a key in any other section | The change takes effect at the next restart. The node logs \
         the name of the key. |\n\
         | You change a reloadable section together with `auth`, `access` or `clientcas` | None of the changes \
         take effect until the next restart, so that a new upstream is never served under the old access rules. \
         |\n\
         | You change `events.size` | Existing queues of pull events keep their size until the next restart. |\n\n\
         Environment variables still override the file after a reload. In a container, mount the directory that \
         contains the file: if you mount only the file, the container does not see the new version when the file \
         is replaced.\n\n\
         ## Data directory\n\n\
         Each node stores its metadata in a local data directory, whose location depends on the configuration.\n\n\
         | Configuration | Data directory |\n\
         |---|---|\n\
         | With a `cluster` section | The value of `cluster.datadir` |\n\
         | Single node without a `cluster` section, using filesystem storage | The `flotilla` subdirectory of \
         `storage.filesystem.rootdirectory` |\n\
         | Single node without a `cluster` section, using an object store | `/var/lib/registry/flotilla` |\n",
        files = DEFAULT_FILES.map(|file| format!("`{file}`")).join(", "),
    );
    // Writing to a string cannot fail.
    page.push_str(
        "\n## Supported keys\n\n\
         Keys are shown as dotted paths: `http.addr` is the key `addr` in the `http` section. If the Default column is \
         empty, the key is either unset by default or has a default that the description explains. A key marked as \
         required is needed only if you use the feature or storage driver that it belongs to.\n",
    );
    let supported = || key::all().filter(|key| matches!(key.rule, Rule::Honoured));
    for section in BTreeSet::from_iter(supported().map(|key| key::first(key.path))) {
        let _ = write!(page, "\n### {section}\n\n| Key | Default | Description |\n|---|---|---|\n");
        for key in supported().filter(|key| key::first(key.path) == section) {
            let default = if key.default.is_empty() { String::new() } else { format!("`{}`", key.default) };
            let _ = writeln!(page, "| `{}` | {default} | {} |", key.path, key.text.trim_start());
        }
    }
    let mut section = |title: &str, about: &str, wanted: fn(&Rule) -> bool| {
        let _ = write!(page, "\n## {title}\n\n{about}\n\n| Key | Explanation |\n|---|---|\n");
        for key in key::all().filter(|key| wanted(&key.rule)) {
            let fix = if key.fix.is_empty() { String::new() } else { format!(" {}.", capitalized(key.fix)) };
            let _ = writeln!(page, "| `{}` | {}.{fix} |", key.path, capitalized(key.text));
        }
    };
    section(
        "Unsupported keys",
        "Flotilla does not support these keys, and a node does not start if one of them would take effect. If the \
         key is empty or disabled, the node only logs a notice. A `*` stands for any name that is not listed on this \
         page.",
        |rule| matches!(rule, Rule::Refused(_)),
    );
    section(
        "Ignored keys",
        &format!(
            "These keys are accepted for compatibility with registry:2 but have no effect. The node logs a notice \
             for each one. Unknown keys are ignored in the same way, except in the sections that Flotilla adds \
             ({ours}). In those sections an unknown key is an error, except in `{LENIENT}`, where it causes a \
             warning."
        ),
        |rule| matches!(rule, Rule::Ignored),
    );
    page.push_str(
        "\n## Alternative spellings\n\n\
         Flotilla also accepts the following forms, so that existing configuration files continue to work.\n\n\
         | Form | Interpretation |\n|---|---|\n",
    );
    for (from, to) in MAPPED {
        let _ = writeln!(page, "| {from} | {to} |");
    }
    page
}

/// `text` with a capital first letter. The reasons and fixes are lowercase because messages also use them.
fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}
