//! Requests for the policy editor. A draft names the version that it was made from, and never undoes a later one.

use super::operations::Page;
use crate::{
    auth::plan::DocumentPlan,
    http::{body::Body, error::Error},
    ui::admin::{Draft, Section},
};
use diffy::{ConflictStyle, MergeOptions};
use flotilla_proto::admin::{
    Refused,
    access::{ApplyPolicy, GetPolicy, PlanPolicy},
    overview::GetPolicyHistory,
};
use http::Response;

/// The text of a policy without its line `version`.
fn without_version(text: &str) -> String {
    text.trim_end().lines().filter(|line| !line.starts_with("version:")).flat_map(|line| [line, "\n"]).collect()
}

/// The version that the text of a policy says it was made from.
fn version_of(text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix("version:")?.split_whitespace().next()?.parse().ok())
}

/// Replaces the line `version` of a policy, because a plan refuses an outdated one.
fn based_on(text: &str, version: u64) -> String {
    format!("version: {version}\n{}", without_version(text))
}

impl Page<'_> {
    pub(super) async fn policy(&self) -> Result<Response<Body>, Error> {
        if self.is_post {
            return self.change_policy().await;
        }
        let present = self.ask(GetPolicy {}).await?;
        let copy_of = self.number("version").ok().filter(|version| *version != present.version);
        let history = self.ask(GetPolicyHistory { text_of: copy_of }).await?;

        let mut draft = Draft {
            text: present.text,
            replaces: present.version,
            copy_of,
            mistakes: Vec::new(),
            managed_in: present.managed_in,
        };
        if copy_of.is_some() {
            let earlier = history.iter().find_map(|version| version.text.as_deref());
            let earlier = earlier.ok_or(Error::Parameter("this version is not in the policy history"))?;
            draft.text = based_on(earlier, present.version);
        }
        self.show_section(Section::Policy, None, move |page| page.policy(&draft, &history)).await
    }

    /// Whatever fails, the answer has the editor with the text that was sent.
    async fn change_policy(&self) -> Result<Response<Body>, Error> {
        let text = self.form.get("text").unwrap_or_default().replace("\r\n", "\n");
        let mut draft = Draft {
            text: text.clone(),
            // After Back, a browser puts the old draft into a new page.
            replaces: self.number("version")?.min(version_of(&text).unwrap_or(u64::MAX)),
            copy_of: None,
            mistakes: Vec::new(),
            managed_in: None,
        };
        let error = match self.field("action").as_str() {
            "apply" => {
                let request = ApplyPolicy { text, replaces: draft.replaces, removes: self.number("removes").ok() };
                match self.ask(request).await {
                    Ok(_) => return Ok(self.go_to(&Section::Policy.path())),
                    Err(refusal) => Some(refusal),
                }
            }
            "plan" => match self.plan_policy(&mut draft).await {
                Ok(plan) if plan.mistakes.is_empty() => {
                    return self
                        .show_section(Section::Policy, None, move |page| page.policy_plan(&draft.text, &plan))
                        .await;
                }
                Ok(plan) => {
                    draft.mistakes = plan.mistakes;
                    Some(Refused::Invalid("the policy is invalid".to_owned()).into())
                }
                Err(refusal) => Some(refusal),
            },
            _ => None,
        };

        let history = match self.ask(GetPolicyHistory::default()).await {
            Err(_) if self.is_admin() => Vec::new(),
            history => history?,
        };
        draft.managed_in = self.ask(GetPolicy {}).await.ok().and_then(|present| present.managed_in);
        self.show_section(Section::Policy, error, move |page| page.policy(&draft, &history)).await
    }

    /// If somebody else has changed the policy meanwhile, their changes are merged into the draft first.
    async fn plan_policy(&self, draft: &mut Draft) -> Result<DocumentPlan, Error> {
        let began_with = draft.replaces;
        loop {
            let mut plan: DocumentPlan =
                self.ask(PlanPolicy { text: draft.text.clone(), ..Default::default() }).await?;
            if plan.version == draft.replaces {
                if plan.version != began_with {
                    let news =
                        format!("Version {} was applied while you were editing. Its changes stay.", plan.version);
                    plan.warnings.insert(0, news.into());
                }
                return Ok(plan);
            }
            self.merge_newest(draft).await?;
        }
    }

    /// Fails if both have changed the same lines. The draft then has both forms of them.
    async fn merge_newest(&self, draft: &mut Draft) -> Result<(), Error> {
        let newest = self.ask(GetPolicy {}).await?;
        let history = self.ask(GetPolicyHistory { text_of: Some(draft.replaces) }).await?;
        // Without the version that the draft began with, the two texts conflict as a whole.
        let original = history.into_iter().find_map(|version| version.text).unwrap_or_default();

        let [original, own, theirs] = [&original, &draft.text, &newest.text].map(|text| without_version(text));
        let merged = MergeOptions::new().set_conflict_style(ConflictStyle::Merge).merge(&original, &own, &theirs);
        let (Ok(text) | Err(text)) = &merged;
        draft.text = based_on(text, newest.version);
        draft.replaces = newest.version;

        let conflict = format!(
            "version {} was applied while you were editing, and changes the same lines. The editor has your lines after \
             <<<<<<<, and theirs after =======. Keep what you need, and remove these marks",
            newest.version
        );
        merged.map(drop).map_err(|_| Refused::Outdated(conflict).into())
    }
}
