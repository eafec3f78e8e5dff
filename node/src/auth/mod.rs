//! Authentication and authorization: credentials identify a [`Caller`], and the [`Policy`] gives it a [`Grant`], which the
//! registry's operations require. This module does not depend on HTTP. Read `policy`, then `grant`.

mod access;
mod caller;
mod delay;
mod grant;
mod htpasswd;
mod login;
mod policy;
pub mod token;
mod users;

pub use access::{Access, NotVerified, Passwords, Realm, Signer, TOKEN_PATH, Tokens, Verify};
pub use caller::Caller;
pub use grant::{Cache, Delete, Everything, Grant, Kind, Listing, Pull, Push, Right, Scope};
pub use htpasswd::Htpasswd;
pub use login::{Login, Logins};
pub(crate) use policy::matches;
pub use policy::{Denied, Policy, Rule, Who};
pub use token::Resource;
pub use users::Users;
