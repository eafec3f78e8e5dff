//! Writes the files for a Harbor. Its texts appear only as values that the YAML library has quoted, and never in comments.

use super::{
    ADMINS_GROUP, Harbor,
    accounts::Accounts,
    folder::{self, Folder, Projects},
    protections,
    secrets::Secrets,
};
use crate::{
    Node,
    output::{self, count},
};
use anyhow::Context as _;
use flotilla_client::{
    admin,
    harbor::{
        REPLICATION_AGENT,
        settings::{Project, Settings},
        translate::{self, AccessRule, Naming, People, Report, Role, Webhook},
    },
    text::visible,
};
use flotilla_proto::admin::access::GetPolicy;
use serde::Serialize;
use serde_json::json;
use serde_yaml_ng::{Mapping, Value};
use std::collections::{BTreeMap, BTreeSet};

const DOCUMENT_HEAD: &str = "From Harbor. In a retention rule, `lastimages: 1000000000` keeps all images, and `untagged: 36500d` all untagged ones.";
const CONFIG_HEAD: &str = "Merge this into the configuration of all nodes, and create the password files.
# With this `useragent`, Harbor neither counts nor logs the rule's reads as pulls, so its retention is not disturbed.
# With `deletes`, the rule moves its copies to the trash when Harbor deletes them.";
const UNREADABLE: &str = "cannot compare with the earlier run; correct or remove its files";
const UNSIGNED: &str = "unsigned images can be pulled until you add `keys` and `signedby` to the document. Harbor knows no key, \
    because it accepts any signature";
const NEVER_MOVED: &str = "Never moved: Harbor's built-in admin, CLI secrets, scan results, logs, disabled rules, and the charts of \
    ChartMuseum.";

pub(super) async fn write(
    node: &Node,
    harbor: &Harbor,
    naming: &Naming,
    secrets: &Secrets,
    folder: &Folder,
    accepts_nested_groups: bool,
) -> anyhow::Result<()> {
    let settings = &harbor.settings;
    let people = People { harbor: settings, naming };
    let mut report = Report::default();
    let mut files = BTreeMap::new();

    translate::note_losses(settings, &mut report);
    for (name, error) in &settings.unreadable_projects {
        report.warn(
            &format!("{name} ({error})"),
            "projects that cannot be read are left out; correct the cause, and translate again",
        );
    }

    let refuse_nested_groups = settings.has_directory() && !accepts_nested_groups;
    let unreadable = settings.unreadable_projects.keys().cloned().collect();
    let earlier: Option<Projects> =
        folder.has_files().then(|| folder.yaml(folder::PROJECTS)).transpose().context(UNREADABLE)?;
    let signed = earlier.as_ref().map(|earlier| earlier.signed.clone()).unwrap_or_default();
    let mut projects =
        Projects { harbor: harbor.url.clone(), refuse_nested_groups, unreadable, signed, projects: BTreeMap::new() };

    let (registry, mut policy) = present_policy(node, &mut report).await?;
    for project in &settings.projects {
        let name = &project.name;
        let namespace = translate::project(settings, project, &people, output::now(), &mut report);
        let mut document: Mapping = serde_yaml_ng::from_value(serde_yaml_ng::to_value(&namespace.document)?)?;
        let earlier_documents =
            protections::earlier_documents(registry.as_ref(), folder, name).await.context(UNREADABLE)?;
        protections::keep(&mut document, &earlier_documents, name, &mut report);

        projects.signed.extend(project.requires_signatures().then(|| name.clone()));
        if projects.signed.contains(name) && !protections::checks_signatures(&document) {
            report.warn(name, UNSIGNED);
        }
        files.insert(folder::document(name), yaml(DOCUMENT_HEAD, &document)?);
        projects.projects.insert(name.clone(), namespace.extras);
    }
    record_logins(settings, refuse_nested_groups, &mut report);

    extend_policy(&mut policy, settings, &projects, people.admins(&mut report))?;
    record_rules_in_force(&policy, &mut report);
    let mut accounts = Accounts::translate(&people, secrets, &mut report);
    let summary = Summary::of(settings, &accounts);
    if let Some(earlier) = earlier.filter(|earlier| earlier.harbor == harbor.url) {
        follow_deletions(folder, &earlier, settings, &mut accounts, &mut report).context(UNREADABLE)?;
    }

    let mut configuration = configuration(harbor, &mut report);
    if refuse_nested_groups {
        configuration["auth"]["ldap"]["nested"] = false.into();
    }
    for (name, content) in [
        (folder::POLICY, serde_yaml_ng::to_string(&policy)?),
        (
            folder::PROJECTS,
            yaml("Only the projects in this list are applied. The URLs of webhooks are secrets.", &projects)?,
        ),
        (
            folder::ROBOTS,
            yaml("A robot without `secret` is skipped, and one with an empty `allow` is deleted.", &accounts.robots)?,
        ),
        (folder::USERS, yaml("A user without `hash` is skipped, and one with `deleted` is removed.", &accounts.users)?),
        (folder::CONFIG, yaml(CONFIG_HEAD, &configuration)?),
        (folder::REPORT, report_text(&report)),
    ] {
        files.insert(name.to_owned(), content);
    }
    let earlier = folder.replace(&files).with_context(|| format!("cannot write {}", folder.path("").display()))?;

    let answer =
        json!({"projects": summary.projects, "robots": summary.robots, "users": summary.users, "report": report});
    node.show(&answer, |_| {
        for (remark, subjects) in by_urgency(&report).filter(|(remark, _)| urgency(remark) != Urgency::Note) {
            output::line(&format!("{remark}: {}", first_few(subjects)))?;
        }
        if let Some(earlier) = earlier {
            output::line(&format!("the earlier files, with any edits of yours, are now in {}", earlier.display()))?;
        }
        output::line(&summary.sentence())?;
        output::line(&format!(
            "{} not exact: read {}",
            count(report.0.len() as u64, "point"),
            folder.path(folder::REPORT).display()
        ))
    })
}

