//! Accounts of an OpenID provider whose users a test can change. It accepts each refresh token only once.

use super::{
    sign_in::{Flow, fields},
    *,
};
use flotilla_tests::{
    identity::now,
    mock::{Asked, header},
    process::output,
};
use futures_util::future::join_all;
use std::{
    collections::{BTreeSet, HashMap},
    process::Command,
    time::Instant,
};

const TOKEN_PREFIX: &str = "secret-refresh-token-";

#[derive(Default)]
struct State {
    /// Claims by `sub`.
    users: HashMap<String, Value>,
    /// `sub` by each refresh token that was not used yet.
    tokens: HashMap<String, String>,
    is_down: bool,
    omits_identity: bool,
    /// Replaces the next answer of `/token`, after the token was rotated.
    next_answer: Option<(u16, Value)>,
    /// The answer of `userinfo`; without one, it refuses the token.
    userinfo: Option<Value>,
    /// The number of refreshes that it answers before it begins a pause of two seconds; `None` for no limit.
    refreshes_per_window: Option<usize>,
    paused_until: Option<Instant>,
    /// `sub` of each answered refresh, and the number of those that came during a pause.
    refreshed: Vec<String>,
    rejected: usize,
}

pub(super) struct Provider {
    server: Mock,
    state: Arc<Mutex<State>>,
}

impl State {
    /// A code consists of `sub` and the nonce.
    fn answer(&mut self, signer: &Signer, asked: &Asked) -> (u16, Value) {
        let url = format!("http://{}", header(asked, "host"));
        let form = fields(asked.body());
        match asked.uri().path() {
            "/keys" => (200, json!({"keys": [signer.jwk()]})),
            "/userinfo" => self.userinfo.clone().map_or((401, json!({})), |claims| (200, claims)),
            "/token" if self.is_down => (503, json!({})),
            "/token" if self.paused_until.is_some_and(|until| Instant::now() < until) => {
                self.rejected += 1;
                (429, json!({"errorCode": "E0000047"}))
            }
            "/token" => {
                let code = form
                    .get("code")
                    .cloned()
                    .or_else(|| self.tokens.remove(&form["refresh_token"]))
                    .unwrap_or_default();
                let (sub, nonce) = code.split_once('.').unwrap_or((&code, ""));
                let Some(user) = self.users.get(sub) else {
                    return (400, json!({"error": "invalid_grant", "error_description": form["refresh_token"]}));
                };
                if let Some(limit) = self.refreshes_per_window {
                    self.refreshed.push(sub.to_owned());
                    if self.refreshed.len().is_multiple_of(limit) {
                        self.paused_until = Some(Instant::now() + Duration::from_secs(2));
                    }
                }
                let claims =
                    with(json!({"iss": url, "aud": "flotilla", "sub": sub, "exp": now() + 600, "nonce": nonce}), user);
                let next = format!("{TOKEN_PREFIX}{}", rand::random::<u64>());
                self.tokens.insert(next.clone(), sub.to_owned());
                let identity = (!self.omits_identity).then(|| signer.sign(&claims));
                self.next_answer
                    .take()
                    .unwrap_or((200, json!({"id_token": identity, "access_token": "a", "refresh_token": next})))
            }
            _ => (
                200,
                json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
                "authorization_endpoint": format!("{url}/auth"), "userinfo_endpoint": format!("{url}/userinfo")}),
            ),
        }
    }
}

impl Provider {
    pub(super) async fn start() -> Self {
        let signer = Signer::fresh("first");
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        let server = Mock::start(move |asked| {
            let (status, answer) = shared.lock().answer(&signer, &asked);
            let fields = [("retry-after", "2")];
            std::future::ready(reply(status, &fields[..usize::from(status == 429)], answer.to_string()))
        });
        Self { server: server.await.unwrap(), state }
    }

    /// The section `auth`.
    pub(super) fn auth(&self, more: Value) -> Value {
        json!({"oidc": with(json!({"issuer": self.server.url, "clientid": "flotilla", "userclaim": "email"}), &more)})
    }

    pub(super) fn set(&self, sub: &str, email: &str, groups: &[&str]) {
        self.state
            .lock()
            .users
            .insert(sub.to_owned(), json!({"email": email, "groups": groups, "name": "Ann\u{202e} Lee"}));
    }

    pub(super) async fn sign_in(&self, node: &Node, sub: &str) -> Response {
        let flow = Flow::begin(node, "").await;
        flow.finish(node, &format!("{sub}.{}", flow.asked["nonce"])).await
    }

