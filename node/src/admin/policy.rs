//! The plan of a policy, and its earlier versions.

use super::{Desk, Operators, Sender, access::refused};
use crate::auth::{Policy, Role, plan::DocumentPlan};
use anyhow::Result;
use flotilla_proto::{admin::overview::PolicyVersion, metadata::POLICY_VERSIONS};

impl Operators {
    pub(super) async fn plan_policy(&self, from: &Sender, desk: &Desk, text: &str) -> Result<DocumentPlan> {
        let (mut plan, record) = self.management()?.plan_with_record(text).await.map_err(refused)?;
        if let (Sender::User(user), Some(next)) = (from, &record)
            && user.policy.role(&user.caller) == Role::Admin
            && Policy::role_under(next.clone(), &user.caller) != Role::Admin
        {
            plan.warnings.insert(0, "you will no longer be an admin, so you cannot take this change back".into());
        }
        desk.with_trust(plan, None, record).await
    }
}

impl Desk {
    pub(super) async fn policy_history(&self, text_of: Option<u64>) -> Result<Vec<PolicyVersion>> {
        let view = self.view().await?;
        let newest = view.cluster()?.access.unwrap_or_default().policy_version;
        let mut history = Vec::new();
        for version in (newest.saturating_sub(POLICY_VERSIONS)..=newest).rev() {
            let Some(record) = view.policy_version(version)? else { continue };
            let stamp = view.stamp(record.applied_wall, record.by);
            let text = (text_of == Some(version)).then_some(record.text);
            history.push(PolicyVersion { version, applied: stamp.at, by: stamp.author(), text });
        }
        Ok(history)
    }
}
