//! The projects, accounts and rules of a Harbor. Fields have Harbor's names. It omits those that are false, zero or empty.

#![expect(missing_docs, reason = "the fields mirror Harbor's API, which documents them")]

use super::{Api, unless_refused};
use crate::Error;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Everything that a migration reads from Harbor, apart from the images.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// `db_auth`, `ldap_auth`, `oidc_auth`, `http_auth` or `uaa_auth`.
    pub auth_mode: String,
    /// `None` if the login may not read it, as no robot may.
    pub configuration: Option<Value>,
    pub users: Vec<User>,
    pub groups: Vec<Group>,
    pub system_robots: Vec<Robot>,
    pub allowlist: Allowlist,
    pub quotas: Vec<Value>,
    pub registries: Vec<Upstream>,
    pub projects: Vec<Project>,
    /// The projects that are left out of `projects`, each with the reason why it could not be read.
    pub unreadable_projects: BTreeMap<String, String>,
    /// `None` if the login may not read them.
    pub replication_rules: Option<Vec<Named>>,
    pub labels: Option<Vec<Named>>,
    /// The schedule and the parameters of garbage collection; null if there are none, or if the login may not read them.
    pub garbage_collection: Value,
}

/// Something that is not moved, and is only named in the report.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Named {
    pub name: String,
}

/// Harbor's unit of access control and quota. It becomes a namespace here.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Project {
    pub project_id: u64,
    pub name: String,
    /// The upstream of a proxy project; otherwise 0.
    pub registry_id: u64,
    pub metadata: BTreeMap<String, String>,
    pub cve_allowlist: Allowlist,
    /// Empty until [`Api::details`] has read it.
    pub details: Details,
}

/// The parts of a project that the project list omits. Each needs its own request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Details {
    pub members: Vec<Member>,
    pub robots: Vec<Robot>,
    pub retention: Retention,
    /// Set if the project names a retention policy that could not be read.
    pub retention_error: Option<String>,
    pub immutable: Vec<Rule>,
    pub webhooks: Vec<Webhook>,
    pub repositories: Vec<Repository>,
    /// `None` if the login may not read them.
    pub labels: Option<Vec<Named>>,
    pub preheat_rules: Option<Vec<Named>>,
}

/// A person's account, from Harbor's own database or from its identity provider.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct User {
    pub user_id: u64,
    pub username: String,
    pub email: String,
    pub sysadmin_flag: bool,
}

/// An LDAP group that Harbor knows. Project members refer to it by `id`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Group {
    pub id: u64,
    pub ldap_group_dn: String,
}

/// A user or group with its role in one project.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Member {
    pub entity_id: u64,
    pub entity_name: String,
    /// `u` for a user, `g` for a group.
    pub entity_type: String,
    pub role_id: u64,
}

/// An account for automation, with its own permissions instead of a role.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Robot {
    pub id: u64,
    /// With Harbor's prefix, as it logs in.
    pub name: String,
    pub description: String,
    /// `system` or `project`.
    pub level: String,
    pub disable: bool,
    /// Unix seconds; -1 for never.
    pub expires_at: i64,
    pub permissions: Vec<Permission>,
}

/// What a robot may do in a project or, if `kind` is `system`, in Harbor as a whole.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Permission {
    pub kind: String,
    /// A project, or `*` for all.
    pub namespace: String,
    pub access: Vec<Access>,
}

/// An action on a type of resource. It is allowed if `effect` is empty or `allow`, and denied otherwise.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Access {
    pub resource: String,
    pub action: String,
    pub effect: String,
}

/// The CVEs that do not block a pull, for one project or for the whole Harbor.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Allowlist {
    /// Unix seconds.
    pub expires_at: Option<i64>,
    pub items: Vec<Value>,
}

/// A remote registry, which a proxy project names in its `registry_id`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Upstream {
    pub id: u64,
    pub url: String,
    pub insecure: bool,
    pub credential: Value,
}

/// The tag retention policy of a project. Its rules select what is kept.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Retention {
    pub algorithm: String,
    pub trigger: Value,
    pub rules: Vec<Rule>,
}

/// A rule for retention or for immutable tags.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Rule {
    pub disabled: bool,
    pub template: String,
    pub params: Value,
    pub tag_selectors: Vec<Selector>,
    pub scope_selectors: ScopeSelectors,
}

/// The repositories to which a [`Rule`] applies.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ScopeSelectors {
    pub repository: Vec<Selector>,
}

/// A pattern for tags or repositories. `decoration` says whether matches are included or excluded.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Selector {
    pub kind: String,
    pub decoration: String,
    pub pattern: String,
    /// JSON in a string, like `{"untagged":true}`.
    pub extras: String,
}

/// A webhook policy of a project. Each of its targets becomes a separate webhook here.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Webhook {
    pub id: u64,
    pub name: String,
    pub enabled: bool,
    pub event_types: Vec<String>,
    pub targets: Vec<WebhookTarget>,
}

/// The receiver of a webhook's events: an HTTP endpoint, or a chat if `kind` is `slack`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct WebhookTarget {
    #[serde(rename = "type")]
    pub kind: String,
    pub address: String,
    pub auth_header: String,
    pub skip_cert_verify: bool,
    /// `Default`, `CloudEvents`, or empty for the default.
    pub payload_format: String,
}