    /// A cookie, and the credentials of a new login.
    pub(super) async fn log_in(&self, node: &Node, sub: &str) -> (String, String) {
        let page = cookie(&self.sign_in(node, sub).await.expect(303).unwrap());
        let login = secret_in(new_login(node, &page).await, "x");
        (page, login)
    }
}

async fn new_login(node: &Node, page: &str) -> Response {
    visit(node, page, "/ui/-/logins", Some("")).await
}

#[tokio::test]
async fn logins_follow_the_provider_by_a_refresh_token_that_stays_secret() {
    let provider = Provider::start().await;
    let cluster = start(3, provider.auth(json!({"interval": "1s"}))).await;
    let node = &cluster.nodes[cluster.leader().await];
    provider.set("1", "ann", &["team-pay"]);
    let (page, login) = provider.log_in(node, "1").await;
    // All nodes and the review want the one token.
    for answer in join_all(cluster.nodes.iter().cycle().take(6).map(|node| new_login(node, &page))).await {
        assert!(may_pull(node, &secret_in(answer, "x")).await);
    }
    provider.set("1", "ann", &[]);
    becomes(node, &login, 401).await;
    provider.set("1", "anna", &["team-pay"]);
    becomes(node, &login, 404).await;
    assert!(node.ask(&["login", "list", "Lee"]).await.contains("oidc:anna (Ann Lee)"));

    provider.state.lock().is_down = true;
    status_says(node, "(oidc:anna)").await;
    assert!(may_pull(node, &login).await);
    new_login(node, &page).await.expect(503).unwrap();
    provider.state.lock().users.clear();
    provider.state.lock().is_down = false;
    for node in &cluster.nodes {
        assert!(becomes(node, &login, 401).await.contains("the identity provider has revoked"));
    }
    node.wait_healthy().await;

    archived(node).await;
    assert!(cluster.nodes.iter().all(|node| !node.log_text().contains(TOKEN_PREFIX)));
    for (text, is_archived) in [("oidc:anna", true), (TOKEN_PREFIX, false)] {
        let found =
            output(Command::new("grep").args(["-rqs", text]).arg(cluster.dir().join("store")), LIMIT).await.unwrap();
        assert_eq!(found.status.success(), is_archived, "{text}");
    }
}

#[tokio::test]
async fn everybody_is_reviewed_once_despite_a_rate_limit() {
    const PEOPLE: usize = 12;

    let provider = Provider::start().await;
    let mut cluster = start(1, provider.auth(json!({"interval": "1h"}))).await;
    for number in 0..PEOPLE {
        provider.set(&number.to_string(), &format!("user{number}"), &["team-pay"]);
        provider.log_in(&cluster.nodes[0], &number.to_string()).await;
    }

    // A new leader reviews all accounts.
    cluster.nodes[0].stop().await.unwrap();
    provider.state.lock().refreshes_per_window = Some(4);
    cluster.restart(0).await.unwrap();
    wait_for("the reviews", LIMIT, || async { (provider.state.lock().refreshed.len() >= PEOPLE).then_some(()) }).await;

    let state = provider.state.lock();
    assert_eq!(BTreeSet::from_iter(&state.refreshed).len(), PEOPLE);
    assert!(state.rejected < PEOPLE / 2, "{} requests were rejected", state.rejected);
}

#[tokio::test]
async fn only_a_refusal_of_the_user_ends_their_logins() {
    let provider = Provider::start().await;
    let cluster = start(1, provider.auth(json!({"claims": {"groups": "team-pay"}}))).await;
    let node = &cluster.nodes[0];
    provider.set("1", "ann", &["team-pay"]);
    let (page, login) = provider.log_in(node, "1").await;

    // Each new login begins with a review. Here it gets no groups.
    provider.state.lock().omits_identity = true;
    provider.state.lock().userinfo = Some(json!({"sub": "1", "email": "ann"}));
    new_login(node, &page).await.expect(200).unwrap();
    assert!(may_pull(node, &login).await);

    // A gateway loses the rotated token, and the provider refuses the old one from then on.
    provider.state.lock().next_answer = Some((504, json!({})));
    for _ in 0..3 {
        new_login(node, &page).await.expect(503).unwrap();
    }
    assert!(may_pull(node, &login).await);

    // After another sign-in, a refusal in the words of ZITADEL counts.
    provider.state.lock().omits_identity = false;
    let (page, _) = provider.log_in(node, "1").await;
    provider.state.lock().next_answer =
        Some((400, json!({"error": "invalid_request", "error_description": "Errors.User.NotActive"})));
    new_login(node, &page).await.expect(403).unwrap();
    assert!(!may_pull(node, &login).await);
}

