//! The peculiarities of Active Directory, with Samba.

use super::*;
use flotilla_proto::time;
use flotilla_tests::identity::now;

#[tokio::test]
#[ignore = "needs root, samba"]
async fn mailing_lists_give_no_rights_and_a_renamed_user_stays_in() {
    let directory = Directory::active_directory().await.unwrap();
    for command in [
        "ou add ou=lists,ou=groups",
        "group add list --groupou=ou=lists,ou=groups --group-type=Distribution",
        "group addmembers list bob",
        "group rename list --force-new-cn=Team-Pay",
    ] {
        directory.samba_tool(command).await.unwrap();
    }
    let start_with = async |more: &Value| {
        start(1, json!({"ldap": with(settings(&book().yaml("active-directory"), &directory), more)})).await
    };
    for (more, groups) in [
        (json!({}), json!(["ldap:team-web"])),
        (json!({"groups": "member"}), json!(["ldap:team-web"])),
        (json!({"groups": "memberof", "nested": false}), json!(["ldap:team-web"])),
        (json!({"distributiongroups": true}), json!(["ldap:team-pay", "ldap:team-web"])),
        (
            json!({"distributiongroups": true, "groupattribute": "sAMAccountName"}),
            json!(["ldap:list", "ldap:team-web"]),
        ),
    ] {
        let cluster = start_with(&more).await;
        assert_eq!(ask_json(&cluster.nodes[0], &["access", "test", "bob"]).await["groups"], groups, "{more}");
    }

    let cluster = start_with(&json!({"interval": "1s"})).await;
    let node = &cluster.nodes[0];
    let ann = log_in(node, &basic(r"EXAMPLE\Ann", &password("ann"))).await;
    visit(node, &sign_in_with(node, "ann", &password("ann")).await, "/ui/-/logins", Some(""))
        .await
        .expect(200)
        .unwrap();
    directory.samba_tool("user rename ann --samaccountname=anna --upn=anna@example.com").await.unwrap();
    let renamed = || async {
        Some(ask_json(node, &["account", "show", "ldap:ann"]).await).filter(|it| it["name"] == "ldap:anna")
    };
    let account = wait_for("the new name", LIMIT, renamed).await;
    assert!(may_pull(node, &ann).await && account["id"].as_str().unwrap().contains("objectGUID"));
    // Her password was set a moment ago, so all three logins are short.
    for number in 0..3 {
        let end = time::parse(account["logins"][number]["expires"].as_str().unwrap()).unwrap();
        assert!(end / 1_000 <= now() + 3_600, "{account}");
    }
}
