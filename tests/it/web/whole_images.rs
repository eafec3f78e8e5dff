//! An image is deleted and restored with its platforms, signatures and SBOMs.

use super::{
    signatures::{AS_REFERRER, AS_TAG, cosign},
    *,
};
use flotilla_tests::tool;

impl Site {
    /// Submits a form of the page as ann. Returns the status and the page that it leads to.
    async fn submit_form(&self, cookie: &str, path: &str, fields: &str) -> (u16, String) {
        let headers = [OURS, ("cookie", cookie), ("content-type", "application/x-www-form-urlencoded")];
        let (client, path) = (self.cluster.client(), format!("/ui/{path}"));
        let answer = client.send_body(Method::POST, &path, &headers, full(fields.to_owned().into())).await.unwrap();
        match answer.status.as_u16() {
            303 => page(&client, cookie, answer.header("location").strip_prefix("/ui/").unwrap()).await,
            status => (status, String::from_utf8(answer.body.into()).unwrap()),
        }
    }

    async fn pull_status(&self, user: &str, reference: &str) -> u16 {
        self.send(user, Method::GET, &format!("/v2/payments/app/manifests/{reference}"), "", "").await.status.as_u16()
    }

    /// Pushes `payments/app:v1` with two platforms. Returns the digests, that of the index first.
    async fn two_platforms(&self) -> Vec<String> {
        let mut platforms = Vec::new();
        for (architecture, size) in [("amd64", 1), ("arm64", 2)] {
            let mut platform = self.image("payments/app", "", architecture, size).await;
            platform["platform"] = json!({"os": "linux", "architecture": architecture});
            platforms.push(platform);
        }
        let index = self.manifest("payments/app", "v1", json!({"manifests": platforms})).await;
        [&index].into_iter().chain(&platforms).map(|it| it["digest"].as_str().unwrap().to_owned()).collect()
    }
}

fn hidden<'a>(html: &'a str, name: &str) -> &'a str {
    let start = format!(r#"name="{name}" value=""#);
    html.split_once(&start).unwrap_or_else(|| panic!("no {name} in {html}")).1.split_once('"').unwrap().0
}

/// The fields with which a question deletes its image.
fn delete_fields(question: &str) -> String {
    format!("what=image&image={}&tags_version={}", hidden(question, "image"), hidden(question, "tags_version"))
}

