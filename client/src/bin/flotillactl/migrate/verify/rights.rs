//! Compares rights. For each account with a right in a project, this registry decides as it would for a request. Its list of
//! everybody with access then shows the rights that Harbor did not give.

use super::Findings;
use crate::{
    migrate::{ADMINS_GROUP, NOBODY, PROBE},
    output,
};
use flotilla_client::words::shell_word;
use flotilla_client::{
    admin,
    harbor::{
        settings::{Project, Robot, Settings},
        translate::{self, People, Report, Role},
    },
};
use flotilla_proto::{
    admin::{
        access::{CheckAccess, GetPolicy, ImportRobot, ListRobots},
        accounts::{AccessEntry, AccessList, ListAccess},
    },
    time,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    slice,
};

const ANONYMOUS: &str = "$anonymous";
/// The clock of secrets stops while the cluster has no leader.
const EXPIRY_TOLERANCE_MS: u64 = 24 * 3_600_000;

/// Rights by the name that an account has here.
type Rights = BTreeMap<String, BTreeSet<&'static str>>;

/// Harbor's accounts.
pub(super) struct Accounts<'a> {
    people: &'a People<'a>,
    admins: Vec<String>,
    /// Those that work at Harbor, and exist here.
    robots: Vec<&'a Robot>,
    /// The names of all members and robots here.
    names: BTreeSet<String>,
}

fn caller(robot: &Robot) -> String {
    format!("robot:{}", robot.name)
}

impl<'a> Accounts<'a> {
    /// Notes the accounts that exist only on one side.
    pub(super) async fn read(
        registry: &admin::Node,
        people: &'a People<'a>,
        findings: &mut Findings,
    ) -> anyhow::Result<Self> {
        let mut left_out = Report::default();
        let admins = people.admins(&mut left_out);
        let mut names: BTreeSet<String> = people.harbor.robots().map(caller).collect();
        for project in &people.harbor.projects {
            names.extend(people.members_by_role(project, &mut left_out).into_values().flatten());
        }
        for (reason, accounts) in left_out.0 {
            findings.differences.extend(accounts.iter().map(|account| format!("{account} was not moved. {reason}")));
        }

        compare_admins(registry, people.harbor, &admins, findings).await?;
        let robots = compare_robots(registry, people, findings).await?;
        Ok(Self { people, admins, robots, names })
    }

    fn rights_at_harbor(&self, project: &Project) -> Rights {
        let mut rights = Rights::from([(ANONYMOUS.to_owned(), BTreeSet::new())]);
        let mut members = self.people.members_by_role(project, &mut Report::default());
        members.entry(Role::ProjectAdmin).or_default().extend(self.admins.iter().cloned());
        for (role, names) in members {
            for name in names {
                rights.entry(name).or_default().extend(role.rights());
            }
        }
        for robot in &self.robots {
            for right in translate::robot_rights(robot, &project.name) {
                rights.entry(caller(robot)).or_default().insert(right);
            }
        }

        if project.is_public() {
            rights.values_mut().for_each(|own| own.extend(Role::Guest.rights()));
        }
        rights
    }

    pub(super) async fn compare(&self, registry: &admin::Node, project: &Project) -> anyhow::Result<Findings> {
        let name = &project.name;
        // Harbor's rights hold for a whole project, so one name in it stands for all.
        let repository = format!("{name}/{PROBE}");
        let at_harbor = self.rights_at_harbor(project);
        let mut findings = Findings::default();

        for (who, rights) in &at_harbor {
            for action in Role::ProjectAdmin.rights() {
                findings.rights += 1;
                let verdict = registry.ask(question(who, &repository, action)).await?;
                let difference = match verdict.notes.first() {
                    _ if verdict.allowed == rights.contains(action) => continue,
                    _ if verdict.allowed => only_here(who, action, name),
                    // A rule gives the right, so the account itself is at fault, in every project alike.
                    Some(obstacle) if verdict.rule.is_some() => format!("{who} cannot log in: {obstacle}"),
                    Some(_) | None => format!("{who} may {action} in {name} only at Harbor"),
                };
                findings.differences.insert(difference);
            }
        }

        // A rule here can be about a single repository.
        let existing = project.details.repositories.iter().map(|existing| existing.name.clone());
        for repository in existing.chain([repository]) {
            let request = ListAccess { repository };
            self.record_surplus(&registry.ask(request).await?, name, &at_harbor, &mut findings);
        }
        Ok(findings)
    }

    fn record_surplus(&self, list: &AccessList, project: &str, at_harbor: &Rights, findings: &mut Findings) {
        if list.count > list.entries.len() as u64 {
            findings.warnings.insert(format!("too many accounts have access to {project} to check them all"));
        }

        for entry in list.entries.iter().filter(|entry| entry.who != NOBODY && !is_judged_elsewhere(entry)) {
            let who = &entry.who;
            let had = at_harbor.get(who).unwrap_or(&at_harbor[ANONYMOUS]);
            let concerns_harbor = self.names.contains(who) || entry.namespace.is_some() || who.starts_with('$');
            for right in entry.rights.iter().filter(|right| !had.contains(right.as_str())) {
                if concerns_harbor {
                    findings.differences.insert(only_here(who, right, project));
                } else {
                    findings
                        .warnings
                        .insert(format!("{who} is no member or robot of Harbor, and has access to its projects here"));
                }
            }
        }
    }
}