#[tokio::test]
async fn without_a_refresh_token_each_sign_in_counts() {
    let provider = Provider::start().await;
    let cluster =
        start(1, provider.auth(json!({"refresh": false, "interval": "1s", "claims": {"groups": "staff"}}))).await;
    let node = &cluster.nodes[0];
    provider.set("1", "ann", &["staff", "team-pay"]);
    let (_, login) = provider.log_in(node, "1").await;

    // A namesake gets nothing, and takes nothing away.
    for groups in [&["staff"][..], &[]] {
        provider.set("2", "ann", groups);
        provider.sign_in(node, "2").await.expect(403).unwrap();
        assert!(may_pull(node, &login).await);
    }
    provider.set("1", "ann", &["team-pay"]);
    provider.sign_in(node, "1").await.expect(403).unwrap();
    assert!(!may_pull(node, &login).await);

    provider.set("1", "ann", &["staff", "team-pay"]);
    provider.state.lock().userinfo = Some(json!({"sub": "1", "email_verified": false}));
    provider.sign_in(node, "1").await.expect(403).unwrap();
    provider.state.lock().userinfo = None;
    let (page, again) = provider.log_in(node, "1").await;
    assert!(may_pull(node, &again).await && !may_pull(node, &login).await);
    node.wait_metric("flotilla_logins", |count| count == 4.0).await;
    visit(node, &page, "/ui/-/robots", Some("name=ci&repositories=pay/**&right=pull")).await.expect(200).unwrap();
    let rotate =
        || async { visit(node, &page, "/ui/-/robots/rotate", Some("name=ci&overlap=0")).await.expect(403).ok() };
    assert!(text(&wait_for("an old sign-in", LIMIT, rotate).await).contains("needs a recent sign-in"));
    new_login(node, &page).await.expect(403).unwrap();
}

#[tokio::test]
async fn a_form_for_a_new_login_acts_once() {
    let provider = Provider::start().await;
    let cluster = start(3, provider.auth(json!({}))).await;
    provider.set("1", "ann", &["team-pay"]);
    let page = cookie(&provider.sign_in(&cluster.nodes[0], "1").await.expect(303).unwrap());

    for form in ["form_id=1", "form_id=2&for=api"] {
        let secret = secret_in(visit(&cluster.nodes[0], &page, "/ui/-/logins", Some(form)).await, "x");
        let again = visit(&cluster.nodes[1], &page, "/ui/-/logins", Some(form)).await.expect(409).unwrap();
        assert!(text(&again).contains("This form was already sent"));
        assert!(may_pull(&cluster.nodes[2], &secret).await);
    }
    let list = text(&visit(&cluster.nodes[2], &page, "/ui/-/logins", None).await);
    assert_eq!(list.matches("Revoke: ").count(), 2, "{list}");
}

#[tokio::test]
async fn a_restore_of_an_earlier_moment_keeps_blocks_and_names() {
    let provider = Provider::start().await;
    let mut cluster = start(1, provider.auth(json!({}))).await;
    let node = &cluster.nodes[0];
    for (sub, name) in [("1", "ann"), ("2", "bob"), ("3", "bob"), ("4", "ann")] {
        provider.set(sub, name, &["team-pay"]);
    }
    let (page, login) = provider.log_in(node, "1").await;
    let for_api = secret_in(visit(node, &page, "/ui/-/logins", Some("for=api")).await, "x");
    create_robot(node, &login, "ci").await.expect(401).unwrap();
    let robot = secret_in(create_robot(node, &for_api, "ci").await, "ci");
    let moment = archived(node).await;

    // The open page of a removed user buys no secret, long before the next review.
    let (page, _) = provider.log_in(node, "2").await;
    provider.state.lock().users.remove("2");
    visit(node, &page, "/ui/-/robots", Some("name=late&repositories=pay/**&right=pull")).await.expect(403).unwrap();
    node.ask(&["account", "block", "oidc:ann"]).await;
    cluster.nodes[0].stop().await.unwrap();
    let (code, said) = cluster.nodes[0].command("restore", &["--set-aside", "--at", &moment]).await;
    assert_eq!(code, 0, "{said}");
    cluster.restart(0).await.unwrap();

    let node = &cluster.nodes[0];
    assert!(!may_pull(node, &login).await && may_pull(node, &robot).await);
    status_says(node, "oidc:ann has lost their access, but has received a secret of the robot pay/ci").await;
    assert!(text(&provider.sign_in(node, "1").await.expect(403).unwrap()).contains("has blocked"));
    assert!(text(&provider.sign_in(node, "3").await.expect(403).unwrap()).contains("belongs to another account"));
    status_says(node, "until `flotillactl account release`: oidc:bob").await;
    assert_eq!(ask_json(node, &["account", "release", "oidc:*"]).await["released"], 1);
    provider.log_in(node, "3").await;
    provider.sign_in(node, "4").await.expect(403).unwrap();
    node.ask(&["account", "block", "oidc:ann", "--secrets"]).await;
    node.ask(&["account", "release", "oidc:ann"]).await;
    provider.sign_in(node, "1").await.expect(403).unwrap();
    provider.log_in(node, "4").await;
    node.ask(&["verify"]).await;
}

