//! The usual ways to reach a service: certificates, proxies, and the sources of keys for the store.

use crate::{garage, on_garage};
use flotilla_tests::{
    cluster::Cluster,
    garage::Garage,
    http::{digest_of, full},
    mock::{Mock, forward, reply},
    wait_for,
};
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    fs,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(60);

/// Starts the only node of a cluster. It gets the variables, and its configuration loses the lines that contain one of `without`.
async fn start(cluster: &mut Cluster, without: &[&str], variables: &[(&str, &str)]) {
    let node = &mut cluster.nodes[0];
    let text = fs::read_to_string(&node.config).unwrap();
    let lines = text.split_inclusive('\n').filter(|line| !without.iter().any(|key| line.contains(key)));
    fs::write(&node.config, lines.collect::<String>()).unwrap();
    // Nothing of this machine may provide keys or a proxy.
    node.runner = ["env", "-i", "PATH=/usr/bin:/bin", "AWS_EC2_METADATA_DISABLED=true"].map(String::from).into();
    node.runner.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
    cluster.restart(0).await.unwrap();
}

async fn single(store: &Garage) -> Cluster {
    on_garage(store).await.nodes(1).redirects().prepare().unwrap()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn the_store_is_reached_with_a_self_signed_certificate_or_through_a_proxy() {
    let store = garage().await;
    let (dir, address) = (tempfile::tempdir().unwrap(), store.s3.clone());
    let (file, pass) = (dir.path().join("store.crt"), move |asked| forward(address.clone(), asked));
    let (encrypted, proxy) = (Mock::self_signed(&file, pass.clone()).await.unwrap(), Mock::start(pass).await.unwrap());
    let file = file.to_str().unwrap();
    for (front, variables) in [
        (&encrypted, [("AWS_ENDPOINT_URL", encrypted.url.as_str()), ("SSL_CERT_FILE", file)]),
        (&encrypted, [("AWS_ENDPOINT_URL_S3", encrypted.url.as_str()), ("AWS_CA_BUNDLE", file)]),
        (&proxy, [("AWS_ENDPOINT_URL", "http://store.test"), ("http_proxy", proxy.address.as_str())]),
    ] {
        let mut cluster = single(&store).await;
        // A node that misses the variable would turn to AWS.
        let mut check = Command::new(&cluster.nodes[0].program);
        let text = fs::read_to_string(&cluster.nodes[0].config).unwrap().replace(&format!("http://{}", store.s3), "");
        fs::write(&cluster.nodes[0].config, text).unwrap();
        let shown = check.args(["config", "check"]).arg(&cluster.nodes[0].config).envs(variables).output().unwrap();
        assert!(String::from_utf8_lossy(&shown.stdout).contains(variables[0].1), "{shown:?}");
        start(&mut cluster, &["regionendpoint", "forcepathstyle"], &variables).await;
        front.seen();
        cluster.client().push_image("team/app", "v1", "first").await.unwrap();
        assert!(front.seen().iter().any(|asked| asked.method() == Method::PUT));
    }
}

#[tokio::test]
async fn upstream_receiver_and_collector_may_have_self_signed_certificates() {
    let (dir, origin) = (tempfile::tempdir().unwrap(), Cluster::builder().nodes(1).start().await.unwrap());
    origin.client().push_image("org/app", "v1", "first").await.unwrap();
    let (file, address) = (dir.path().join("server.crt"), origin.nodes[0].http.clone());
    let server = Mock::self_signed(&file, move |asked| {
        let address = address.clone();
        async move {
            if asked.method() == Method::POST {
                reply(200, &[("grpc-status", "0")], "")
            } else {
                forward(address, asked).await
            }
        }
    });
    let (server, tag) = (server.await.unwrap(), "/v2/org/app/manifests/v1");
    let sections =
        format!("proxy: {{remoteurl: '{0}'}}\nnotifications: {{endpoints: [{{url: '{0}/hook'}}]}}\n", server.url);
    let mut cluster = Cluster::builder().nodes(1).sections(&sections).prepare().unwrap();
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", server.url.as_str()), ("SSL_CERT_FILE", file.to_str().unwrap())];
    start(&mut cluster, &[], &variables[..1]).await;
    let refused = cluster.client().send(Method::GET, tag).await.unwrap().expect(502).unwrap();
    assert!(String::from_utf8_lossy(&refused.body).contains("certificate") && server.seen().is_empty());
    cluster.nodes[0].kill();
    start(&mut cluster, &[], &variables).await;
    cluster.client().get(tag).await.unwrap();
    let missing = Mutex::new(vec!["/hook", "/opentelemetry.proto.collector.trace.v1.TraceService/Export"]);
    wait_for("an event and spans", LIMIT, || async {
        let (seen, mut missing) = (server.seen(), missing.lock());
        missing.retain(|path| seen.iter().all(|asked| asked.uri().path() != *path));
        missing.is_empty().then_some(())
    })
    .await;
}

/// The time in `seconds` from now, as AWS writes it.
fn after(seconds: u32) -> String {
    let date = Command::new("date").args(["-u", "-d", &format!("{seconds} seconds"), "+%FT%TZ"]).output().unwrap();
    String::from_utf8(date.stdout).unwrap().trim().to_owned()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn keys_come_from_a_process_or_a_web_identity() {
    let store = garage().await;
    let (dir, id, secret, end) = (tempfile::tempdir().unwrap(), &store.access_key, &store.secret_key, after(3_600));
    let [keys, profile] = ["keys", "profile"].map(|name| dir.path().join(name).display().to_string());
    fs::write(
        &keys,
        json!({"Version": 1, "AccessKeyId": id, "SecretAccessKey": secret, "Expiration": end}).to_string(),
    )
    .unwrap();
    fs::write(&profile, format!("[default]\ncredential_process = cat {keys}\n")).unwrap();
    let answer = format!(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{id}</AccessKeyId>\
         <SecretAccessKey>{secret}</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{end}</Expiration></Credentials>\
         </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
    );
    let sts = Mock::start(move |_| std::future::ready(reply(200, &[], answer.clone()))).await.unwrap();
    let identity = [
        ("AWS_ENDPOINT_URL", sts.url.as_str()),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", keys.as_str()),
        ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/r"),
    ];
    for variables in [&[("AWS_CONFIG_FILE", profile.as_str())][..], &identity] {
        let mut cluster = single(&store).await;
        start(&mut cluster, &["accesskey", "secretkey"], variables).await;
        cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    }
    assert_eq!(sts.seen().len(), 1);
}

#[tokio::test]
#[ignore = "needs garage"]
async fn no_redirect_outlives_its_keys() {
    let store = garage().await;
    let (life, id, secret) = (Arc::new(AtomicU32::new(30)), store.access_key.clone(), store.secret_key.clone());
    let next = life.clone();
    let agent = Mock::start(move |_| {
        let end = after(next.load(Ordering::Relaxed));
        let keys = json!({"AccessKeyId": id, "SecretAccessKey": secret, "Token": "t", "Expiration": end});
        std::future::ready(reply(200, &[], keys.to_string()))
    });
    let (agent, mut cluster) = (agent.await.unwrap(), single(&store).await);
    start(&mut cluster, &["accesskey", "secretkey"], &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url)]).await;
    let (client, digest) = (cluster.client(), digest_of(b"layer"));
    client.push_blob("team/app", &digest, full("layer".into())).await.unwrap();
    let path = format!("/v2/team/app/blobs/{digest}");
    assert_eq!(client.get(&path).await.unwrap().body, "layer", "the keys end too soon for a redirect");
    life.store(600, Ordering::Relaxed);
    let redirect =
        wait_for("new keys", LIMIT, || async { client.send(Method::GET, &path).await.unwrap().expect(307).ok() }).await;
    let expires = redirect.header("location").split('&').find_map(|pair| pair.strip_prefix("X-Amz-Expires="));
    assert!((500..=600).contains(&expires.unwrap().parse::<u32>().unwrap()), "{expires:?}");
}

