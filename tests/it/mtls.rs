//! Mutual TLS on the cluster port, configured with files.

use anyhow::Result;
use flotilla_tests::{
    cluster::{Cluster, operator},
    http::Client,
    process::{output, run},
    wait_for,
};
use futures_util::future::join_all;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject},
    },
};

/// Connection preface of an HTTP/2 client, with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Writes `ca.pem`; `node.pem` and `node.key` for 127.0.0.1, and `expired.pem` for the same key; and `operator.pem` and
/// `operator.key`, without a host name.
pub fn certificates(dir: &Path) -> Result<()> {
    let authority_key = KeyPair::generate()?;
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = authority.self_signed(&authority_key)?;
    std::fs::write(dir.join("ca.pem"), certificate.pem())?;
    let issuer = Issuer::new(authority, authority_key);
    let key = KeyPair::generate()?;
    let mut node = CertificateParams::new(vec!["127.0.0.1".into(), "localhost".into()])?;
    std::fs::write(dir.join("node.pem"), node.signed_by(&key, &issuer)?.pem())?;
    node.not_after = rcgen::date_time_ymd(2020, 1, 1);
    std::fs::write(dir.join("expired.pem"), node.signed_by(&key, &issuer)?.pem())?;
    std::fs::write(dir.join("node.key"), key.serialize_pem())?;
    let key = KeyPair::generate()?;
    let person = CertificateParams::new(vec!["ann".into()])?.signed_by(&key, &issuer)?;
    std::fs::write(dir.join("operator.pem"), person.pem())?;
    std::fs::write(dir.join("operator.key"), key.serialize_pem())?;
    Ok(())
}

/// Lines of the `cluster` section for these certificates.
pub fn section(dir: &Path) -> String {
    let file = |name: &str| dir.join(name).display().to_string();
    format!(
        "  tls:\n    certificate: {}\n    key: {}\n    ca: {}\n",
        file("node.pem"),
        file("node.key"),
        file("ca.pem")
    )
}

#[tokio::test]
async fn three_nodes_agree_under_mutual_tls_and_strangers_are_cut_off() {
    let dir = TempDir::new().unwrap();
    certificates(dir.path()).unwrap();
    let cluster = Cluster::builder().cluster_section(&section(dir.path())).start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "tls").await.unwrap();
    cluster.wait_equal_hash().await;
    // A client without TLS gets no HTTP/2 settings: the node closes the connection, possibly after a TLS alert.
    let mut stream = TcpStream::connect(&cluster.nodes[0].cluster).await.unwrap();
    stream.write_all(PREFACE).await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    assert!(answer.is_empty() || answer[0] == 0x15, "an answer without TLS: {answer:?}");
}

/// Runs `flotillactl` on a cluster port with the certificates in `dir`; returns exit code, standard output and standard error.
pub async fn operate(address: &str, dir: &Path, arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(operator());
    command.args(arguments).args(["--address", address]);
    for (flag, file) in [("--ca", "ca.pem"), ("--cert", "operator.pem"), ("--key", "operator.key")] {
        command.arg(flag).arg(dir.join(file));
    }
    let ended = output(&mut command, Duration::from_secs(60)).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (ended.status.code(), text(&ended.stdout), text(&ended.stderr))
}

/// Response of a cluster port to a client that trusts the authority but has no certificate.
async fn without_certificate(address: &str, dir: &Path) -> std::io::Result<Vec<u8>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("ca.pem")).unwrap()).unwrap();
    let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect(address).await?;
    let name = "127.0.0.1".try_into().unwrap();
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    stream.write_all(PREFACE).await?;
    let mut answer = vec![0; 9];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[tokio::test]
