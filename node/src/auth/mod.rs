//! Authentication and authorization: credentials identify a [`Caller`], and the [`Policy`] gives it a [`Grant`], which
//! the registry's operations require. This module does not depend on HTTP. Read `policy`, then `grant`.
//!
//! Callers come from `local_users`, `htpasswd`, `people`, `robots`, `workloads`, `stored_logins` and `token`; `access`
//! chooses among them. `records` reads what the cluster's state says about access, and `steward` changes its policy.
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
mod obstacle;
mod open_rules;
mod own_access;
mod password_checks;
mod pattern;
pub mod people;
pub(crate) mod plan;
mod policy;
mod records;
pub mod robots;
mod rules;
mod steward;
mod stored_logins;
pub(crate) mod suspension;
#[cfg(test)]
mod tests;
mod tickets;
pub mod token;
mod users;
mod workloads;

pub(crate) use access::TOKEN_PATHS;
pub use access::{Access, NotVerified, Passwords, Signer, Tokens, Verify};
pub(crate) use block_tickets::BlockTickets;
pub use caller::Caller;
pub use challenge::Realm;
pub(crate) use document::owners::allows_origin;
pub use grant::{Cache, Delete, Everything, Grant, Kind, Listing, Pull, Push, Right, Scan, Scope};
pub use htpasswd::Htpasswd;
pub(crate) use htpasswd::{PasswordFile, stamp_of};
pub use login::{Login, Logins};
pub(crate) use lookup::{ANONYMOUS, Lookup};
pub(crate) use obstacle::Obstacle;
pub(crate) use pattern::{covers, matches};
pub use people::{People, Person};
pub(crate) use policy::Role;
pub use policy::{Denied, Policy, Rule, Who};
pub use records::Error;
pub use steward::Steward;
pub(crate) use steward::{Audience, Author, OwnershipChange};
pub use stored_logins::{Begun, StoredLogins};
pub(crate) use tickets::Tickets;
pub use token::Resource;
pub use users::Users;
pub use workloads::{Workload, Workloads};
