//! Accounts, local users and logins.

use super::prelude::*;
use crate::auth::StoredLogins;
use flotilla_proto::admin::{
    access::{EndLogins, ListLogins, Logins},
    accounts::{Accounts, BlockAccount, Details, ListAccounts, ReleaseName, ShowAccount, UnblockAccount},
    users::{AddUser, ImportUsers, ImportedUsers, ListUsers, RemoveUser, ResetPassword, User, UserCredentials},
};

impl Handler for ListAccounts {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Accounts> {
        Ok(context.management()?.accounts(&self.text).await?)
    }
}

impl Handler for ShowAccount {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Details> {
        Ok(context.management()?.account(&self.account).await?)
    }
}

impl Handler for BlockAccount {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reason: text(&request.reason).filter(|reason| !reason.is_empty()),
        ..account_event("block", &request.account).mode(request.ends_secrets.then_some("secrets"))
    });

    async fn run(self, context: &Context) -> Result<Details> {
        Ok(context.management()?.block(self).await?)
    }
}

impl Handler for UnblockAccount {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| account_event("unblock", &request.account));

    async fn run(self, context: &Context) -> Result<Details> {
        Ok(context.management()?.unblock(&self.account).await?)
    }
}

impl Handler for ReleaseName {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| account_event("release", &request.name));

    async fn run(self, context: &Context) -> Result<u64> {
        Ok(context.management()?.release(&self.name).await?)
    }
}

impl Handler for ListUsers {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<User>> {
        Ok(context.management()?.list_users().await?)
    }
}

impl Handler for AddUser {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| account_event("create", &request.name));
    const RETURNS_SECRET: bool = true;

    async fn run(self, context: &Context) -> Result<UserCredentials> {
        Ok(context.management()?.add_user(self).await?)
    }
}

impl Handler for ResetPassword {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| account_event("password", &request.name));
    const RETURNS_SECRET: bool = true;

    async fn run(self, context: &Context) -> Result<UserCredentials> {
        Ok(context.management()?.reset_password(self).await?)
    }
}

impl Handler for RemoveUser {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        account_event("delete", &request.name).mode(request.ends_secrets.then_some("secrets")).deletion()
    });

    async fn run(self, context: &Context) -> Result<Details> {
        Ok(context.management()?.remove_user(self).await?)
    }
}

impl Handler for ImportUsers {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        AuditEvent::about("account", "import").document(&request.htpasswd.0).dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<ImportedUsers> {
        Ok(context.management()?.import_users(self).await?)
    }
}

impl Handler for ListLogins {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Logins> {
        Ok(logins(context)?.list(&self.text).await?)
    }
}

impl Handler for EndLogins {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let which = &request.which;
        // Anything else may be a refresh token.
        let is_shown = which.contains(':') || which.bytes().all(|byte| byte.is_ascii_hexdigit()) && which.len() < 64;
        AuditEvent { login: text(which).filter(|_| is_shown), ..AuditEvent::about("login", "logout") }
    });

    async fn run(self, context: &Context) -> Result<Logins> {
        Ok(logins(context)?.end(&self.which).await?)
    }
}

fn logins(context: &Context) -> Result<&StoredLogins> {
    context.access().logins().ok_or_else(Error::no_metadata)
}

fn account_event(name: &'static str, account: &str) -> AuditEvent {
    // A secret may have been pasted in place of the name.
    let account = text(account).filter(|account| !account.starts_with("flotilla_"));
    AuditEvent { account, ..AuditEvent::about("account", name) }
}
