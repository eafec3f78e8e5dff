//! Logins of the web page for users of the password file. A login is a token of the cluster for a service of its own,
//! so every node can check it, and the registry's API refuses it.
//!
//! The browser keeps the token in a cookie. It contains a hash of the user's line in the password file, so a new
//! password ends the login. Only signing out writes to the log.

use super::{
    NotVerified, Resource, Users,
    records::unavailable,
    sso::accounts::BLOCKED,
    token::{
        TokenError,
        own::{Issuer, Settings},
    },
};
use flotilla_metadata::{self as metadata, MetadataStore};
use flotilla_proto::wire::metadata as wire;
use std::{net::IpAddr, sync::Arc, time::Duration};

const SERVICE: &str = "flotilla-ui";

/// Begins, checks and ends logins.
pub(crate) struct Logins {
    issuer: Arc<Issuer>,
    metadata: Arc<dyn MetadataStore>,
}

/// A valid login.
pub(crate) struct Login {
    /// Name of the user.
    pub user: Arc<str>,
    end: wire::EndLogin,
}

impl Logins {
    /// Time after which a login ends, in replicated time.
    pub(crate) const LIFE: Duration = Duration::from_secs(8 * 3600);

    /// Logins of a cluster.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, cluster_id: &str) -> Self {
        let settings = Settings { life: Self::LIFE, ..Settings::new(cluster_id, SERVICE) };
        Self { issuer: Arc::new(Issuer::new(metadata.clone(), settings)), metadata }
    }

    /// Issuer of the tokens. Its keys are those of all tokens of the cluster.
    pub(crate) fn issuer(&self) -> Arc<Issuer> {
        self.issuer.clone()
    }

    /// Verifies a password, and returns the token of a new login. Writes nothing to the log.
    pub(crate) async fn begin(
        &self,
        users: &dyn Users,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
    ) -> Result<String, NotVerified> {
        // Read first: if the password changes in between, the old one must not get the stamp of the new one.
        let mut stamp = users.stamp(user).await;
        users.verify(user, password, client).await?;
        let newer = users.stamp(user).await;
        if newer != stamp {
            // This node has just learned of a new password, which may be the one that was typed.
            users.verify(user, password, client).await?;
            stamp = newer;
        }
        let account = self.account(user)?;
        if account.block.is_some() {
            return Err(BLOCKED);
        }
        let mono = self.metadata.view().and_then(|view| view.mono()).map_err(|_| NotVerified::Unavailable)?;
        let until = mono + Self::LIFE.as_secs() * 1_000;
        let name = format!(
            "{}.{until}.{}.{}",
            hex::encode(rand::random::<[u8; 16]>()),
            stamp.ok_or(NotVerified::Wrong)?,
            account.generation
        );
        let login = Resource { kind: "login".to_owned(), name, actions: Vec::new() };
        Ok(self.issuer.issue(Some(user), vec![login]).await.map_err(|_| NotVerified::Unavailable)?.token)
    }

    /// The login of a token; `None` if it is not valid or has ended. Reads the local state, so pass a barrier first.
    pub(crate) async fn check(&self, users: &dyn Users, token: &str) -> Result<Option<Login>, NotVerified> {
        let claims = match self.issuer.verify(token).await {
            Ok(claims) => claims,
            Err(TokenError::Unavailable) => return Err(NotVerified::Unavailable),
            Err(_) => return Ok(None),
        };
        let Some((user, (end, stamp, generation))) = claims.subject.zip(claims.access.first().and_then(parse)) else {
            return Ok(None);
        };
        let has_ended =
            self.metadata.view().and_then(|view| view.has_ended(&end)).map_err(|_| NotVerified::Unavailable)?;
        let has_ended = has_ended || self.account(&user)?.generation > generation;
        Ok((!has_ended && users.stamp(&user).await.as_deref() == Some(stamp)).then_some(Login { user, end }))
    }

    fn account(&self, user: &str) -> Result<wire::Person, NotVerified> {
        Ok(self.metadata.view().and_then(|view| view.person(user)).map_err(unavailable)?.unwrap_or_default())
    }

    /// Ends a login on all nodes. Needs a leader.
    pub(crate) async fn end(&self, login: &Login) -> Result<(), metadata::Error> {
        self.metadata.change(login.end.clone()).await.map(drop)
    }
}

/// Reads `id.expiry.stamp.generation`.
fn parse(login: &Resource) -> Option<(wire::EndLogin, &str, u64)> {
    let mut fields = login.name.split('.');
    let (login_id, until_mono) = (hex::decode(fields.next()?).ok()?.into(), fields.next()?.parse().ok()?);
    Some((wire::EndLogin { login_id, until_mono }, fields.next()?, fields.next()?.parse().ok()?))
}
