//! Rules of an authority that pebble does not have: `Retry-After`, and renewal information.

use super::LIMIT;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use flotilla_tests::{
    cluster::Cluster,
    mock::{Asked, Mock, Reply, reply},
    wait_for,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{fs, future::ready, path::Path, process::Command, sync::Arc};
use tempfile::TempDir;

/// An authority that issues certificates without a challenge, and asks for their renewal at once.
struct Authority {
    dir: TempDir,
    url: String,
    is_limited: bool,
    /// Life of the certificates.
    days: &'static str,
    /// The certificate of the present order.
    chain: Option<Vec<u8>>,
    /// The payloads of all new orders.
    orders: Vec<Value>,
    /// The certificates about whose renewal it was asked.
    asked_about: Vec<String>,
}

fn openssl(dir: &Path, arguments: &str) -> Vec<u8> {
    let ended = Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    ended.stdout
}

fn decoded(value: &Value) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(value.as_str().unwrap()).unwrap()
}

fn payload(asked: &Asked) -> Value {
    let signed: Value = serde_json::from_slice(asked.body()).unwrap();
    serde_json::from_slice(&decoded(&signed["payload"])).unwrap()
}

impl Authority {
    fn answer(&mut self, asked: &Asked) -> Reply {
        let url = |name: &str| format!("{}/{name}", self.url);
        let order_url = url("order");
        let nonce = rand::random::<u64>().to_string();
        let headers = [("replay-nonce", nonce.as_str()), ("location", order_url.as_str())];
        match Vec::from_iter(asked.uri().path().split('/'))[1..] {
            ["directory"] => {
                let names = ["newNonce", "newAccount", "newOrder", "renewalInfo"];
                return reply(200, &headers, Value::from_iter(names.map(|name| (name, url(name)))).to_string());
            }
            ["renewalInfo", id] => {
                self.asked_about.push(id.to_owned());
                let window = json!({"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"});
                return reply(200, &headers, json!({"suggestedWindow": window}).to_string());
            }
            ["newOrder"] => {
                self.chain = None;
                self.orders.push(payload(asked));
                if self.is_limited {
                    let problem = json!({"type": "urn:ietf:params:acme:error:rateLimited", "status": 429});
                    return reply(429, &[headers[0], ("retry-after", "7200")], problem.to_string());
                }
            }
            ["finalize"] => {
                fs::write(self.dir.path().join("request"), decoded(&payload(asked)["csr"])).unwrap();
                let sign =
                    "x509 -req -inform DER -in request -CA ca.pem -CAkey ca.key -CAcreateserial -extfile extensions";
                self.chain = Some(openssl(self.dir.path(), &format!("{sign} -days {}", self.days)));
            }
            ["certificate"] => return reply(200, &headers, self.chain.clone().unwrap()),
            _ => {}
        }
        let order = json!({
            "status": if self.chain.is_some() { "valid" } else { "ready" },
            "certificate": self.chain.as_ref().map(|_| url("certificate")),
            "replaces": self.orders.last().map(|order| &order["replaces"]),
            "authorizations": [],
            "finalize": url("finalize"),
        });
        reply(200, &headers, order.to_string())
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn the_authority_sets_the_pace_and_an_operator_can_end_a_pause() {
    let dir = TempDir::new().unwrap();
    let new_key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key";
    openssl(dir.path(), &format!("req -x509 {new_key} -subj /CN=ca -out ca.pem"));
    fs::write(dir.path().join("extensions"), "subjectAltName=DNS:localhost\nauthorityKeyIdentifier=keyid\n").unwrap();
    let trusted = dir.path().join("server.pem");
    let authority = Arc::new(Mutex::new(Authority {
        dir,
        url: String::new(),
        is_limited: true,
        days: "90",
        chain: None,
        orders: Vec::new(),
        asked_about: Vec::new(),
    }));
    let served = authority.clone();
    let server = Mock::self_signed(&trusted, move |asked| ready(served.lock().answer(&asked))).await.unwrap();
    authority.lock().url.clone_from(&server.url);
    let section =
        format!("  tls:\n    letsencrypt: {{hosts: [localhost], directoryurl: '{}/directory'}}\n", server.url);
    let mut cluster = Cluster::builder().nodes(1).http_section(&section).prepare().unwrap();
    let node = &mut cluster.nodes[0];
    node.environment.push(("SSL_CERT_FILE".to_owned(), trusted.display().to_string()));
    node.start().unwrap();

    // The log has the failure before the state has it.
    node.wait_log("the next attempt is at").await;
    let status = wait_for("the failure in the status", LIMIT, || async {
        Some(node.ask(&["status"]).await).filter(|status| status.contains("the next attempt is at"))
    })
    .await;
    let next = status.split("the next attempt is at ").nth(1).unwrap().split(": ").next().unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let wait = flotilla_proto::time::parse(next).unwrap() / 1_000 - now;
    assert!((7_100..=7_200).contains(&wait), "{wait} s");

    authority.lock().is_limited = false;
    assert!(node.ask(&["certificate", "retry"]).await.contains("orders the certificate now"));
    node.wait_metric("flotilla_http_tls_certificate_lifetime_seconds", |seconds| seconds == 90.0 * 86_400.0).await;
    let id = wait_for("the question", LIMIT, || ready(authority.lock().asked_about.first().cloned())).await;

    // A new certificate is kept for a day, whatever the authority says.
    assert_eq!(authority.lock().orders.len(), 2);
    authority.lock().days = "6";
    node.ask(&["certificate", "retry"]).await;
    node.wait_metric("flotilla_http_tls_certificate_lifetime_seconds", |seconds| seconds == 6.0 * 86_400.0).await;
    assert_eq!(authority.lock().orders[2]["replaces"], id);
}
