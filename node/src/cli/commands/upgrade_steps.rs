//! The upgrade steps of `CHANGELOG.md` that apply to one cluster. `flotilla config check --running` prints them while a node
//! still runs another version. Each release replaces the steps in [`upgrade_steps`] with its own.

use crate::auth;
use flotilla_base::config::{Config, Driver, Served};
use flotilla_client::admin::{self, SOCKET};
use flotilla_proto::{
    admin::{
        access::GetPolicy,
        adoption::GetAdoption,
        namespaces::{ListNamespaces, ListWebhooks},
    },
    metadata::MINIMUM_LEVEL,
};

/// The state of the cluster on which the steps depend. The default triggers none of them.
#[derive(Default)]
struct ClusterFacts {
    is_below_minimum_level: bool,
    has_no_policy: bool,
    has_rule_from_open_registry: bool,
    has_harbor_webhook: bool,
    is_adopted: bool,
}

/// Returns the steps as comment lines.
pub(super) async fn describe(config: &Config, running_version: &str) -> String {
    let facts = read_facts(&admin::Node::Socket(config.data_dir.join(SOCKET))).await;
    let mut lines = vec![format!("The cluster runs {running_version}. These changes of this version affect it:")];

    let steps = upgrade_steps(config, facts.as_ref().unwrap_or(&ClusterFacts::default()));
    lines.extend(steps.iter().map(|step| format!("- {step}")));
    if let Err(error) = facts {
        lines.push(format!(
            "warning: its policy, webhooks and feature level were not checked; run this on a node: {error}"
        ));
    }

    lines.push(
        "CHANGELOG.md explains them, and has those that cannot be checked here, as for quotas and scripts.".to_owned(),
    );
    lines.iter().map(|line| format!("# {}\n", flotilla_client::text::visible(line))).collect()
}

/// Sends only requests that the previous release knows.
async fn read_facts(node: &admin::Node) -> Result<ClusterFacts, admin::Error> {
    let status = admin::status(node, false).await?;
    let policy = node.ask(GetPolicy {}).await?;
    let is_adopted = match node.ask(GetAdoption::default()).await {
        Ok(_) => true,
        Err(admin::Error::Refused { status: 400..=499 | 501, .. }) => false,
        Err(error) => return Err(error),
    };

    let mut has_harbor_webhook = false;
    for namespace in node.ask(ListNamespaces {}).await? {
        let webhooks = node.ask(ListWebhooks { namespace }).await?;
        has_harbor_webhook |= webhooks.iter().any(|webhook| webhook.harbor_format.is_some());
    }

    // At version 0, the text only repeats the rules of the configuration.
    let has_no_policy = policy.version == 0;
    Ok(ClusterFacts {
        is_below_minimum_level: status.feature_level < MINIMUM_LEVEL,
        has_no_policy,
        has_rule_from_open_registry: !has_no_policy && auth::has_rule_from_open_registry(&policy.text),
        has_harbor_webhook,
        is_adopted,
    })
}

