//! Authentication and authorization: credentials identify a [`Caller`], and the [`Policy`] gives it a [`Grant`], which
//! the registry's operations require. This module does not depend on HTTP. Read `policy`, then `grant`.
//!
//! Callers come from `local_users`, `htpasswd`, `sso`, `robots`, `workloads`, `stored_logins` and `token`; `access`
//! chooses among them. `records` reads what the cluster's state says about access, and `management` changes its policy.
//! `intersection` keeps revocations in force after a restore and at a standby.
//!
//! Every way to log in ends in a `Caller`: a name and its groups. The form of a password decides who verifies it:
//! robots, stored logins, the sources of workloads, local users, the password file, or else the directory.
//! A token of the cluster
//! names the secret or the login that it was issued for (`token::Proof`), and each request looks that up again. So no
//! token has to be revoked.
//!
//! The proposer checks a policy, and writes its rules into the log beside its text. So no node parses YAML to decide a
//! request, and apply only compares versions (`metadata::state::access`).

mod access;
mod block_tickets;
mod caller;
mod challenge;
mod confirmation;
mod delay;
pub(crate) mod document;
mod foreign;
mod grant;
mod harbor_hash;
mod htpasswd;
pub(crate) mod intersection;
mod left_behind;
pub(crate) mod local_users;
mod login;
mod lookup;
mod management;
mod obstacle;
mod open_rules;
mod own_access;
mod password_checks;
mod pattern;
pub(crate) mod plan;
mod policy;
mod records;
pub(crate) mod robots;
mod rules;
pub(crate) mod sso;
mod stored_logins;
pub(crate) mod suspension;
#[cfg(test)]
mod tests;
mod tickets;
pub(crate) mod token;
mod users;
pub(crate) mod workers;
mod workloads;

pub(crate) use access::TOKEN_PATHS;
pub(crate) use access::{Access, NotVerified, Passwords, Signer, Tokens, Verify};
pub(crate) use block_tickets::BlockTickets;
pub(crate) use caller::Caller;
pub(crate) use challenge::Realm;
pub(crate) use document::owners::allows_origin;
pub(crate) use grant::{Cache, Delete, Everything, Grant, Kind, Listing, Pull, Push, Right, Scan, Scope};
pub(crate) use htpasswd::Htpasswd;
pub(crate) use htpasswd::{PasswordFile, stamp_of};
pub(crate) use login::{Login, Logins};
pub(crate) use lookup::{ANONYMOUS, Lookup};
pub(crate) use management::AccessManagement;
pub(crate) use management::{Audience, Author, OwnershipChange, declared, rename};
pub(crate) use obstacle::Obstacle;
pub(crate) use open_rules::has_rule_from_open_registry;
pub(crate) use pattern::{covers, is_pattern, matches};
pub(crate) use policy::Role;
pub(crate) use policy::{Denied, Policy, Rule, Who};
pub(crate) use records::Error;
pub(crate) use sso::{Person, Sso};
pub(crate) use stored_logins::{Begun, StoredLogins};
pub(crate) use tickets::Tickets;
pub(crate) use token::Resource;
pub(crate) use users::Users;
pub(crate) use workloads::{Workload, Workloads};
