//! Webhooks of real nodes.

use crate::{
    auth_docs::{Book, Place},
    churn::number,
    feed,
};
use bytes::Bytes;
use flotilla_tests::{
    cluster::Cluster,
    differential::{events::compare, material::Material},
    http::{Client, OCI_MANIFEST, digest_of, empty, full, manifest},
    ports,
    process::Process,
    program,
    receiver::{Delivery, Reaction, Receiver},
    wait_for,
};
use futures_util::future::join_all;
use http::Method;
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashSet},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    sync::watch,
    time::{sleep, timeout},
};

const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_same_requests_cause_the_same_events_as_in_docker_registry() {
    let dir = TempDir::new().unwrap();
    let material = Material::new(dir.path().join("files")).unwrap();
    let receiver = Receiver::start(|| Reaction::Accept).await.unwrap();
    let compared = compare(&material, dir.path(), &receiver).await.unwrap();
    assert!(compared.failures.is_empty(), "{}", compared.failures.join("\n"));
    assert!(compared.requests >= 60 && compared.events >= 40, "a short script: {compared:?}");
}

/// Action, tag and digest of an event, or of the change that causes it.
type Change = [String; 3];

/// Changes a repository through all nodes, one change after the other. Repeats a request until it is acknowledged, and returns all
/// changes. Makes only as many as are `allowed` so far, so that each fault meets some.
async fn change(
    nodes: Vec<String>,
    repository: String,
    count: u64,
    mut allowed: watch::Receiver<u64>,
    made: &AtomicU64,
) -> Vec<Change> {
    let client = Client::new(nodes);
    let config = Bytes::from_static(b"{}");
    while client.push_blob(&repository, &digest_of(&config), full(config.clone())).await.is_err() {
        sleep(Duration::from_millis(20)).await;
    }
    let mut changes = Vec::new();
    for number in 0..count {
        allowed.wait_for(|allowed| number < *allowed).await.unwrap();
        let path = format!("/v2/{repository}/manifests/t{}", number % 4);
        let label = format!("{{\"annotations\":{{\"n\":\"{number}\"}},");
        let text = manifest(&digest_of(&config), 2, &[]).replacen('{', &label, 1);
        let headers = [("content-type", OCI_MANIFEST)];
        let (method, done, change) = match number % 5 {
            4 => (Method::DELETE, [202, 404], ["delete".to_owned(), format!("t{}", number % 4), String::new()]),
            _ => (Method::PUT, [201, 201], ["push".to_owned(), format!("t{}", number % 4), digest_of(text.as_bytes())]),
        };
        if number % 10 == 0 {
            // Refused, because its blob is missing: there must be no event.
            let bad = full(manifest(&digest_of(b"missing"), 7, &[]).into());
            let _refused = client.send_body(Method::PUT, &path, &headers, bad).await;
        }
        loop {
            let body = if method == Method::PUT { full(text.clone().into()) } else { empty() };
            let response = client.send_body(method.clone(), &path, &headers, body).await;
            if response.is_ok_and(|response| done.contains(&response.status.as_u16())) {
                break;
            }
            sleep(Duration::from_millis(20)).await;
        }
        changes.push(change);
        made.fetch_add(1, Relaxed);
    }
    changes
}

/// Changes of each repository that the receiver has, in order, and the number of events that it has more than once. A change that
/// was requested twice counts once.
fn arrived(deliveries: &[Delivery]) -> (BTreeMap<String, Vec<Change>>, usize) {
    let (mut changes, mut ids, mut repeated) = (BTreeMap::<String, Vec<Change>>::new(), HashSet::new(), HashSet::new());
    for delivery in deliveries.iter().filter(|delivery| delivery.is_kept) {
        let id = delivery.text("/id").to_owned();
        if !ids.insert(id.clone()) {
            repeated.insert(id);
            continue;
        }
        let change = ["/action", "/target/tag", "/target/digest"].map(|path| delivery.text(path).to_owned());
        let list = changes.entry(delivery.text("/target/repository").to_owned()).or_default();
        if list.last() != Some(&change) {
            list.push(change);
        }
    }
    (changes, repeated.len())
}

