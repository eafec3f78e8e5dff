//! Clusters on Azurite, and on a mock of Google Cloud Storage. Each service for tokens is a mock on loopback.

use flotilla_tests::{
    azurite::{self, Azurite},
    cluster::{Cluster, Node, Storage},
    gcs::{self, Gcs},
    http::{Client, Noise, Response, digest_of, empty, full, manifest, path_of},
    mock::{Asked, Mock, forward, header, reply},
    old_tree::OldTree,
    process::run,
    wait_for,
};
use http::Method;
use percent_encoding::percent_decode_str;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(120);
const SHORT: &str =
    "gc: {unsafedelays: true, grace: 20s, promise: 15s, deletedelay: 10s, sweepdelay: 20s, breaker: 'off'}\n";
const LARGE: u64 = 17 << 20;

enum Cloud {
    Azure(Azurite),
    Google(Gcs, Mock),
}

impl Cloud {
    fn azure() -> Self {
        Self::Azure(Azurite::start())
    }

    async fn google() -> Self {
        let bucket = Gcs::default();
        let served = bucket.clone();
        Self::Google(bucket, Mock::start(move |asked| ready(served.answer(&asked).map(full))).await.unwrap())
    }

    fn storage(&self) -> Storage {
        Storage::Other(match self {
            Self::Azure(azurite) => {
                format!("azure: {{{}, accountkey: '{}'}}", Azurite::settings(&azurite.address), azurite::KEY)
            }
            Self::Google(_, mock) => {
                format!("gcs: {{bucket: {}, credentials: {}}}", gcs::BUCKET, Gcs::key(&mock.address))
            }
        })
    }

    /// All objects but the marker and the archive.
    fn blobs(&self) -> BTreeMap<String, u64> {
        let mut objects = match self {
            Self::Azure(azurite) => azurite.objects(),
            Self::Google(bucket, _) => bucket.objects(),
        };
        objects.retain(|name, _| name != "flotilla.json" && !name.starts_with("backup/"));
        objects
    }

    /// Writes a file under the name that registry:2 gives it.
    fn put_old(&self, path: &str, content: &[u8]) {
        match self {
            Self::Azure(azurite) => azurite.put(&format!("/{path}"), content),
            Self::Google(bucket, _) => bucket.put(path, content),
        }
    }
}

/// Reads a blob from where the node redirects to.
async fn redirected(client: &Client, path: &str, headers: &[(&str, &str)]) -> Response {
    let redirect = client.send(Method::GET, path).await.unwrap().expect(307).unwrap();
    let location = redirect.header("location");
    // An account with a SAS expiration policy refuses a signed URL of Azure without a start.
    assert_eq!(location.contains("sig="), location.contains("&st=") || location.contains("?st="), "{location}");
    Client::new(location.split('/').nth(2)).send_body(Method::GET, &path_of(location), headers, empty()).await.unwrap()
}

async fn lose_all_disks(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    for number in 0..cluster.nodes.len() {
        cluster.wipe(number).unwrap();
        cluster.nodes[number].start().unwrap();
    }
    cluster.wait_ready().await;
}

