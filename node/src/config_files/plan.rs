//! Compares a directory of files with the state, and yields both the lines that people read and the steps that an apply stores.

use super::{
    POLICY_FILE,
    lines::Part,
    read::{Declared, Mistakes, read},
    remotes_file, robot_file, team_file, teams_with_settings,
    webhooks::DeclaredWebhook,
};
use crate::{
    auth::{
        self,
        declared::{self, NextVersion},
        document::Document,
        plan::Change,
        robots::DeclaredRobot,
    },
    remotes::{self, CheckedRemote, PasswordProblem},
    webhooks::namespace as webhooks,
};
use flotilla_base::config::{Config, ReplicationRule};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::{
    admin::configuration::{ConfigurationPlan, PlanConfiguration},
    metadata::{ALL_WEBHOOKS_MAX, DOCUMENTS_MAX, ROBOTS_MAX},
    wire::metadata::{self as wire, change_step::Kind},
};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// All that a plan depends on.
pub(crate) struct PlanInput {
    pub(crate) request: PlanConfiguration,
    pub(crate) view: View,
    /// The policy in force, or else the rules of the configuration.
    pub(crate) policy: wire::Policy,
    /// The configuration file of this node.
    pub(crate) node_config: Config,
    /// True if users can log in.
    pub(crate) has_auth: bool,
    /// The sender, who adds the webhooks.
    pub(crate) author: String,
    /// The sender, who gets the secrets of new robots.
    pub(crate) receiver: wire::Receiver,
}

#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) report: ConfigurationPlan,
    /// The content of `policy.yml`.
    pub(crate) policy_document: Document,
    /// Set if the policy changes.
    pub(crate) policy: Option<NextVersion>,
    /// The teams whose settings change.
    pub(crate) teams: BTreeMap<String, NextVersion>,
    /// The namespaces that have a file.
    pub(crate) managed_teams: Vec<String>,
    /// The secrets of the robots that the steps create.
    pub(crate) robot_secrets: BTreeMap<String, String>,
    policy_version: u64,
    /// The steps for robots, webhooks and remotes. Deletions come first, because they make room.
    deletions: Vec<Kind>,
    other_steps: Vec<Kind>,
}

impl Planned {
    /// All steps. Those of the teams name the version of the policy in force, so they come before the next one.
    pub(crate) fn steps(&self) -> Vec<wire::ChangeStep> {
        let is_removal = |team: &NextVersion| team.record.assignment.as_ref().is_some_and(|it| it.deleted);
        let (removed, changed): (Vec<_>, Vec<_>) = self.teams.iter().partition(|(_, team)| is_removal(team));
        let teams = removed.into_iter().chain(changed);
        let teams = teams.map(|(name, team)| Kind::SetNamespace(team.team_step(name, self.policy_version)));
        let policy =
            self.policy.iter().map(|next| Kind::SetPolicy(wire::SetPolicy { policy: Some(next.record.clone()) }));

        let steps = teams.chain(policy).chain(self.deletions.iter().chain(&self.other_steps).cloned());
        steps.map(|kind| wire::ChangeStep { kind: Some(kind) }).collect()
    }

    /// True if it changes more than upstreams and replication rules.
    pub(crate) fn changes_access(&self) -> bool {
        let mut steps = self.deletions.iter().chain(&self.other_steps);
        self.policy.is_some() || !self.teams.is_empty() || steps.any(|step| !matches!(step, Kind::SetRemote(_)))
    }
}

/// Blocks. If the report has mistakes, the rest of the result is incomplete.
pub(crate) fn plan(input: &PlanInput) -> Result<Planned, auth::Error> {
    let declared = match read(&input.request.files) {
        Ok(declared) => declared,
        Err(mistakes) => {
            return Ok(Planned { report: ConfigurationPlan { mistakes, ..Default::default() }, ..Default::default() });
        }
    };

    let mut planner = Planner {
        input,
        declared: &declared,
        planned: Planned { policy_version: input.policy.version, ..Planned::default() },
        mistakes: Mistakes::new(&input.request.files),
        used_secrets: BTreeSet::new(),
    };
    planner.teams()?;
    planner.policy()?;
    planner.robots()?;
    planner.webhooks()?;
    planner.remotes()?;
    if planner.mistakes.found.is_empty() {
        planner.check_result()?;
    }

    let Planner { mut planned, mistakes, used_secrets, .. } = planner;
    let report = &mut planned.report;
    let unused = input.request.secrets.keys().filter(|name| !used_secrets.contains(*name));
    report.warnings.extend(unused.map(|name| format!("no file uses the secret {name}")));
    report.mistakes = mistakes.found;
    report.id = hex::encode(&Sha256::digest(json!(report.changes).to_string())[..8]);
    planned.managed_teams = declared.teams.into_keys().collect();
    planned.policy_document = declared.policy.document;
    Ok(planned)
}

