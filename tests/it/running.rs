//! Reports of running images from files. `deploy::reporter` has those of Kubernetes.

use crate::{
    access::apply,
    auth_docs::{Book, Place},
};
use flotilla_tests::{
    cluster::{Cluster, Node, operator},
    dockerd::{Dockerd, clis},
    mock::{Mock, header, reply},
    process::Process,
    wait::PATIENCE,
    wait_for,
};
use serde_json::{Value, json};
use std::{fs, path, process::Command};

const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";
const REPORT: &str =
    "flotillactl running report registry.example.com --source web-1 --username prod --password-file secret";

/// A shell in which the registry of the manual is at `address`.
fn shell(address: &str) -> Place {
    let place = Place::new();
    place.stands_for("flotillactl", &path::absolute(operator()).unwrap().display().to_string());
    place.stands_for("registry.example.com", address);
    place
}

/// Creates a robot, and writes its secret to the file `secret`.
async fn create_robot(node: &Node, place: &Place, name: &str, allow: &str) {
    let created = node.ask(&["robot", "create", name, "--allow", allow, "--json"]).await;
    let created: Value = serde_json::from_str(&created).unwrap();
    fs::write(place.path("secret"), created["secret"].as_str().unwrap()).unwrap();
}

async fn fails(place: &Place, script: &str, reason: &str) {
    let said = place.sh(&format!("! {script} 2>&1")).await.unwrap();
    assert!(said.contains(reason), "{script}: {said}");
}

async fn wait_for_tags(node: &Node, expected: &[&str]) {
    wait_for(&format!("the tags {expected:?}"), PATIENCE, || async {
        let list: Value = serde_json::from_slice(&node.client().get("/v2/app/tags/list").await.ok()?.body).unwrap();
        (list["tags"] == json!(expected)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_images_of_a_file_outlast_retention_until_they_leave_it() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let place = shell(&node.http);
    apply(node, OPEN).await;
    create_robot(node, &place, "prod", "**:report").await;
    let digest = node.client().push_image("app", "by-digest", "one").await.unwrap();
    node.client().push_image("app", "by-tag", "two").await.unwrap();
    // As PowerShell saves it.
    let list = format!("\u{feff}# web\r\nmirror.test/app@{digest}\r\n\r\n{}/app:by-tag\r\nnginx\r\n", node.http);
    fs::write(place.path("images"), Vec::from_iter(list.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    for (file, changed) in [("images", true), ("- <images", false)] {
        let answer = place.sh(&format!("{REPORT} --json --file {file}")).await.unwrap();
        let answer: Value = serde_json::from_str(&answer).unwrap();
        assert_eq!(answer, json!({"protected": 2, "unknown": 1, "unmatched": ["nginx"], "changed": changed}));
    }
    apply(node, format!("{OPEN}\nretention: [{{repositories: '**', tags: '*', pushed: 1s}}]")).await;
    node.client().push_image("app", "unused", "three").await.unwrap();
    wait_for_tags(node, &["by-digest", "by-tag"]).await;
    assert!(node.ask(&["why", "app:by-digest"]).await.contains("runs in web-1"));
    place.sh(&format!("echo app:by-tag | {REPORT} --file -")).await.unwrap();
    wait_for_tags(node, &["by-tag"]).await;

    let purge = node.operate(&["repository", "delete", "--purge", "app"], PATIENCE).await.unwrap();
    assert!(String::from_utf8_lossy(&purge.stderr).contains("images of app run in web-1"), "{purge:?}");
    wait_for_tags(node, &["by-tag"]).await;

    for (robot, allow, reason) in
        [("puller", "**:pull", "needs the permission `report`"), ("other", "**:report", "409")]
    {
        create_robot(node, &place, robot, allow).await;
        fails(&place, &format!("{} --file images", REPORT.replace("prod", robot)), reason).await;
    }
    node.ask(&["repository", "delete", "--purge", "--force", "app"]).await;
    assert_eq!(node.client().send(http::Method::GET, "/v2/app/tags/list").await.unwrap().status, 404);
}

#[tokio::test]
async fn a_doubtful_list_is_not_sent_and_a_follower_outlasts_failures() {
    let registry = Mock::start(|asked| async move {
        match header(&asked, "authorization") {
            // prod:new
            "Basic cHJvZDpuZXc=" => reply(200, &[], r#"{"protected": 1, "unknown": 0, "changed": false}"#),
            _ => reply(401, &[], ""),
        }
    });
    let registry = registry.await.unwrap();
    let last_report = || serde_json::from_slice::<Value>(registry.seen().last().unwrap().body()).unwrap();
    let place = shell(&registry.url);
    fs::write(place.path("secret"), "old").unwrap();
    for (input, reason) in [
        ("true", "pass --allow-empty"),
        ("echo '# nothing'", "pass --allow-empty"),
        ("printf 'app:v1\\n75de3463cef1'", "line 2"),
        ("seq 50001", "too large"),
    ] {
        fails(&place, &format!("{input} | {REPORT} --file -"), reason).await;
    }
    fails(&place, &format!("{REPORT} --file - --follow"), "name a file").await;
    assert!(registry.seen().is_empty());

    let script = place.put_right(&format!("exec {REPORT} --file images --follow --interval 1s"));
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(place.dir.path());
    let mut follower = Process::start("reporter", &mut command, &place.dir.path().join("log")).unwrap();
    let prints =
        async |text| wait_for(text, PATIENCE, || async { follower.log_text().contains(text).then_some(()) }).await;
    prints("cannot read images").await;
    fs::write(place.path("images"), "app:v1").unwrap();
    prints("status 401").await;
    fs::write(place.path("secret"), "new\n").unwrap();
    prints("web-1 protects 1 reference").await;
    assert_eq!(last_report(), json!({"images": ["app:v1"], "silence_ms": 10_000}));
    assert!(follower.terminate(PATIENCE).await.unwrap().success());

    place.sh(&format!("{REPORT} --file /dev/null --allow-empty")).await.unwrap();
    assert_eq!(last_report(), json!({"images": []}));
}

#[tokio::test]
#[ignore = "needs root, docker"]
async fn the_manual_reports_the_image_of_a_container_whose_tag_has_moved() {
    let engine = Dockerd::start().await.unwrap();
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let node = &cluster.nodes[0];
    let book = Book::chapter(&["running.md"], "running");
    let place = shell(&node.http);
    place.set("DOCKER_HOST", engine.host());
    place.stands_for("docker ", &format!("{} ", clis().pop().unwrap().0.display()));
    let push = async |file: &str| {
        let image = "registry.example.com/app:v1";
        place.sh(&format!("tar -c {file} | docker import - {image}; docker push {image}")).await.unwrap();
    };
    push("password").await;
    place.sh("docker create registry.example.com/app:v1 /app").await.unwrap();
    let first: Value = serde_json::from_str(&node.ask(&["inspect", "app:v1", "--json"]).await).unwrap();
    push("Dockerfile").await;
    apply(node, OPEN).await;
    create_robot(node, &place, "prod", "**:report").await;
    place.sh(book.block("docker")).await.unwrap();
    let why = node.ask(&["why", &format!("app@{}", first["digest"].as_str().unwrap())]).await;
    assert!(why.contains("runs in web-1"), "{why}");
    book.close();
    engine.stop().await.unwrap();
}
