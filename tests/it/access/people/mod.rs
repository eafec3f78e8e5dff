//! Users of a directory and of an OpenID provider, with the examples of `docs/people.md`.

mod accounts;
mod active_directory;
pub mod anonymous;
mod clients;
pub mod directory;
mod histories;
mod offboarding;
mod operations;
mod provider;
mod reorganisation;
mod routes;
mod sign_in;
mod teams;
pub mod upgrade;

use super::{
    nodes::{archived, bearer},
    *,
};
use crate::auth_docs::Book;
use directory::{becomes, log_in, open_ldap, own};
use flotilla_tests::{
    directory::{Directory, password},
    identity::with,
};

fn book() -> Book {
    Book::chapter(&["people.md"], "people")
}

/// An example of the manual for this directory. Its first server does not exist.
fn settings(example: &Value, directory: &Directory) -> Value {
    let file = directory.authority.file("password");
    std::fs::write(&file, format!("\u{feff}{}\r\n", password("flotilla"))).unwrap();
    let urls = [flotilla_tests::ports::address(), directory.secure.clone()].map(|server| format!("ldaps://{server}"));
    with(
        example["auth"]["ldap"].clone(),
        &json!({"urls": urls, "ca": directory.authority.file("ca.crt"), "passwordfile": file}),
    )
}

/// Nodes with this section `auth`, an audit log, and the policy of the manual.
async fn start(nodes: usize, auth: Value) -> Cluster {
    let cluster = Cluster::builder().nodes(nodes).sections(&format!("auth: {auth}\naudit: {{enabled: true}}\n"));
    let cluster = cluster.start().await.unwrap();
    apply(&cluster.nodes[0], book().block("policy")).await;
    cluster
}

/// A request of a browser on the registry's page.
async fn visit(node: &Node, cookie: &str, path: &str, form: Option<&str>) -> Response {
    let (method, body) = form.map_or((Method::GET, empty()), |form| (Method::POST, full(form.to_owned().into())));
    node.client().send_body(method, path, &[("cookie", cookie), ("sec-fetch-site", "same-origin")], body).await.unwrap()
}

/// The first cookie that a response sets.
fn cookie(response: &Response) -> String {
    response.header("set-cookie").split(';').next().unwrap().to_owned()
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

/// The cookie for a password.
async fn sign_in_with(node: &Node, user: &str, password: &str) -> String {
    cookie(
        &visit(node, "", "/ui/-/sign-in", Some(&format!("user={user}&password={password}"))).await.expect(303).unwrap(),
    )
}

async fn post(node: &Node, authorization: &str, path: &str, body: Value) -> Response {
    let fields = [("authorization", authorization), ("content-type", "application/json")];
    node.client().send_body(Method::POST, path, &fields, full(body.to_string().into())).await.unwrap()
}

/// Asks for a robot for `pay`.
async fn create_robot(node: &Node, authorization: &str, name: &str) -> Response {
    post(node, authorization, "/api/v1/robots", json!({"name": name, "allow": ["pay/**:push"]})).await
}

/// The credentials of `user` with the new secret in an answer.
fn secret_in(response: Response, user: &str) -> String {
    let body = text(&response.expect(200).unwrap());
    let mut words = body.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    basic(user, words.find(|word| word.starts_with("flotilla_") && word.len() > 64).unwrap())
}

/// Waits until `flotillactl status` has this text.
async fn status_says(node: &Node, wanted: &str) {
    wait_for(wanted, LIMIT, || async {
        let status = node.operate(&["status"], LIMIT).await.ok()?;
        String::from_utf8_lossy(&status.stdout).contains(wanted).then_some(())
    })
    .await;
}

async fn assert_closed(node: &Node) {
    for path in
        ["/v2/", "/v2/_catalog", "/v2/base/os/tags/list", "/api/v1/repositories", "/api/v1/cluster", "/api/v1/logins"]
    {
        assert_eq!(get(node, "", path).await.status, 401, "{path}");
    }
    for path in ["/ui/", "/ui/base/os", "/ui/-/cluster", "/ui/-/logins"] {
        assert!(get(node, "", path).await.header("location").starts_with("/ui/-/sign-in"), "{path}");
    }
}