/// An entry in the repository list of a project. It may have no tags.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Repository {
    /// With its project.
    pub name: String,
    pub description: String,
}

impl Settings {
    /// The system robots, then those of each project whose details have been read.
    pub fn robots(&self) -> impl Iterator<Item = &Robot> {
        self.system_robots.iter().chain(self.projects.iter().flat_map(|project| &project.details.robots))
    }

    /// A project that has a quota, but is not in the list of projects. That list never fails: with too few permissions, it is
    /// just shorter.
    pub fn hidden_project(&self) -> Option<&str> {
        let mut with_quota = self.quotas.iter().filter_map(|quota| quota["ref"]["name"].as_str());
        with_quota.find(|name| self.projects.iter().all(|project| project.name != *name))
    }

    /// True if Harbor checks passwords against its own database.
    pub fn has_local_users(&self) -> bool {
        self.auth_mode == "db_auth"
    }

    /// True if users log in through LDAP.
    pub fn has_directory(&self) -> bool {
        self.auth_mode == "ldap_auth"
    }
}

impl Project {
    /// A switch of its metadata; `None` if it was never set.
    pub fn switch(&self, key: &str) -> Option<bool> {
        self.metadata.get(key).map(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    }

    /// True if anyone may pull from it without logging in.
    pub fn is_public(&self) -> bool {
        self.switch("public") == Some(true)
    }

    /// True if Harbor serves only its signed images.
    pub fn requires_signatures(&self) -> bool {
        ["enable_content_trust_cosign", "enable_content_trust"].iter().any(|key| self.switch(key) == Some(true))
    }

    /// True if it is a pull-through cache of an [`Upstream`].
    pub fn is_proxy(&self) -> bool {
        self.registry_id > 0
    }

    /// The pattern for all its repositories.
    pub fn everything(&self) -> String {
        format!("{}/**", self.name)
    }
}

impl Api {
    /// Reads all but the details of the projects. Harbor refuses the list of users for a wrong password, and for an ordinary user.
    pub async fn settings(&self) -> Result<Settings, Error> {
        let system: Value = self.get("/systeminfo").await?;
        let auth_mode = system["auth_mode"].as_str().unwrap_or_default().to_owned();
        // Only the groups of a directory have more than the names that the members show.
        let groups = if auth_mode == "ldap_auth" { self.list_ignoring_total("/usergroups").await? } else { Vec::new() };

        Ok(Settings {
            auth_mode,
            groups,
            configuration: unless_refused(self.get("/configurations").await)?,
            users: self.list("/users?sort=user_id").await?,
            system_robots: self.list("/robots?sort=id").await?,
            allowlist: self.get("/system/CVEAllowlist").await?,
            quotas: self.list("/quotas?reference=project").await?,
            registries: self.list("/registries?sort=id").await?,
            projects: self.projects().await?,
            unreadable_projects: BTreeMap::new(),
            // The move can do without these.
            replication_rules: self.list("/replication/policies?sort=id").await.ok(),
            labels: self.list("/labels?scope=g&sort=id").await.ok(),
            garbage_collection: unless_refused(self.get("/system/gc/schedule").await)?.unwrap_or_default(),
        })
    }

    /// The projects that the login may see, without their details.
    pub async fn projects(&self) -> Result<Vec<Project>, Error> {
        self.list("/projects?sort=project_id").await
    }

    /// The repositories of a project, also those without tags.
    pub async fn repositories(&self, project: &str) -> Result<Vec<Repository>, Error> {
        self.list(&format!("/projects/{project}/repositories?sort=repository_id")).await
    }

    /// Reads the members, robots, rules and repositories of a project. An unreadable retention policy does not fail the call: see
    /// [`Details::retention_error`].
    pub async fn details(&self, project: &Project) -> Result<Details, Error> {
        let Project { project_id: id, name, .. } = project;
        // Up to version 2.13, the id outlasts a deleted policy, for which Harbor then answers with status 500.
        let retention = match project.metadata.get("retention_id").and_then(|id| id.parse::<u64>().ok()) {
            Some(retention_id @ 1..) if !project.is_proxy() => self.get(&format!("/retentions/{retention_id}")).await,
            Some(_) | None => Ok(Retention::default()),
        };

        Ok(Details {
            retention_error: retention.as_ref().err().map(ToString::to_string),
            retention: retention.unwrap_or_default(),
            members: self.list_ignoring_total(&format!("/projects/{id}/members")).await?,
            robots: self.list(&format!("/robots?q=Level%3Dproject%2CProjectID%3D{id}&sort=id")).await?,
            immutable: self.list(&format!("/projects/{id}/immutabletagrules?sort=id")).await?,
            webhooks: self.list(&format!("/projects/{id}/webhook/policies?sort=id")).await?,
            repositories: self.repositories(name).await?,
            labels: self.list(&format!("/labels?scope=p&project_id={id}&sort=id")).await.ok(),
            preheat_rules: self.list(&format!("/projects/{name}/preheat/policies?sort=id")).await.ok(),
        })
    }
}
