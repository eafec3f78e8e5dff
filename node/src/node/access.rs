//! Creates authentication and access rules from the configuration.

use crate::{
    auth::{
        Access, Htpasswd, Passwords, Policy, Realm, Signer, Tokens,
        token::{
            External,
            own::{self, Issuer},
        },
    },
    config::{self, Config, TokenAuth},
    files::Refusal,
    lifecycle::Lifecycle,
    metadata::MetadataStore,
};
use anyhow::Context;
use std::sync::Arc;

/// Service name in the tokens that the cluster issues.
const SERVICE: &str = "flotilla";

/// Opens the files with users and with token keys, and watches them until the node drains. Also returns their refusals.
pub(super) fn open(config: &Config, lifecycle: &Lifecycle) -> anyhow::Result<(Access, Vec<Refusal>)> {
    let users = config.htpasswd.as_ref().map(users).transpose()?;
    let keys = config.token.as_ref().map(External::open).transpose().context("auth.token")?;
    if let Some(unknown) = users.as_ref().and_then(|users| config.access.unknown_users(|user| users.had(user))) {
        tracing::warn!("{unknown}");
    }
    let mut refusals = Vec::new();
    for (refusal, checks) in users.as_ref().map(Htpasswd::watch).into_iter().chain(keys.as_ref().map(External::watch)) {
        refusals.push(refusal);
        lifecycle.spawn(lifecycle.draining().clone().run_until_cancelled_owned(checks));
    }
    let passwords = config.htpasswd.as_ref().zip(users);
    let passwords = passwords.map(|(config, users)| Passwords { realm: config.realm.clone(), users: Box::new(users) });
    let tokens = config.token.as_ref().zip(keys).map(|(config, keys)| tokens(config, keys));
    let policy = match &config.access.rules {
        Some(rules) => Policy::new(rules.clone()),
        // These rules do not apply to external tokens, which name the permissions themselves.
        None if passwords.is_some() || tokens.is_some() => Policy::authenticated(),
        None => Policy::open(),
    };
    Ok((Access::new(policy, passwords, tokens), refusals))
}

fn tokens(config: &TokenAuth, keys: External) -> Tokens {
    let realm = config.redirect_path.clone().map_or_else(|| Realm::Url(config.realm.clone()), Realm::Host);
    Tokens { verifier: Arc::new(keys), realm, service: config.service.clone(), signer: Signer::External }
}

/// The cluster's own token service, if it is enabled.
pub(super) fn issuer(config: &Config, metadata: &Arc<dyn MetadataStore>, cluster_id: String) -> Option<Arc<Issuer>> {
    let settings = own::Settings { life: config.access.tokens?, ..own::Settings::new(cluster_id, SERVICE) };
    Some(Arc::new(Issuer::new(metadata.clone(), settings)))
}

/// Password checks use at most half of the processors, so that password guessing does not block other requests.
fn users(htpasswd: &config::Htpasswd) -> anyhow::Result<Htpasswd> {
    let parallel = std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2));
    Htpasswd::open(&htpasswd.path, parallel).context("auth.htpasswd")
}