fn upgrade_steps(config: &Config, cluster: &ClusterFacts) -> Vec<&'static str> {
    let has_auth = config.has_sso() || config.token.is_some() || !config.workloads.is_empty();
    let issues_tokens = has_auth && config.token.is_none();
    let is_plain_http = config.http.tls.is_none() && config.http.host.is_none();
    let has_default_web = [config.web.ui, config.web.api].contains(&Served::UnlessItBypassesProxy);
    let is_in_bucket = !matches!(config.storage.driver, Driver::Filesystem(_));
    let drivers = || config.second_store.iter().map(|second| &second.driver).chain([&config.storage.driver]);
    let accepts_any_github_event = config
        .workloads
        .iter()
        .any(|source| source.issuer.contains("githubusercontent") && !source.claims.contains_key("event_name"));

    let steps = [
        (
            cluster.is_below_minimum_level,
            "The first new node raises the feature level to 7, which cannot be undone. First meet the prerequisites in \
             \"Clusters older than 0.4.0\".",
        ),
        (
            has_auth && cluster.has_rule_from_open_registry,
            "The policy lets `$all` change images in `**`, which will exclude anonymous clients. If you need them, write \
             the patterns [\"*\", \"*/**\"].",
        ),
        (
            config.users_need_rules() && cluster.has_no_policy,
            "Users will need an access rule at feature level 8. Apply a policy; `flotillactl policy get` prints today's access.",
        ),
        (
            config.has_sso(),
            "Robot secrets that were issued to people who have left can only pull, and their webhooks pause. \
             Rotate or confirm first those that `flotillactl status` reports.",
        ),
        (has_auth, "Accounts that may only pull no longer see untagged or deleted images, or the history of tags."),
        (
            !has_auth && has_default_web,
            "Without `auth`, the web UI and the API are not served through a proxy. If you have one, set `ui.enabled` and \
             `api.enabled` to true.",
        ),
        (
            issues_tokens && is_plain_http,
            "The token URL starts with https:// if clients use another port number than the node. If they use plain HTTP, \
             set `http.host`.",
        ),
        (
            accepts_any_github_event,
            "GitHub jobs that `workflow_run` or `pull_request_target` started cannot log in, unless `claims.event_name` lists it.",
        ),
        (
            is_in_bucket && config.storage.redirects() && config.storage.redirect_above.is_none(),
            "Nodes serve ranges and some large layers themselves, so more traffic passes through the load balancer. To \
             keep redirecting them, set `storage.redirect.above` to 256KiB.",
        ),
        (
            drivers().any(|driver| matches!(driver, Driver::Gcs(_))),
            "If an IAM condition allows replacing only `flotilla.json`, also allow `overwrite-test`, or the restore drill fails.",
        ),
        (
            drivers().any(|driver| matches!(driver, Driver::Filesystem(_))),
            "Only the node's user can read the metadata backup in a directory. Run jobs that copy it as that user or as root.",
        ),
        (
            config.replication.iter().any(|rule| rule.access),
            "Access is only replicated with a site at feature level 7 or higher. Upgrade an older site first, and resolve a \
             held replication of access.",
        ),
        (
            config.replication.iter().any(|rule| !rule.overwrite),
            "Replication holds a tag that differs at another kind of registry, instead of overwriting it. Check \
             `flotillactl replication status` after the upgrade.",
        ),
        (
            cluster.has_harbor_webhook,
            "Webhooks in Harbor's formats drop a prefix like `ldap:` or `robot:` from `operator`. Adapt receivers that filter by it.",
        ),
        (
            is_in_bucket && cluster.is_adopted,
            "The nodes write a guard against registry:2's garbage collection, so they need write access to the adopted tree.",
        ),
        (
            config.http.debug_addr.is_some(),
            "`POST /debug/health/down` and `/up` are removed. If a script drains nodes with them, use `health.file`.",
        ),
    ];
    steps.into_iter().filter_map(|(applies, step)| applies.then_some(step)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(yaml: &str, cluster: &ClusterFacts) -> Vec<&'static str> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.yml");
        std::fs::write(&file, yaml).unwrap();
        upgrade_steps(&flotilla_base::config::load(Some(&file), []).unwrap().config, cluster)
    }

    #[test]
    fn only_the_steps_that_apply_are_listed() {
        let directory = "storage: {filesystem: {}}\n";
        let bucket = "storage: {s3: {bucket: b, region: r}}\n";
        let users = format!("{directory}auth: {{local: {{enabled: true}}}}\n");
        let explicit_web = format!("{directory}ui: {{enabled: true}}\napi: {{enabled: true}}\n");
        let with_policy = ClusterFacts::default();
        let without_policy = ClusterFacts { has_no_policy: true, ..ClusterFacts::default() };
        let open_policy = ClusterFacts { has_rule_from_open_registry: true, ..ClusterFacts::default() };

        for (words, affected, unaffected) in [
            ("through a proxy", (directory, &with_policy), (explicit_web.as_str(), &with_policy)),
            ("large layers", (bucket, &with_policy), (directory, &with_policy)),
            ("need an access rule", (users.as_str(), &without_policy), (users.as_str(), &with_policy)),
            ("exclude anonymous", (users.as_str(), &open_policy), (directory, &open_policy)),
        ] {
            let is_listed = |(yaml, cluster)| steps(yaml, cluster).iter().any(|step| step.contains(words));
            assert!(is_listed(affected) && !is_listed(unaffected), "{words}");
        }
        let unaffected =
            "storage: {s3: {bucket: b, region: r}, redirect: {above: 1MiB}}\nui: {enabled: true}\napi: {enabled: true}";
        assert_eq!(steps(unaffected, &with_policy), [""; 0]);
    }
}
