//! A form does what its page showed, once, and with all that was entered.

use super::*;
use flotilla_tests::mock::{Mock, header, reply};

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
    unescaped(value)
}

fn unescaped(html: &str) -> String {
    html.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

/// The hidden fields that a preview sends when it is confirmed.
fn confirmation(html: &str) -> String {
    let form = html.split_once(r#"<form class="stack""#).unwrap_or_else(|| panic!("no preview in {html}")).1;
    let names = form.split(r#"type="hidden" name=""#).skip(1).map(|rest| rest.split_once('"').unwrap().0);
    let fields: Vec<_> = names.map(|name| format!("{name}={}", encoded(&hidden(form, name)))).collect();
    format!("{}&confirmed=yes", fields.join("&"))
}

/// The path after `/ui/` to which “Cancel” leads.
fn cancel_path(html: &str) -> String {
    let link = html.split_once(r#"">Cancel<"#).unwrap().0.rsplit_once(r#"href="/ui/"#).unwrap().1;
    unescaped(link.split('#').next().unwrap())
}

/// The reason why a form was refused.
fn alert(html: &str) -> &str {
    let rest = html.split_once(r#"role="alert">"#).unwrap_or_else(|| panic!("no alert in {html}")).1;
    rest.split_once("</p>").unwrap().0
}

/// Makes ann an admin, and bob the owner of `payments`.
async fn site_with_admin() -> Site {
    let site = Site::of(1).await;
    crate::access::apply(&site.cluster.nodes[0], POLICY_WITH_ADMIN.to_owned()).await;
    site
}

const POLICY_WITH_ADMIN: &str = "admins: [ann]
rules:
  - {repositories: ['**'], users: [ann], rights: [pull, push]}
  - {repositories: ['payments/**'], users: [bob], rights: [own]}
";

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

    // The browser's own Back restores the text in a page that has the new version.
    let restored = text(send("plan", "2", &format!("version: 1\n{original}auditors: [kim]\n")).await, 200);
    assert!(!hidden(&restored, "text").contains("eve") && hidden(&restored, "text").contains("kim"), "{restored}");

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

#[tokio::test]
async fn an_edited_webhook_keeps_its_secrets_and_its_undelivered_events() {
    let broken = Mock::start(|_| async { reply(503, &[], "") }).await.unwrap();
    let working = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
    let site = Site::of(1).await;
    site.name_owners(&[&broken.url, &working.url]).await;
    let webhook =
        json!({"name": "ci", "url": format!("{}/hush", broken.url), "authorization": "hush", "events": ["push"]});
    site.own("AddWebhook", webhook).await;
    let cookie = site.sign_in("bob").await;
    let save = async |version: &str, fields: &str| {
        let form = format!("action=edit-webhook&name=ci&replaces={version}&{fields}");
        site.submit(0, &cookie, "namespaces/payments/webhooks", &form).await
    };
    let form = page(&site.cluster.client(), &cookie, "-/namespaces/payments/webhooks?edit=ci").await.1;
    assert!(form.contains(r#"value="push" checked"#) && !form.contains("hush"), "{form}");

    // A colleague is faster. The refusal names their change and keeps the draft, which can then be saved.
    site.own("EditWebhook", json!({"name": "ci", "events": ["push", "quota"]})).await;
    let draft = "format=chat&event=push&event=delete";
    let stale = text(save(&hidden(&form, "replaces"), draft).await, 412);
    assert!(alert(&stale).ends_with("meantime: it now sends push, quota."), "{stale}");
    assert!(stale.contains(r#"value="chat" selected"#) && stale.contains(r#"value="delete" checked"#), "{stale}");
    save(&hidden(&stale, "replaces"), draft).await.expect(303).unwrap();
    let saved = &site.own("ListWebhooks", json!({})).await[0];
    assert_eq!(json!([saved["chat"], saved["events"]]), json!([true, ["delete", "push"]]));

    site.image("payments/api", "v1", "amd64", 1).await;
    let failed = wait_for("a failed delivery", LIMIT, || async { broken.seen().pop() }).await;
    assert_eq!(header(&failed, "authorization"), "hush");

    // The stored header is not sent to another host.
    let version = saved["version"].as_str().unwrap();
    let moved = format!("{draft}&url={}/new", working.url);
    let refused = text(save(version, &moved).await, 400);
    assert!(
        alert(&refused).contains("enter it again") && refused.contains(&format!("{}/new", working.url)),
        "{refused}"
    );
    save(version, &format!("{moved}&remove_authorization=on")).await.expect(303).unwrap();
    let delivered = wait_for("the waiting event", LIMIT, || async { working.seen().pop() }).await;
    assert_eq!(header(&delivered, "authorization"), "");
}

#[tokio::test]
async fn the_robot_forms_of_a_namespace_take_relative_names_and_keep_what_they_refuse() {
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let cookie = site.sign_in("bob").await;
    let tab = page(&site.cluster.client(), &cookie, "-/namespaces/payments/robots").await.1;
    let within = format!("namespace={}", hidden(&tab, "namespace"));
    let create = async |fields: &str| site.submit(0, &cookie, "robots", &format!("{within}&name=ci&{fields}")).await;
    let permissions = async || parse(site.operate("bob", "ListRobots", json!({})).await)["robots"][0]["allow"].clone();

    for (fields, label) in
        [("repositories=app:v1", "“Repositories”"), ("repositories=app&life=soon", "“Secret expires after”")]
    {
        let refused = text(create(&format!("{fields}&right=pull&pulls=base")).await, 400);
        assert!(alert(&refused).contains(label) && refused.contains(r#"name="pulls" value="base""#), "{refused}");
        assert_eq!(hidden(&refused, "namespace"), "payments");
    }
    create("repositories=app&right=push&pulls=**").await.expect(200).unwrap();
    assert_eq!(permissions().await, json!(["payments/app:push", "payments/**:pull"]));

    let form = page(&site.cluster.client(), &cookie, &format!("-/robots/edit?name=payments/ci&{within}")).await.1;
    let save = async |shown: &str| {
        let fields =
            format!("{within}&name=payments/ci&allow=**:push&replaces={}", encoded(&hidden(shown, "replaces")));
        site.submit(0, &cookie, "robots/edit", &fields).await
    };
    parse(site.operate("bob", "EditRobot", json!({"name": "ci", "allow": ["payments/**:pull"]})).await);
    let stale = text(save(&form).await, 412);
    assert!(alert(&stale).contains("removed <code>payments/app:push</code>") && stale.contains(">**:push<"), "{stale}");
    save(&stale).await;
    assert_eq!(permissions().await, json!(["payments/**:push"]));
}

#[tokio::test]
async fn the_forms_of_rules_name_their_own_fields_and_advise_no_yaml() {
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let cookie = site.sign_in("bob").await;
    let long = "x".repeat(600);
    for (tab, fields, expected) in [
        ("immutable", "action=immutable".to_owned(), "“Tags” is missing; name some, or use the pattern <code>*</code>"),
        ("retention", "action=retention&tags=*&last=ten".to_owned(), "“Keep most recent tags” must be a number"),
        ("retention", "action=retention&tags=*".to_owned(), "“Keep if pushed within”"),
        ("trust", "action=trust&signedby=release".to_owned(), "“Exempt accounts”"),
        ("trust", "action=trust&signedby=release&exempt=bob".to_owned(), "add it to “Signing keys”"),
        ("trust", "action=exception&finding=CVE-1&until=2099-01-01".to_owned(), "“Reason” is required"),
        ("trust", "action=exception&finding=CVE-1&until=soon&reason=a".to_owned(), "“Expires on” must be a date"),
        ("members", format!("action=member&rights=reader&users={long}"), "“User or group”"),
        ("members", format!("action=contact&contact={long}"), "one line"),
    ] {
        let form = format!("{fields}&version=0&repositories=kept");
        let refused = text(site.submit(0, &cookie, &format!("namespaces/payments/{tab}"), &form).await, 400);
        let reason = alert(&refused);
        assert!(
            reason.contains(expected) && !reason.contains(['`', '[', '{']) && !reason.contains("quotes"),
            "{reason}"
        );
        let kept = if fields.contains("contact") { &long } else { "kept" };
        assert!(refused.contains(&format!(r#"value="{kept}""#)), "{refused}");
    }
}

#[tokio::test]
async fn the_draft_of_a_rule_survives_cancel_and_the_change_of_a_colleague() {
    const EDITED: &str = "{repositories: payments/api, tags: v*}";
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    let rules = format!("immutable: [{{repositories: payments/web, tags: v*}}, {EDITED}]");
    site.own("ApplyNamespace", json!({"text": rules, "replaces": 0})).await;
    let (client, cookie) = (site.cluster.client(), site.sign_in("bob").await);
    let send = async |fields: &str| site.submit(0, &cookie, "namespaces/payments/immutable", fields).await;
    let preview_of = async |form: &str| {
        let place = ["version", "replace", "original"].map(|name| format!("{name}={}", encoded(&hidden(form, name))));
        send(&format!("action=immutable&{}&repositories=api&tags={}", place.join("&"), encoded(">=1.2, <2"))).await
    };
    let has_draft = |html: &str| html.contains(r#"name="tags" value="&gt;=1.2, &lt;2""#);

    let form = page(&client, &cookie, "-/namespaces/payments/immutable?edit=immutable&at=1").await.1;
    let form = page(&client, &cookie, &cancel_path(&text(preview_of(&form).await, 200))).await.1;
    assert!(has_draft(&form) && hidden(&form, "replace") == "1", "{form}");

    // The edited rule moves up.
    site.own("ApplyNamespace", json!({"text": format!("immutable: [{EDITED}]"), "replaces": 1})).await;
    let form = text(preview_of(&form).await, 412);
    assert!(has_draft(&form), "{form}");
    send(&confirmation(&text(preview_of(&form).await, 200))).await.expect(303).unwrap();
    let saved = &site.own("GetNamespace", json!({})).await["document"]["immutable"];
    assert_eq!(*saved, json!([{"repositories": ["payments/api"], "tags": [">=1.2, <2"]}]));
}

#[tokio::test]
async fn a_preview_lists_only_the_deletions_that_its_change_causes() {
    let site = site_with_admin().await;
    for (size, tag) in (1..).zip(["pr-1", "dev-1"]) {
        site.image("payments/api", tag, "amd64", size).await;
    }
    let retention = |tags: &str, pushed: &str| {
        format!("{POLICY_WITH_ADMIN}retention: [{{repositories: '**', tags: [{tags}], pushed: {pushed}}}]\n")
    };
    crate::access::apply(&site.cluster.nodes[0], retention("pr-*", "30d")).await;
    let cookie = site.sign_in("ann").await;
    let preview = async |policy: String| {
        let form = format!("action=plan&version=2&text={}", encoded(&policy));
        text(site.submit(0, &cookie, "admin/policy", &form).await, 200)
    };
    let listed = |html: &str| ["pr-1", "dev-1"].map(|tag| html.contains(&format!("payments/api:{tag}")));

    let unrelated = preview(retention("pr-*", "30d") + "auditors: [kim]\n").await;
    assert_eq!(listed(&unrelated), [false, false]);
    assert!(
        unrelated.contains("rules delete 0 now and 1 later") && !unrelated.contains(r#"name="removes""#),
        "{unrelated}"
    );
    assert_eq!(listed(&preview(retention("pr-*, dev-*", "30d")).await), [false, true]);
    assert_eq!(listed(&preview(retention("pr-*", "7d")).await), [true, false]);

    let rule = "action=retention&version=0&repositories=**&tags=dev-*&pushed=7d";
    let of_namespace = text(site.submit(0, &cookie, "namespaces/payments/retention", rule).await, 200);
    assert_eq!(listed(&of_namespace), [false, true]);
    site.submit(0, &cookie, "namespaces/payments/retention", &confirmation(&of_namespace)).await.expect(303).unwrap();
}

#[tokio::test]
async fn a_mistyped_namespace_offers_its_creation_and_a_refused_creation_keeps_its_input() {
    let site = site_with_admin().await;
    let (client, cookie) = (site.cluster.client(), site.sign_in("ann").await);
    let (status, html) = page(&client, &cookie, "-/namespaces/paymnts/members").await;
    assert!(status == 404 && html.contains("namespaces?namespace=paymnts#create"), "{html}");
    assert!(!html.contains("Add member"), "{html}");
    // An owner can set up their namespace before the first push.
    assert_eq!(page(&client, &site.sign_in("bob").await, "-/namespaces/payments/members").await.0, 200);

    let refused = text(site.submit(0, &cookie, "namespaces", "namespace=shop&owners=kim&quota=much").await, 400);
    assert!([r#"value="shop""#, ">kim<", r#"value="much""#].iter().all(|kept| refused.contains(kept)), "{refused}");
}

#[tokio::test]
async fn a_stale_preview_of_a_transfer_a_deletion_or_a_rename_is_refused() {
    let site = site_with_admin().await;
    let (client, cookie) = (site.cluster.client(), site.sign_in("ann").await);
    for (name, path, fields) in [
        ("moved", "admin/ownership", "action=transfer&namespace=moved&owners=kim"),
        ("gone", "admin/ownership", "action=delete&namespace=gone"),
        ("old", "namespaces/old/rename", "to=new"),
    ] {
        parse(site.operate("ann", "CreateNamespace", json!({"namespace": name, "owners": ["bob"]})).await);
        let preview = text(site.submit(0, &cookie, path, fields).await, 200);
        let robot = json!({"name": "late", "allow": [format!("{name}/**:pull")]});
        parse(site.operate("bob", "CreateRobot", robot).await);

        let stale = text(site.submit(0, &cookie, path, &confirmation(&preview)).await, 412);
        assert!(
            alert(&stale).contains("changed since the preview") && stale.contains(&format!("{name}/late")),
            "{stale}"
        );
        assert_eq!(parse(site.operate("bob", "GetNamespace", json!({"namespace": name})).await)["exists"], true);

        let applied = site.submit(0, &cookie, path, &confirmation(&stale)).await;
        assert!(applied.status.as_u16() < 400, "{name}: {}", applied.status);
    }

    let (status, html) = page(&client, &cookie, "-/namespaces/old/members").await;
    assert!(status == 404 && html.contains("namespaces/new/members"), "{html}");
}
