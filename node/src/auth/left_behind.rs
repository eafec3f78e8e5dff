//! The things that outlast a person's account: robot secrets that they have received, webhooks that they have added, and the
//! places where the policy or a namespace names them. `account show` and `block` list those of one account, and `status` those of all
//! leavers. A name is only released once nothing is granted to it.

use super::{
    Access, Right,
    lookup::leaver_name,
    pattern::matches,
    robots::{self, Findings},
    rules::{Identity, Rules},
};
use flotilla_client::words::{duration, shell_word};
use flotilla_metadata::{
    self as metadata, View,
    query::{Account, Order},
};
use flotilla_proto::admin::namespaces::namespace_of;
use std::{collections::BTreeSet, fmt};

/// Maximum number of lines about one account.
const LISTED_MAX: usize = 200;
/// `WebhookTarget.added_by` if no account has added it.
const OPERATOR: &str = "an operator";

struct Item {
    /// The name that the person had then.
    person: String,
    /// Their id if it was recorded, and otherwise that name.
    account_key: String,
    /// Empty for a robot that has none.
    namespace: String,
    kind: Kind,
}

enum Kind {
    /// `grace_ms` is the rest of the time for which it can pull, if its receiver has left.
    Secret {
        robot: String,
        grace_ms: Option<u64>,
        is_former: bool,
    },
    Webhook {
        name: String,
        origin: String,
    },
    Owner,
    Member,
    /// `place` is a part of the policy, like `rule 3`.
    Policy {
        place: String,
    },
}

/// The rest of a sentence that begins with the person.
impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = &self.namespace;
        match &self.kind {
            Kind::Secret { robot, grace_ms, is_former } => {
                write!(f, "has received a secret of the robot {robot} that still works")?;
                let Some(left) = grace_ms else { return Ok(()) };
                write!(f, " for pulls, and is revoked in {}: flotillactl ", duration(*left))?;
                match is_former {
                    true => write!(f, "account block {} --secrets", shell_word(&self.person)),
                    false => write!(f, "robot rotate {}", shell_word(robot)),
                }
            }
            Kind::Webhook { name, origin } => write!(
                f,
                "added a webhook to {origin}, which only sends while they have access: flotillactl webhook confirm {namespace} {name}"
            ),
            Kind::Policy { place } => write!(
                f,
                "has permissions through {place} of the policy, which a new user with that name would inherit: flotillactl policy get"
            ),
            Kind::Owner => write!(
                f,
                "owns {namespace} by name, which a new user with that name would inherit: flotillactl namespace transfer {namespace} --owner NAME --keep-team"
            ),
            Kind::Member => write!(
                f,
                "has permissions in {namespace} by name, which a new user with that name would inherit: flotillactl namespace get {namespace}"
            ),
        }
    }
}

/// The items of everybody. Reads all robots and webhooks.
fn all(view: &View, rules: &Rules) -> Result<Vec<Item>, metadata::Error> {
    let mut items = Vec::new();

    let mono = view.mono()?;
    for (name, robot) in view.robots()? {
        for secret in robot.secret.iter().chain(&robot.former).filter(|secret| !robots::has_ended(secret, mono)) {
            let receiver = robots::receiver(&robot, secret);
            items.push(Item {
                person: receiver.name,
                account_key: receiver.account_key,
                namespace: namespace_of(&name).unwrap_or_default().to_owned(),
                kind: Kind::Secret {
                    robot: name.clone(),
                    grace_ms: secret.grace_until_wall.and(robots::time_left(secret, mono)),
                    is_former: robot.former.as_ref() == Some(secret),
                },
            });
        }
    }

    let mut add_by_name = |person: &str, namespace: &str, kind: Kind| {
        items.push(Item {
            person: person.to_owned(),
            account_key: person.to_owned(),
            namespace: namespace.to_owned(),
            kind,
        });
    };
    for (namespace, name, webhook) in view.webhooks(None)? {
        if let Some(target) = webhook.target.filter(|target| target.added_by != OPERATOR) {
            add_by_name(&target.added_by, &namespace, Kind::Webhook { name, origin: target.origin });
        }
    }
    for (namespace, document) in rules.documents() {
        for (person, owns) in document.named_users() {
            add_by_name(person, namespace, if owns { Kind::Owner } else { Kind::Member });
        }
    }
    Ok(items)
}

