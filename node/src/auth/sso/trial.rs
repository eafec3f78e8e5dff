//! Questions of operators to the sources. `flotillactl access test` tries each source for a user, and reports every step.

use super::{
    Person, Provider, Sso,
    accounts::{self, Asked},
    directory::Directory,
    groups::{Groups, count_named},
    ldap::{Connection, Error, values},
};
use crate::auth::Access;
use anyhow::Context as _;
use flotilla_base::config::GroupSearch;
use flotilla_proto::{
    admin::access::{Step, TestAccess, Trial},
    wire::metadata as wire,
};
use futures_util::future::join_all;
use std::{convert::Infallible, fmt::Display, sync::Arc};

/// The steps at one source, or at one of its servers.
struct Steps {
    source: String,
    all: Vec<Step>,
}

/// The name and the groups that a source gives to the user.
type Found = Option<(String, Vec<String>)>;

impl Steps {
    fn at(source: impl Into<String>) -> Self {
        Self { source: source.into(), all: Vec::new() }
    }

    /// Adds a step. Returns its value if it has succeeded.
    fn note<T>(
        &mut self,
        step: &str,
        result: Result<T, impl Display>,
        describe: impl FnOnce(&T) -> String,
    ) -> Option<T> {
        let detail = result.as_ref().map_or_else(|error| format!("{error:#}"), describe);
        self.all.push(Step { source: self.source.clone(), step: step.to_owned(), ok: result.is_ok(), detail });
        result.ok()
    }
}

impl Sso {
    /// The user of the directory whom rules call `name`; the inner error says why there is none.
    pub(in crate::auth) async fn find_user(&self, name: &str) -> anyhow::Result<Result<Person, String>> {
        let directory = self.directory().context("there is no directory")?;
        let (_, name) = name.split_once(':').unwrap_or_default();
        let find = |connection: Connection| async move {
            let user = connection.find_by_name(name).await.map_err(Error::of_entry)?;
            directory.person(&mut Groups::new(&connection), &user, Asked::default()).await
        };
        match directory.ask(find).await {
            Ok(person) => Ok(Ok(person)),
            Err(Error::Absent(reason)) => Ok(Err(reason)),
            Err(error) => Err(error.into()),
        }
    }

    /// Number of the directory's groups that rules call `name`.
    pub(in crate::auth) async fn count_groups(&self, name: &str) -> anyhow::Result<usize> {
        let directory = self.directory().context("there is no directory")?;
        let (_, name) = name.split_once(':').unwrap_or_default();
        Ok(directory
            .ask(|connection| async move { count_named(&connection, name).await.map_err(Error::of_entry) })
            .await?)
    }
}

impl Access {
    /// Tries all sources of this node. The first one that accepts the user decides, as for a login.
    pub(crate) async fn test(&self, TestAccess { user, password }: TestAccess) -> Trial {
        let (sso, password) = (self.sso(), password.as_ref().map(|password| password.0.as_str()));
        let (source, bare) = user.split_once(':').filter(|(source, _)| sso.has(source)).unwrap_or(("", &user));
        let mut tried = Vec::new();
        if self.known_users().is_some() && source.is_empty() {
            let mut steps = Steps::at(if self.local_users().is_some() { "auth.local" } else { "auth.htpasswd" });
            tried.push((self.try_file(&mut steps, bare, password).await, steps));
        }
        if let Some(directory) = sso.directory().filter(|_| source.is_empty() || sso.is_directory(source)) {
            let at = async |url: &String| {
                let mut steps = Steps::at(url);
                (self.try_server(&mut steps, directory, bare, password).await, steps)
            };
            tried.extend(join_all(directory.settings.urls.iter().map(at)).await);
        }
        if let Some(provider) = sso.provider().filter(|provider| source.is_empty() || provider.name() == source) {
            let mut steps = Steps::at("auth.oidc");
            // An earlier sign-in must not hide that a password is refused.
            let counts = password.is_none() && tried.is_empty();
            tried.push((self.try_provider(&mut steps, provider, bare).await.filter(|_| counts), steps));
        }
        let (user, mut groups) = tried.iter().find_map(|(found, _)| found.clone()).unzip();
        let policy = self.policy();
        let own: Vec<String> = groups.clone().unwrap_or_default();
        let identity =
            crate::auth::rules::Identity { name: user.as_deref(), groups: &own, is_person: true, members: &[] };
        groups
            .get_or_insert_default()
            .extend(policy.rules().groups(identity).filter(|group| !own.contains(group)).cloned());
        let steps = tried.into_iter().flat_map(|(_, steps)| steps.all).collect();
        Trial { user, groups: groups.unwrap_or_default(), steps }
    }

