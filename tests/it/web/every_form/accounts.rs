//! The forms of local users, accounts and logins.

use super::*;
use flotilla_tests::directory::password;

/// The admin in the browser, a user of the directory.
const ADMIN: &str = "root";
const USERS: &str = "-/admin/users";

async fn user(registry: &Registry, name: &str) -> Option<Value> {
    named(&registry.ask("ListUsers", json!({})).await, name).cloned()
}

async fn account(registry: &Registry, name: &str) -> Value {
    registry.ask("ShowAccount", json!({"account": name})).await
}

/// Adds a local user who owns a namespace of the same name, and returns the name and secret of a robot that they have created.
async fn user_with_robot(registry: &Registry, name: &str) -> (String, String) {
    registry.ask("AddUser", json!({"name": name, "password": "secret of a user", "permanent": true})).await;
    registry.ask("CreateNamespace", json!({"namespace": name, "owners": [name]})).await;

    let authorization = crate::access::basic(name, "secret of a user");
    let fields = [("authorization", authorization.as_str()), ("content-type", "application/json")];
    let body = full(json!({"name": "job", "allow": [format!("{name}/**:pull")]}).to_string().into());
    let created =
        parse(registry.node().client().send_body(Method::POST, "/api/v1/robots", &fields, body).await.unwrap());
    (format!("{name}/job"), text(&created["secret"]).to_owned())
}

pub(super) async fn sign_in(ui: &Ui<'_>) {
    ui.open("-/sign-in").await;
    ui.form("Sign in").set("user", ADMIN).set("password", &password(ADMIN)).submit_for_session().await;
    assert!(ui.open("-/me").await.contains("ldap:root"));
}

pub(super) async fn local_users(ui: &Ui<'_>, registry: &Registry) {
    // The password file has this name, so the check box is needed.
    ui.open(USERS).await;
    let initial = ui.form("Add user").set("name", "eve").tick("force").submit_for_secret().await;
    let change = async |password: &str| {
        let request = json!({"name": "eve", "password": password, "new_password": "chosen by eve"}).to_string();
        let fields = [("content-type", "application/json")];
        let client = registry.node().client();
        client.send_body(Method::POST, "/api/v1/password", &fields, full(request.into())).await.unwrap().expect(200)
    };
    change(&initial).await.unwrap();

    ui.open(USERS).await;
    ui.form("Reset password: eve").ask().await;
    let reset = ui.form("Reset password").submit_for_secret().await;
    assert!(!registry.accepts("eve", "chosen by eve").await);
    change(&reset).await.unwrap();

    ui.open(USERS).await;
    for (button, is_disabled) in [("Disable: eve", true), ("Enable: eve", false)] {
        ui.form(button).submit().await;
        assert_eq!(user(registry, "eve").await.unwrap()["disabled"], is_disabled);
    }
}

pub(super) async fn remove_user(ui: &Ui<'_>, registry: &Registry) {
    let (robot, secret) = user_with_robot(registry, "max").await;
    assert!(registry.accepts(&robot, &secret).await);
    ui.open(USERS).await;
    ui.form("Remove: max").ask().await;
    ui.form("Remove").tick("ends_secrets").submit().await;
    assert_eq!(user(registry, "max").await, None);
    assert!(!registry.accepts(&robot, &secret).await);

    // A name can be released when nothing refers to it.
    registry.ask("DeleteNamespace", json!({"namespace": "max"})).await;
    ui.open("-/admin/accounts?account=max").await;
    ui.form("Release name").confirm("Release name").await;
    assert_eq!(named(&registry.ask("ListAccounts", json!({})).await["accounts"], "max").unwrap()["state"], "released");
}

pub(super) async fn block(ui: &Ui<'_>, registry: &Registry) {
    // This user has never signed in, so the check box is needed.
    ui.open("-/admin/accounts").await;
    ui.form("Block").set("account", "ldap:future").tick("force").set("reason", "left & gone").confirm("Block").await;
    let blocked = account(registry, "ldap:future").await;
    assert_eq!([&blocked["state"], &blocked["reason"]], ["blocked", "left & gone"]);

    let (robot, secret) = user_with_robot(registry, "lea").await;
    assert!(registry.accepts(&robot, &secret).await);
    ui.open("-/admin/accounts?account=lea").await;
    ui.form("Block").tick("ends_secrets").confirm("Block").await;
    assert!(!registry.accepts(&robot, &secret).await);

    ui.form("Unblock").submit().await;
    assert_eq!(account(registry, "lea").await["state"], "active");
}

pub(super) async fn revoke_secrets(ui: &Ui<'_>, registry: &Registry) {
    let (robot, secret) = user_with_robot(registry, "tom").await;
    registry.ask("BlockAccount", json!({"account": "tom"})).await;
    assert!(registry.accepts(&robot, &secret).await);

    ui.open("-/admin/accounts?account=tom").await;
    ui.form("Revoke secrets").confirm("Revoke secrets").await;
    assert!(!registry.accepts(&robot, &secret).await);
}

pub(super) async fn logins(ui: &Ui<'_>, registry: &Registry) {
    ui.open("-/logins").await;
    let command = ui.form("New login").submit_for_secret().await;
    let secret = command.split(' ').nth(1).unwrap();
    assert!(registry.accepts(ADMIN, secret).await);

    ui.open("-/logins").await;
    ui.form("Revoke").confirm("Revoke").await;
    assert!(!registry.accepts(ADMIN, secret).await);

    let api_password = ui.form("Generate API password").submit_for_secret().await;
    let authorization = crate::access::basic(ADMIN, &api_password);
    crate::access::get(registry.node(), &authorization, "/api/v1/robots").await.expect(200).unwrap();
}

pub(super) async fn send_again_after_the_session_has_ended(ui: &Ui<'_>, registry: &Registry) {
    ui.open("-/namespaces/payments/members").await;
    registry.ask("EndLogins", json!({"which": "ldap:root"})).await;
    ui.form("Update contact").set("contact", "a draft").submit_stale("Sign in to continue").await;

    // This stands for the other tab, in which the user signs in.
    let sign_in =
        "return fetch('/ui/-/sign-in', {method: 'POST', body: new URLSearchParams(arguments[0])}).then(it => it.ok)";
    assert_eq!(ui.browser.run_with(sign_in, json!([{"user": ADMIN, "password": password(ADMIN)}])).await, true);
    ui.form("Send again").submit().await;
    assert_eq!(registry.settings("payments").await["document"]["contact"], "a draft");
}

pub(super) async fn sign_out_and_change_password(ui: &Ui<'_>, registry: &Registry) {
    const CHOSEN: &str = "a + b & c = ü";
    ui.open("").await;
    ui.form("Sign out").submit_for_session().await;
    assert!(ui.open("-/me").await.contains("Sign in"));

    let added = registry.ask("AddUser", json!({"name": "sam"})).await;
    ui.open("-/password").await;
    let current = ui.form("Change password").set("user", "sam").set("password", text(&added["password"]));
    current.set("new_password", CHOSEN).set("repeated", CHOSEN).submit().await;
    assert!(registry.accepts("sam", CHOSEN).await);
}
