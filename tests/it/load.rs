//! Runs the load generator and the comparison with Debian's `docker-registry`. `tests/run.sh deep` checks their measurements.

use flotilla_tests::{
    authority::Authority,
    cluster::{Cluster, server},
    ports,
    process::{Process, output, run},
    wait_for,
};
use rustix::process::Signal;
use std::{fs, path::Path, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn every_scenario_of_the_load_generator_runs() {
    let cluster = Cluster::builder().start().await.unwrap();
    let urls = cluster.addresses().into_iter().flat_map(|address| ["--url".to_owned(), format!("http://{address}")]);
    let urls: Vec<_> = urls.collect();
    for scenario in [
        "manifest-tag",
        "manifest-digest",
        "blob-get",
        "blob-range",
        "push",
        "image",
        "image-push",
        "image-pull",
        "mixed",
    ] {
        let mut command = Command::new(flotilla_tests::programs::built("loadgen"));
        command
            .args(["run", "--scenario", scenario, "--warmup", "0", "--seconds", "0.2", "--objects", "2"])
            .args(&urls);
        if scenario == "blob-range" {
            // Larger than a range, or each would begin at the first byte.
            command.args(["--size", "256KiB"]);
        }
        if scenario == "mixed" {
            // The last chunk has only a few bytes.
            command.args(["--chunk", "2045"]);
        }
        let line = run(&mut command, LIMIT).await.unwrap();
        let outcome: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert!(outcome["ops"].as_u64() > Some(0), "{line}");
    }
}

fn generator() -> Command {
    Command::new(flotilla_tests::programs::built("flotilla-load"))
}

#[tokio::test]
async fn the_suite_logs_in_over_tls_and_ends_with_a_table_and_a_plot() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key, users, plot) = (file("tls.crt"), file("tls.key"), file("users"), file("plot.svg"));
    fs::write(&certificate, made.cert.pem()).unwrap();
    fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    fs::write(&users, "ann:$2y$04$KCS4BpyY8w6OuOPuy6q5x.DJfaWj3Op/cYYkDFtr1Up4xpK2QjFqG").unwrap();
    let cluster = Cluster::builder()
        .http_section(&format!("  tls: {{certificate: {certificate}, key: {key}}}\n"))
        .sections(&format!("auth: {{htpasswd: {{realm: r, path: {users}}}}}\naccess: {{tokens: {{enabled: true}}}}\n"));
    let cluster = cluster.start().await.unwrap();
    let suite = |password: &str| {
        let mut command = generator();
        command.args(["suite", "--seconds", "0.1", "--user", "ann", "--ca", &certificate, "--plot", &plot]);
        command.args(cluster.addresses().iter().map(|address| format!("--url=https://{address}")));
        command.env("FLOTILLA_LOAD_PASSWORD", password);
        command
    };
    let refused = output(&mut suite("not-the-password"), LIMIT).await.unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && said.contains("login") && !said.contains("not-the-password"), "{said}");
    assert!(!Path::new(&plot).exists());

    let table = run(&mut suite("secret"), LIMIT).await.unwrap();
    let picture = fs::read_to_string(&plot).unwrap();
    for scenario in ["manifest", "small-blob", "large-blob", "storm", "blob-push", "image-push"] {
        let rows = table.lines().filter(|line| line.starts_with(scenario) && line.ends_with(" 0"));
        assert!(rows.count() == 4 && picture.contains(scenario), "{scenario}: {table}");
    }
}

#[tokio::test]
async fn a_stall_of_the_registry_counts_for_all_operations_that_were_due() {
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (node, mut command) = (&mut cluster.nodes[0], generator());
    command.args("run --scenario manifest-tag --concurrency 1 --rate 100 --seconds 4 --warmup 0 --url".split(' '));
    command.arg(format!("http://{}", node.http));
    let stall = async {
        let is_measured =
            || node.log_text().lines().filter(|line| line.contains("GET") && line.contains("/manifests/")).count() > 1;
        wait_for("the first reads", LIMIT, || async { is_measured().then_some(()) }).await;
        node.process().signal(Signal::STOP);
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.process().signal(Signal::CONT);
    };
    let (line, ()) = tokio::join!(run(&mut command, LIMIT), stall);
    let outcome: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
    // One request waited, but a quarter of all were due more than a second before the stall ended.
    assert!(outcome["latency_us"]["p90"].as_f64() > Some(1e6), "{outcome}");
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_row_of_the_comparison_with_docker_registry_runs() {
    let mut command = Command::new("bash");
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../benches/compare.sh"));
    command.args(["--quick", "--tls", "--tokens", "--rows", "^blob GET 4 KiB$"]).env("BIN", server().parent().unwrap());
    let table = run(&mut command, LIMIT).await.unwrap();
    assert!(table.contains("| blob GET 4 KiB |"), "{table}");
}

#[tokio::test]
async fn a_distant_client_pushes_and_pulls_over_http2() {
    let authority = Authority::new().unwrap();
    let cluster = Cluster::builder().nodes(1).http_section(&authority.section()).start().await.unwrap();
    let (near, distant) = (&cluster.nodes[0].http, &ports::address());
    let [to, port] = [near, distant].map(|address| address.rsplit_once(':').unwrap().1);
    let arguments = ["link", "--rtt", "80", "--to", to, "--port", port];
    let _link = Process::start("link", generator().args(arguments), &cluster.dir().join("link.log")).unwrap();
    for scenario in ["push".to_owned(), format!("blob-get --push-url https://{near}")] {
        let arguments = format!(
            "run --url https://{distant} --http2 --wait 60 --no-warmup --seconds 60 --size 12MiB --objects 1 --count 2 \
             --scenario {scenario}"
        );
        let line = run(generator().args(arguments.split(' ')).args(["--ca", &authority.file("ca.crt")]), LIMIT).await;
        let outcome: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
        assert!(outcome["ops"] == 2 && outcome["latency_us"]["p50"].as_f64() > Some(80e3), "{outcome}");
    }
}
