//! An unchanged policy keeps after an upgrade what it has kept before.

use super::*;
use flotilla_tests::{old_tree::OldTree, process::run};
use std::collections::BTreeSet;

const SECTIONS: &str = "adopt: {enabled: true}\ngc: {unsafedelays: true, grace: 6s, promise: 4s}\n";
/// No time that keeps an image ends during the test.
const POLICY: &str = r#"rules: [{repositories: ["**"], users: [$all], rights: [push, delete]}]
immutable: [{repositories: ["**"], tags: ["v*"]}]
retention:
  - {repositories: [adopted, builds, undeleted, witness], tags: ["*"], except: [latest], last: 1}
  - {repositories: [recent], tags: ["pushed"], pushed: 1d}
  - {repositories: [recent], tags: ["pulled"], pulled: 1d}
undo: 20s
"#;
const REPOSITORIES: [&str; 4] = ["adopted", "builds", "undeleted", "recent"];

#[tokio::test]
#[ignore = "needs releases"]
async fn an_unchanged_policy_removes_nothing_more_after_an_upgrade() {
    for release in RELEASES.into_iter().filter(|release| release.feature_level >= features::LEVEL) {
        let mut cluster = Cluster::builder().nodes(1).sections(SECTIONS).prepare().unwrap();
        let tree = OldTree(cluster.dir().join("store"));
        for tag in ["b9", "b10"] {
            tree.image("adopted", tag, tag);
        }
        cluster.nodes[0].program = built(release).join("bin/flotilla");
        start_all(&mut cluster).await;
        push_images(&cluster.nodes[0]).await;
        apply_policy(&cluster.nodes[0], release).await;
        let kept = inventory(&cluster.nodes[0]).await;

        cluster.nodes[0].stop().await.unwrap();
        cluster.nodes[0].program = server();
        start_all(&mut cluster).await;
        let node = &cluster.nodes[0];
        wait_for_retention(node).await;
        assert_eq!(inventory(node).await, kept, "at the minimum feature level, after {release}");

        operate(node, "cluster upgrade").await;
        wait_for_retention(node).await;
        // With the trash, the time for a rollback has ended, too.
        wait_for("an empty trash", LIMIT, || async {
            (answer(node, &["trash", "witness"]).await["manifests"] == json!([])).then_some(())
        })
        .await;
        assert_eq!(inventory(node).await, kept, "after the upgrade from {release}");
    }
}

async fn push_images(node: &Node) {
    let client = node.client();
    operate(node, "adopt commit").await;
    for tag in ["pushed", "pulled"] {
        client.push_image("recent", tag, tag).await.unwrap();
    }
    for tag in ["v1", "b1", "b2", "b3"] {
        client.push_image("builds", tag, tag).await.unwrap();
    }
    // An image that has lost its tag, and a tag that is named after it.
    let replaced = client.push_image("builds", "latest", "replaced").await.unwrap();
    client.push_image("builds", "latest", "current").await.unwrap();
    client.push_image("builds", &replaced.replace(':', "-"), "referrers").await.unwrap();
    // Releases differ in which of these two tags is the last one.
    for tag in ["b1", "b2"] {
        client.push_image("undeleted", tag, tag).await.unwrap();
    }
    for command in ["gc pause test", "delete undeleted:b1", "undelete undeleted:b1", "gc resume"] {
        operate(node, command).await;
    }
}

/// Applies the policy, waits until it has done its work, and brings one tag back.
async fn apply_policy(node: &Node, release: Release) {
    // Later releases keep one more of these tags.
    let removed = if release.feature_level >= features::level5::LEVEL { 3 } else { 4 };

    let file = node.config.with_extension("policy");
    fs::write(&file, POLICY).unwrap();
    operate(node, &format!("policy apply {} --remove {removed}", file.display())).await;
    wait_for("the removal of the tags", LIMIT, || async {
        let status: Value = serde_json::from_str(&operate(node, "retention status --json").await).unwrap();
        (status["runs"][0]["tags"] == removed).then_some(())
    })
    .await;
    operate(node, "undelete builds:b1").await;
}

/// Makes retention judge every repository again, and waits until it has removed a tag that was pushed after that.
async fn wait_for_retention(node: &Node) {
    let client = node.client();
    for repository in REPOSITORIES {
        client.push_image(repository, "latest", "current").await.unwrap();
    }
    for tag in ["older", "newer"] {
        client.push_image("witness", tag, tag).await.unwrap();
    }
    wait_for("the removal of the older tag", LIMIT, || async {
        (answer(node, &["tags", "witness"]).await.as_array()?.len() == 1).then_some(())
    })
    .await;
}

/// All tags but `latest` with their digests, and all untagged images.
async fn inventory(node: &Node) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for repository in REPOSITORIES {
        for option in ["--all", "--untagged"] {
            let printed = operate(node, &format!("tags {repository} {option} --json")).await;
            let rows: Vec<Value> = serde_json::from_str(&printed).unwrap();
            let rows = rows.iter().filter(|row| row["tag"] != "latest");
            found.extend(rows.map(|row| format!("{repository} {} {}", row["tag"], row["digest"])));
        }
    }
    found
}

/// Runs the `flotillactl` of the node's own version.
async fn operate(node: &Node, arguments: &str) -> String {
    let mut command = Command::new(node.program.with_file_name("flotillactl"));
    run(command.args(arguments.split_whitespace()).arg("--data").arg(&node.data), LIMIT).await.unwrap()
}