async fn story(cloud: Cloud) {
    let builder = Cluster::builder().storage(cloud.storage()).redirects();
    let mut cluster = builder.sections(&format!("{SHORT}backup: {{sync: true}}\n")).start().await.unwrap();
    let (client, layer) = (cluster.client(), Noise::new(29, LARGE));
    let (digest, config) = (layer.digest(), digest_of(b"{}"));
    client.push_blob("team/app", &digest, layer.body()).await.unwrap();
    client.push_blob("team/app", &config, full("{}".into())).await.unwrap();
    let image = manifest(&config, 2, &[(digest.clone(), LARGE)]);
    client.put_manifest("team/app", "v1", image.as_bytes()).await.unwrap();
    client.push_blob("team/app", &digest_of(b"garbage"), full("garbage".into())).await.unwrap();
    let lengths = || BTreeSet::from_iter(cloud.blobs().into_values());
    assert_eq!(lengths(), [2, 7, LARGE].into());
    let path = format!("/v2/team/app/blobs/{digest}");
    let whole = redirected(&client, &path, &[]).await.expect(200).unwrap().body;
    assert_eq!(digest_of(&whole), digest);
    assert_eq!(redirected(&client, &path, &[("range", "bytes=5-9")]).await.body, whole[5..10]);
    wait_for("the collection", LIMIT, || ready((lengths() == [2, LARGE].into()).then_some(()))).await;
    cluster.nodes[1].ask(&["verify", "--hash"]).await;
    cluster.nodes[1].wait_healthy().await;

    client.put_manifest("team/app", "v2", image.as_bytes()).await.unwrap();
    for node in &mut cluster.nodes {
        node.environment.push(("REGISTRY_STORAGE_REDIRECT_DISABLE".to_owned(), "true".to_owned()));
    }
    lose_all_disks(&mut cluster).await;
    assert_eq!(client.get("/v2/team/app/manifests/v2").await.unwrap().body, image);
    cluster.nodes[2].ask(&["verify", "--hash"]).await;
    assert!(client.get(&path).await.unwrap().body == whole);
    // A node keeps a copy of what it has sent.
    let (node, small) = (cluster.nodes[0].client(), format!("/v2/team/app/blobs/{config}"));
    node.get(&small).await.unwrap();
    drop(cloud);
    assert_eq!(node.get(&small).await.unwrap().body, "{}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs azurite"]
async fn a_cluster_runs_on_azure() {
    story(Cloud::azure()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_runs_on_google() {
    story(Cloud::google().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drill_and_the_status_say_that_a_locked_bucket_prevents_a_restore() {
    const WARNING: &str = "a restore will fail, because it must replace flotilla.json";
    let (bucket, is_locked) = (Gcs::default(), Arc::new(AtomicBool::new(false)));
    let (served, has_policy) = (bucket.clone(), is_locked.clone());
    let mock = Mock::start(move |asked| {
        let path = percent_decode_str(asked.uri().path()).decode_utf8_lossy();
        let exists = served.objects().keys().any(|name| path == format!("/{}/{name}", gcs::BUCKET));
        let is_rejected = has_policy.load(Relaxed) && exists && !asked.method().is_safe();
        let answer = if is_rejected { gcs::error(403, "RetentionPolicyNotMet") } else { served.answer(&asked) };
        ready(answer.map(full))
    });
    let cloud = Cloud::Google(bucket.clone(), mock.await.unwrap());
    let builder = Cluster::builder().nodes(1).storage(cloud.storage());
    let mut cluster = builder.sections("backup: {sync: true}\n").start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    let test_objects = || bucket.objects().into_keys().filter(|name| name.ends_with("/overwrite-test")).count();

    let (code, page) = cluster.nodes[0].command("restore", &["--drill"]).await;
    assert_eq!((code, test_objects()), (0, 0), "{page}");

    is_locked.store(true, Relaxed);
    let (code, page) = cluster.nodes[0].command("restore", &["--drill", "--no-record"]).await;
    assert_eq!((code, test_objects()), (0, 0), "{page}");
    let (code, page) = cluster.nodes[0].command("restore", &["--drill"]).await;
    assert!(code == 1 && page.contains(WARNING) && page.contains("RetentionPolicyNotMet"), "{code}: {page}");

    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    wait_for("the problem", LIMIT, || async {
        let status = cluster.nodes[0].operate(&["status"], LIMIT).await.ok()?;
        String::from_utf8_lossy(&status.stdout).contains(WARNING).then_some(())
    })
    .await;
    cluster.client().push_image("team/app", "v2", "second").await.unwrap();
}

async fn adoption(cloud: Cloud) {
    let dir = tempfile::tempdir().unwrap();
    let tree = OldTree(dir.path().to_owned());
    let (image, layer) = tree.image("team/app", "v1", "old");
    let files = flotilla_tests::bucket::Store::Directory(tree.0.clone());
    for path in files.objects().await.unwrap().into_keys() {
        cloud.put_old(&path, &files.read(&path).await.unwrap());
    }
    let builder = Cluster::builder().nodes(1).storage(cloud.storage()).redirects();
    let cluster = builder.sections(&format!("{SHORT}adopt: {{enabled: true}}\n")).start().await.unwrap();
    let client = cluster.client();
    assert_eq!(digest_of(&client.get("/v2/team/app/manifests/v1").await.unwrap().body), image);
    assert_eq!(redirected(&client, &format!("/v2/team/app/blobs/{layer}"), &[]).await.body, "layer of old");
    cluster.nodes[0].ask(&["adopt", "commit"]).await;
    wait_for("only the layer, the config and the guard", LIMIT, || ready((cloud.blobs().len() == 4).then_some(())))
        .await;
    assert_eq!(cloud.blobs().keys().filter(|name| name.contains("/0-flotilla-guard/")).count(), 2);
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}

#[tokio::test]
#[ignore = "needs azurite"]
async fn a_container_of_registry_2_is_adopted() {
    adoption(Cloud::azure()).await;
}

#[tokio::test]
async fn a_bucket_at_google_is_adopted() {
    adoption(Cloud::google().await).await;
}

/// One node with these variables, and the path of a blob that was pushed to it.
async fn with_a_blob(driver: String, variables: &[(&str, &str)]) -> (Cluster, String) {
    let mut cluster = Cluster::builder().nodes(1).storage(Storage::Other(driver)).redirects().prepare().unwrap();
    cluster.nodes[0]
        .environment
        .extend(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    cluster.restart(0).await.unwrap();
    cluster.client().push_blob("app", &digest_of(b"blob"), full("blob".into())).await.unwrap();
    (cluster, format!("/v2/app/blobs/{}", digest_of(b"blob")))
}

#[tokio::test]
#[ignore = "needs azurite"]
async fn a_workload_identity_of_aks_pushes_and_signs_redirects() {
    let azurite = Azurite::start();
    let (address, file) = (azurite.address.clone(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "token-of-the-pod").unwrap();
    // Entra ID, and the check of its tokens in front of Azurite.
    let front = Mock::start(move |mut asked: Asked| {
        let (target, address) = (asked.uri().to_string(), address.clone());
        async move {
            let form = String::from_utf8_lossy(asked.body()).into_owned();
            if target == "/tenant/oauth2/v2.0/token" && form.contains("client_assertion=token-of-the-pod") {
                return reply(200, &[], r#"{"access_token": "granted", "expires_in": 3600}"#);
            } else if header(&asked, "authorization") != "Bearer granted" {
                return gcs::error(401, "InvalidAuthenticationInfo").map(full);
            } else if target.contains("comp=userdelegationkey") {
                let names = [
                    "SignedOid",
                    "SignedTid",
                    "SignedStart",
                    "SignedExpiry",
                    "SignedService",
                    "SignedVersion",
                    "Value",
                ];
                let fields = String::from_iter(names.map(|name| format!("<{name}>mock</{name}>")));
                return reply(200, &[], format!("<UserDelegationKey>{fields}</UserDelegationKey>"));
            }
            asked.headers_mut().remove("authorization");
            let joint = if target.contains('?') { '&' } else { '?' };
            *asked.uri_mut() = format!("{target}{joint}{}", Azurite::permit()).parse().unwrap();
            forward(address, asked).await
        }
    });
    let front = front.await.unwrap();
    let variables = [
        ("AZURE_AUTHORITY_HOST", &*format!("{}/", front.url)),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap()),
        ("IDENTITY_ENDPOINT", &front.url),
    ];
    let (cluster, path) = with_a_blob(format!("azure: {{{}}}", Azurite::settings(&front.address)), &variables).await;
    for _ in 0..3 {
        let redirect = cluster.client().send(Method::GET, &path).await.unwrap().expect(307).unwrap();
        assert!(redirect.header("location").contains("skoid=mock"), "{redirect:?}");
    }
    let seen = front.seen();
    let count = |part: &str| seen.iter().filter(|asked| asked.uri().to_string().contains(part)).count();
    assert_eq!((count("/oauth2/"), count("userdelegationkey")), (1, 1));
    // The key begins in the past, in case the clock of Azure is behind.
    let asked = seen.iter().find(|asked| asked.uri().to_string().contains("userdelegationkey")).unwrap();
    let start = std::str::from_utf8(asked.body())
        .unwrap()
        .split(['<', '>'])
        .skip_while(|part| *part != "Start")
        .nth(1)
        .unwrap();
    let earlier = run(Command::new("date").args(["-u", "-d", "-10 min", "+%FT%TZ"]), LIMIT).await.unwrap();
    assert!(start.len() == 20 && start < earlier.trim(), "{start} {earlier}");
}

#[tokio::test]
async fn a_workload_identity_of_gke_that_cannot_sign_sends_blobs_itself() {
    let bucket = Gcs::default();
    // The metadata server, the bucket, and a proxy that keeps the call for a signature on this machine.
    let mock = Mock::start(move |asked: Asked| {
        ready(match asked.uri().path().strip_prefix("/computeMetadata/v1/instance/service-accounts/default/") {
            _ if asked.method() == Method::CONNECT => reply(403, &[], ""),
            Some("token") => reply(200, &[], format!(r#"{{"access_token": "{}", "expires_in": 3600}}"#, gcs::TOKEN)),
            Some(_) => reply(200, &[], "registry@project.invalid"),
            None => bucket.answer(&asked).map(full),
        })
    });
    let mock = mock.await.unwrap();
    let mut variables =
        ["GCE_METADATA_HOST", "GCE_METADATA_IP", "STORAGE_EMULATOR_HOST"].map(|name| (name, &*mock.address)).to_vec();
    variables.extend(["HTTPS_PROXY", "https_proxy"].map(|name| (name, &*mock.url)));
    variables.extend(["NO_PROXY", "no_proxy", "GOOGLE_APPLICATION_CREDENTIALS"].map(|name| (name, "")));
    variables.push(("HOME", "/nonexistent"));
    let (cluster, path) = with_a_blob(format!("gcs: {{bucket: {}}}", gcs::BUCKET), &variables).await;
    for _ in 0..3 {
        assert_eq!(cluster.client().get(&path).await.unwrap().body, "blob");
    }
    let calls = mock.seen().into_iter().filter(|asked| asked.method() == Method::CONNECT);
    assert_eq!(Vec::from_iter(calls.map(|asked| asked.uri().to_string())), ["iamcredentials.googleapis.com:443"]);
    cluster.nodes[0].wait_log("cannot sign a redirect").await;
}

#[tokio::test]
#[ignore = "needs azurite, libfaketime"]
async fn azure_takes_the_redirects_of_a_node_whose_clock_is_ahead() {
    let library = flotilla_tests::faketime::library();
    let cloud = Cloud::azure();
    let Storage::Other(driver) = cloud.storage() else { unreachable!("a cloud") };
    let clock = [("LD_PRELOAD", library.to_str().unwrap()), ("FAKETIME", "+5m"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    let (cluster, path) = with_a_blob(driver, &clock).await;
    assert_eq!(redirected(&cluster.client(), &path, &[]).await.body, "blob");
}