async fn operators_with_a_certificate_are_answered_at_the_cluster_port_and_others_are_not() {
    let (dir, foreign) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    certificates(dir.path()).unwrap();
    certificates(foreign.path()).unwrap();
    let audit = dir.path().join("audit.json");
    let sections = format!("audit:\n  enabled: true\n  path: {}\n", audit.display());
    let cluster = section(dir.path());
    let cluster = Cluster::builder().nodes(1).cluster_section(&cluster).sections(&sections).start().await.unwrap();
    let (node, address) = (&cluster.nodes[0], cluster.nodes[0].cluster.as_str());

    let (code, out, err) = operate(address, dir.path(), &["gc", "status"]).await;
    assert!(code == Some(0) && out.starts_with("garbage collection is on\n"), "{out}{err}");
    let (code, out, err) = operate(address, dir.path(), &["gc", "pause", "from afar"]).await;
    assert_eq!((code, out.as_str()), (Some(0), "garbage collection is paused: from afar\n"), "{err}");
    let near = node.operate(&["gc", "status"], Duration::from_secs(30)).await.unwrap();
    assert!(String::from_utf8_lossy(&near.stdout).starts_with("garbage collection is paused: from afar\n"), "{near:?}");
    let (code, _, err) = operate(address, dir.path(), &["gc", "run"]).await;
    assert!(
        code == Some(1) && err.starts_with("flotillactl: garbage collection is paused") && err.contains("from afar"),
        "{err}"
    );
    let (code, out, err) = operate(address, dir.path(), &["verify", "--hash"]).await;
    assert!(code == Some(0) && out.contains("0 differences"), "{out}{err}");

    // Certificates of another authority: the client does not trust the node, and the node does not trust the client.
    let (code, _, err) = operate(address, foreign.path(), &["gc", "resume"]).await;
    assert!(code == Some(1) && err.contains(address), "{err}");
    std::fs::copy(dir.path().join("ca.pem"), foreign.path().join("ca.pem")).unwrap();
    let (code, _, err) = operate(address, foreign.path(), &["gc", "resume"]).await;
    assert!(code == Some(1) && err.contains(address), "{err}");
    // Without a certificate the connection fails, during the handshake or right after it.
    let answer = without_certificate(address, dir.path()).await;
    assert!(answer.is_err(), "{answer:?}");
    let mut no_key = Command::new(operator());
    no_key.args(["gc", "resume", "--address", address, "--ca"]).arg(dir.path().join("ca.pem"));
    assert_eq!(output(&mut no_key, Duration::from_secs(30)).await.unwrap().status.code(), Some(2));
    let (_, out, _) = operate(address, dir.path(), &["gc", "status"]).await;
    assert!(out.starts_with("garbage collection is paused: from afar\n"), "{out}");

    // Audit lines are written after the response, in order.
    let lines = wait_for("the audit's lines", Duration::from_secs(30), || async {
        let text = std::fs::read_to_string(&audit).unwrap();
        let lines: Vec<serde_json::Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        (lines.len() >= 3).then_some(lines)
    })
    .await;
    let told: Vec<_> =
        lines.iter().map(|line| (line["event"].as_str().unwrap(), line["outcome"].as_str().unwrap())).collect();
    assert_eq!(told, [("collection", "ok"), ("collect", "refused"), ("verify", "ok")]);
    for line in &lines {
        assert_eq!((&line["auth"], &line["from"]), (&"certificate".into(), &"127.0.0.1".into()), "{line}");
        assert!(line["certificate"].as_str().unwrap().starts_with("sha256:"), "{line}");
    }
}

/// Runs `flotillactl pki`, which must succeed.
async fn pki(arguments: &[&str]) -> String {
    run(Command::new(operator()).arg("pki").args(arguments), Duration::from_secs(30)).await.unwrap()
}

/// Pushes and pulls images until it is dropped. Every request must succeed.
async fn work(client: &Client, repository: String, images: &AtomicU64) {
    loop {
        let label = images.fetch_add(1, Ordering::Relaxed).to_string();
        let digest = client.push_image(&repository, "v1", &label).await.unwrap();
        client.get(&format!("/v2/{repository}/manifests/{digest}")).await.unwrap();
    }
}

/// Waits until every node has loaded changed files `times` times.
async fn reloaded(cluster: &Cluster, times: usize) {
    let has_reloaded = |log: String| log.matches("serving the changed certificate").count() >= times;
    wait_for("the nodes to load the changed files", Duration::from_secs(30), || async {
        cluster.nodes.iter().all(|node| has_reloaded(node.log_text())).then_some(())
    })
    .await;
}