#[tokio::test]
#[ignore = "needs cosign"]
async fn a_signed_image_is_deleted_as_a_whole_and_passes_its_trust_rule_after_one_restore() {
    let site = Site::of(1).await;
    let (node, dir, program) = (&site.cluster.nodes[0], site.dir.path(), tool("cosign"));
    let login = json!({"auths": {&node.http: {"auth": STANDARD.encode("ann:secret")}}});
    std::fs::create_dir(dir.join(".docker")).unwrap();
    std::fs::write(dir.join(".docker/config.json"), login.to_string()).unwrap();
    std::fs::write(dir.join("sbom.json"), r#"{"spdxVersion":"SPDX-2.3","name":"app"}"#).unwrap();

    let mut digests = site.two_platforms().await;
    let image = format!("{}/payments/app@{}", node.http, digests[0]);
    for arguments in [
        "generate-key-pair",
        "signing-config create --out sc.json",
        "trusted-root create --out tr.json",
        &format!("sign {AS_TAG} {image}"),
        &format!("attest {AS_REFERRER} --type spdxjson --predicate sbom.json {image}"),
    ] {
        assert!(cosign(&program, dir, arguments).await, "{arguments}");
    }
    let attached = site.api("images/payments/app:v1").await["attached"].clone();
    digests.extend(attached.as_array().unwrap().iter().map(|it| it["digest"].as_str().unwrap().to_owned()));
    assert_eq!(digests.len(), 5, "{attached}");
    site.image("payments/app", "unsigned", "amd64", 3).await;

    let policy = json!({
        "rules": [
            {"repositories": ["**"], "users": ["ann"], "rights": ["push", "delete"]},
            {"repositories": ["**"], "users": ["bob"], "rights": ["pull"]},
        ],
        "keys": {"release": std::fs::read_to_string(dir.join("cosign.pub")).unwrap()},
        "trust": [{"repositories": ["payments/**"], "signedby": ["release"], "exempt": ["ann"]}],
    });
    crate::access::apply(node, policy.to_string()).await;
    assert_eq!([site.pull_status("bob", "v1").await, site.pull_status("bob", "unsigned").await], [200, 403]);

    let cookie = site.sign_in("ann").await;
    let (_, question) = site.submit_form(&cookie, "-/deletion/payments/app", "reference=v1").await;
    let (_, trash) = site.submit_form(&cookie, "-/delete/payments/app", &delete_fields(&question)).await;
    for digest in &digests {
        assert_eq!(site.pull_status("ann", digest).await, 404, "{digest}");
    }
    assert_eq!(site.api("untagged/payments/app").await["images"], json!([]));
    assert!(trash.matches(r#"name="only""#).count() == 1 && trash.contains("Image <b>v1</b>"), "{trash}");
    assert_eq!(node.ask(&["trash", "payments/app"]).await.lines().count(), 1);

    site.submit_form(&cookie, "-/undelete/payments/app", &format!("only={}", hidden(&trash, "only"))).await;
    for reference in digests.iter().map(String::as_str).chain(["v1"]) {
        assert_eq!(site.pull_status("bob", reference).await, 200, "{reference}");
    }
    assert_eq!(site.api("deleted/payments/app").await["items"], json!([]));
    node.ask(&["verify"]).await;
}

#[tokio::test]
async fn a_tag_that_was_added_after_the_question_is_shown_in_a_new_question() {
    let site = Site::of(1).await;
    let digests = site.two_platforms().await;
    let cookie = site.sign_in("ann").await;
    let (_, question) = site.submit_form(&cookie, "-/deletion/payments/app", "reference=v1").await;
    site.cluster.nodes[0].ask(&["tag", "payments/app:v1", "payments/app:prod"]).await;

    let (_, again) = site.submit_form(&cookie, "-/delete/payments/app", &delete_fields(&question)).await;
    assert!(again.contains("Not deleted yet") && again.contains("these tags: prod, v1"), "{again}");
    assert_eq!(site.pull_status("ann", "prod").await, 200);

    site.submit_form(&cookie, "-/delete/payments/app", &delete_fields(&again)).await;
    assert_eq!(site.pull_status("ann", &digests[1]).await, 404);
}

#[tokio::test]
async fn the_page_of_a_deleted_tag_or_repository_restores_it_and_the_trash_restores_many() {
    let site = Site::of(1).await;
    let (client, digests) = (site.cluster.client(), site.two_platforms().await);
    let (ann, bob) = (site.sign_in("ann").await, site.sign_in("bob").await);

    let (_, tags) = page(&client, &ann, "payments/app").await;
    assert!(tags.contains("/payments/app:v1") && !tags.contains("oras pull"), "{tags}");

    // A script may go on to name the platforms.
    let all = Vec::from_iter(digests.iter().map(String::as_str));
    assert_eq!(site.change("delete/payments/app", &all).await, [Value::Null, Value::Null, Value::Null]);
    assert!(!page(&client, &bob, "payments/app:v1").await.1.contains("Restore"));
    let (status, offer) = page(&client, &ann, "payments/app:v1").await;
    assert!(status == 404 && offer.contains("The tag payments/app:v1 was deleted"), "{offer}");
    site.submit_form(&ann, "-/undelete/payments/app", &format!("reference={}", hidden(&offer, "reference"))).await;
    assert_eq!([site.pull_status("bob", "v1").await, site.pull_status("bob", &digests[2]).await], [200, 200]);

    let tags = ["a", "b", "c"];
    for tag in tags {
        site.cluster.nodes[0].ask(&["tag", "payments/app:v1", &format!("payments/app:{tag}")]).await;
    }
    site.change("delete/payments/app", &tags).await;
    let fields = tags.map(|tag| format!("reference={tag}@{}", digests[0])).join("&");
    site.submit_form(&ann, "-/undelete/payments/app", &fields).await;
    assert_eq!(site.api("tags/payments/app").await["repository"]["tags"], 4);

    parse(site.operate("ann", "DeleteRepository", json!({"name": "payments/app"})).await);
    for path in ["payments/app", "payments/app:v1", "-/deleted/payments/app"] {
        let (_, offer) = page(&client, &ann, path).await;
        assert!(offer.contains(r#"action="/ui/-/undelete-repository/payments/app""#), "{path}: {offer}");
    }
    site.submit_form(&ann, "-/undelete-repository/payments/app", "").await;
    assert_eq!(site.pull_status("bob", "c").await, 200);
}