#[tokio::test]
async fn a_restore_of_an_earlier_moment_gives_no_secret_back_to_a_leaver() {
    let provider = Provider::start().await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("users");
    let hash = bcrypt::hash("secret", 4).unwrap();
    std::fs::write(&file, format!("carl:{hash}\ndora:{hash}\n")).unwrap();
    let mut cluster = start(1, with(provider.auth(json!({})), &json!({"htpasswd": {"path": file}}))).await;
    let node = &cluster.nodes[0];
    apply(node, "rules: [{repositories: ['pay/**'], users: [$authenticated], rights: [push, manage]}]").await;
    let mut people = vec![("carl", basic("carl", "secret")), ("dora", basic("dora", "secret"))];
    for name in ["ann", "bob"] {
        provider.set(name, name, &[]);
        let (page, _) = provider.log_in(node, name).await;
        people.push((name, secret_in(visit(node, &page, "/ui/-/logins", Some("for=api")).await, "x")));
    }
    let mut secrets = Vec::new();
    for (name, person) in people {
        let secret = secret_in(create_robot(node, &person, name).await, name);
        assert!(may_pull(node, &secret).await);
        secrets.push((name, secret));
    }
    let moment = archived(node).await;

    // Three people leave, each in another way. Dora stays, but her robot is deleted.
    node.ask(&["account", "block", "oidc:ann", "--secrets"]).await;
    status_says(node, "the robot pay/ann was in use, and its secret was revoked").await;
    node.ask(&["account", "block", "oidc:bob"]).await;
    node.ask(&["robot", "rotate", "pay/bob", "--overlap", "0"]).await;
    std::fs::write(&file, format!("dora:{hash}\n")).unwrap();
    node.ask(&["robot", "delete", "pay/carl"]).await;
    node.ask(&["robot", "delete", "pay/dora"]).await;
    cluster.nodes[0].stop().await.unwrap();
    let (code, said) = cluster.nodes[0].command("restore", &["--set-aside", "--at", &moment]).await;
    assert!(code == 0 && said.contains("robot pay/bob: its secret no longer works"), "{said}");
    cluster.restart(0).await.unwrap();

    let node = &cluster.nodes[0];
    for (name, secret) in &secrets {
        assert!(!may_pull(node, secret).await, "{name}");
    }
    let rotated = ask_json(node, &["robot", "rotate", "pay/bob"]).await;
    assert!(may_pull(node, &basic("pay/bob", rotated["secret"].as_str().unwrap())).await);
    assert!(!may_pull(node, &secrets[3].1).await, "the overlap of a rotation revives nothing");
    node.ask(&["verify"]).await;
}

#[tokio::test]
async fn logins_whose_refresh_token_was_lost_are_a_problem() {
    let provider = Provider::start().await;
    let mut cluster = start(1, provider.auth(json!({"interval": "1s"}))).await;
    provider.set("1", "ann", &["team-pay"]);
    let (_, login) = provider.log_in(&cluster.nodes[0], "1").await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    cluster.restart(0).await.unwrap();

    let node = &cluster.nodes[0];
    assert!(may_pull(node, &login).await);
    status_says(node, "(oidc:ann): a restore has lost the refresh token").await;
    provider.log_in(node, "1").await;
    node.wait_healthy().await;
}