    async fn try_file(&self, steps: &mut Steps, user: &str, password: Option<&str>) -> Found {
        let found = Ok::<_, Infallible>(self.is_in_file(user).await.then_some(()));
        steps.note("look for the user", found, |found| {
            found.map_or("the file has no such user", |()| user).to_owned()
        })??;
        if let Some(password) = password {
            steps.note("verify the password", self.known_users()?.verify(user, password, None).await, |()| {
                "it is right".to_owned()
            })?;
        }
        if let Err(refusal) = self.admit_user(user.into()) {
            steps.note("check the account", Err(refusal), |()| String::new())?;
        }
        Some((user.to_owned(), Vec::new()))
    }

    async fn try_server(&self, steps: &mut Steps, directory: &Directory, typed: &str, password: Option<&str>) -> Found {
        let (settings, url) = (&directory.settings, steps.source.clone());
        let encryption = if settings.starts_tls || url.starts_with("ldaps:") { "with TLS" } else { "without TLS" };
        let connection =
            steps.note("connect", Connection::open(settings.clone(), &url).await, |_| encryption.to_owned())?;
        let account = settings.account.as_ref().map_or("anonymous", |(dn, _)| dn);
        steps.note("bind", connection.bind_for_searches().await, |()| account.to_owned())?;
        let user = match connection.find(&directory.lookup(typed)).await {
            Ok(user) if self.is_in_file(typed).await || self.is_in_file(&user.name.to_lowercase()).await => {
                Err(Error::Absent(format!("{} is not used, because the password file has this name", user.entry.dn)))
            }
            found => found,
        };
        let user = steps.note("find the user", user, |user| user.entry.dn.clone())?;
        let advice = match (settings.groups, values(&user.entry, "memberOf").next()) {
            (GroupSearch::None, _) => "`groups` is `none`".to_owned(),
            (GroupSearch::MemberOf, None) => "the entry shows no memberOf; try `groups: member`".to_owned(),
            (GroupSearch::MemberOf, Some(dn)) => format!("{dn} is not below `groupbase`, {}", settings.group_base),
            (GroupSearch::Member, _) => {
                format!("no entry below {} matches {}", settings.group_base, settings.group_filter)
            }
            (GroupSearch::Chain, _) => {
                format!("only Active Directory has `chain`; it searches below {}", settings.group_base)
            }
        };
        let asked =
            self.records().and_then(|records| Asked::of(&records.metadata.view().ok()?).ok()).unwrap_or_default();
        let person = directory.person(&mut Groups::new(&connection), &user, asked).await;
        let person = steps.note("find the groups", person, |person| match person.groups.len() {
            0 => format!("none: {advice}"),
            count => format!("{count} below {}", settings.group_base),
        })?;
        if let Some(password) = password {
            steps.note("verify the password", connection.bind(&user, password).await, |()| "it is right".to_owned())?;
        }
        let admitted = self.admit(Arc::new(person.clone()));
        steps.note("check the account", admitted, |_| match user.blind_spots().as_slice() {
            [] => user.id(),
            changes => format!("{}; the registry will not notice {}", user.id(), changes.join(", or ")),
        })?;
        Some((person.name, person.groups))
    }

    /// Only a browser can ask the provider about a user, so this shows the last sign-in.
    async fn try_provider(&self, steps: &mut Steps, provider: &Provider, user: &str) -> Found {
        steps.note("read its keys", provider.check().await, |url| format!("people sign in at {url}"));
        let name = format!("{}:{user}", provider.name());
        let record = self.records().and_then(|records| records.metadata.view().ok()?.person(&name).ok()?);
        let describe = |record: &Option<wire::Person>| match record.as_ref().map(|record| record.groups.len()) {
            None => format!("{name} is not known; a provider names a user only at a sign-in to the web UI"),
            Some(0) => "the last one had no groups: check `groupsclaim` and `scopes`".to_owned(),
            Some(count) => format!("the last one had {count} of the groups"),
        };
        let record = steps.note("look for a sign-in", Ok::<_, Infallible>(record), describe)??;
        steps.note("check the account", accounts::check(&record), |()| "it is active".to_owned())?;
        Some((name, record.groups))
    }
}
