//! Creates authentication and access rules from the configuration.

use super::Node;
use crate::auth::{
    Access, BlockTickets, Htpasswd, PasswordFile, Passwords, Policy, Realm, Signer, Sso, Tickets, Tokens, Workloads,
    sso::Round,
    token::{
        External,
        own::{self, Issuer},
    },
    workers::{
        credentials::{self, Credentials},
        robot_uses::{self, RobotUses},
        sso,
        token_keys::{self, TokenKeys},
    },
};
use anyhow::Context;
use flotilla_base::{
    config::{self, Config, TokenAuth},
    files::{self, Refusal},
    lifecycle::Lifecycle,
    problems::kinds,
    workers::Worker as _,
};
use std::{sync::Arc, time::Duration};

/// Service name in the tokens that the cluster issues.
const SERVICE: &str = "flotilla";
/// Longest wait of the start for the first key.
const KEY_WAIT: Duration = Duration::from_secs(2);

/// Opens the files with users and with token keys, and watches them until the node drains. Also returns their refusals.
pub(super) fn open(
    config: &Config,
    lifecycle: &Lifecycle,
) -> anyhow::Result<(Access, Vec<Refusal>, Option<PasswordFile>)> {
    let users = config.htpasswd.as_ref().map(users).transpose()?;
    let keys = config.token.as_ref().map(External::open).transpose().context("auth.token")?;
    let password_file = users.as_ref().map(Htpasswd::content);
    let may_exist = |users: &Htpasswd, user: &str| config.local_users.enabled || users.had(user);
    if let Some(unknown) = users.as_ref().and_then(|users| config.access.unknown_users(|user| may_exist(users, user))) {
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
    let policy = Policy::configured(config);
    let workloads = Workloads::open(&config.workloads).context("auth.workloads")?;
    lifecycle.spawn(lifecycle.draining().clone().run_until_cancelled_owned(workloads.watch()));
    let sso = Sso::open(config)?;
    lifecycle.spawn(lifecycle.draining().clone().run_until_cancelled_owned(sso.watch()));
    let access = Access::new(policy, passwords, tokens).with_workloads(workloads).with_sso(sso);
    Ok((access.with_users_who_need_rules(config.users_need_rules()), refusals, password_file))
}

fn tokens(config: &TokenAuth, keys: External) -> Tokens {
    let realm = config.redirect_path.clone().map_or_else(|| Realm::Url(config.realm.clone()), Realm::Host);
    Tokens { verifier: Arc::new(keys), realm, service: config.service.clone(), signer: Signer::External }
}

impl Node {
    /// Reports a password file without users, and lets the other nodes compare its content with theirs.
    pub(super) fn watch_password_file(&self, file: PasswordFile) {
        let watched = file.clone();
        self.raft.problems().register(kinds::PASSWORD_FILE_EMPTY, move || watched.problem());

        let raft = self.raft.clone();
        let publish = async move {
            let mut published = None;
            loop {
                let content = file.fingerprint();
                if published.replace(content) != Some(content) {
                    raft.set_password_file_fingerprint(content);
                }
                tokio::time::sleep(files::INTERVAL).await;
            }
        };
        self.lifecycle.spawn(self.lifecycle.draining().clone().run_until_cancelled_owned(publish));
    }

    /// Creates the first key for tokens, also if nobody needs one yet: a node without a leader could not do that.
    pub(super) async fn create_token_key(&self, cluster_id: &str) {
        if self.config.token.is_none() && self.raft.is_leader() {
            let mut keys =
                TokenKeys::new(Arc::new(Issuer::new(self.raft.clone(), own::Settings::new(cluster_id, SERVICE))));
            // The worker tries again, and reports a failure.
            _ = tokio::time::timeout(KEY_WAIT, keys.pass(self.lifecycle.draining())).await;
        }
    }

    /// Starts the cluster's own token service and the workers for access. `page` is the issuer of the web page's logins.
    pub(super) fn run_access(&self, cluster_id: String, page: Option<Arc<Issuer>>) {
        self.access.add_tickets(Tickets::new(self.outage.metadata(), &cluster_id));
        self.access.add_block_tickets(BlockTickets::new(self.outage.metadata(), &cluster_id));
        let settings = own::Settings { life: self.config.access.token_life, ..own::Settings::new(cluster_id, SERVICE) };
        let issuer = self.config.token.is_none().then(|| Arc::new(Issuer::new(self.outage.metadata(), settings)));
        if let Some(issuer) = issuer.clone() {
            self.access.add_issuer(issuer, self.config.access.tokens.is_some());
        }
        if let Some(issuer) = issuer.or(page) {
            self.supervisor.run(TokenKeys::new(issuer), token_keys::INTERVAL);
        }
        // Corrects the line about the configuration, which each start logs.
        self.access.policy();
        self.supervisor.run(RobotUses(self.access.clone()), robot_uses::INTERVAL);
        let worker = Credentials::new(self.access.clone(), self.raft.clone());
        let on_leader = |select: fn(&credentials::Problems) -> Vec<String>| {
            let found = worker.problems.clone();
            let raft = self.raft.clone();
            move || if raft.is_leader() { select(&found.lock()) } else { Vec::new() }
        };
        self.raft.problems().register(kinds::ROBOTS, on_leader(|found| found.robots.clone()));
        self.raft.problems().register(kinds::LEAVERS, on_leader(|found| found.namespaces.clone()));
        self.supervisor.run(worker, credentials::INTERVAL);
        if !self.access.sso().is_empty() {
            let (access, raft, round) = (self.access.clone(), self.raft.clone(), Round::default());
            self.supervisor
                .run(sso::SsoWorker { access, leads: Box::new(move || raft.is_leader()), round }, sso::INTERVAL);
        }
    }
}

fn users(htpasswd: &config::Htpasswd) -> anyhow::Result<Htpasswd> {
    Htpasswd::open(&htpasswd.path, parallel_checks()).context("auth.htpasswd")
}

/// Password checks use at most half of the processors, so that password guessing does not block other requests.
pub(super) fn parallel_checks() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2))
}
