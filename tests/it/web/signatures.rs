//! Signatures and attestations of the real cosign, in both of its forms.

use super::*;
use flotilla_tests::{ports, process::output, tool};
use std::{path::Path, process::Command};

const SBOM: &str = r#"{"spdxVersion":"SPDX-2.3","name":"app"}"#;
pub const AS_TAG: &str =
    "--yes --key cosign.key --use-signing-config=false --new-bundle-format=false --tlog-upload=false";
pub const AS_REFERRER: &str = "--yes --key cosign.key --signing-config sc.json --trusted-root tr.json";
const VERIFY: &str = "verify --key cosign.pub --insecure-ignore-tlog --new-bundle-format=false";

/// True if cosign succeeds. Its proxy is a closed port, so it reaches no public host.
pub async fn cosign(program: &Path, dir: &Path, arguments: &str) -> bool {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(dir).env_clear().env("HOME", dir).env("COSIGN_PASSWORD", "");
    let ended = output(command.env("HTTPS_PROXY", format!("http://{}", ports::address())), LIMIT).await.unwrap();
    println!("cosign {arguments}: {}", String::from_utf8_lossy(&ended.stderr));
    ended.status.success()
}

#[tokio::test]
#[ignore = "needs cosign"]
async fn signatures_are_marks_at_their_image_and_go_and_come_back_with_it() {
    let program = tool("cosign");
    let site = Site::of(1).await;
    let (node, client, dir) = (&site.cluster.nodes[0], site.cluster.client(), site.dir.path());
    let cosign = async |arguments: &str| cosign(&program, dir, arguments).await;
    let login = json!({"auths": {&node.http: {"auth": STANDARD.encode("ann:secret")}}});
    std::fs::create_dir(dir.join(".docker")).unwrap();
    std::fs::write(dir.join(".docker/config.json"), login.to_string()).unwrap();
    std::fs::write(dir.join("sbom.json"), SBOM).unwrap();
    let mut digests = Vec::new();
    for (tag, size) in [("old", 1), ("new", 2), ("plain", 3)] {
        digests.push(site.image("app", tag, "amd64", size).await["digest"].as_str().unwrap().to_owned());
    }
    let [old, new] = [0, 1].map(|number| format!("{}/app@{}", node.http, digests[number]));
    for arguments in [
        "generate-key-pair",
        "signing-config create --out sc.json",
        "trusted-root create --out tr.json",
        &format!("sign {AS_TAG} {old}"),
        &format!("attest {AS_TAG} --type spdxjson --predicate sbom.json {old}"),
        &format!("attach sbom --sbom sbom.json --input-format json {old}"),
        &format!("sign {AS_REFERRER} {new}"),
        &format!("attest {AS_REFERRER} --type spdxjson --predicate sbom.json {new}"),
    ] {
        assert!(cosign(arguments).await, "{arguments}");
    }
    let tags = async || parse(site.send("ann", Method::GET, "/v2/app/tags/list", "", "").await)["tags"].clone();
    let all = tags().await;
    assert_eq!(all.as_array().unwrap().len(), 6);
    assert_eq!(column(&site.api("tags/app?order=name").await["images"], "tag"), all);
    let listed: Value = serde_json::from_str(&node.ask(&["tags", "app", "--order", "name", "--json"]).await).unwrap();
    assert_eq!(column(&listed, "tag"), json!(["new", "old", "plain"]));
    // Version 3.0.4 gives each bundle the annotation of a signature.
    assert_eq!(column(&listed, "attached"), json!([["signature"], ["SBOM", "attestation", "signature"], []]));
    let cookie = site.sign_in("ann").await;
    let html = until_page_has(&client, &cookie, "app", "1–3 of 3").await;
    assert!(
        !html.contains(".sig")
            && html.matches(">unverified signature<").count() == 2
            && html.contains("3 of the 6 tags"),
        "{html}"
    );

    let sbom = digest_of(SBOM.as_bytes());
    until_page_has(&client, &cookie, "app:old", &format!("/ui/-/download/app@{sbom}")).await;
    assert_eq!(until_page_has(&client, &cookie, "app:old", "attestation").await.matches("Download SBOM").count(), 2);
    let (path, fields) = (format!("/ui/-/download/app@{sbom}"), [("cookie", cookie.as_str())]);
    let answer = client.send_body(Method::GET, &path, &fields, full("".into())).await.unwrap();
    assert_eq!((&*answer.body, answer.header("content-disposition")), (SBOM.as_bytes(), "attachment"));

    site.send("ann", Method::DELETE, &format!("/v2/app/manifests/{}", digests[0]), "", "").await.expect(202).unwrap();
    assert_eq!(tags().await, json!(["new", "plain"]));
    assert_eq!(column(&site.api("deleted/app").await["items"], "tag"), json!(["old", null]));
    assert!(!cosign(&format!("{VERIFY} {old}")).await);
    assert_eq!(site.change("undelete/app", &["old"]).await, [Value::Null]);
    assert_eq!(tags().await, all);
    assert!(cosign(&format!("{VERIFY} {old}")).await);
    node.ask(&["verify"]).await;
}
