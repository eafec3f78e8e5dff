//! Local users: with a changed, a temporary, a reset and an imported password, a disabled one, and a removed one.

use super::*;
use flotilla_tests::http::Response;

const CHOSEN_PASSWORD: &str = "chosen by ann";
const IMPORTED_PASSWORD: &str = "from the file";

/// Values of the header `Authorization`.
#[derive(Serialize, Deserialize)]
pub(super) struct Secrets {
    before_change: String,
    temporary: String,
    before_reset: String,
    after_reset: String,
    disabled: String,
    removed: String,
}

/// The header `Authorization` of the owner of `pay`.
pub(super) fn owner() -> String {
    basic("ann", CHOSEN_PASSWORD)
}

/// Runs `user VERB NAME`, which prints a permanent password. Returns the header `Authorization`.
async fn credentials(registry: &Registry, verb: &str, name: &str) -> String {
    basic(name, registry.ask(&format!("user {verb} {name} --permanent")).await["password"].as_str().unwrap())
}

async fn add_with_temporary_password(registry: &Registry, name: &str) -> String {
    registry.ask(&format!("user add {name}")).await["password"].as_str().unwrap().to_owned()
}

/// Writes a password file with one user, and returns its name for `flotillactl`.
pub(super) fn write_file(registry: &Registry, name: &str) -> String {
    let file = registry.scratch_file("htpasswd");
    fs::write(&file, format!("{name}:{}\n", bcrypt::hash(IMPORTED_PASSWORD, 5).unwrap())).unwrap();
    file.display().to_string()
}

pub(super) async fn change_password(registry: &Registry, name: &str, current: &str, new: &str) -> Response {
    let body = json!({"name": name, "password": current, "new_password": new}).to_string();
    let headers = [("content-type", "application/json")];
    registry.send(Method::POST, "/api/v1/password", &headers, &body).await.expect(200).unwrap()
}

pub(super) async fn fill(registry: &Registry) -> Secrets {
    let first_password = add_with_temporary_password(registry, "ann").await;
    change_password(registry, "ann", &first_password, CHOSEN_PASSWORD).await;
    registry.run(&format!("user import {}", write_file(registry, "imported"))).await;

    let secrets = Secrets {
        before_change: basic("ann", &first_password),
        temporary: basic("bob", &add_with_temporary_password(registry, "bob").await),
        before_reset: credentials(registry, "add", "carl").await,
        after_reset: credentials(registry, "reset", "carl").await,
        disabled: credentials(registry, "add", "dora").await,
        removed: credentials(registry, "add", "eve").await,
    };
    registry.run("user disable dora").await;
    registry.run("user remove eve").await;
    secrets
}

pub(super) async fn check(registry: &Registry, secrets: &Secrets) {
    for valid in [&owner(), &secrets.after_reset, &basic("imported", IMPORTED_PASSWORD)] {
        registry.assert_pushes_only_to_pay(valid).await;
    }
    for invalid in [&secrets.before_change, &secrets.before_reset, &secrets.disabled, &secrets.removed] {
        registry.begin_upload(invalid, "pay/api").await.expect(401).unwrap();
    }
    let refusal = text_of(registry.begin_upload(&secrets.temporary, "pay/api").await, 401);
    assert!(refusal.contains("initial password"), "{refusal}");

    registry.run("user enable dora").await;
    registry.assert_pushes_only_to_pay(&secrets.disabled).await;
}