fn only_here(who: &str, right: &str, project: &str) -> String {
    format!("{who} may {right} in {project} only here")
}

fn is_judged_elsewhere(entry: &AccessEntry) -> bool {
    let group = entry.group.as_deref();
    // `compare_admins` checks the members of this group.
    let is_about_admins = group == Some(ADMINS_GROUP) || entry.who.strip_prefix('@') == Some(ADMINS_GROUP);
    // A group of LDAP or OpenID Connect has an entry of its own, and Harbor does not tell who is in it.
    let is_member_of_outside_group = !entry.who.starts_with('@') && group.is_some_and(|group| group.contains(':'));
    is_about_admins || is_member_of_outside_group
}

/// Keeps the rights of users and of groups apart, because Harbor does not tell who is in which.
fn question(who: &str, repository: &str, action: &str) -> CheckAccess {
    let plain = CheckAccess {
        user: who.to_owned(),
        groups: Vec::new(),
        repository: repository.to_owned(),
        action: action.to_owned(),
    };
    let source = who.trim_start_matches('@').split_once(':').map(|(source, _)| source);
    match source {
        None | Some("robot") => plain,
        // A stranger who is only in this group.
        Some(source) if who.starts_with('@') => {
            CheckAccess { user: format!("{source}:{PROBE}"), groups: vec![who.to_owned()], ..plain }
        }
        // A group in the question replaces the user's own.
        Some(source) => CheckAccess { groups: vec![format!("@{source}:{PROBE}")], ..plain },
    }
}

async fn compare_admins(
    registry: &admin::Node,
    harbor: &Settings,
    admins: &[String],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let policy: serde_yaml_ng::Value = serde_yaml_ng::from_str(&registry.ask(GetPolicy {}).await?.text)?;
    let members = &policy["groups"][ADMINS_GROUP];
    let members = members.as_sequence().map_or(slice::from_ref(members), Vec::as_slice);

    for member in
        members.iter().filter_map(|member| member.as_str()).filter(|member| admins.iter().all(|admin| admin != member))
    {
        if member.starts_with('@') && harbor.configuration.is_none() {
            findings.warnings.insert(format!("Harbor does not tell a robot whether {member} are its administrators"));
        } else {
            findings.differences.insert(format!("{member} is an administrator only here"));
        }
    }
    Ok(())
}

/// Returns the robots that work on both sides.
async fn compare_robots<'a>(
    registry: &admin::Node,
    people: &People<'a>,
    findings: &mut Findings,
) -> anyhow::Result<Vec<&'a Robot>> {
    let listed = registry.ask(ListRobots {}).await?.robots;
    let working = listed.iter().filter(|robot| !robot.expired);
    let mut ends_here: HashMap<String, Option<u64>> =
        working.map(|robot| (robot.full_name(), robot.expires.map(|end| end.0))).collect();

    // No repetition of the migration brings what the translation leaves out, so that is no difference.
    let mut report = Report::default();
    let mut translated = Vec::from_iter(people.harbor.robots());
    translated.retain(|robot| {
        translate::robot_is_active(robot, output::now())
            && !translate::robot_allow_list(people.harbor, robot, &mut report).is_empty()
    });
    for (loss, robots) in report.0.iter().filter(|(remark, _)| remark.starts_with(Report::LOSS)) {
        findings.warnings.extend(robots.iter().map(|robot| format!("{loss}: {robot}")));
    }

    let mut common = Vec::new();
    for robot in translated {
        let name = &robot.name;
        let Some(end_here) = ends_here.remove(name) else {
            findings.differences.insert(format!("the robot {name} is missing, or has expired here"));
            continue;
        };
        common.push(robot);

        let end_there = translate::robot_expiry(robot);
        if end_here.unwrap_or(u64::MAX).abs_diff(end_there.unwrap_or(u64::MAX)) > EXPIRY_TOLERANCE_MS {
            let [here, there] = [end_here, end_there].map(|end| end.map_or_else(|| "never".to_owned(), time::rfc3339));
            findings.warnings.insert(format!("the secret of {name} ends {here} here, and {there} at Harbor"));
        }
    }

    let is_unknown_at_harbor = |name: &&String| {
        let is_in_unreadable_project =
            people.harbor.unreadable_projects.keys().any(|project| name.contains(&format!("{project}+")));
        ImportRobot::is_foreign_name(name) && !is_in_unreadable_project
    };
    for name in ends_here.keys().filter(is_unknown_at_harbor) {
        findings
            .differences
            .insert(format!("the robot {name} works only here: flotillactl robot delete {}", shell_word(name)));
    }
    Ok(common)
}
