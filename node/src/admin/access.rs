//! Requests about the policy, robots and logins.

use super::{Desk, Operators, RobotAuthority, Sender, names::repository_name};
use crate::auth::{
    self, AccessManagement, Audience, StoredLogins,
    robots::{Manager, Robots},
};
use anyhow::Context as _;
use flotilla_proto::{
    admin::{
        Refused,
        access::{CheckAccess, Credentials, ImportRobot, Verdict},
        accounts::AccessList,
        ask::Ask,
        own_access::OwnAccess,
    },
    oci::RepositoryName,
};

pub(super) const STATELESS: &str = "this node has no metadata";

/// Makes a refusal of every error that another attempt would meet again.
pub(super) fn refused(error: auth::Error) -> anyhow::Error {
    match error {
        auth::Error::Obstacle(obstacle) => obstacle.into(),
        auth::Error::Metadata(error) => error.into(),
        error => Refused(error.to_string()).into(),
    }
}

/// The permission of a sender to see and change robots.
pub(super) fn manager(from: &Sender, desk: &Desk) -> anyhow::Result<Manager> {
    match from {
        Sender::Operator(_) => Ok(Manager::of_operator()),
        Sender::User(user) if desk.user().is_none() => Ok(Manager::of_admin(user.caller.clone())),
        Sender::User(user) => Manager::of(&user.policy, &user.caller).context("the caller manages no repository"),
    }
}

fn audience(desk: &Desk) -> Audience {
    if desk.user().is_some() { Audience::Owner } else { Audience::Operator }
}

impl Operators {
    pub(super) fn management(&self) -> anyhow::Result<AccessManagement<'_>> {
        self.access.management().context(STATELESS)
    }

    pub(super) fn robots(&self) -> anyhow::Result<&Robots> {
        self.access.robots().context(STATELESS)
    }

    pub(super) fn logins(&self) -> anyhow::Result<&StoredLogins> {
        self.access.logins().context(STATELESS)
    }

    pub(super) async fn check_access(&self, desk: &Desk, asked: CheckAccess) -> anyhow::Result<Verdict> {
        let repository = self.name_in_rules(&asked.repository)?;
        let mut verdict = self.management()?.check(audience(desk), asked, &repository).await.map_err(refused)?;
        // An owner learns only the group that matters.
        if desk.user().is_some() {
            verdict.groups.clear();
        }
        Ok(verdict)
    }

    pub(super) async fn list_access(&self, desk: &Desk, repository: &str) -> anyhow::Result<AccessList> {
        self.management()?.who(self.name_in_rules(repository)?, audience(desk)).await.map_err(refused)
    }

    pub(super) async fn list_members(&self, desk: &Desk, namespace: &str) -> anyhow::Result<AccessList> {
        self.management()?.members(super::namespaces::checked(namespace)?, audience(desk)).await.map_err(refused)
    }

    /// Images of upstreams have several names, and rules see only one.
    fn name_in_rules(&self, repository: &str) -> anyhow::Result<RepositoryName> {
        let name = repository_name(repository)?;
        Ok(self.proxy().ok().and_then(|proxy| proxy.names().canonical(name.as_str())).unwrap_or(name))
    }

    /// Returns the new secret, unless the robot is deleted.
    pub(super) async fn change_robot(
        &self,
        from: &Sender,
        desk: &Desk,
        ask: Ask,
    ) -> anyhow::Result<Option<Credentials>> {
        if let Ask::CreateRobot(_) = ask {
            self.ensure_rules_are_chosen().await?;
        }
        let authority = match desk.user() {
            Some(user) => {
                RobotAuthority::of(&user.policy, &user.caller, &ask).context("the caller manages no repository")?
            }
            None => RobotAuthority::Manager(manager(from, desk)?),
        };
        Ok(authority.change(&self.access, ask).await.map_err(refused)?.credentials)
    }

    pub(super) async fn import_robot(&self, manager: &Manager, asked: ImportRobot) -> anyhow::Result<bool> {
        // A migration checks its robots before it applies the first policy.
        if !asked.dry_run {
            self.ensure_rules_are_chosen().await?;
        }
        // Its secret looks like any password, so the name alone decides whose it is.
        if self.access.is_in_file(&asked.name).await {
            return Err(Refused(format!(
                "there is a local user or a line of the password file with the name {}: remove it first",
                asked.name
            ))
            .into());
        }
        self.robots()?.import(manager, asked).await.map_err(refused)
    }

    /// The first robot of an open registry would close it for all other clients, so the operator has to choose rules first.
    async fn ensure_rules_are_chosen(&self) -> anyhow::Result<()> {
        let has_policy = self.management()?.policy().await.map_err(refused)?.version > 0;
        if !has_policy && !self.access.checks_credentials() {
            let next = "define an access policy first: flotillactl policy get > policy.yml, edit it, flotillactl policy apply policy.yml";
            return Err(
                Refused(format!("this registry has no users and does not require authentication; {next}")).into()
            );
        }
        Ok(())
    }
}

pub(super) fn own_access(from: &Sender) -> Result<OwnAccess, Refused> {
    match from {
        Sender::User(user) if user.caller.claims().is_none() => Ok(user.policy.own_access(&user.caller)),
        // A token is given to other programs, and must tell no more than its scopes.
        Sender::User(_) => Err(Refused("this needs a password or a login, not a token".to_owned())),
        Sender::Operator(_) => Err(Refused("operators may do everything; for your account, add --registry".to_owned())),
    }
}