/// `FLOTILLA_EVENT_KILLS` is the number of leaders that are killed; 20 before a release.
#[tokio::test]
async fn each_acknowledged_change_arrives_in_order_although_nodes_and_receiver_fail() {
    const REPOSITORIES: u64 = 4;
    const CHANGES_PER_KILL: u64 = 1_000;
    let kills = number("FLOTILLA_EVENT_KILLS").unwrap_or(3);
    // Before a release, the receiver is gone for minutes once.
    let outage = Duration::from_secs(if kills < 20 { 0 } else { 150 });
    let is_gone = Arc::new(AtomicBool::new(false));
    let gone = is_gone.clone();
    let receiver = Receiver::start(move || match rand::random_range(0..1_000) {
        _ if gone.load(Relaxed) => Reaction::Gone,
        0..20 => Reaction::Refuse,
        20..23 => Reaction::Ignore,
        25..27 => Reaction::HangUp,
        _ => Reaction::Accept,
    });
    let receiver = receiver.await.unwrap();
    // Events about blobs are ignored.
    let more = ", timeout: 1s, backoff: 200ms, ignore: {mediatypes: [application/octet-stream], actions: [pull]}";
    let mut cluster = Cluster::builder().sections(&receiver.section(more)).start().await.unwrap();
    let nodes = cluster.addresses();

    let names: Vec<String> = (0..REPOSITORIES).map(|number| format!("team/{number}")).collect();
    let ((allow, allowed), made) = (watch::channel(0), AtomicU64::new(0));
    let each = CHANGES_PER_KILL / REPOSITORIES;
    let writers =
        names.iter().map(|name| change(nodes.clone(), name.clone(), (kills + 1) * each, allowed.clone(), &made));
    let halfway = async |round: u64| {
        allow.send_replace((round + 1) * each);
        let half = round * CHANGES_PER_KILL + CHANGES_PER_KILL / 2;
        wait_for("changes", LIMIT, || async { (made.load(Relaxed) >= half).then_some(()) }).await;
    };
    let (folders, mut feed): (Vec<_>, _) = (cluster.nodes.iter().map(|node| node.data.clone()).collect(), Vec::new());
    let faults = async {
        for kill in 0..kills {
            halfway(kill).await;
            is_gone.store(kill % 3 == 1, Relaxed);
            let leader = cluster.leader().await;
            cluster.nodes[leader].kill();
            cluster.restart(leader).await.unwrap();
            if kill == 1 {
                sleep(outage).await;
            }
            is_gone.store(false, Relaxed);
        }
        halfway(kills).await;
        for node in &mut cluster.nodes {
            node.kill();
        }
        for node in &mut cluster.nodes {
            node.start().unwrap();
        }
        cluster.wait_ready().await;
    };
    let (changes, ()) = tokio::select! {
        ended = async { tokio::join!(join_all(writers), faults) } => ended,
        () = feed::read(&folders, usize::MAX, &mut feed) => unreachable!("it reads forever"),
    };
    let expected: BTreeMap<String, Vec<Change>> = names.into_iter().zip(changes).collect();
    let count = |changes: &BTreeMap<String, Vec<Change>>| changes.values().map(Vec::len).sum::<usize>();
    wait_for("all events", LIMIT, || async {
        (count(&arrived(&receiver.deliveries()).0) >= count(&expected)).then_some(())
    })
    .await;
    let (found, repeated) = arrived(&receiver.deliveries());
    for (repository, changes) in &expected {
        let wrong = changes.iter().zip(&found[repository]).position(|(expected, found)| expected != found);
        assert_eq!((wrong, found[repository].len()), (None, changes.len()), "{repository}");
    }
    println!("{kills} leaders killed: {repeated} of {} events arrived twice", count(&expected));
    // About 0.8 % is usual. Only the long run has enough events to tell this from 1 %.
    let percent = if kills < 20 { 3 } else { 1 };
    assert!(repeated * 100 < count(&expected) * percent);

    let all = cluster.nodes[0].ask(&["events", "--json"]).await;
    let all: Vec<Value> = all.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    timeout(LIMIT, feed::read(&folders, all.len(), &mut feed)).await.expect("the reader gets all events");
    assert!(feed == all, "the reader has missed or repeated events");
    let ids: HashSet<_> = feed.iter().filter_map(|event| event["id"].as_str()).collect();
    assert!(ids.len() == feed.len() && receiver.deliveries().iter().all(|event| ids.contains(event.text("/id"))));
}

