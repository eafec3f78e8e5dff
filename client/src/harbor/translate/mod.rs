//! Harbor's settings in the terms of this registry. Nothing here does I/O.
//!
//! Where the two differ, the translation gives fewer rights and keeps more images, and says so in its [`Report`].

mod losses;
mod patterns;
mod people;
mod retention;
mod robots;
mod trust;
mod webhooks;

pub use losses::note_losses;
pub use people::{Naming, People, Role, UserField};
pub use robots::{robot_allow_list, robot_expiry, robot_is_active, robot_rights};
pub use webhooks::Webhook;

use super::settings::{Project, Settings};
use flotilla_proto::admin::{ownership::OWNERS_MAX, repositories::DESCRIPTION_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Everything that was not translated exactly: each remark, with the projects or accounts that it is about.
#[derive(Debug, Default, Serialize)]
pub struct Report(pub BTreeMap<String, BTreeSet<String>>);

impl Report {
    /// Begins each remark about a feature that is in use at Harbor, and that the move ends.
    pub const LOSS: &str = "Will stop working: ";
    /// Begins each remark that needs a decision.
    pub const WARNING: &str = "Attention: ";

    /// Records a feature that the migration ends, with the prefix [`Self::LOSS`].
    pub fn loss(&mut self, about: &str, remark: &str) {
        self.note(about, format!("{}{remark}", Self::LOSS));
    }

    /// Records a remark that needs the operator's decision, with the prefix [`Self::WARNING`].
    pub fn warn(&mut self, about: &str, remark: &str) {
        self.note(about, format!("{}{remark}", Self::WARNING));
    }

    /// Records a remark about a project or account. Identical remarks are merged into one entry.
    pub fn note(&mut self, about: &str, remark: impl Into<String>) {
        self.0.entry(remark.into()).or_default().insert(about.to_owned());
    }
}

/// The translation of one project.
pub struct Namespace {
    /// The access, immutability, retention and trust rules.
    pub document: Document,
    /// The settings that are applied separately, such as owners, quota and webhooks.
    pub extras: Extras,
}

/// The input of `flotillactl namespace apply`.
#[derive(Debug, Default, Serialize)]
pub struct Document {
    rules: Vec<AccessRule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    immutable: Vec<retention::TagSet>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    retention: Vec<retention::RetentionRule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    trust: Vec<trust::Rule>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exceptions: Vec<trust::Exception>,
}

/// A rule of a [`Document`]. It grants the permissions of one Harbor role.
#[derive(Debug, Serialize)]
pub struct AccessRule {
    /// Patterns, like `pay/**`.
    pub repositories: Vec<String>,
    /// User names, `@groups`, or `$all` for a public project.
    pub users: Vec<String>,
    /// The permissions, from [`Role::rights`].
    pub rights: &'static [&'static str],
}

/// The settings of a namespace that its document cannot have.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Extras {
    /// The project admins, up to [`OWNERS_MAX`]. The others get `own` through an access rule.
    pub owners: Vec<String>,
    /// The storage limit with its unit, like `10GiB`; `None` for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<String>,
    /// The unused bytes of that quota at Harbor. The quota here is raised to leave as many.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free: Option<u64>,
    /// Rules that match more tags than Harbor's. They wait for the end of the copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub immutable: Vec<retention::TagSet>,
    /// One for each target of an enabled Harbor webhook, if it can be translated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub webhooks: Vec<Webhook>,
    /// By repository.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub descriptions: BTreeMap<String, String>,
}

/// `now` is in Unix milliseconds.
pub fn project(harbor: &Settings, project: &Project, people: &People<'_>, now: u64, report: &mut Report) -> Namespace {
    let mut members = people.members_by_role(project, report);
    // Owners beyond the limit of `namespace transfer` get their right from the document.
    let admins = members.entry(Role::ProjectAdmin).or_default();
    let owners: Vec<String> = admins.drain(..admins.len().min(OWNERS_MAX)).collect();
    if owners.is_empty() {
        report.note(&project.name, "No project admin was moved, so only admins can change these namespaces");
    }

    let rule = |users: Vec<String>, role: Role| AccessRule {
        repositories: vec![project.everything()],
        users,
        rights: role.rights(),
    };
    let mut rules: Vec<AccessRule> =
        members.into_iter().filter(|(_, users)| !users.is_empty()).map(|(role, users)| rule(users, role)).collect();
    if project.is_public() {
        rules.push(rule(vec!["$all".to_owned()], Role::Guest));
    }

    let trust = trust::rules(project, report);
    let exceptions = if trust.is_empty() { Vec::new() } else { trust::exceptions(harbor, project, now, report) };
    let mut document = Document { rules, trust, exceptions, ..Document::default() };
    let mut extras = Extras { owners, webhooks: webhooks::translate(project, report), ..Extras::default() };

    if project.is_proxy() {
        report.note(&project.name, "The cache starts empty, and proxy.ttl and proxy.size replace the retention and the quota of a proxy project");
    } else {
        let immutable = retention::immutable(project, report);
        document.retention = retention::retention(harbor, project, &immutable, report);
        document.immutable = immutable.exact;
        extras.immutable = immutable.widened;
        (extras.quota, extras.free) = quota(harbor, project, report).unzip();
        extras.descriptions = descriptions(project, report);
    }
    Namespace { document, extras }
}

/// The limit, and the bytes of it that are free.
fn quota(harbor: &Settings, project: &Project, report: &mut Report) -> Option<(String, u64)> {
    const GIB: u64 = 1 << 30;

    let quota = harbor.quotas.iter().find(|quota| quota["ref"]["id"] == project.project_id)?;
    // Harbor writes -1 for no limit.
    let bytes = quota["hard"]["storage"].as_u64()?.max(1);
    let used = quota["used"]["storage"].as_u64().unwrap_or(0);
    report.note(
        &project.name,
        "A quota here counts a layer in each repository that has it, so --finish raises it to keep Harbor's free space",
    );

    let limit = if bytes.is_multiple_of(GIB) { format!("{}GiB", bytes / GIB) } else { format!("{bytes}B") };
    Some((limit, bytes.saturating_sub(used)))
}

fn descriptions(project: &Project, report: &mut Report) -> BTreeMap<String, String> {
    let mut descriptions = BTreeMap::new();
    for repository in &project.details.repositories {
        if repository.description.len() > DESCRIPTION_BYTES_MAX {
            report.note(&repository.name, "A description of more than 16 KiB is left out");
        } else if !repository.description.is_empty() {
            descriptions.insert(repository.name.clone(), repository.description.clone());
        }
    }
    descriptions
}
