//! `flotilla restore` tells the truth about any copy.

use super::*;
use crate::accidents::archived;

#[tokio::test]
async fn a_replica_that_lacks_a_layer_names_its_images_and_offers_the_newest_whole_moment() {
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let client = cluster.client();
    let older = push(&client, "latest", 1_001).await;
    archived(&cluster.nodes[0]).await;
    // Another image is complete between the layer and its manifest.
    let layer = Noise::new(1_002, 1_002);
    client.push_blob("team/app", &layer.digest(), layer.body()).await.unwrap();
    push(&client, "between", 1_003).await;
    let newer = push(&client, "latest", 1_002).await;
    archived(&cluster.nodes[0]).await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    let store = cluster.dir().join("store");
    while let Some((key, _)) = files(&store).await.into_iter().find(|(_, length)| *length == 1_002) {
        fs::remove_file(store.join(key)).unwrap();
    }

    let (code, page) = cluster.nodes[0].command("restore", &["--drill"]).await;
    assert!(code == 1 && page.contains("1 image cannot be pulled:\n  team/app:latest\n"), "{page}");
    let marker = fs::read(store.join("flotilla.json")).unwrap();
    let (code, refusal) = cluster.nodes[0].command("restore", &["--force"]).await;
    assert!(code == 1 && refusal.contains("  team/app:latest\n"), "{refusal}");
    assert_eq!(fs::read(store.join("flotilla.json")).unwrap(), marker);
    let index = refusal.split("add --at ").nth(1).unwrap().split('.').next().unwrap();
    let (code, page) = cluster.nodes[0].command("restore", &["--drill", "--at", index]).await;
    assert!(code <= 1 && !page.contains("cannot be pulled"), "{page}");

    let (code, page) = cluster.nodes[0].command("restore", &["--force", "--accept-loss"]).await;
    assert!(code == 0 && page.contains("  team/app:latest\n"), "{page}");
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    says(node, "broken", "team/app:latest").await;
    pull(node, &older).await.unwrap();
    says(node, "store status --json", r#""is_checking": false"#).await;
    push(&client, "latest", 1_002).await;
    pull(node, &newer).await.unwrap();
    assert_eq!(ctl(node, "broken").await, (0, String::new()));

    cluster.nodes[0].stop().await.unwrap();
    let (code, page) = cluster.nodes[0].command("restore", &["--force", "--set-aside", "--at", index]).await;
    assert!(code == 0 && !page.contains("cannot be pulled"), "{page}");
    cluster.restart(0).await.unwrap();
    assert_served(&cluster, &["latest", "between"]).await;
}

#[tokio::test]
async fn wrong_bytes_in_the_second_store_are_named_by_a_drill_and_by_a_restore() {
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let [first, second, new] = ["first", "second", "new"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
    push(&cluster.client(), "v1", 1_001).await;
    push(&cluster.client(), "v2", 1_002).await;
    cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
    let damaged = object(&second, 1_002).await.unwrap();
    flip(&damaged, 7);
    let key = damaged.strip_prefix(&second).unwrap().display();
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--drill", "--hash"]).await;
    assert!(code == 1 && page.contains("  team/app:v2\n") && page.contains(&format!("  {key}\n")), "{page}");

    cluster.nodes[0].kill();
    cluster.wipe(0).unwrap();
    set_stores(&cluster.nodes[0], &directory(&new), Some(&directory(&second)));
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--force"]).await;
    assert!(code == 1 && page.contains("1 image cannot be pulled:\n  team/app:v2\n"), "{page}");
    let (code, page) = cluster.nodes[0].command("restore", &["--second", "--force", "--accept-loss"]).await;
    assert!(code == 0 && page.contains("  team/app:v2\n"), "{page}");
    cluster.restart(0).await.unwrap();
    says(&cluster.nodes[0], "broken", "team/app:v2").await;
    assert_served(&cluster, &["v1"]).await;

    archived(&cluster.nodes[0]).await;
    let (code, page) = cluster.nodes[0].command("restore", &["--drill"]).await;
    assert!(code == 1 && page.contains("1 image had lost a blob before:\n  team/app:v2\n"), "{page}");
}

#[tokio::test]
async fn the_copy_of_a_running_cluster_is_not_restored_and_follows_a_restored_one() {
    let mut cluster = Cluster::builder().nodes(1).sections("backup: {sync: true}\n").prepare().unwrap();
    let [first, second, new] = ["first", "second", "new"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    push(&cluster.client(), "v1", 1_001).await;
    copied(&cluster.nodes[0]).await;
    let index = stores(&cluster.nodes[0]).await["second"]["last"]["index"].to_string();

    let rival = Cluster::builder().nodes(1).prepare().unwrap();
    set_stores(&rival.nodes[0], &directory(&new), Some(&directory(&second)));
    let pushes = async {
        for number in 0.. {
            cluster.client().push_image("team/busy", "v1", &number.to_string()).await.unwrap();
            copied(&cluster.nodes[0]).await;
        }
    };
    let (code, page) = tokio::select! {
        ended = rival.nodes[0].command("restore", &["--second"]) => ended,
        () = pushes => unreachable!(),
    };
    assert!(code == 1 && page.contains("runs and copies to"), "{page}");
    assert_eq!(files(&new).await, BTreeMap::new());

    // A node without a volume restores the first store at each start.
    cluster.nodes[0].kill();
    cluster.wipe(0).unwrap();
    cluster.restart(0).await.unwrap();
    push(&cluster.client(), "v2", 1_002).await;
    copied(&cluster.nodes[0]).await;
    for at in [&[][..], &["--at", &index]] {
        let (code, page) =
            cluster.nodes[0].command("restore", &[&["--second", "--drill", "--hash"], at].concat()).await;
        assert_eq!(code, 0, "{page}");
    }
}
