//! The cluster port under mutual TLS.

use super::cluster::{Cluster, config_of, until, write};
use crate::{
    Error, RaftStore,
    net::{
        link::Link,
        peers::{Lane, Peers},
        tls::{self, Client, Tls},
    },
    port::accept::HANDSHAKES_MAX,
    start::discovery,
};
use flotilla_base::{
    config,
    files::{Look, tls::Metrics},
    lifecycle::Lifecycle,
};
use flotilla_proto::wire::cluster::{DiscoverRequest, OperatorRequest, operator_client::OperatorClient};
use futures_util::future::join_all;
use prometheus_client::registry::Registry;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::{fs, io, path::Path, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt as _, net::TcpStream, time::timeout};
use tonic::Code;

/// A CA and one certificate for 127.0.0.1, as files.
fn make_files(dir: &Path) -> config::ClusterTls {
    make_files_for(dir, "127.0.0.1")
}

fn make_files_for(dir: &Path, host: &str) -> config::ClusterTls {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let node = CertificateParams::new(vec![host.to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let files =
        config::ClusterTls { certificate: dir.join("node.pem"), key: dir.join("node.key"), ca: dir.join("ca.pem") };
    fs::create_dir_all(dir).unwrap();
    fs::write(&files.certificate, node.pem()).unwrap();
    fs::write(&files.key, key.serialize_pem()).unwrap();
    fs::write(&files.ca, authority.pem()).unwrap();
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_agree_over_mutual_tls_and_others_are_not_heard() {
    let mut cluster = Cluster::new(3);
    cluster.tls = Some(make_files(&cluster.dir.path().join("tls")));
    cluster.start_all().await;
    write(cluster.store(0), 1).await;
    cluster.assert_same_state().await;
    let asker = cluster.store(0).host.clone();
    assert!(discovery::ask(&asker, &cluster.addresses[1]).await.is_some());

    let mut plain = Cluster::new(1);
    plain.start(0).await;
    assert!(discovery::ask(&plain.store(0).host, &cluster.addresses[1]).await.is_none(), "plain text");

    let mut stranger = Cluster::new(1);
    stranger.tls = Some(make_files(&stranger.dir.path().join("tls")));
    stranger.start(0).await;
    assert!(discovery::ask(&stranger.store(0).host, &cluster.addresses[1]).await.is_none(), "another authority");
}

#[tokio::test]
async fn an_open_port_without_tls_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Cluster::new(1).config(0);
    for address in ["0.0.0.0:0", ":0", "10.1.2.3:5", "example.org:7"] {
        config.data_dir = dir.path().join(address.replace(':', "_"));
        config.cluster.as_mut().unwrap().addr = address.to_owned();
        let started = RaftStore::start(
            &config,
            &Lifecycle::new(),
            &mut Registry::default(),
            crate::Options::of(&config),
            Default::default(),
        )
        .await;
        assert!(matches!(started, Err(Error::Plaintext(_))), "{address}");
    }
    let alone = config_of(dir.path().join("alone"), None);
    let store = RaftStore::start(
        &alone,
        &Lifecycle::new(),
        &mut Registry::default(),
        crate::Options::of(&alone),
        Default::default(),
    )
    .await
    .unwrap();
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_are_answered_under_mutual_tls_only() {
    let mut cluster = Cluster::new(1);
    cluster.tls = Some(make_files(&cluster.dir.path().join("tls")));
    let mut plain = Cluster::new(1);
    for cluster in [&mut cluster, &mut plain] {
        cluster.start(0).await;
    }
    let ask = async |tls: Option<&config::ClusterTls>, address: &str| {
        let tls = tls.map(|files| Tls::load(files).unwrap());
        let peers = Peers::new(Link::default(), tls, tokio::runtime::Handle::current());
        let mut client = OperatorClient::new(peers.channel(address, Lane::Control).unwrap());
        client.call(OperatorRequest { json: "{}".into() }).await
    };
    let early = ask(cluster.tls.as_ref(), &cluster.addresses[0]).await.unwrap_err();
    assert_eq!(early.code(), Code::Unavailable, "nobody answers yet: {early}");
    for cluster in [&cluster, &plain] {
        cluster.store(0).serve_operators(Arc::new(|call| {
            let heard = format!("{:?} {:?} {}", call.json, call.from, call.certificate.len());
            Box::pin(async move { (418, heard.into()) })
        }));
    }
    let answer = ask(cluster.tls.as_ref(), &cluster.addresses[0]).await.unwrap().into_inner();
    assert_eq!((answer.status, answer.json.as_ref()), (418, br#"b"{}" Some(127.0.0.1) 64"#.as_slice()));

    let refused = ask(None, &plain.addresses[0]).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("cluster.tls"), "{refused}");
    assert!(ask(None, &cluster.addresses[0]).await.is_err(), "plain text");
    let stranger = make_files(&cluster.dir.path().join("stranger"));
    assert!(ask(Some(&stranger), &cluster.addresses[0]).await.is_err(), "another authority");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_send_nothing_do_not_keep_others_out() {
    let mut cluster = Cluster::new(1);
    let files = make_files(&cluster.dir.path().join("tls"));
    cluster.tls = Some(files.clone());
    cluster.start(0).await;
    let address = &cluster.addresses[0];
    let silent = join_all((0..=HANDSHAKES_MAX).map(|_| TcpStream::connect(address))).await;
    assert!(silent.iter().all(Result::is_ok));
    let peers = Peers::new(Link::default(), Some(Tls::load(&files).unwrap()), tokio::runtime::Handle::current());
    let mut client = peers.join(address).unwrap();
    // The silent clients are dropped after 5 s in any case.
    let answer = timeout(Duration::from_secs(4), client.discover(DiscoverRequest::default())).await;
    let refused = answer.expect("no answer in time").unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
}

/// Performs a handshake. Returns the client as the server sees it.
async fn meet(client: &Tls, server: &Tls) -> io::Result<Client> {
    let (near, far) = tokio::io::duplex(64 << 10);
    let connected = client.connect("127.0.0.1:1", Box::new(near));
    let (connected, accepted) = tokio::join!(connected, server.accept("a client", Box::new(far)));
    connected?;
    Ok(accepted?.1)
}

#[tokio::test(start_paused = true)]
async fn all_cas_of_the_file_are_trusted_and_a_removed_one_only_for_a_few_seconds_more() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| make_files(&dir.path().join(name)));
    let [own_ca, other_ca] = [&own.ca, &other.ca].map(|path| fs::read_to_string(path).unwrap());
    for files in [&own, &other] {
        fs::write(&files.ca, format!("{own_ca}{other_ca}")).unwrap();
    }
    let (server, mut reloader) = Tls::open(&own, None, Metrics::default()).unwrap();
    let [friend, stranger] = [&own, &other].map(|files| Tls::load(files).unwrap());
    let (stays, leaves) = (meet(&friend, &server).await.unwrap(), meet(&stranger, &server).await.unwrap());

    fs::write(&own.ca, &own_ca).unwrap();
    assert!(matches!(reloader.look().await, Look::Replaced));
    assert!(meet(&stranger, &server).await.is_err(), "new connections use the new file at once");
    meet(&friend, &server).await.unwrap();
    let minute = Duration::from_secs(60);
    timeout(minute, server.clone().distrusts(&leaves)).await.unwrap();
    assert!(timeout(minute, server.clone().distrusts(&stays)).await.is_err());
}

#[tokio::test]
async fn a_new_ca_file_without_the_ca_of_the_nodes_own_certificate_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| make_files(&dir.path().join(name)));
    let (server, mut reloader) = Tls::open(&own, None, Metrics::default()).unwrap();
    let friend = Tls::load(&own).unwrap();
    fs::copy(&other.ca, &own.ca).unwrap();
    assert!(matches!(reloader.look().await, Look::Unsettled));
    assert!(matches!(reloader.look().await, Look::Refused(_)));
    meet(&friend, &server).await.unwrap();
    fs::copy(&other.certificate, &own.certificate).unwrap();
    fs::copy(&other.key, &own.key).unwrap();
    assert!(matches!(reloader.look().await, Look::Replaced));
}

#[tokio::test]
async fn a_certificate_for_another_host_is_reported_and_replaces_no_right_one() {
    let dir = tempfile::tempdir().unwrap();
    let own = make_files(dir.path());
    assert_eq!(tls::check(&own, "127.0.0.1:1").unwrap(), [""; 0]);
    let (_, mut reloader) = Tls::open(&own, Some("127.0.0.1:1"), Metrics::default()).unwrap();
    make_files_for(dir.path(), "wrong.example");
    assert!(matches!(reloader.look().await, Look::Unsettled));
    assert!(matches!(reloader.look().await, Look::Refused(_)));
    let flaws = tls::check(&own, "127.0.0.1:1").unwrap();
    assert!(flaws.concat().contains("is not valid for 127.0.0.1, the host in cluster.advertise"), "{flaws:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_says_that_its_certificate_keeps_it_out() {
    let mut cluster = Cluster::new(1);
    let own = make_files(&cluster.dir.path().join("own"));
    let wrong = make_files_for(&cluster.dir.path().join("wrong"), "wrong.example");
    let both = [&own.ca, &wrong.ca].map(|path| fs::read_to_string(path).unwrap()).concat();
    for files in [&own, &wrong] {
        fs::write(&files.ca, &both).unwrap();
    }
    cluster.tls = Some(own);
    cluster.start_all().await;
    cluster.tls = Some(wrong);
    let new = cluster.add();
    cluster.start(new).await;
    let is_clear =
        |text: &String| text.starts_with("TLS handshakes") && text.contains("the cluster rejected this node");
    until("the reason", || cluster.store(new).obstacle().filter(is_clear)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_a_change_of_the_ca_advises_no_recovery() {
    let mut cluster = Cluster::new(3);
    cluster.tls = Some(make_files(&cluster.dir.path().join("current")));
    cluster.start_all().await;
    cluster.stop(2).await;
    cluster.tls = Some(make_files(&cluster.dir.path().join("retired")));
    cluster.start(2).await;

    let store = cluster.store(2);
    let obstacle = until("the runbook", || {
        store.obstacle_with_remedies().filter(|obstacle| obstacle.text.contains("docs/runbooks/certificates.md"))
    })
    .await;
    assert!(!obstacle.text.contains("recover") && obstacle.remedies.is_empty(), "{obstacle:?}");
    assert!(store.has_lost_quorum());
}

#[tokio::test]
async fn a_health_check_without_tls_does_not_count_as_a_rejected_node() {
    let dir = tempfile::tempdir().unwrap();
    let server = Tls::load(&make_files(dir.path())).unwrap();
    let (mut near, far) = tokio::io::duplex(64 << 10);
    near.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(server.accept("a health check", Box::new(far)).await.is_err());
    assert!(!server.has_failures());
}
