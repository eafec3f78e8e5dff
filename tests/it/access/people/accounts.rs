//! Accounts of OpenLDAP's users: their ids, their reviews, and what operators see of them.

use super::*;
use flotilla_tests::directory::{BASE, user_entry};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

fn change(user: &str, lines: &str) -> String {
    format!("dn: uid={user},ou=people,{BASE}\nchangetype: {lines}\n\n")
}

/// Passes requests on to `server`. While `is_slow`, a connection hangs from its first search for the groups of ann.
async fn relay(listener: TcpListener, server: String, is_slow: Arc<AtomicBool>) {
    let mut tasks = JoinSet::new();
    loop {
        let (mut requests, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut answers, mut to_server) = TcpStream::connect(&server).await.unwrap().into_split();
        tasks.spawn(async move { copy(&mut answers, &mut to_client).await });
        let is_slow = is_slow.clone();
        tasks.spawn(async move {
            let mut buffer = [0; 4_096];
            while let length @ 1.. = requests.read(&mut buffer).await? {
                let request = String::from_utf8_lossy(&buffer[..length]);
                if is_slow.load(Ordering::SeqCst) && request.contains("member") && request.contains("uid=ann,") {
                    break;
                }
                to_server.write_all(&buffer[..length]).await?;
            }
            copy(&mut requests, &mut tokio::io::sink()).await
        });
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn one_slow_entry_affects_only_itself() {
    let directory = Directory::open_ldap().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let more = json!({"urls": format!("ldap://{}", listener.local_addr().unwrap()), "interval": "1s", "timeout": "3s"});
    let is_slow = Arc::new(AtomicBool::new(false));
    let _relay = JoinSet::from_iter([relay(listener, directory.plain.clone(), is_slow.clone())]);
    let cluster = start(1, json!({"ldap": open_ldap(&directory, more)})).await;
    let node = &cluster.nodes[0];
    let ann = log_in(node, &own("ann")).await;
    let bob = log_in(node, &own("bob")).await;

    is_slow.store(true, Ordering::SeqCst);
    status_says(node, "the review of 1 account fails, so changes at the source have no effect (ldap:ann)").await;
    directory.change(&change("bob", "delete")).await.unwrap();
    wait_for("the end of the login", LIMIT, || async { get(node, &bob, "/v2/").await.expect(401).ok() }).await;
    assert!(may_pull(node, &ann).await);
    node.wait_metric(r#"flotilla_account_review_age_seconds{source="ldap"}"#, |age| age >= 5.0).await;
    assert_eq!(node.metric(r#"flotilla_login_source_failing{source="ldap"}"#).await, 0.0);

    // The entry is read before its groups.
    directory.disable("ann").await.unwrap();
    becomes(node, &ann, 401).await;
    node.wait_healthy().await;
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn an_account_is_its_entry_whatever_is_typed() {
    let mut directory = Directory::open_ldap().await.unwrap();
    let cluster = start(1, json!({"ldap": open_ldap(&directory, json!({}))})).await;
    let node = &cluster.nodes[0];
    let page = sign_in_with(node, "ann@example.com", &password("ann")).await;
    let new_login = async || visit(node, &page, "/ui/-/logins", Some("")).await;
    let first = secret_in(new_login().await, "x");

    // Neither her address nor her name finds her any more, but her id does.
    let namesake = user_entry("ann").replace("dn: uid=ann", "dn: cn=ann").replace("@example.com", "@us.example.com");
    directory.change(&(namesake + &change("ann", "modify\nreplace: mail\nmail: ann@example.org"))).await.unwrap();
    assert!(may_pull(node, &secret_in(new_login().await, "x")).await && may_pull(node, &first).await);
    let [ann, other] = ["ann@example.org", "ann@us.example.com"].map(|user| basic(user, &password("ann")));
    assert!(text(&get(node, &other, "/v2/").await.expect(401).unwrap()).contains("belongs to another account"));
    assert!(may_pull(node, &ann).await && may_pull(node, &own("busy")).await);
    let before = node.status().await.unwrap().applied_index;
    for _ in 0..50 {
        assert!(may_pull(node, &ann).await);
    }
    assert!(node.status().await.unwrap().applied_index - before < 25, "pulls write nothing");

    let check =
        async |user| node.operate(&["access", "check", user, "base/os", "pull"], LIMIT).await.unwrap().status.code();
    assert_eq!([check("ldap:Ann").await, check("ldap:u1").await, check("ldap:nobody").await], [0, 0, 1].map(Some));
    let typos =
        "\n  - {repositories: a, users: ['@ldap:team-pya', '@ldap:team-web', 'ldap:nobody', 'ldap:u1'], rights: pull}";
    let file = cluster.dir().join("typos.yml");
    std::fs::write(&file, book().block("policy").to_owned() + typos).unwrap();
    let warnings = ask_json(node, &["policy", "plan", file.to_str().unwrap()]).await["warnings"].to_string();
    for (name, is_warned) in [("team-pya", true), ("ldap:nobody", true), ("team-web", false), ("ldap:u1", false)] {
        assert_eq!(warnings.contains(name), is_warned, "{warnings}");
    }

    // A block needs no earlier login.
    node.ask(&["account", "block", "ldap:U2"]).await;
    assert!(text(&get(node, &own("u2"), "/v2/").await.expect(401).unwrap()).contains("has blocked"));
    assert!(!node.operate(&["account", "block", "ldap:nobody"], LIMIT).await.unwrap().status.success());

    // The next review is ten minutes away, but a new secret needs an answer now.
    directory.change(&change("ann", "delete")).await.unwrap();
    new_login().await.expect(403).unwrap();
    directory.process.kill();
    assert!(!may_pull(node, &first).await && !may_pull(node, &ann).await && may_pull(node, &own("busy")).await);
    assert_eq!(check("ldap:ann").await, Some(1));
    create_robot(node, &own("busy"), "late").await.expect(503).unwrap();
    node.ask(&["verify"]).await;
}