/// The numbers of what was translated.
struct Summary {
    projects: u64,
    robots: u64,
    all_robots: u64,
    users: u64,
    all_users: u64,
}

impl Summary {
    fn of(settings: &Settings, accounts: &Accounts) -> Self {
        Self {
            projects: settings.projects.len() as u64,
            robots: accounts.robots.iter().filter(|robot| robot.secret.is_some()).count() as u64,
            all_robots: accounts.robots.len() as u64,
            users: accounts.users.iter().filter(|user| user.hash.is_some()).count() as u64,
            all_users: accounts.users.len() as u64,
        }
    }

    fn sentence(&self) -> String {
        let start = format!(
            "translated {} and {} of {}",
            count(self.projects, "project"),
            self.robots,
            count(self.all_robots, "robot")
        );
        match self.all_users {
            0 => start,
            all_users => format!("{start}, and {} of {}", self.users, count(all_users, "user")),
        }
    }
}

fn yaml(comment: &str, value: &impl Serialize) -> anyhow::Result<String> {
    Ok(format!("# {comment}\n{}", serde_yaml_ng::to_string(value)?))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Loss,
    Warning,
    Note,
}

fn urgency(remark: &str) -> Urgency {
    if remark.starts_with(Report::LOSS) {
        Urgency::Loss
    } else if remark.starts_with(Report::WARNING) {
        Urgency::Warning
    } else {
        Urgency::Note
    }
}

/// Each remark with its subjects, the most urgent first.
fn by_urgency(report: &Report) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
    let mut remarks = Vec::from_iter(&report.0);
    remarks.sort_by_key(|(remark, _)| urgency(remark));
    remarks.into_iter()
}

