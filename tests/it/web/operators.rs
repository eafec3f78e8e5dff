//! The pages of admins, and the forms of a repository.

use super::*;
use flotilla_tests::cluster::Storage;
use std::{fs, os::unix::fs::symlink};

const POLICY: &str =
    "admins: [ann]\nauditors: [kim]\nrules: [{repositories: ['**'], users: [ann], rights: [push, delete]}]\n";

/// A site whose admin is ann, and her cookie.
async fn with_admin(site: Site) -> (Site, String) {
    let site = site.start().await;
    crate::access::apply(&site.cluster.nodes[0], POLICY).await;
    let cookie = site.sign_in("ann").await;
    (site, cookie)
}

fn one_node(sections: &str) -> Site {
    Site::prepare(Cluster::builder().nodes(1), sections)
}

fn text(answer: Response, status: u16) -> String {
    String::from_utf8(answer.expect(status).unwrap().body.into()).unwrap()
}

#[track_caller]
fn assert_has(html: &str, parts: &[&str]) {
    for part in parts {
        assert!(html.contains(part), "{part}: {html}");
    }
}

/// These hidden fields of a page, as a browser would send them.
fn hidden(html: &str, names: &[&str]) -> String {
    let field = |name: &&str| {
        let start = format!(r#"type="hidden" name="{name}" value=""#);
        let rest = html.split_once(&start).unwrap_or_else(|| panic!("no {name} in {html}")).1;
        format!("{name}={}", rest.split_once('"').unwrap().0)
    };
    Vec::from_iter(names.iter().map(field)).join("&")
}

fn digest(descriptor: &Value) -> &str {
    descriptor["digest"].as_str().unwrap()
}

#[tokio::test]
async fn the_promote_form_names_each_mistake_and_keeps_its_input() {
    let (site, cookie) = with_admin(one_node("")).await;
    let image = site.image("dev/api", "v1", "amd64", 1).await;
    let with_own_host = format!("{}/shop/api", site.cluster.nodes[0].http);

    for (repository, tag, advice) in [
        ("Shop/API", "v9", "must be in lower case: <code>shop/api</code>"),
        ("shop/api:v9", "v9", "<code>v9</code> in “Tag”"),
        ("shop/api@sha256:12", "v9", "without a digest"),
        (&with_own_host, "v9", "without a host: <code>shop/api</code>"),
        ("https://registry.test/shop/api", "v9", "without a host: <code>shop/api</code>"),
        ("shop//api", "v9", "is not a valid repository"),
        ("shop/api", "v9/rc", "is not a valid tag"),
    ] {
        let form = format!("digest={}&repository={repository}&tag={tag}&replace=on", digest(&image));
        let refused = text(site.submit(0, &cookie, "tag/dev/api", &form).await, 400);
        let kept = [repository, tag].map(|typed| format!(r#"value="{typed}""#));
        assert_has(&refused, &[advice, &kept[0], &kept[1], r#"name="replace" checked"#]);
    }
}

#[tokio::test]
async fn the_promote_form_replaces_only_the_image_that_it_showed() {
    let (site, cookie) = with_admin(one_node("")).await;
    let promoted = site.image("dev/api", "v1", "amd64", 1).await;
    let first = site.image("shop/api", "live", "amd64", 2).await;
    let form = format!("digest={}&repository=shop/api&tag=live", digest(&promoted));
    let replace = async |page: &str| {
        site.submit(0, &cookie, "tag/dev/api", &format!("{form}&replace=on&{}", hidden(page, &["present"]))).await
    };

    let taken = text(site.submit(0, &cookie, "tag/dev/api", &form).await, 409);
    assert_has(&taken, &["select “Replace the tag if it exists”", digest(&first)]);

    let second = site.image("shop/api", "live", "amd64", 3).await;
    let moved = text(replace(&taken).await, 412);
    assert_has(&moved, &["has moved", digest(&second)]);
    assert_eq!(site.api("images/shop/api:live").await["digest"], second["digest"]);

    replace(&moved).await.expect(303).unwrap();
    assert_eq!(site.api("images/shop/api:live").await["digest"], promoted["digest"]);
}

#[tokio::test]
async fn a_repository_is_deleted_as_it_was_shown_and_restored_from_its_about_tab() {
    let (site, cookie) = with_admin(one_node("")).await;
    let client = site.cluster.client();
    site.image("shop/api", "v1", "amd64", 1).await;
    let delete = async |page: &str, name: &str| {
        let form = format!("name={name}&{}", hidden(page, &["tags", "size", "pushed"]));
        site.submit(0, &cookie, "delete-repository/shop/api", &form).await
    };

    let question = page(&client, &cookie, "-/delete-repository/shop/api").await.1;
    assert_has(&text(delete(&question, "shop/ap").await, 400), &[r#"value="shop/ap""#]);

    site.image("shop/api", "v2", "amd64", 2).await;
    let changed = text(delete(&question, "shop/api").await, 412);
    assert_has(&changed, &["Before: 1 tag", "Now: 2 tags", "by ann"]);
    delete(&changed, "shop/api").await.expect(303).unwrap();

    let (status, about) = page(&client, &cookie, "-/about/shop/api").await;
    assert_eq!(status, 404);
    assert_has(&about, &["shop/api was deleted", r#"action="/ui/-/undelete-repository/shop/api""#]);
    let of_auditor = page(&client, &site.sign_in("kim").await, "-/about/shop/api").await.1;
    assert!(!of_auditor.contains("Restore<"), "{of_auditor}");

    site.image("shop/api", "v3", "amd64", 3).await;
    let refused = text(site.submit(0, &cookie, "undelete-repository/shop/api", "").await, 409);
    assert_has(&refused, &["a new repository has the name shop/api"]);
}

#[tokio::test]
async fn the_about_tab_is_readable_without_a_quorum() {
    let (mut site, cookie) = with_admin(Site::prepare(Cluster::builder().nodes(3), "")).await;
    site.image("shop/api", "v1", "amd64", 1).await;
    site.submit(0, &cookie, "about/shop/api", "version=0&text=Takes+orders").await.expect(303).unwrap();
    let client = site.cluster.nodes[0].client();
    until_page_has(&client, &cookie, "-/about/shop/api", "Takes orders").await;

    site.cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    let about = until_page_has(&client, &cookie, "-/about/shop/api", "This page shows data from").await;
    assert_has(&about, &["Takes orders"]);
    assert!(!about.contains("Edit description"), "{about}");

    let refused = text(site.submit(0, &cookie, "about/shop/api", "version=1&text=My+draft").await, 503);
    assert_has(&refused, &["My draft"]);

    // A script must not take a deletion for done.
    let references = r#"{"references":["v1"]}"#;
    site.send("ann", Method::POST, "/api/v1/delete/shop/api", "application/json", references)
        .await
        .expect(503)
        .unwrap();
}

#[tokio::test]
async fn upstreams_and_rules_show_their_source_their_selection_and_a_dry_run_but_no_password() {
    let (other, _) = with_admin(one_node("")).await;
    for (tag, size) in [("1.0.0", 1), ("1.1.0", 2), ("1.2.0-rc1", 3)] {
        other.image("lib/app", tag, "amd64", size).await;
    }
    let url = format!("http://{}", other.cluster.nodes[0].http);
    let login = "username: ann, password: secret";
    let sections = format!(
        "proxy: {{upstreams: [{{name: file.test, remoteurl: '{url}', {login}, alternatives: [{{remoteurl: '{url}'}}]}}]}}\n\
         replication: {{rules: [{{name: mirror, from: '{url}/lib', into: hub, repositories: [app], tags: ['1.*'], \
         except: ['*-rc*'], newest: 2, {login}}}]}}\n"
    );
    let (site, cookie) = with_admin(one_node(&sections)).await;
    let client = site.cluster.client();
    let until = async |path: &str, part: &str| {
        let html = until_page_has(&client, &cookie, &format!("-/admin/{path}"), part).await;
        assert!(!html.contains("secret"), "{html}");
        html
    };

    let upstream = json!({"name": "api.test", "remoteurl": url, "username": "ann"});
    parse(
        site.operate("ann", "SetRemote", json!({"kind": "upstream", "settings": upstream, "password": "secret"})).await,
    );
    assert_has(&until("cache", "api.test").await, &["Source: API<", "Source: configuration file", "Alternative http"]);
    let rules = until("replication", "?plan=mirror").await;
    assert_has(
        &rules,
        &["configuration file", "<code>hub/</code>", "<code>lib/</code>", "<code>*-rc*</code>", "newest 2"],
    );

    // The rule has nothing to copy until the source gets a release while it is paused.
    until("replication?plan=mirror", "Would copy 0 images").await;
    site.submit(0, &cookie, "admin/replication", "action=pause&rule=mirror").await.expect(303).unwrap();
    other.image("lib/app", "1.3.0", "amd64", 5_000).await;
    assert_has(&until("replication?plan=mirror", "Would copy 1 image (5.").await, &["hub/app:1.3.0"]);

    let auditor = site.sign_in("kim").await;
    let of_auditor = page(&client, &auditor, "-/admin/replication").await.1;
    assert!(of_auditor.contains("newest 2") && !of_auditor.contains("Dry run"), "{of_auditor}");
    assert_eq!(page(&client, &auditor, "-/admin/replication?plan=mirror").await.0, 403);
    let (status, unknown) = page(&client, &cookie, "-/admin/replication?plan=none").await;
    assert!(status == 404 && !unknown.contains("The change failed"), "{unknown}");

    until("git", "No settings are marked as managed").await;
    let mut files = parse(site.operate("ann", "ExportConfiguration", json!({})).await);
    files["teams/pay.yml"] = "owners: [bob]\n".into();
    let plan = parse(site.operate("ann", "PlanConfiguration", json!({"files": files})).await);
    let apply = json!({"files": files, "plan": plan["id"], "source": "git.test/registry"});
    parse(site.operate("ann", "ApplyConfiguration", apply).await);
    let git = until("git", "Managed in git.test/registry").await;
    assert_has(&git, &["/namespaces/pay/", "api.test"]);
    assert!(!git.contains("file.test"), "{git}");
    until("cache", "API or Git (managed in git.test/registry)").await;
}

#[tokio::test]
async fn the_report_of_a_source_of_running_images_is_shown_to_admins_and_auditors() {
    let site = one_node("").start().await;
    crate::access::apply(&site.cluster.nodes[0], POLICY.replace("delete]", "report]")).await;
    for name in ["shop/api", "shop/web"] {
        site.image(name, "v1", "amd64", 1).await;
    }
    let report = json!({"images": ["shop/api:v1", "shop/web:v1"]}).to_string();
    parse(site.send("ann", Method::POST, "/api/v1/running/prod", "application/json", report).await);

    let (client, auditor) = (site.cluster.client(), site.sign_in("kim").await);
    assert_has(&page(&client, &auditor, "-/admin/running").await.1, &["?source=prod", "2 references"]);
    let filtered = page(&client, &auditor, "-/admin/running?source=prod&text=web").await.1;
    assert!(filtered.contains("shop/web:v1") && !filtered.contains("shop/api:v1"), "{filtered}");

    let user = site.sign_in("bob").await;
    for path in ["-/admin/running", "-/admin/running?source=prod", "-/admin/git"] {
        assert_eq!(page(&client, &user, path).await.0, 403, "{path}");
    }
}

#[tokio::test]
async fn garbage_collection_is_not_resumed_after_another_pause_than_the_page_showed() {
    let (site, cookie) = with_admin(one_node("")).await;
    let client = site.cluster.client();
    let submit = async |form: &str| site.submit(0, &cookie, "admin/collection", form).await;
    let resume_form = async || hidden(&page(&client, &cookie, "-/admin/collection").await.1, &["mode", "since"]);

    submit("mode=paused&reason=migration").await.expect(303).unwrap();
    let shown = resume_form().await;

    // Replicated time advances in ticks.
    let newer = wait_for("a later pause", LIMIT, || async {
        submit("mode=paused&reason=incident").await.expect(303).unwrap();
        Some(resume_form().await).filter(|form| *form != shown)
    })
    .await;
    assert_has(&text(submit(&shown).await, 412), &["incident"]);
    submit(&newer).await.expect(303).unwrap();
}

#[tokio::test]
async fn a_refused_form_of_an_account_returns_to_its_page_with_its_input() {
    let (site, cookie) = with_admin(one_node("")).await;
    let account = page(&site.cluster.client(), &cookie, "-/admin/accounts?account=ann").await.1;
    let form = format!("{}&reason=left&ends_secrets=on", hidden(&account, &["action", "account", "on_account_page"]));
    let refused = text(site.submit(0, &cookie, "admin/accounts", &form).await, 400);
    assert_has(&refused, &["your own account", "Active logins", r#"value="left""#, r#"name="ends_secrets" checked"#]);
}

#[tokio::test]
async fn the_storage_page_explains_a_failing_store() {
    let (site, cookie) = with_admin(one_node("")).await;
    let client = site.cluster.client();
    until_page_has(&client, &cookie, "-/admin/storage", "in the blob store").await;

    // A link to itself cannot be listed, even by root.
    let Storage::Directory(store) = &site.cluster.storage else { unreachable!("the default store is a directory") };
    fs::rename(store, store.with_extension("away")).unwrap();
    symlink(store, store).unwrap();

    let html = until_page_has(&client, &cookie, "-/admin/storage", "Storage usage is unavailable").await;
    assert_has(&html, &["cannot list the store"]);
}

#[tokio::test]
async fn the_form_for_a_new_user_names_its_checkbox_and_shows_only_its_own_input() {
    let site = one_node("");
    let config = &site.cluster.nodes[0].config;
    let with_local_users = fs::read_to_string(config).unwrap().replace("auth: {", "auth: {local: {enabled: true}, ");
    fs::write(config, with_local_users).unwrap();
    let (site, cookie) = with_admin(site).await;

    let refused = text(site.submit(0, &cookie, "admin/users", "action=add&name=bob").await, 409);
    assert_has(&refused, &["select “Add even if this name exists", r#"value="bob""#]);
    assert!(!refused.contains("--force"), "{refused}");

    let unknown = text(site.submit(0, &cookie, "admin/users", "action=reset&name=nobody&confirmed=yes").await, 404);
    assert!(!unknown.contains(r#"value="nobody""#), "{unknown}");
}
