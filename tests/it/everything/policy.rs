//! The repositories of the story, and the policy for them.

use super::{
    Story,
    registry::{ADMIN, BUILDER, DEPLOYER, LEAVER, OBSERVER},
    site::{GRACE, seconds, suggested_option},
};
use anyhow::Result;
use flotilla_tests::{wait::PATIENCE, wait_for};
use serde_json::{Value, json};
use std::{fs, time::Duration};

/// Keeps what is pulled.
pub const APP: &str = "team/app";
/// Like [`APP`], and serves only signed images.
pub const SIGNED: &str = "prod/api";
/// Like [`APP`], and comes from registry:2.
pub const ADOPTED: &str = "old/app";
/// Like [`APP`], but belongs to the cache, which retention must leave alone.
pub const CACHED: &str = "hub.test/base";
pub const KEPT_BY_PULLS: [&str; 4] = [APP, SIGNED, ADOPTED, CACHED];
/// Keeps the last builds.
pub const BUILDS: &str = "ci/app";
/// Like [`BUILDS`], with images that are larger than `gc.breaker`.
pub const NIGHTLY: &str = "ci/nightly";
pub const KEPT_BY_ORDER: [&str; 2] = [BUILDS, NIGHTLY];
/// Has no retention rule, and is deleted as a whole.
pub const DOCS: &str = "team/docs";
/// Has a quota of [`SMALL_BYTES`].
pub const SMALL: &str = "team/small";
pub const SMALL_BYTES: usize = 1_000;

/// The tag that moves. No retention rule names it.
pub const MOVING_TAG: &str = "prod";
/// First letter of the immutable tags.
pub const RELEASE_PREFIX: &str = "v";
/// The highest value of `last`.
pub const LAST_MAX: usize = 3;

/// The parts of the policy that change.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub pulled: Duration,
    /// With 0, no build is kept.
    pub last: usize,
    pub undo: Duration,
    /// Changes the policy without changing its retention rules.
    pub team_quota_gib: u64,
    /// False if the server has refused the key `untagged`.
    pub has_untagged_rule: bool,
}

impl Policy {
    /// Both times exceed `gc.grace` and a pass of the collector, so that it shows if collection ignores them.
    pub fn first() -> Self {
        let pulled = Duration::from_secs(14);
        let undo = Duration::from_secs(12);
        Self { pulled, last: 2, undo, team_quota_gib: 1, has_untagged_rule: true }
    }

    /// A policy that keeps as little as possible.
    pub fn strictest(self) -> Self {
        Self { pulled: Duration::from_secs(1), last: 0, undo: GRACE, ..self }
    }

    fn retention(&self) -> Vec<Value> {
        let pulled = seconds(self.pulled);
        let mut rules =
            vec![json!({"repositories": KEPT_BY_PULLS, "tags": ["*"], "except": [MOVING_TAG], "pulled": pulled})];
        rules.push(match self.last {
            0 => json!({"repositories": KEPT_BY_ORDER, "tags": ["*"], "pushed": "1s"}),
            last => json!({"repositories": KEPT_BY_ORDER, "tags": ["*"], "last": last}),
        });
        if self.has_untagged_rule {
            rules.push(json!({"repositories": [BUILDS], "untagged": seconds(GRACE)}));
        }
        rules
    }

    fn document(&self, public_key: &str) -> Value {
        json!({
            "rules": [
                {"repositories": ["**"], "users": [DEPLOYER, OBSERVER], "rights": ["pull"]},
                {"repositories": ["**"], "users": [BUILDER], "rights": ["push", "delete"]},
                {"repositories": ["**"], "users": [ADMIN], "rights": ["own", "scan"]},
                {"repositories": ["prod/**"], "users": ["@prod"], "rights": ["manage"]},
            ],
            "contact": "#registry",
            "admins": [super::standby::ACCOUNT],
            "groups": {"prod": [LEAVER]},
            "robots": {"maxlife": "30d"},
            "rates": [{"users": ["$all"], "requests": "2000/s"}],
            "ignorepulls": [OBSERVER],
            "immutable": [{"repositories": ["**"], "tags": [format!("{RELEASE_PREFIX}*")]}],
            "retention": self.retention(),
            "undo": seconds(self.undo),
            "quotas": [
                {"namespace": "team", "bytes": format!("{}GiB", self.team_quota_gib)},
                {"namespace": SMALL, "bytes": SMALL_BYTES},
            ],
            "keys": {"release": public_key},
            "trust": [
                {"repositories": ["prod/**"], "signedby": ["release"], "exempt": [BUILDER, "robot:ci"]},
                {"repositories": [super::findings::PROMOTED], "severity": "high", "unscanned": "allow"},
            ],
        })
    }
}

impl Story {
    pub async fn apply_first_policy(&mut self) {
        if let Err(refusal) = self.apply(self.policy).await {
            self.violation("a feature is refused", refusal);
            self.apply(Policy { has_untagged_rule: false, ..self.policy }).await.unwrap();
        }
    }

    /// Plans a policy, and applies it with the number that the plan asks for.
    pub async fn apply(&mut self, policy: Policy) -> Result<()> {
        self.tell(format!("apply {policy:?}"));
        let file = self.site.cluster.dir().join("policy.json");
        fs::write(&file, policy.document(&self.site.key.public_key_pem()).to_string())?;
        self.plan_and_apply("policy", &file.display().to_string()).await?;
        if policy.retention() != self.policy.retention() {
            for image in &mut self.images {
                image.is_undeleted = false;
            }
        }
        self.policy = policy;
        Ok(())
    }

    /// The same for the document of the namespace `team`, as an operator.
    pub async fn apply_team_document(&self, document: &Value) {
        let file = self.site.cluster.dir().join("team.json");
        fs::write(&file, document.to_string()).unwrap();
        self.plan_and_apply("namespace", &format!("team {}", file.display())).await.unwrap();
    }

    async fn plan_and_apply(&self, command: &str, arguments: &str) -> Result<String> {
        let attempt = async || {
            let plan = self.site.operate(&format!("{command} plan {arguments}")).await?;
            let confirmation = suggested_option(&plan, "--remove").unwrap_or_default();
            self.site.operate(&format!("{command} apply {arguments} {confirmation}")).await
        };
        // The number changes if a tag expires between the two commands.
        wait_for("a plan that still holds", PATIENCE, || async {
            match attempt().await {
                Err(refusal) if refusal.to_string().contains("--remove") => None,
                result => Some(result),
            }
        })
        .await
    }
}