fn first_few(subjects: &BTreeSet<String>) -> String {
    const SHOWN: usize = 3;

    let shown = Vec::from_iter(subjects.iter().take(SHOWN).map(String::as_str)).join(", ");
    match subjects.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn report_text(report: &Report) -> String {
    let mut text = String::new();
    for (remark, subjects) in by_urgency(report) {
        text += &format!("{}:\n", visible(remark));
        text.extend(subjects.iter().map(|subject| format!("  {}\n", visible(subject))));
        text.push('\n');
    }
    text + NEVER_MOVED + "\n"
}

fn record_logins(settings: &Settings, refuse_nested_groups: bool, report: &mut Report) {
    report.note(folder::POLICY, "Harbor's administrators own every namespace, also those that are not from Harbor");
    if settings.has_directory() {
        report.warn(
            folder::POLICY,
            "all groups below auth.ldap.groupbase whose DNs begin alike get the same rights, and a primary group like Domain Users gets none",
        );
    }
    if refuse_nested_groups {
        report.warn(
            folder::CONFIG,
            "Harbor ignores nested LDAP groups, so set `auth.ldap.nested: false` on all nodes before --apply",
        );
    }
    if !settings.has_local_users() && settings.configuration.is_none() {
        report.note(
            folder::POLICY,
            format!("Harbor tells a robot no group of administrators; add it to the group {ADMINS_GROUP}"),
        );
    }
}

fn record_rules_in_force(policy: &Value, report: &mut Report) {
    for key in ["immutable", "retention", "quotas"].into_iter().filter(|key| policy.get(key).is_some()) {
        report.note(key, "Attention: rules of the present policy can refuse or remove copies; keep them off Harbor's projects until the move");
    }
    if let Some(life) = policy["robots"]["maxlife"].as_str() {
        report.note(
            folder::ROBOTS,
            format!("Attention: by robots.maxlife, all secrets end at most {life} after the last --apply"),
        );
    }
}

/// Harbor does not list what it has deleted, but the earlier files do.
fn follow_deletions(
    folder: &Folder,
    earlier: &Projects,
    settings: &Settings,
    accounts: &mut Accounts,
    report: &mut Report,
) -> anyhow::Result<()> {
    let exists = |name: &String| {
        settings.unreadable_projects.contains_key(name) || settings.projects.iter().any(|project| project.name == *name)
    };
    for name in earlier.projects.keys().filter(|name| !exists(name)) {
        report.warn(name, "projects that Harbor no longer has stay here until `flotillactl namespace delete`");
    }
    accounts.follow_deletions(folder, settings)
}

/// The policy, whose line `version` makes the file fail if it changes meanwhile. Also returns the registry if it has a policy, as it
/// has after an earlier run.
async fn present_policy(node: &Node, report: &mut Report) -> anyhow::Result<(Option<admin::Node>, Value)> {
    const EMPTY: &str = "version: 0\nrules: []";

    let answer = async { anyhow::Ok(node.open()?.ask(GetPolicy {}).await?) }.await;
    let text = match &answer {
        Ok(policy) if policy.version > 0 => &policy.text,
        // Without a policy, every user may usually do everything, which Harbor did not allow.
        Ok(_) => EMPTY,
        Err(error) => {
            output::complain(&format!(
                "{} is for a registry without a policy: {}",
                folder::POLICY,
                output::describe(error)
            ));
            EMPTY
        }
    };
    if text.contains('#') {
        report.note(folder::POLICY, "The comments of the present policy are dropped");
    }
    let registry = answer.as_ref().is_ok_and(|policy| policy.version > 0).then(|| node.open()).transpose()?;
    Ok((registry, serde_yaml_ng::from_str(text).context("cannot read the present policy")?))
}

/// Adds the administrators, and allows owners what their projects use. A repetition adds nothing twice.
fn extend_policy(
    policy: &mut Value,
    settings: &Settings,
    projects: &Projects,
    admins: Vec<String>,
) -> anyhow::Result<()> {
    let group = format!("@{ADMINS_GROUP}");
    let rule = AccessRule {
        repositories: vec!["**".to_owned()],
        users: vec![group.clone()],
        rights: Role::ProjectAdmin.rights(),
    };
    policy["groups"][ADMINS_GROUP] = admins.into();
    add_once(&mut policy["admins"], group.into());
    add_once(&mut policy["rules"], serde_yaml_ng::to_value(rule)?);

    if settings.projects.iter().any(Project::is_public) {
        policy["owners"]["public"] = true.into();
    }
    let webhooks = projects.projects.values().flat_map(|extras| &extras.webhooks);
    for origin in BTreeSet::from_iter(webhooks.filter_map(Webhook::origin)) {
        add_once(&mut policy["owners"]["webhooks"], origin.into());
    }
    Ok(())
}

/// A policy can have a single value in place of a list.
fn add_once(list: &mut Value, item: Value) {
    let mut items = match std::mem::take(list) {
        Value::Null => Vec::new(),
        Value::Sequence(items) => items,
        single => vec![single],
    };
    if !items.contains(&item) {
        items.push(item);
    }
    *list = items.into();
}

/// The rule that copies the images, and the upstreams.
fn configuration(harbor: &Harbor, report: &mut Report) -> serde_json::Value {
    let projects = &harbor.settings.projects;
    let repositories = Vec::from_iter(projects.iter().filter(|project| !project.is_proxy()).map(Project::everything));
    let upstreams = Vec::from_iter(
        projects
            .iter()
            .filter(|project| project.is_proxy())
            .filter_map(|project| upstream(&harbor.settings, project, report)),
    );

    let mut configuration = json!({});
    if !repositories.is_empty() {
        configuration["replication"]["rules"] = json!([{
            "name": "harbor",
            "from": harbor.url,
            "username": harbor.username,
            "passwordfile": "/etc/flotilla/harbor-password",
            "repositories": repositories,
            "useragent": REPLICATION_AGENT,
            "untagged": true,
            "deletes": true,
        }]);
    }
    if !upstreams.is_empty() {
        configuration["proxy"]["upstreams"] = upstreams.into();
    }
    configuration
}

fn upstream(settings: &Settings, project: &Project, report: &mut Report) -> Option<serde_json::Value> {
    let name = &project.name;
    let Some(registry) = settings.registries.iter().find(|registry| registry.id == project.registry_id) else {
        report.note(name, "Proxy projects whose registry Harbor does not list get no upstream");
        return None;
    };
    if project.metadata.get("proxy_cache_filter_pattern").is_some_and(|pattern| !pattern.is_empty()) {
        report.note(
            name,
            "Proxy projects with a filter get no upstream; add one, and narrow the rules and robots to the filter",
        );
        return None;
    }
    if registry.insecure {
        report.note(name, "The certificate of an upstream is always verified");
    }

    // For Docker Hub, Harbor has the address of the web page.
    let url = if registry.url.trim_end_matches('/') == "https://hub.docker.com" {
        "https://registry-1.docker.io"
    } else {
        &registry.url
    };
    let mut upstream = json!({"name": name, "remoteurl": url});
    if let Some(username) = registry.credential["access_key"].as_str().filter(|username| !username.is_empty()) {
        upstream["username"] = username.into();
        upstream["passwordfile"] = format!("/etc/flotilla/upstream-{name}-password").into();
        report.note(name, "Harbor does not tell the password of an upstream; put it into the `passwordfile` of config.yml, or use `exec` for ECR");
    }
    Some(upstream)
}
