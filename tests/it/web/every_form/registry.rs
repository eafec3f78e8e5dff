//! The registry behind the forms, as the API shows it. Its user ann is the colleague who changes things meanwhile.

use super::*;
use crate::access::{apply, basic, get, people::directory::open_ldap};
use flotilla_tests::{
    cluster::Node,
    directory::Directory,
    mock::{Mock, reply},
};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

/// The repository of the steps that delete and restore images.
pub(super) const APP: &str = "payments/app";
/// The namespace with the webhooks. They get no events about settings, and nothing is pushed, so only tests are delivered.
pub(super) const HOOKS: &str = "hooks";
/// Keys in the API's answers whose values change without a form.
const VOLATILE: [&str; 6] = ["confirmed", "expires", "last_used", "pulled", "pulls", "until"];

/// Everything that a form can change, by the name of its part.
pub(super) type State = BTreeMap<String, Value>;

/// One node with all features that have a form.
pub(super) struct Registry {
    pub(super) site: Site,
    /// The host that webhooks may reach.
    pub(super) receiver: Mock,
    /// The upstream of the cache `hub.test`, and the destination of the replication rule `west`.
    pub(super) remote: Cluster,
    /// Only users of LDAP and OIDC have the page of logins.
    _directory: Directory,
    markers: AtomicUsize,
}

impl Registry {
    pub(super) async fn start() -> Self {
        let (directory, remote) =
            tokio::try_join!(Directory::open_ldap(), Cluster::builder().nodes(1).start()).unwrap();
        let receiver = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
        let dir = TempDir::new().unwrap();
        let users = ["ann", "bob", "eve", "kim"].map(|user| format!("{user}:{HASH}\n"));
        std::fs::write(dir.path().join("htpasswd"), users.concat()).unwrap();

        let remote_url = format!("http://{}", remote.nodes[0].http);
        let sections = format!(
            "auth: {}\naudit: {}\nproxy: {}\nreplication: {}\n",
            json!({
                "htpasswd": {"realm": "tests", "path": dir.path().join("htpasswd")},
                "ldap": open_ldap(&directory, json!({})),
                "local": {"enabled": true},
            }),
            json!({"enabled": true, "path": dir.path().join("audit")}),
            json!({"upstreams": [{"name": "hub.test", "remoteurl": remote_url}]}),
            json!({"rules": [{"name": "west", "to": remote_url, "repositories": ["mirrored/**"]}]}),
        );
        let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
        let policy = json!({
            "admins": ["ann", "ldap:root"],
            "rules": [
                {"repositories": "**", "users": ["ann", "ldap:root"], "rights": ["own", "report"]},
                {"repositories": "platform/**", "users": "$authenticated", "rights": "pull"},
            ],
            "owners": {"public": true, "webhooks": [receiver.url]},
        });
        apply(&cluster.nodes[0], policy.to_string()).await;

        let site = Site { cluster, prefix: "", dir };
        site.fill().await;
        site.image(APP, "first", "amd64", 1).await;
        let registry = Self { site, receiver, remote, _directory: directory, markers: AtomicUsize::new(0) };
        registry.ask("CreateNamespace", json!({"namespace": HOOKS, "owners": ["bob"]})).await;
        registry
    }

    pub(super) fn node(&self) -> &Node {
        &self.site.cluster.nodes[0]
    }

    /// Calls an operation as ann.
    pub(super) async fn ask(&self, operation: &str, request: Value) -> Value {
        parse(self.site.operate("ann", operation, request).await)
    }

    /// Pushes an image that differs from those with another `size`, and returns its digest.
    pub(super) async fn push(&self, repository: &str, tag: &str, size: usize) -> String {
        text(&self.site.image(repository, tag, "amd64", size).await["digest"]).to_owned()
    }

    /// The digest of a tag or a manifest, or `None` if it cannot be pulled because it is not found.
    pub(super) async fn digest(&self, repository: &str, reference: &str) -> Option<String> {
        let path = format!("/v2/{repository}/manifests/{reference}");
        let answer = self.site.send("ann", Method::GET, &path, "", "").await;
        (answer.status != 404).then(|| digest_of(&answer.expect(200).unwrap().body))
    }

    /// True if the registry accepts the password.
    pub(super) async fn accepts(&self, user: &str, password: &str) -> bool {
        let answer = get(self.node(), &basic(user, password), "/v2/").await;
        assert!(matches!(answer.status.as_u16(), 200 | 401), "{answer:?}");
        answer.status == 200
    }

    pub(super) async fn settings(&self, namespace: &str) -> Value {
        self.ask("GetNamespace", json!({"namespace": namespace})).await
    }

    /// Sets one key in the settings of a namespace, and confirms the deletions that this causes.
    pub(super) async fn change_settings(&self, namespace: &str, key: &str, value: Value) {
        let mut settings = self.settings(namespace).await;
        settings["document"][key] = value;
        let mut request = json!({"namespace": namespace, "text": settings["document"].to_string()});
        request["removes"] = self.ask("PlanNamespace", request.clone()).await["removals"]["number"].take();
        request["replaces"] = settings["version"].take();
        self.ask("ApplyNamespace", request).await;
    }

    pub(super) async fn state(&self) -> State {
        let mut state = State::new();
        for (operation, request) in [
            ("ExportConfiguration", json!({})),
            ("ListAccounts", json!({})),
            ("ListUsers", json!({})),
            ("ListLogins", json!({})),
            ("ListRobots", json!({})),
            ("ListWebhooks", json!({"namespace": HOOKS})),
            ("ListRepositories", json!({})),
            ("ListDeletedRepositories", json!({})),
            ("ListImages", json!({"repository": APP})),
            ("GetTrash", json!({"repository": APP})),
        ] {
            state.insert(operation.to_owned(), without_volatile_keys(self.ask(operation, request).await));
        }

        // This also notices a repeated change that has the same result, and changes in other places.
        state.insert("audit log".to_owned(), self.audited_changes().await.len().into());
        state
    }

    /// Fails if the state has changed. `cause` is the action since `before`.
    pub(super) async fn assert_state(&self, before: &State, cause: &str) {
        for (part, now) in self.state().await {
            assert!(now == before[&part], "{cause} has changed {part}\nfrom {}\nto   {now}", before[&part]);
        }
    }

    /// The lines of the audit log about successful requests, oldest first.
    pub(super) async fn audited_changes(&self) -> Vec<Value> {
        // Lines are written in order, but after the response. The line of a refused request marks the end of the queue.
        let marker = format!("marker/{}/end", self.markers.fetch_add(1, Ordering::Relaxed));
        self.site.operate("ann", "DeleteRepository", json!({"name": marker})).await.expect(404).unwrap();
        let log = wait_for("the audit log", LIMIT, || async {
            let log = std::fs::read_to_string(self.site.dir.path().join("audit")).unwrap();
            Some(log.split_once(&marker)?.0.rsplit_once('\n')?.0.to_owned())
        })
        .await;

        let successes = log.lines().filter(|line| line.contains(r#""outcome":"ok""#));
        successes.map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn without_volatile_keys(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_volatile_keys).collect(),
        Value::Object(fields) => {
            let stable = fields.into_iter().filter(|(key, _)| !VOLATILE.contains(&key.as_str()));
            stable.map(|(key, value)| (key, without_volatile_keys(value))).collect()
        }
        other => other,
    }
}
