//! A form acts once, whichever node gets it again, and outlasts the session. `access::people::provider` has the forms for logins.

use super::*;
use crate::access::{
    apply,
    users::{ENABLED, add_user},
};
use flotilla_tests::cluster::Node;
use futures_util::future::join_all;

const ALREADY_SENT: &str = "This form was already sent";

async fn post(node: &Node, cookie: &str, path: &str, form: &str) -> Response {
    let body = full(form.to_owned().into());
    node.client().send_body(Method::POST, &format!("/ui/-/{path}"), &[OURS, ("cookie", cookie)], body).await.unwrap()
}

fn html(answer: Response, status: u16) -> String {
    String::from_utf8(answer.expect(status).unwrap().body.into()).unwrap()
}

fn assert_already_sent(answer: Response) {
    let page = html(answer, 409);
    assert!(page.contains(ALREADY_SENT), "{page}");
}

/// The text that a page offers to copy first.
fn secret(page: &str) -> &str {
    page.split_once("data-copy=\"").unwrap().1.split_once('"').unwrap().0
}

/// The hidden fields of a page as a form. Their values must need no escapes.
fn hidden_fields(page: &str) -> String {
    let fields = page.split(r#"type="hidden" name=""#).skip(1);
    Vec::from_iter(fields.map(|field| field.split_once("\">").unwrap().0.replace(r#"" value=""#, "="))).join("&")
}

/// Three nodes with the local users ann and eve, and the cookie of ann, who is an admin.
async fn with_local_users() -> (Cluster, String) {
    let cluster = Cluster::builder().nodes(3).sections(ENABLED).start().await.unwrap();
    let node = &cluster.nodes[0];
    let ann: Value = serde_json::from_str(&node.ask(&["user", "add", "ann", "--permanent", "--json"]).await).unwrap();
    add_user(node, "eve").await;
    apply(node, "admins: [ann]\nrules: []").await;

    let form = format!("user=ann&password={}", ann["password"].as_str().unwrap());
    let signed_in = post(node, "", "sign-in", &form).await.expect(303).unwrap();
    let cookie = signed_in.header("set-cookie").split(';').next().unwrap().to_owned();
    (cluster, cookie)
}

#[tokio::test]
async fn a_password_is_reset_once_and_changed_once() {
    let (cluster, cookie) = with_local_users().await;
    let nodes = &cluster.nodes;
    let reset = "form_id=1&action=reset&name=eve&confirmed=1";
    let shown = html(post(&nodes[0], &cookie, "admin/users", reset).await, 200);
    for node in nodes {
        assert_already_sent(post(node, &cookie, "admin/users", reset).await);
    }

    // The password that was shown is still valid.
    let change = format!("form_id=2&user=eve&password={}&new_password=12345678&repeated=12345678", secret(&shown));
    post(&nodes[1], "", "password", &change).await.expect(303).unwrap();
    assert_already_sent(post(&nodes[2], "", "password", &change).await);

    for _ in 0..2 {
        post(&nodes[0], &cookie, "admin/users", "action=reset&name=eve&confirmed=1").await.expect(200).unwrap();
    }
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn of_concurrent_submits_one_acts_and_shows_the_secret() {
    let (cluster, cookie) = with_local_users().await;
    for (path, form) in [
        ("admin/users", "form_id=1&action=add&name=kim"),
        ("admin/users", "form_id=2&action=reset&name=kim&confirmed=1"),
        ("robots", "form_id=3&name=ci&repositories=team/**&right=pull"),
    ] {
        let submits = cluster.nodes.iter().cycle().take(6).map(|node| post(node, &cookie, path, form));
        let mut answers = join_all(submits).await;
        answers.sort_by_key(|answer| answer.status);
        assert!(!secret(&html(answers.remove(0), 200)).is_empty());
        answers.into_iter().for_each(assert_already_sent);
    }
}

#[tokio::test]
async fn only_a_change_spends_a_form() {
    let site = Site::of(3).await;
    site.image("payments/api", "v1", "amd64", 1).await;
    let (ann, bob) = (site.sign_in("ann").await, site.sign_in("bob").await);
    let delete = async |node: usize, cookie: &str, form: &str| {
        post(&site.cluster.nodes[node], cookie, "delete/payments/api", form).await
    };

    // A question, a denial and a rejection leave the form usable.
    for _ in 0..2 {
        let question = html(delete(0, &ann, "form_id=1&reference=v2&question=Delete").await, 200);
        assert_eq!(question.matches(r#"name="form_id""#).count(), 1, "{question}");
    }
    let form = "form_id=1&reference=v1&reference=v2";
    delete(0, &bob, form).await.expect(403).unwrap();
    delete(1, &ann, "form_id=1&reference=v2").await.expect(404).unwrap();
    site.image("payments/api", "v2", "amd64", 2).await;
    delete(2, &ann, "form_id=1&reference=v2").await.expect(303).unwrap();

    // After Back, the browser may send other input with the same id.
    site.image("payments/api", "v2", "amd64", 2).await;
    delete(0, &ann, form).await.expect(303).unwrap();
    site.image("payments/api", "v1", "amd64", 1).await;
    assert_already_sent(delete(1, &ann, form).await);
    assert_eq!(page(&site.cluster.client(), &ann, "payments/api:v1").await.0, 200);
}

#[tokio::test]
async fn a_draft_is_kept_while_its_author_signs_in_again() {
    let site = Site::of(1).await;
    site.image("payments/api", "v1", "amd64", 1).await;
    let node = &site.cluster.nodes[0];
    let ended = site.sign_in("ann").await;
    post(node, &ended, "sign-out", "").await.expect(303).unwrap();

    let kept = html(post(node, &ended, "about/payments/api", "form_id=1&version=0&text=MyDraft").await, 403);
    assert!(kept.contains("Sign in to continue") && kept.contains(r#"action="/ui/-/about/payments/api""#), "{kept}");

    let cookie = site.sign_in("ann").await;
    post(node, &cookie, "about/payments/api", &hidden_fields(&kept)).await.expect(303).unwrap();
    assert!(page(&node.client(), &cookie, "-/about/payments/api").await.1.contains("MyDraft"));
}

#[tokio::test]
async fn a_folder_is_found_without_its_slash_and_errors_have_plain_titles() {
    let site = Site::of(1).await;
    site.image("payments/api", "v1", "amd64", 1).await;
    site.image("platform/ingress", "v1", "amd64", 1).await;
    let (client, ann, bob) = (site.cluster.client(), site.sign_in("ann").await, site.sign_in("bob").await);
    for cookie in [&ann, &bob] {
        let answer = client.send_body(Method::GET, "/ui/payments", &[("cookie", cookie)], full("".into())).await;
        assert_eq!(answer.unwrap().header("location"), "/ui/payments/");
    }

    for (cookie, path, status, text) in [
        (&bob, "platform", 403, "<h1>Access denied"),
        (&ann, "nothing", 404, "<h1>Not found"),
        (&ann, "?order=x", 400, "<code>order</code> must be"),
    ] {
        let shown = page(&client, cookie, path).await;
        assert!(shown.0 == status && shown.1.contains(text), "{path}: {shown:?}");
    }
}