#[tokio::test]
async fn pulls_are_reported_by_the_node_that_answered_them_also_after_a_kill() {
    let gone = Arc::new(AtomicBool::new(true));
    let is_gone = gone.clone();
    let receiver = Receiver::start(move || if is_gone.load(Relaxed) { Reaction::Gone } else { Reaction::Accept });
    let receiver = receiver.await.unwrap();
    let sections = receiver.section(", ignore: {actions: [push]}");
    let mut cluster = Cluster::builder().sections(&sections).start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "x").await.unwrap();
    for node in &cluster.nodes {
        node.client().get("/v2/team/app/manifests/v1").await.unwrap();
    }
    let queue = cluster.nodes[0].data.join("pulls");
    wait_for("the queue to be written", LIMIT, || async {
        let files = std::fs::read_dir(&queue).ok()?.flatten().flat_map(|folder| std::fs::read_dir(folder.path()));
        files.flatten().flatten().any(|file| file.metadata().is_ok_and(|file| file.len() > 100)).then_some(())
    })
    .await;
    cluster.nodes[0].kill();
    gone.store(false, Relaxed);
    cluster.restart(0).await.unwrap();
    let hosts = wait_for("all pulls", LIMIT, || async {
        let deliveries = receiver.deliveries();
        let hosts: HashSet<String> = deliveries.iter().map(|event| event.text("/request/host").to_owned()).collect();
        (hosts.len() == 3).then_some(hosts)
    })
    .await;
    assert_eq!(hosts, cluster.addresses().into_iter().collect::<HashSet<_>>());
    assert!(receiver.deliveries().iter().all(|event| event.text("/action") == "pull"));
}

#[tokio::test]
async fn the_log_describes_pushes_only_while_events_are_on_and_pulls_never() {
    const PULLS: usize = 200;
    let receiver = Receiver::start(|| Reaction::Accept).await.unwrap();
    for (sections, is_on) in [(String::new(), false), (receiver.section(", ignore: {actions: [push]}"), true)] {
        let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
        let (node, client) = (&cluster.nodes[0], cluster.client());
        client.push_image("team/app", "v1", "x").await.unwrap();
        let (before, began) = (node.status().await.unwrap().applied_index, std::time::Instant::now());
        for _ in 0..PULLS {
            client.get("/v2/team/app/manifests/v1").await.unwrap();
        }
        wait_for("the pulls", LIMIT, || async { (!is_on || receiver.deliveries().len() >= PULLS).then_some(()) }).await;
        // Ticks, and the cursor that passes the events of the push.
        let entries = node.status().await.unwrap().applied_index - before;
        assert!(entries <= 5 + began.elapsed().as_secs(), "{entries} log entries");
        let mut files = std::fs::read_dir(node.data.join("log")).unwrap().flat_map(|file| std::fs::read(file?.path()));
        // The description of a request has its header `Host`.
        assert_eq!(files.any(|bytes| String::from_utf8_lossy(&bytes).contains(&node.http)), is_on);
    }
}

/// The receiver, the endpoint and the configuration of rsyslog in `docs/events.md`.
#[tokio::test]
#[ignore = "needs python3, rsyslogd"]
async fn what_the_guide_to_events_shows_works() {
    let (book, place, siem) = (Book::open(&["events.md"]), Place::new(), ports::address());
    let (listener, audit) = (TcpListener::bind(&siem).await.unwrap(), place.path("audit.log"));
    let command = r#"["docker", "compose", "--project-directory", "/srv/app", "up", "--detach", "--pull", "always"]"#;
    for (name, value) in [
        (command, r#"["touch", "deployed"]"#),
        ("10.0.0.9", "127.0.0.1"),
        ("8000", &ports::free().to_string()),
        ("siem.example.com", "127.0.0.1"),
        ("\"514\"", &format!("\"{}\"", siem.rsplit(':').next().unwrap())),
        ("/var/log/flotilla/audit.log", &audit),
    ] {
        place.stands_for(name, value);
    }
    let start = |name: &str, arguments: &[&str], text: String| {
        let file = place.path(name);
        std::fs::write(&file, text).unwrap();
        let mut command = Command::new(program(arguments[0]));
        command.args(&arguments[1..]).arg(&file).current_dir(place.dir.path());
        Process::start(name, &mut command, &place.dir.path().join(format!("{name}.log"))).unwrap()
    };
    let _receiver = start("receiver.py", &["python3"], place.put_right(book.block("receiver")));
    let folder = format!("global(workDirectory=\"{}\")\n", place.path("run"));
    let rules = folder + &place.put_right(book.block("rsyslog")) + "\n";
    let _rsyslog = start("rsyslog.conf", &["rsyslogd", "-n", "-iNONE", "-f"], rules);

    let sections = format!("{}\naudit: {{enabled: true, path: {audit}}}", book.block("endpoint"));
    let guide = place.serve(&sections).await;
    guide.client().push_image("team/app", "latest", "x").await.unwrap();
    wait_for("the command", LIMIT, || async { place.dir.path().join("deployed").exists().then_some(()) }).await;
    let message = async {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        while let Some(line) = lines.next_line().await.unwrap() {
            if line.contains(" flotilla - - - {") && line.contains(r#""reference":"latest""#) {
                return;
            }
        }
        panic!("rsyslog has closed the connection");
    };
    timeout(LIMIT, message).await.expect("the line arrives");
    book.close();
}