#[tokio::test]
async fn all_certificates_and_then_the_ca_are_replaced_under_load() {
    let (folder, old) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let dir = folder.path().to_str().unwrap();
    let file = |name: &str| folder.path().join(name);
    pki(&["init", dir]).await;
    let before = fs::read(file("ca.key")).unwrap();
    assert_eq!(fs::metadata(file("ca.key")).unwrap().permissions().mode() & 0o777, 0o600);
    let again = output(Command::new(operator()).args(["pki", "init", dir]), Duration::from_secs(30)).await.unwrap();
    assert!(!again.status.success() && fs::read(file("ca.key")).unwrap() == before, "{again:?}");

    let names = ["node0", "node1", "node2"];
    let issue = async || {
        for name in names {
            pki(&["issue", dir, name, "--host", "127.0.0.1"]).await;
        }
        pki(&["issue", dir, "operator", "--operator"]).await;
    };
    issue().await;
    let mut cluster = Cluster::builder().cluster_section(&section(folder.path())).prepare().unwrap();
    for (node, name) in cluster.nodes.iter_mut().zip(names) {
        for (variable, extension) in [("CERTIFICATE", "pem"), ("KEY", "key")] {
            let path = file(&format!("{name}.{extension}")).display().to_string();
            node.environment.push((format!("REGISTRY_CLUSTER_TLS_{variable}"), path));
        }
        node.start().unwrap();
    }
    cluster.wait_ready().await;

    let address = cluster.nodes[0].cluster.as_str();
    let replace = async {
        // New keys. For a moment, certificate and key do not match.
        names.iter().for_each(|name| fs::remove_file(file(&format!("{name}.key"))).unwrap());
        issue().await;
        reloaded(&cluster, 1).await;
        for name in ["operator.pem", "operator.key"] {
            fs::copy(file(name), old.path().join(name)).unwrap();
        }
        // The runbook's test renews a CA that still has its key.
        fs::remove_file(file("ca.key")).unwrap();
        pki(&["init", dir, "--renew"]).await;
        reloaded(&cluster, 2).await;
        issue().await;
        reloaded(&cluster, 3).await;
        pki(&["init", dir, "--retire"]).await;
        reloaded(&cluster, 4).await;
        fs::copy(file("ca.pem"), old.path().join("ca.pem")).unwrap();
        let (code, _, err) = operate(address, old.path(), &["status"]).await;
        assert_eq!(code, Some(1), "a certificate of the removed CA: {err}");
        let (code, _, err) = operate(address, folder.path(), &["status"]).await;
        assert_eq!(code, Some(0), "{err}");
        // Connections with certificates of the removed CA would be closed within this time.
        tokio::time::sleep(Duration::from_secs(12)).await;
    };
    let (client, images) = (cluster.client(), AtomicU64::new(0));
    let load = join_all((0..4).map(|number| work(&client, format!("team/app{number}"), &images)));
    tokio::select! {
        () = replace => {}
        _ = load => {}
    }
    println!("{} images were pushed and pulled, and no request failed", images.load(Ordering::Relaxed));
    for node in &cluster.nodes {
        let log = node.log_text();
        assert!(!log.contains("the CA of its certificate was removed"), "a connection was not renewed in time");
    }
    cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn a_node_with_an_expired_certificate_comes_back_after_the_file_was_replaced() {
    let dir = TempDir::new().unwrap();
    certificates(dir.path()).unwrap();
    let own = dir.path().join("own.pem");
    let replace = |name: &str| fs::copy(dir.path().join(name), &own).unwrap();
    replace("node.pem");
    let mut cluster = Cluster::builder().cluster_section(&section(dir.path())).prepare().unwrap();
    let variable = "REGISTRY_CLUSTER_TLS_CERTIFICATE".to_owned();
    cluster.nodes[2].environment.push((variable, own.display().to_string()));
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
    cluster.wait_ready().await;

    cluster.nodes[2].stop().await.unwrap();
    replace("expired.pem");
    cluster.nodes[2].start().unwrap();
    let expired = "the certificate of this node has expired";
    wait_for("the status to name the problem", Duration::from_secs(30), || async {
        let status = cluster.nodes[2].operate(&["status"], Duration::from_secs(30)).await.unwrap();
        String::from_utf8_lossy(&status.stdout).contains(expired).then_some(())
    })
    .await;
    assert!(!cluster.nodes[2].is_ready().await);
    wait_for("the log to name the problem", Duration::from_secs(30), || async {
        cluster.nodes[2].log_text().contains("the certificate has expired").then_some(())
    })
    .await;
    cluster.nodes[0].client().push_image("team/app", "v1", "the others go on").await.unwrap();

    replace("node.pem");
    cluster.wait_ready().await;
    cluster.wait_equal_hash().await;
}