#[tokio::test]
#[ignore = "needs garage"]
async fn keys_that_the_store_calls_invalid_are_read_again() {
    let store = garage().await;
    let (dir, mut cluster, address) = (tempfile::tempdir().unwrap(), single(&store).await, store.s3.clone());
    let (file, valid) = (dir.path().join("credentials"), Arc::new(Mutex::new("")));
    let wanted = valid.clone();
    let front = Mock::start(move |asked| {
        let (is_valid, address) = (asked.headers()["x-amz-security-token"] == *wanted.lock(), address.clone());
        async move {
            if is_valid {
                forward(address, asked).await
            } else {
                reply(400, &[], "<Error><Code>ExpiredToken</Code></Error>")
            }
        }
    });
    let (front, node) = (front.await.unwrap(), &cluster.nodes[0]);
    fs::write(&node.config, fs::read_to_string(&node.config).unwrap().replace(&store.s3, &front.address)).unwrap();
    let rotate = |token| {
        let (id, secret) = (&store.access_key, &store.secret_key);
        let keys =
            format!("[default]\naws_access_key_id={id}\naws_secret_access_key={secret}\naws_session_token={token}\n");
        fs::write(&file, keys).unwrap();
        *valid.lock() = token;
    };
    rotate("first");
    start(&mut cluster, &["accesskey", "secretkey"], &[("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap())]).await;
    rotate("second");
    wait_for("a push", LIMIT, || async { cluster.client().push_image("team/app", "v1", "first").await.ok() }).await;
}
