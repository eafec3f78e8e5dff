//! The owners of a namespace change. `tests/it/access/people/reorganisation.rs` has real nodes, webhooks and the trash.

use super::*;
use crate::auth::{Author, Caller, Error, Obstacle, OwnershipChange};
use flotilla_proto::admin::{access::Plan, namespaces::ApplyNamespace, ownership::NamespaceChange};

const MEMBER: &str = "rules: [{repositories: 'pay/**', users: cy, rights: push}]";

/// A policy in which these users own `pay`, and root all namespaces.
fn owned_by(users: &str) -> String {
    format!(
        "groups: {{leads: [ann]}}\nrules: [{{repositories: 'pay/**', users: [{users}], rights: own}}, {{repositories: '**', users: root, rights: own}}]"
    )
}

fn transfer_to_bob(keep_team: bool) -> OwnershipChange {
    OwnershipChange::Transfer { owners: vec!["bob".to_owned()], keep_team }
}

impl Stage {
    async fn with_member(policy: &str) -> Self {
        let stage = Self::new(&["ann", "bob", "cy", "root"]).await;
        stage.apply(policy).await;
        stage.document(MEMBER, Author::Operator).await.unwrap();
        stage
    }

    async fn document(&self, text: &str, author: Author<'_>) -> Result<Plan, Error> {
        let replaces = self.cluster.metadata.view().unwrap().document("pay").unwrap().version;
        let request = ApplyNamespace { namespace: "pay".to_owned(), text: text.to_owned(), replaces, removes: None };
        self.cluster.access.management().unwrap().apply_namespace(request, None, author).await
    }

    /// Returns the plan as text.
    async fn replace_policy(&self, text: &str) -> String {
        let plan = self.cluster.access.management().unwrap().plan(text).await.unwrap();
        self.apply(text).await;
        [plan.changes, plan.warnings].concat().join("\n")
    }

    async fn change_pay(&self, change: OwnershipChange) -> Result<String, Error> {
        let management = self.cluster.access.management().unwrap();
        let report = management.apply_ownership(management.plan_ownership("pay", change).await?, None).await?;
        self.is_consistent();
        let report = NamespaceChange::from(report);
        Ok([report.changes, report.warnings].concat().join("\n"))
    }

    async fn is_in_pay(&self, user: &str) -> bool {
        self.pull(&basic(user, "secret"), "pay/api").await.status == 404
    }

    fn quota_of(&self, namespace: &str) -> Option<u64> {
        let repository = format!("{namespace}/api");
        let rules = self.cluster.registries[0].rules(&self.cluster.metadata.view().unwrap(), &repository).unwrap();
        rules.quotas_of(&repository).first().map(|quota| quota.bytes)
    }
}

#[tokio::test]
async fn a_document_is_suspended_if_no_owner_stays_and_resumes_if_one_returns() {
    let by_group =
        |groups| format!("groups: {groups}\nrules: [{{repositories: '{{t}}/**', users: '@lead-{{t}}', rights: own}}]");
    for (before, after, is_suspended) in [
        (owned_by("ann"), owned_by("bob"), true),
        (owned_by("ann"), "rules: []".to_owned(), true),
        (owned_by("ann, bob"), owned_by("bob"), false),
        (owned_by("ann"), owned_by("'@leads'"), false),
        (owned_by("'@leads'"), owned_by("ann"), false),
        (by_group("{lead-pay: [ann]}"), by_group("{lead-pay: [bob]}"), false),
        (by_group("{lead-pay: [ann]}"), by_group("{lead-web: [ann]}"), true),
        ("rules: []".to_owned(), by_group("{lead-web: [ann]}"), false),
    ] {
        let stage = Stage::with_member(&before).await;
        let plan = stage.replace_policy(&after).await;
        assert_eq!(plan.contains("namespace pay is suspended"), is_suspended, "{plan}");

        stage.apply(&format!("{after}\nundo: 3d")).await;
        assert_eq!(stage.is_in_pay("cy").await, !is_suspended, "{plan}");

        let plan = stage.replace_policy(&before).await;
        assert_eq!(plan.contains("namespace pay resumes"), is_suspended, "{plan}");
        assert!(stage.is_in_pay("cy").await);
    }
}