struct Planner<'a> {
    input: &'a PlanInput,
    declared: &'a Declared,
    planned: Planned,
    mistakes: Mistakes<'a>,
    used_secrets: BTreeSet<String>,
}

impl<'a> Planner<'a> {
    fn report(&mut self, file: &str, lines: impl IntoIterator<Item = impl ToString>) {
        let lines = lines.into_iter().map(|line| line.to_string());
        self.planned.report.changes.entry(file.to_owned()).or_default().extend(lines);
    }

    /// Reports something that no file has. Returns true if it is to be removed.
    fn prunes(&mut self, file: &str, description: String) -> bool {
        if self.input.request.prune {
            self.report(file, [Change::removes(description)]);
        } else {
            self.planned.report.only_in_registry.entry(file.to_owned()).or_default().push(description);
        }
        self.input.request.prune
    }

    fn secret(&mut self, name: &str) -> Option<&'a str> {
        self.used_secrets.insert(name.to_owned());
        self.input.request.secrets.get(name).map(|secret| secret.0.as_str())
    }

    /// Reports the mistakes of a document. If it changes, also reports its changes and warnings, and returns true.
    fn report_document(&mut self, file: &str, next: &NextVersion) -> bool {
        self.mistakes.add_all(file, &next.plan.mistakes);
        if next.plan.is_new {
            self.report(file, &next.plan.changes);
            self.planned.report.warnings.extend(next.plan.warnings.iter().map(|warning| format!("{file}: {warning}")));
        }
        next.plan.is_new
    }

    fn teams(&mut self) -> Result<(), metadata::Error> {
        let (view, policy) = (&self.input.view, &self.declared.policy);
        let existing = BTreeSet::from_iter(teams_with_settings(view)?);
        for (name, team) in &self.declared.teams {
            let file = team_file(name);
            if let Some(present) = view.renamed_namespace(name)? {
                self.mistakes.add(
                    &file,
                    &[],
                    format!("the namespace {name} was renamed to {present}: export it again"),
                );
                continue;
            }
            let next = policy.plan_team(view, name, &team.settings)?;
            if !existing.contains(name) {
                // The export has a file for a team that has only robots or webhooks, and that file must not be a change.
                if next.plan.changes.is_empty() && team.has_accounts {
                    continue;
                }
                self.report(&file, [Change::adds(format!("settings of the namespace {name}"))]);
            }
            if self.report_document(&file, &next) {
                self.planned.teams.insert(name.clone(), next);
            }
        }

        for name in existing.into_iter().filter(|name| !self.declared.teams.contains_key(name)) {
            let file = team_file(&name);
            if self.prunes(&file, format!("settings of the namespace {name}")) {
                let next = policy.plan_removal(view, &name)?;
                self.report_document(&file, &next);
                self.planned.teams.insert(name, next);
            }
        }
        Ok(())
    }

    fn policy(&mut self) -> Result<(), metadata::Error> {
        // If the teams exceed a limit, `check_result` says so.
        let with_teams = self.input.view.after(&self.planned.steps())?;
        let view = with_teams.as_ref().unwrap_or(&self.input.view);
        let next = self.declared.policy.plan(view, &self.input.policy, self.input.has_auth)?;
        if self.report_document(POLICY_FILE, &next) {
            if self.input.policy.version == 0 {
                self.report(POLICY_FILE, ["~ the first policy replaces the rules of the nodes' configuration"]);
            } else if next.plan.changes.is_empty() {
                self.report(POLICY_FILE, ["~ comments or layout"]);
            }
            self.planned.policy = Some(next);
        }
        Ok(())
    }

    fn robots(&mut self) -> Result<(), auth::Error> {
        let mut existing = BTreeMap::from_iter(self.input.view.robots()?);
        let cluster = self.input.view.cluster()?;
        for (name, robot) in &self.declared.robots {
            if let Err(problem) = self.robot(name, robot, existing.remove(name), &cluster) {
                let path = match name.split_once('/') {
                    Some((_, short)) => vec![Part::Key("robots"), Part::Key(short)],
                    None => vec![Part::Key(name)],
                };
                self.mistakes.add(&robot_file(name), &path, problem);
            }
        }

        for (name, record) in existing {
            let description = DeclaredRobot::of(&record, self.input.policy.secret_life_ms)?.describe(&name);
            if self.prunes(&robot_file(&name), description) {
                if self.input.policy.admins.contains(&format!("{}{name}", auth::robots::PREFIX)) {
                    self.planned.report.warnings.push(format!("the robot {name} is an admin, and is deleted"));
                }
                let expected = record.secret.unwrap_or_default().hash;
                self.planned.deletions.push(Kind::SetRobot(wire::SetRobot { name, expected, robot: None }));
            }
        }
        Ok(())
    }

    fn robot(
        &mut self,
        name: &str,
        robot: &DeclaredRobot,
        before: Option<wire::Robot>,
        cluster: &wire::Cluster,
    ) -> Result<(), auth::Error> {
        let life_limit_ms = self.declared.policy.secret_life_ms();
        let Some(before) = before else {
            let (step, secret) = robot.create(name, life_limit_ms, self.input.receiver.clone(), cluster)?;
            self.report(&robot_file(name), [Change::adds(robot.describe(name))]);
            self.planned.report.warnings.extend(robot.warnings(name));
            self.planned.report.new_robots.push(name.to_owned());
            self.planned.robot_secrets.insert(name.to_owned(), secret);
            self.planned.other_steps.push(Kind::SetRobot(step));
            return Ok(());
        };

        if let Some((step, changes)) = robot.update(name, &before, life_limit_ms)? {
            self.report(&robot_file(name), changes);
            self.planned.report.warnings.extend(robot.warnings(name));
            self.planned.other_steps.push(Kind::UpdateRobot(step));
        }
        Ok(())
    }

    fn webhooks(&mut self) -> Result<(), metadata::Error> {
        let stored = self.input.view.webhooks(None)?.into_iter();
        let mut existing: BTreeMap<(String, String), wire::WebhookTarget> =
            stored.map(|(team, name, record)| ((team, name), record.target.unwrap_or_default())).collect();
        for (team, declared) in &self.declared.teams {
            for (name, webhook) in &declared.webhooks {
                let before = existing.remove(&(team.clone(), name.clone()));
                if let Err(problem) = self.webhook(team, name, webhook, before) {
                    self.mistakes.add(&team_file(team), &[Part::Key("webhooks"), Part::Key(name)], problem);
                }
            }
        }

        for ((namespace, name), target) in existing {
            if self.prunes(&team_file(&namespace), DeclaredWebhook::of(&target).describe(&name)) {
                let step = wire::SetWebhook { namespace, name, expected_id: target.id, target: None };
                self.planned.deletions.push(Kind::SetWebhook(step));
            }
        }
        Ok(())
    }

    /// Fails with the problem.
    fn webhook(
        &mut self,
        team: &str,
        name: &str,
        webhook: &DeclaredWebhook,
        before: Option<wire::WebhookTarget>,
    ) -> Result<(), String> {
        // Stored secrets stay as long as they go to the same origin.
        let kept = before.as_ref().filter(|it| it.origin == webhook.origin && !webhooks::has_lost_secrets(it));
        let mut is_complete = true;
        let mut value_of = |part: &str, stored: Option<&[u8]>| {
            let secret = format!("webhooks/{team}/{name}/{part}");
            let stored =
                stored.filter(|bytes| !bytes.is_empty()).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
            let value = self.secret(&secret).map(str::to_owned).or(stored);
            if value.is_none() {
                is_complete = false;
                self.planned.report.missing_secrets.push(secret);
            }
            value
        };
        let url = value_of("url", kept.map(|it| &it.url[..])).unwrap_or_else(|| webhook.origin.clone());
        let authorization =
            if webhook.authorization { value_of("authorization", kept.map(|it| &it.authorization[..])) } else { None };

        let has_same_settings = before.as_ref().is_some_and(|before| DeclaredWebhook::of(before) == *webhook);
        let request = webhook.request(name, url, authorization);
        if has_same_settings && is_complete && kept.is_some_and(|kept| webhooks::has_secrets_of(kept, &request)) {
            return Ok(());
        }

        let hosts = &self.declared.policy.owner_limits().webhooks;
        let mut target = webhooks::target(&request, self.input.author.clone(), hosts)?;
        if target.origin != webhook.origin {
            return Err(format!("the secret URL leads to {}, not to this origin", target.origin));
        }
        if is_complete && webhook.authorization && target.authorization.is_empty() {
            return Err("the secret for `authorization` is empty".to_owned());
        }
        // With its ID, a webhook keeps the events that it has not delivered yet. One that is paused because its user has left stays
        // paused while it has that user's URL.
        if let Some(kept) = kept {
            target.id.clone_from(&kept.id);
            if target.url == kept.url {
                target.added_by.clone_from(&kept.added_by);
            }
        }

        let file = team_file(team);
        if has_same_settings {
            self.report(&file, [format!("~ secrets of webhook {name}")]);
        } else {
            let removal = before.as_ref().map(|before| Change::removes(DeclaredWebhook::of(before).describe(name)));
            self.report(&file, removal.into_iter().chain([Change::adds(webhook.describe(name))]));
        }
        let expected_id = before.unwrap_or_default().id;
        let step =
            wire::SetWebhook { namespace: team.to_owned(), name: name.to_owned(), expected_id, target: Some(target) };
        self.planned.other_steps.push(Kind::SetWebhook(step));
        Ok(())
    }

    fn remotes(&mut self) -> Result<(), metadata::Error> {
        for kind in remotes::KINDS {
            let mut existing = self.input.view.remotes(kind)?;
            for (position, remote) in self.declared.remotes.iter().filter(|(_, remote)| remote.kind == kind) {
                if let Err(problem) = self.remote(remote, existing.remove(&remote.name)) {
                    self.mistakes.add(remotes_file(kind), &[Part::Item(*position)], problem);
                }
            }
            for (name, record) in existing {
                if self.prunes(remotes_file(kind), format!("{} {}", remotes::noun(kind), record.settings)) {
                    self.planned.deletions.push(Kind::SetRemote(remotes::deletion(kind, &name, &record)));
                }
            }
        }
        Ok(())
    }

    fn remote(&mut self, remote: &CheckedRemote, before: Option<wire::Remote>) -> Result<(), &'static str> {
        let (file, noun) = (remotes_file(remote.kind), remotes::noun(remote.kind));
        let secret = format!("{}/{}/password", file.trim_end_matches(".yml"), remote.name);
        let password = if remote.settings.contains_key("username") { self.secret(&secret) } else { None };
        let step = match remote.step(password, before.as_ref()) {
            // The plan must be complete without the password. An apply refuses a plan with `missing_secrets`.
            Err(PasswordProblem::Missing) => {
                self.planned.report.missing_secrets.push(secret);
                remote.step(Some("missing"), before.as_ref())
            }
            step => step,
        };
        let step = match step {
            Ok(Some(step)) => step,
            Ok(None) | Err(PasswordProblem::Missing) => return Ok(()),
            Err(PasswordProblem::Invalid(problem)) => return Err(problem),
        };

        if remote.kind == wire::RemoteKind::ReplicationRule
            && let Ok(rule) = ReplicationRule::read(&json!(remote.settings))
        {
            let warnings = rule.warnings().into_iter().map(|warning| format!("{file}: {} {warning}", remote.name));
            self.planned.report.warnings.extend(warnings);
        }

        let settings = json!(remote.settings).to_string();
        match before {
            Some(before) if before.settings == settings => {
                self.report(file, [format!("~ password of {noun} {}", remote.name)])
            }
            before => {
                let removal = before.map(|before| Change::removes(format!("{noun} {}", before.settings)));
                self.report(file, removal.into_iter().chain([Change::adds(format!("{noun} {settings}"))]));
            }
        }
        self.planned.other_steps.push(Kind::SetRemote(step));
        Ok(())
    }

    /// Looks at the state that all steps together would leave.
    fn check_result(&mut self) -> Result<(), metadata::Error> {
        let view = &self.input.view;
        let Some(after) = view.after(&self.planned.steps())? else {
            let limits = format!("{DOCUMENTS_MAX} teams, {ROBOTS_MAX} robots or {ALL_WEBHOOKS_MAX} webhooks");
            let problem = format!(
                "with what stays in the registry, there would be more than {limits}, or too many webhooks in a team"
            );
            self.mistakes.add(POLICY_FILE, &[], problem);
            return Ok(());
        };

        for problem in remotes::new_problems(&self.input.node_config, view, &after)? {
            let mut declared = self.declared.remotes.iter();
            let entry = declared.find(|(_, remote)| remote.kind == problem.kind && remote.name == problem.name);
            let path = Vec::from_iter(entry.map(|(position, _)| Part::Item(*position)));
            self.mistakes.add(remotes_file(problem.kind), &path, &problem);
        }

        let by_teams = self.planned.teams.values().any(|team| team.may_remove_more);
        if by_teams || self.planned.policy.is_some() {
            self.planned.report.removals = declared::forecast(&after, by_teams)?;
        }
        Ok(())
    }
}
