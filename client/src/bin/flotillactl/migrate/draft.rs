//! Writes the files for a Harbor. Its texts appear only as values that the YAML library has quoted, and never in comments.

use super::{
    ADMINS_GROUP, Harbor,
    folder::{self, Folder, Projects, Robot},
    secrets::Secrets,
};
use crate::{
    Node,
    output::{self, count},
};
use anyhow::Context as _;
use flotilla_client::{
    harbor::{
        settings::{Project, Settings},
        translate::{self, AccessRule, Naming, People, Report, Role, Webhook},
    },
    text::visible,
};
use flotilla_proto::{admin::access::GetPolicy, browse::Time};
use serde::Serialize;
use serde_json::json;
use serde_yaml_ng::Value;
use std::collections::{BTreeMap, BTreeSet};

const DOCUMENT_HEAD: &str = "From Harbor. In a retention rule, `lastimages: 1000000000` keeps all its images.";
const NEVER_MOVED: &str = "Never moved: Harbor's built-in admin, passwords and CLI secrets, untagged images, scan results, \
    labels, logs, replication and preheat rules, disabled rules, and the charts of ChartMuseum.";

pub(super) async fn write(
    node: &Node,
    harbor: &Harbor,
    naming: &Naming,
    secrets: &Secrets,
    folder: &Folder,
) -> anyhow::Result<()> {
    let settings = &harbor.settings;
    let people = People { harbor: settings, naming };
    let mut report = Report::default();
    let mut files = BTreeMap::new();

    let mut projects = Projects { harbor: harbor.url.clone(), projects: BTreeMap::new() };
    for project in &settings.projects {
        let namespace = translate::project(settings, project, &people, output::now(), &mut report);
        files.insert(folder::document(&project.name), yaml(DOCUMENT_HEAD, &namespace.document)?);
        projects.projects.insert(project.name.clone(), namespace.extras);
    }
    note_logins(settings, &mut report);

    let mut policy = present_policy(node, &mut report).await?;
    extend_policy(&mut policy, settings, &projects, people.admins(&mut report))?;
    note_rules_in_force(&policy, &mut report);
    let mut robots = robots(settings, secrets, &mut report);
    let all_robots = robots.len() as u64;
    if folder.has_files() {
        follow_deletions(folder, &projects, &mut robots, &mut report)
            .context("cannot compare with the earlier files; correct or remove them")?;
    }
    let configuration = configuration(harbor, &mut report);
    for (name, content) in [
        (folder::POLICY, serde_yaml_ng::to_string(&policy)?),
        (
            folder::PROJECTS,
            yaml("Only the projects in this list are applied. The URLs of webhooks are secrets.", &projects)?,
        ),
        (
            folder::ROBOTS,
            yaml("A robot without `secret` is skipped, and one with an empty `allow` is deleted.", &robots)?,
        ),
        (
            folder::CONFIG,
            yaml("Add this to the configuration of all nodes, and create the password files.", &configuration)?,
        ),
        (folder::REPORT, report_text(&report)),
    ] {
        files.insert(name.to_owned(), content);
    }
    let earlier = folder.replace(&files).with_context(|| format!("cannot write {}", folder.path("").display()))?;

    let project_count = settings.projects.len() as u64;
    let robot_count = robots.iter().filter(|robot| robot.secret.is_some()).count() as u64;
    node.show(&json!({"projects": project_count, "robots": robot_count, "report": report}), |_| {
        report.0.keys().filter(|remark| is_urgent(remark)).try_for_each(|remark| output::line(remark))?;
        if let Some(earlier) = earlier {
            output::line(&format!("the earlier files, with any edits of yours, are now in {}", earlier.display()))?;
        }
        output::line(&format!(
            "translated {} and {robot_count} of {}",
            count(project_count, "project"),
            count(all_robots, "robot")
        ))?;
        output::line(&format!(
            "{} not exact: read {}",
            count(report.0.len() as u64, "point"),
            folder.path(folder::REPORT).display()
        ))
    })
}

fn yaml(comment: &str, value: &impl Serialize) -> anyhow::Result<String> {
    Ok(format!("# {comment}\n{}", serde_yaml_ng::to_string(value)?))
}

fn is_urgent(remark: &str) -> bool {
    remark.starts_with("Attention")
}

fn report_text(report: &Report) -> String {
    let mut remarks = Vec::from_iter(&report.0);
    remarks.sort_by_key(|(remark, _)| !is_urgent(remark));

    let mut text = format!("{NEVER_MOVED}\n");
    for (remark, subjects) in remarks {
        text += &format!("\n{}:\n", visible(remark));
        text.extend(subjects.iter().map(|subject| format!("  {}\n", visible(subject))));
    }
    text
}

fn note_logins(settings: &Settings, report: &mut Report) {
    report.note(folder::POLICY, "Harbor's administrators own every namespace, also those that are not from Harbor");
    if settings.auth_mode == "ldap_auth" {
        report.note(
            folder::POLICY,
            "Attention: all groups below auth.ldap.groupbase whose DNs begin alike get the same rights, and a primary group like Domain Users gets none",
        );
    }
    if settings.auth_mode == "db_auth" {
        for user in &settings.users {
            report.note(&user.username, "Users need a new password here, under the same name");
        }
    } else if settings.configuration.is_none() {
        report.note(
            folder::POLICY,
            format!("Harbor tells a robot no group of administrators; add it to the group {ADMINS_GROUP}"),
        );
    }
}

fn note_rules_in_force(policy: &Value, report: &mut Report) {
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
    projects: &Projects,
    robots: &mut Vec<Robot>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let earlier: Projects = folder.yaml(folder::PROJECTS)?;
    if earlier.harbor != projects.harbor {
        return Ok(());
    }
    for name in earlier.projects.keys().filter(|name| !projects.projects.contains_key(*name)) {
        report
            .note(name, "Attention: projects that Harbor no longer has stay here until `flotillactl namespace delete`");
    }

    let existing: BTreeSet<String> = robots.iter().map(|robot| robot.name.clone()).collect();
    let deleted =
        folder.yaml::<Vec<Robot>>(folder::ROBOTS)?.into_iter().filter(|robot| !existing.contains(&robot.name));
    robots.extend(deleted.map(|robot| Robot { allow: Vec::new(), secret: None, ..robot }));
    Ok(())
}

/// Its line `version` makes the file fail if the policy changes meanwhile.
async fn present_policy(node: &Node, report: &mut Report) -> anyhow::Result<Value> {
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
    serde_yaml_ng::from_str(text).context("cannot read the present policy")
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

fn robots(settings: &Settings, secrets: &Secrets, report: &mut Report) -> Vec<Robot> {
    let mut robots = Vec::new();
    for robot in settings.robots() {
        let is_active = translate::robot_is_active(robot, output::now());
        let allow = if is_active { translate::robot_allow_list(settings, robot, report) } else { Vec::new() };
        let secret = if allow.is_empty() {
            Err("Robots that are disabled, have expired or cannot pull are left out")
        } else {
            secrets.of(robot)
        };

        robots.push(Robot {
            name: robot.name.clone(),
            description: robot.description.clone(),
            allow,
            expires: translate::robot_expiry(robot).map(Time),
            secret: secret.inspect_err(|remark| report.note(&robot.name, *remark)).ok(),
        });
    }
    robots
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