/// The parts of the policy that grant something to a name.
fn in_policy(view: &View, rules: &Rules, name: &str) -> Result<Vec<Item>, metadata::Error> {
    let identity = Identity { name: Some(name), ..Identity::default() };
    let mut places: BTreeSet<String> = rules.groups(identity).map(|group| format!("the group {group}")).collect();
    places.extend(rules.is_admin(identity).then(|| "`admins`".to_owned()));
    places.extend(rules.is_auditor(identity).then(|| "`auditors`".to_owned()));
    places.extend(rules.exceptions_for(name).into_iter().map(|key| format!("`{key}`")));
    let naming = (0..rules.written().len()).filter(|position| rules.users_of(*position).any(|user| user == name));
    places.extend(naming.map(|position| format!("rule {}", position + 1)));

    // A rule like `{user}/**` for `{user}` fits every name. It only counts if there is something to inherit.
    for (pattern, reason) in rules.given(identity, Right::Pull, "**") {
        let is_personal = reason.group.is_none() && !reason.rule.repositories.contains(&pattern);
        let start = pattern.split('*').next().unwrap_or_default();
        if is_personal
            && reason.namespace.is_none()
            && !view.list_repositories(Order::Name, start, &[], 1, &|name| matches(&pattern, name))?.is_empty()
        {
            places.insert(format!("rule {} (for {pattern})", reason.number + 1));
        }
    }

    let item = |place| Item {
        person: name.to_owned(),
        account_key: name.to_owned(),
        namespace: String::new(),
        kind: Kind::Policy { place },
    };
    Ok(places.into_iter().map(item).collect())
}

/// One line for each thing that the next holder of a name would get.
pub(super) fn granted_to(view: &View, rules: &Rules, name: &str) -> Result<Vec<String>, metadata::Error> {
    let is_inherited = |item: &Item| item.account_key == name;
    Ok(lines(in_policy(view, rules, name)?.into_iter().chain(all(view, rules)?.into_iter().filter(is_inherited))))
}

/// The names and ids of the people who have a working secret or a webhook. A new user with such a name would revive these.
pub(super) fn holders(view: &View) -> Result<BTreeSet<String>, metadata::Error> {
    Ok(all(view, &Rules::default())?.into_iter().map(|item| item.account_key).collect())
}

/// True if the text is the id of the account, or one of its names. The name counts, too: a person can get another id.
pub(super) fn is_known_as(account: &Account, text: &str) -> bool {
    text == account.key || text == account.name() || account.record.names.iter().any(|name| name == text)
}

/// One line for each item of an account.
pub(super) fn of_account(view: &View, rules: &Rules, account: &Account) -> Result<Vec<String>, metadata::Error> {
    let is_own = |item: &Item| is_known_as(account, &item.account_key) || is_known_as(account, &item.person);
    let mut items = in_policy(view, rules, account.name())?;
    for former_name in account.record.names.iter().filter(|name| *name != account.name()) {
        items.extend(in_policy(view, rules, former_name)?);
    }
    Ok(lines(items.into_iter().chain(all(view, rules)?.into_iter().filter(is_own))))
}

fn lines(items: impl Iterator<Item = Item>) -> Vec<String> {
    let mut lines: Vec<String> = items.map(|item| format!("{} {item}", item.person)).collect();
    lines.dedup();

    if lines.len() > LISTED_MAX {
        let rest = lines.split_off(LISTED_MAX);
        lines.push(format!("and {} more", rest.len()));
    }
    lines
}

/// The items of people who have lost their access, as problems for `status`.
#[derive(Default)]
pub(crate) struct LeaverProblems {
    pub(crate) secrets: Vec<String>,
    pub(crate) namespaces: Vec<String>,
}

impl Access {
    /// True if the webhooks with this `added_by` must send nothing, because their receivers may belong to a person who has left.
    pub(crate) async fn pauses_webhooks_of(&self, added_by: &str) -> Result<bool, metadata::Error> {
        Ok(added_by != OPERATOR && self.has_left(added_by).await?)
    }

    pub(crate) async fn leaver_problems(&self) -> Result<LeaverProblems, metadata::Error> {
        let Some(records) = self.records() else { return Ok(LeaverProblems::default()) };
        let users = self.users_of_file().await;
        let policy = self.policy();

        let find = move |view: &View| {
            let mut secrets = Findings::default();
            let mut namespaces = Findings::default();
            for item in all(view, policy.rules())? {
                let findings = match item.kind {
                    Kind::Secret { .. } => &mut secrets,
                    Kind::Webhook { .. } | Kind::Owner => &mut namespaces,
                    // In a large company, some member has always just left. They cannot log in, and their owners can remove them.
                    Kind::Member | Kind::Policy { .. } => continue,
                };
                if let Some(leaver) = leaver_name(view, &users, &item.account_key)? {
                    findings.add(&item.namespace, format!("{leaver} has lost their access, but {item}"));
                }
            }
            Ok(LeaverProblems {
                secrets: secrets.interleaved().collect(),
                namespaces: namespaces.interleaved().collect(),
            })
        };
        records.scan(find).await
    }
}
