//! Sign-ins at a provider that signs whatever a test wants, and takes each code any number of times.

use super::*;
use flotilla_tests::{identity::now, mock::header};
use std::collections::HashMap;

struct Lax {
    server: Mock,
    signer: Arc<Signer>,
}

/// A sign-in that has reached the provider.
pub(super) struct Flow {
    cookie: String,
    pub(super) asked: HashMap<String, String>,
}

pub(super) fn fields(query: &[u8]) -> HashMap<String, String> {
    url::form_urlencoded::parse(query).into_owned().collect()
}

impl Lax {
    /// The code is the identity token.
    async fn start() -> Self {
        let signer = Arc::new(Signer::rsa("first"));
        let keys = json!({"keys": [signer.jwk()]});
        let server = Mock::start(move |asked| {
            let url = format!("http://{}", header(&asked, "host"));
            let answer = match asked.uri().path() {
                "/keys" => keys.clone(),
                "/token" => json!({"id_token": fields(asked.body())["code"], "access_token": "a"}),
                "/userinfo" => json!({"sub": "1", "groups": ["from-userinfo"]}),
                _ => json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
                    "authorization_endpoint": format!("{url}/auth?realm=a"), "userinfo_endpoint": format!("{url}/userinfo")}),
            };
            std::future::ready(reply(200, &[], answer.to_string()))
        });
        Self { server: server.await.unwrap(), signer }
    }

    fn claims(&self, flow: &Flow, more: &Value) -> Value {
        let claims = json!({"iss": self.server.url, "aud": "flotilla", "sub": "1", "exp": now() + 600, "nonce": flow.asked["nonce"],
            "email": "ann@example.com", "hd": "example.com", "groups": ["team-pay"]});
        let mut claims = with(claims, more);
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        claims
    }

    async fn sign_in(&self, nodes: &[Node], next: &str, more: &Value) -> Response {
        let flow = Flow::begin(&nodes[0], next).await;
        flow.finish(&nodes[1], &self.signer.sign(&self.claims(&flow, more))).await
    }
}

impl Flow {
    pub(super) async fn begin(node: &Node, next: &str) -> Self {
        let answer = visit(node, "", &format!("/ui/-/provider?next={next}"), None).await.expect(303).unwrap();
        Self { cookie: cookie(&answer), asked: fields(answer.header("location").split_once('?').unwrap().1.as_bytes()) }
    }

    pub(super) async fn finish(&self, node: &Node, code: &str) -> Response {
        visit(node, &self.cookie, &format!("/ui/-/callback?state={}&code={code}", self.asked["state"]), None).await
    }
}

fn assert_refused(answer: &Response, what: &str) {
    assert_eq!(answer.status, 403, "{what}: {}", text(answer));
    assert!(
        answer.headers.get_all("set-cookie").iter().all(|line| !line.as_bytes().starts_with(b"flotilla_login")),
        "{what}"
    );
}

#[tokio::test]
async fn only_the_answer_to_this_browsers_own_request_signs_in() {
    let lax = Lax::start().await;
    let oidc = json!({"issuer": lax.server.url, "clientid": "flotilla", "userclaim": "email", "claims": {"hd": "example.com"}});
    let cluster = Cluster::builder().sections(&format!("auth: {}\n", json!({ "oidc": oidc }))).start().await.unwrap();
    let nodes = &cluster.nodes;
    assert_closed(&nodes[0]).await;
    apply(&nodes[0], book().block("policy")).await;
    let groups = async |answer: Response| {
        text(&visit(&nodes[2], &cookie(&answer.expect(303).unwrap()), "/ui/-/logins", None).await)
    };

    let (flow, foreign) = (Flow::begin(&nodes[0], "pay/api").await, Flow::begin(&nodes[0], "").await);
    assert_eq!([&flow.asked["code_challenge_method"], &flow.asked["realm"]], ["S256", "a"]);
    let code = lax.signer.sign(&lax.claims(&flow, &json!({})));
    let (name, secret) = (flow.cookie.split_once('=').unwrap().0, foreign.cookie.split_once('=').unwrap().1);
    for cookie in [String::new(), foreign.cookie.clone(), format!("{name}={secret}")] {
        assert_refused(&Flow { cookie, asked: flow.asked.clone() }.finish(&nodes[1], &code).await, "a foreign state");
    }
    assert_refused(&foreign.finish(&nodes[1], &code).await, "a foreign code");
    assert_refused(&flow.finish(&nodes[1], &format!("{code}&iss=https://other.test")).await, "another issuer");
    let forged = Signer::fresh("first").sign(&lax.claims(&flow, &json!({})));
    assert_eq!(flow.finish(&nodes[1], &forged).await.status, 403);
    let answer = flow.finish(&nodes[1], &code).await;
    assert_eq!(answer.header("location"), "/ui/pay/api");
    assert!(groups(answer).await.contains("oidc:team-pay"));
    assert_refused(&flow.finish(&nodes[2], &code).await, "a replay");

    for flaw in [
        json!({"nonce": "other"}),
        json!({"nonce": null}),
        json!({"aud": "other"}),
        json!({"aud": ["flotilla", "other"], "azp": "other"}),
        json!({"iss": "https://other.test"}),
        json!({"exp": now() - 1}),
        json!({"sub": null}),
        json!({"hd": "other.test"}),
        json!({"hd": null}),
        json!({"email": null}),
        json!({"email_verified": false}),
        json!({"sub": "2", "groups": null}),
        json!({"groups": null, "hasgroups": true}),
        json!({"groups": null, "_claim_names": {"groups": "src1"}}),
        json!({"groups": (0..1_001).collect::<Vec<_>>()}),
    ] {
        assert_refused(&lax.sign_in(nodes, "", &flaw).await, &flaw.to_string());
    }
    for next in ["https://other.test/", "//other.test/", "%2F%5Cother.test", "../../other", "a%0D%0Ab"] {
        assert_eq!(lax.sign_in(nodes, next, &json!({})).await.header("location"), "/ui/", "{next}");
    }
    assert!(groups(lax.sign_in(nodes, "", &json!({"groups": null})).await).await.contains("oidc:from-userinfo"));

    // The provider cannot name the users and groups of the policy or of other sources.
    let mimic = lax.sign_in(nodes, "", &json!({"email": "ldap:ann", "groups": ["release", "ldap:team-pay"]})).await;
    let page = text(&visit(&nodes[0], &cookie(&mimic), "/ui/pay/api", None).await.expect(403).unwrap());
    assert!(page.contains("oidc:ldap:ann"), "{page}");
}
