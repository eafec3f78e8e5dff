//! The source of users and their passwords.

use super::NotVerified;
use async_trait::async_trait;
use std::net::IpAddr;

/// Users with passwords, for example those of a file.
#[async_trait]
pub(crate) trait Users: Send + Sync {
    /// Verifies the password of `user`, which `client` has sent. Each failed attempt makes the next ones wait longer. Fails with
    /// [`NotVerified::Busy`] if too many attempts are waiting.
    async fn verify(&self, user: &str, password: &str, client: Option<IpAddr>) -> Result<(), NotVerified>;

    /// True if the user exists.
    async fn knows(&self, user: &str) -> bool;

    /// The names of all users, if they can be listed.
    async fn names(&self) -> Vec<String> {
        Vec::new()
    }

    /// A text that changes with the user's password; `None` if there is no such user. It goes into cookies, so it must not help to
    /// guess the password.
    async fn stamp(&self, user: &str) -> Option<String>;
}