#[tokio::test]
async fn a_transfer_ends_a_suspension_and_keeps_the_team_only_on_request() {
    for keep_team in [false, true] {
        let stage = Stage::with_member(&owned_by("ann")).await;
        stage.robot("deploy", &["pay/**:pull"]).await;
        let robot = stage
            .post(&basic("ann", "secret"), "robots", json!({"name": "ci", "allow": ["pay/**:push"]}))
            .await
            .expect(200)
            .json();
        stage.apply("rules: []").await;

        stage.change_pay(OwnershipChange::SetQuota { quota_bytes: 1 }).await.unwrap();
        assert!(!stage.is_in_pay("cy").await);

        stage.change_pay(transfer_to_bob(keep_team)).await.unwrap();
        stage.apply("rules: []\nundo: 3d").await;
        assert!(stage.is_in_pay("bob").await && !stage.is_in_pay("ann").await);
        assert_eq!(stage.is_in_pay("cy").await, keep_team);
        stage.pull(&basic("pay/ci", robot["secret"].as_str().unwrap()), "pay/api").await.expect(if keep_team {
            404
        } else {
            401
        });
        let view = stage.cluster.metadata.view().unwrap();
        assert_eq!(["deploy", "pay/ci"].map(|name| view.robot(name).unwrap().is_some()), [true, keep_team]);
    }
}

#[tokio::test]
async fn the_quota_of_an_admin_replaces_the_default_and_owners_can_only_lower_it() {
    let stage = Stage::new(&["bob"]).await;
    stage.apply("rules: []\nquotas: [{namespace: '*', bytes: 100}, {namespace: large, bytes: 900}]").await;
    let create = |owner: &str| OwnershipChange::Create { owners: vec![owner.to_owned()], quota_bytes: 500 };
    for wrong in ["$all", "robot:ci", "{any}", "@nobody", ""] {
        assert!(
            matches!(
                stage.change_pay(create(wrong)).await,
                Err(Error::Refused(flotilla_proto::admin::Refused::Invalid(_)) | Error::Obstacle(Obstacle::NoOwner(_)))
            ),
            "{wrong}"
        );
    }
    stage.change_pay(create("bob")).await.unwrap();
    assert!(matches!(stage.change_pay(create("bob")).await, Err(Error::Obstacle(Obstacle::NamespaceInUse(_)))));
    assert_eq!(["pay", "large", "other"].map(|name| stage.quota_of(name)), [500, 900, 100].map(Some));

    for (wanted, expected) in [(200, 200), (800, 500)] {
        stage.document(&format!("quotas: [{{namespace: pay, bytes: {wanted}}}]"), Author::Operator).await.unwrap();
        assert_eq!(stage.quota_of("pay"), Some(expected));
    }
    stage.change_pay(OwnershipChange::SetQuota { quota_bytes: 0 }).await.unwrap();
    assert_eq!(stage.quota_of("pay"), Some(100));

    stage.change_pay(OwnershipChange::Delete).await.unwrap();
    assert_eq!(stage.cluster.metadata.view().unwrap().cluster().unwrap().namespaces.unwrap().documents, 0);
}

#[tokio::test]
async fn while_deletes_are_disabled_only_an_operator_changes_retention() {
    let stage = Stage::with_member(&owned_by("ann")).await;
    let ann = Author::Owner { caller: &Caller::User("ann".into()), may_delete: false };
    let retention = "retention: [{repositories: 'pay/**', tags: '*', last: 9}]";
    assert!(stage.document(retention, ann).await.unwrap_err().to_string().contains("deletes are disabled"));

    stage.document(retention, Author::Operator).await.unwrap();
    stage.document(&format!("{MEMBER}\n{retention}"), ann).await.unwrap();
    stage.document(&retention.replace('9', "1"), ann).await.unwrap_err();
    stage.document(MEMBER, ann).await.unwrap();
}

#[tokio::test]
async fn a_stored_document_beyond_the_limits_keeps_its_meaning_but_cannot_grow() {
    let stage = Stage::with_member(&owned_by("ann")).await;
    let names = |count| Vec::from_iter((0..count).map(|n| format!("pay/{{u}}/{n}")));
    let rule = wire::PolicyRule {
        repositories: names(300),
        users: vec!["{u}".into()],
        rights: vec!["pull".into()],
        ..Default::default()
    };
    let document = Some(wire::Policy { version: 2, rules: vec![rule], ..Default::default() });
    let stored = wire::SetNamespace { name: "pay".into(), document, policy_version: 1, summary: String::new() };
    stage.cluster.metadata.apply(Command::SetNamespace(stored)).unwrap();

    let text = |count| json!({"rules": [{"repositories": names(count), "users": "{u}", "rights": "push"}]}).to_string();
    assert!(stage.document(&text(301), Author::Operator).await.unwrap_err().to_string().contains("more than 100"));
    stage.pull(&basic("bob", "secret"), "pay/bob/299").await.expect(404);
    stage.document(&text(300), Author::Operator).await.unwrap();
}
