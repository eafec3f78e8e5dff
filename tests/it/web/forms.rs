//! A form does what its page showed, once, and with all that was entered.

use super::*;

fn text(answer: Response, status: u16) -> String {
    String::from_utf8(answer.expect(status).unwrap().body.into()).unwrap()
}

fn encoded(text: &str) -> String {
    text.bytes().flat_map(|byte| format!("%{byte:02x}").into_bytes()).map(char::from).collect()
}

/// The value of a hidden field.
fn hidden(html: &str, name: &str) -> String {
    let start = format!(r#"type="hidden" name="{name}" value=""#);
    let value = html.split_once(&start).unwrap_or_else(|| panic!("no {name} in {html}")).1.split_once('"').unwrap().0;
    value.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

#[tokio::test]
async fn a_draft_of_the_policy_never_undoes_the_revocation_of_a_colleague() {
    const PUSH: &str = "  - {repositories: ['pay/**'], users: [eve], rights: [push]}\n";
    let original =
        format!("admins: [ann]\nrules:\n{PUSH}  - {{repositories: ['base/**'], users: [bob], rights: [pull]}}\n");
    let site = Site::of(1).await;
    crate::access::apply(&site.cluster.nodes[0], original.clone()).await;
    crate::access::apply(&site.cluster.nodes[0], original.replace(PUSH, "")).await;
    let cookie = site.sign_in("ann").await;
    let send = async |action: &str, version: &str, text: &str| {
        site.submit(0, &cookie, "admin/policy", &format!("action={action}&version={version}&text={}", encoded(text)))
            .await
    };

    let conflict = text(send("plan", "1", &original.replace("[push]", "[push, delete]")).await, 412);
    assert!(conflict.contains("changes the same lines") && conflict.contains("[push, delete]"), "{conflict}");

    // Preview, Back, Preview, Apply.
    let draft = format!("{original}auditors: [kim]\n");
    send("apply", "1", &draft).await.expect(412).unwrap();
    let preview = text(send("plan", "1", &draft).await, 200);
    assert!(preview.contains("Version 2 was applied while you were editing"), "{preview}");
    let preview = text(send("plan", &hidden(&preview, "version"), &hidden(&preview, "text")).await, 200);
    send("apply", &hidden(&preview, "version"), &hidden(&preview, "text")).await.expect(303).unwrap();

    let applied = parse(site.operate("ann", "GetPolicy", json!({})).await)["text"].to_string();
    assert!(applied.contains("auditors: [kim]") && !applied.contains("eve"), "{applied}");
}

#[tokio::test]
async fn a_repeated_rotation_keeps_the_secret_in_use_and_a_robot_gets_only_ticked_permissions() {
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let cookie = site.sign_in("bob").await;
    let refused = text(site.submit(0, &cookie, "robots", "name=ci&repositories=payments/**").await, 400);
    assert!(refused.contains("select at least one permission") && refused.contains(r#"value="ci""#), "{refused}");

    let created = parse(site.operate("bob", "CreateRobot", json!({"name": "ci", "allow": ["payments/**:pull"]})).await);
    let question = text(site.submit(0, &cookie, "robots/rotate", "name=payments/ci").await, 200);
    let answer = format!("name=payments/ci&overlap=1d&replaces={}", hidden(&question, "replaces"));
    for status in [200, 412] {
        site.submit(0, &cookie, "robots/rotate", &answer).await.expect(status).unwrap();
    }
    let in_use = crate::access::basic("payments/ci", created["secret"].as_str().unwrap());
    crate::access::get(&site.cluster.nodes[0], &in_use, "/v2/").await.expect(200).unwrap();
}

#[tokio::test]
async fn the_webhook_form_saves_each_format_and_keeps_what_it_refuses() {
    let site = Site::of(1).await;
    site.name_owners(&["hooks.example.com"]).await;
    let cookie = site.sign_in("bob").await;
    let add = async |format: &str, host: &str| {
        let fields = format!("name={format}&url=https://{host}/a&authorization=hush&format={format}&event=delete");
        site.submit(0, &cookie, "namespaces/payments/webhooks", &format!("action=add-webhook&{fields}")).await
    };

    let refused = text(add("harbor", "other.example.com").await, 400);
    for kept in [r#"value="https://other.example.com/a""#, r#"value="harbor" selected"#, r#"value="delete" checked"#] {
        assert!(refused.contains(kept), "{kept}: {refused}");
    }
    assert!(!refused.contains(r#"value="push" checked"#) && !refused.contains("hush"), "{refused}");

    for format in ["chat", "cloudevents", "events", "harbor"] {
        add(format, "hooks.example.com").await.expect(303).unwrap();
    }
    let webhooks = site.own("ListWebhooks", json!({})).await;
    assert_eq!(column(&webhooks, "harbor_format"), json!([null, "cloudevents", null, "default"]));
    assert_eq!(column(&webhooks, "chat"), json!([true, false, false, false]));
}

#[tokio::test]
async fn the_question_about_a_delete_is_never_about_another_image_than_the_page_showed() {
    let site = Site::of(1).await;
    let cookie = site.sign_in("ann").await;
    site.image("payments/api", "x", "amd64", 1).await;
    let shown = hidden(&page(&site.cluster.client(), &cookie, "payments/api:x").await.1, "reference");
    let ask = async || site.submit(0, &cookie, "deletion/payments/api", &format!("reference={shown}")).await;
    ask().await.expect(200).unwrap();

    let pushed = site.image("payments/api", "x", "amd64", 2).await;
    let refusal = text(ask().await, 412);
    assert!(refusal.contains("has moved") && refusal.contains(pushed["digest"].as_str().unwrap()), "{refusal}");
}
