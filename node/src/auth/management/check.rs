//! `flotillactl access check`: decides as for a request, and names the reason.

use super::{AccessManagement, Audience, source_of};
use crate::auth::{
    Caller, Person, Policy, Right, Workload,
    records::Error,
    robots::{self, Robot},
    rules::Reason,
};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::access::{CheckAccess, Verdict},
    oci::RepositoryName,
    wire::metadata as wire,
};
use std::sync::Arc;

/// Name of a client without credentials in [`CheckAccess`].
const ANONYMOUS: &str = "$anonymous";

/// Selects robots by their full names and records.
type RobotFilter<'a> = &'a (dyn Fn(&str, &wire::Robot) -> bool + Sync);

/// A fact about a caller beside the rules.
enum Note {
    /// It cannot log in.
    Refusal(String),
    /// Its requests may be decided differently.
    Doubt(String),
}

impl AccessManagement<'_> {
    /// Decides as for a request of the caller to `repository`.
    pub(crate) async fn check(
        &self,
        audience: Audience,
        asked: CheckAccess,
        repository: &RepositoryName,
    ) -> Result<Verdict, Error> {
        let right = Right::named(&asked.action);
        let right = right.ok_or_else(|| {
            Error::Refused(Refused::Invalid(
                "the action must be pull, push, delete, manage, own, scan or report".to_owned(),
            ))
        })?;
        let is_visible = |name: &str, robot: &wire::Robot| audience.sees_robot(name, robot, repository.as_str());
        let (caller, note) = self.caller(asked, &is_visible).await?;
        let policy: Policy = self.access.policy();
        let entry = policy.entry(&caller, right, repository.as_str());
        let reason = if entry.is_none() { policy.reason(&caller, right, repository.as_str()) } else { None };
        let limited = policy.tag_limits(&caller, right, repository).filter(|rules| !rules.is_empty());
        let limited = limited.map(|_| "this holds only for the tags that its rules name".to_owned());
        // A rule for `@{any}` must not tell an owner the groups of a stranger.
        let shown_group = |reason: Reason<'_>| {
            let group = reason.group?;
            let is_shown =
                audience == Audience::Operator || reason.users_for(repository.as_str()).contains(&format!("@{group}"));
            is_shown.then(|| group.to_owned())
        };
        Ok(Verdict {
            allowed: policy.permits(&caller, right, repository) && !matches!(note, Some(Note::Refusal(_))),
            user: caller.name().unwrap_or(ANONYMOUS).to_owned(),
            version: policy.version(),
            number: reason.as_ref().and_then(Reason::shown_number),
            namespace: reason.as_ref().and_then(|reason| reason.namespace).map(str::to_owned),
            rule: entry
                .map(ToString::to_string)
                .or_else(|| Some(audience.line(reason.as_ref()?.rule, repository.as_str()))),
            group: reason.and_then(shown_group),
            groups: policy.rules().groups(caller.team().unwrap_or_else(|| caller.identity())).cloned().collect(),
            notes: note.map(|(Note::Refusal(text) | Note::Doubt(text))| text).into_iter().chain(limited).collect(),
        })
    }

    async fn caller(
        &self,
        CheckAccess { user, groups, .. }: CheckAccess,
        is_visible: RobotFilter<'_>,
    ) -> Result<(Caller, Option<Note>), Error> {
        self.records.view().await?;
        let user = self.normal_name(&user);
        let source = source_of(&user).filter(|source| *source != "robot");
        let groups: Vec<String> = groups.iter().map(|group| self.normal_name(group.trim_start_matches('@'))).collect();
        if let Some(group) = groups.iter().find(|group| source.is_none() || group.split(':').next() != source) {
            let form = "only a source brings groups; they begin with its name, like those of its users (ci:…)";
            refuse!(Invalid, "{user} cannot have the group {group}: {form}");
        }
        if source.is_some_and(|source| self.access.sso().has(source)) {
            return self.person(user, groups).await;
        }
        if let Some(source) = source {
            let note =
                (!self.access.workloads().has(source)).then(|| format!("this node has no source {source} in `auth`"));
            let lacking =
                "only a token has the groups of a workload: add them with --group, as `login list` shows them";
            let note = note.or_else(|| groups.is_empty().then(|| lacking.to_owned()));
            let workload = Workload { name: user, groups, source: String::new(), login: None };
            return Ok((Caller::Workload(Arc::new(workload)), note.map(Note::Doubt)));
        }
        if user == ANONYMOUS {
            return Ok((Caller::Anonymous, None));
        }

        if self.access.is_in_file(&user).await {
            let refusal = self.access.admit_user(user.as_str().into()).err();
            return Ok((Caller::User(user.into()), refusal.map(|reason| Note::Refusal(reason.to_string()))));
        }
        match self.robot(user.strip_prefix(robots::PREFIX).unwrap_or(&user), is_visible).await {
            Err(Error::Refused(Refused::NotFound(_))) if !user.starts_with(robots::PREFIX) => {
                let text = format!("{} has no user {user}{}", self.user_sources(), self.prefix_advice());
                let has_users = self.access.known_users().is_some() || !self.access.sso().is_empty();
                Ok((Caller::User(user.into()), Some(if has_users { Note::Refusal(text) } else { Note::Doubt(text) })))
            }
            found => found,
        }
    }

    async fn robot(&self, name: &str, is_visible: RobotFilter<'_>) -> Result<(Caller, Option<Note>), Error> {
        let name = self.robots.full_name_among(name, is_visible).await?;
        let view = self.records.metadata.view()?;
        let mono = view.mono()?;
        let record = view.robot(&name)?.ok_or_else(|| robots::unknown(&name))?;
        let note =
            (!robots::has_working_secret(&record, mono)).then(|| Note::Refusal("its secret has expired".to_owned()));
        Ok((Robot::of(&name, &record, String::new()), note))
    }

    /// `groups` replace those of the account, unless there are none.
    async fn person(&self, name: String, groups: Vec<String>) -> Result<(Caller, Option<Note>), Error> {
        let sso = self.access.sso();
        let account = self.records.metadata.view()?.account(&name)?;
        let unknown = || Note::Doubt("the groups of this user are not known: add them with --group".to_owned());
        let (own, note) =
            match account.filter(|account| account.record.block.is_some() || !account.record.source.is_empty()) {
                Some(account) if account.name() != name => {
                    (Vec::new(), Some(Note::Refusal(format!("this account is now called {}", account.name()))))
                }
                Some(account) => {
                    let refusal = sso.still_accepts(&self.records.metadata.view()?, &account).err();
                    (account.record.groups, refusal.map(|reason| Note::Refusal(reason.to_string())))
                }
                None if !groups.is_empty() => (Vec::new(), None),
                None if self.is_from_directory(&name) => match sso.find_user(&name).await {
                    Ok(Ok(person)) => (person.groups, None),
                    Ok(Err(reason)) => (Vec::new(), Some(Note::Refusal(reason))),
                    Err(_) => (Vec::new(), Some(unknown())),
                },
                None => (Vec::new(), Some(unknown())),
            };
        let groups = if groups.is_empty() { own } else { groups };
        Ok((Caller::Person(Arc::new(Person { name, groups, ..Person::default() })), note))
    }
}
