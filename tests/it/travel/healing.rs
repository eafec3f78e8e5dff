//! Each site gets a lost blob back from the other one.

use super::*;
use flotilla_tests::bucket::Store;

/// Deletes the only object of this length, and lets the site notice that.
async fn lose_blob(site: &Cluster, length: u64) {
    let store = Store::of(&site.storage, None);
    let objects = store.objects().await.unwrap();
    let (key, _) = objects.iter().find(|(_, found)| **found == length).unwrap();
    store.remove(key).await.unwrap();

    printed(&site.nodes[0], "verify").await;
    until_printed(&site.nodes[0], "broken", "app").await;
}

async fn until_served(site: &Cluster, blob: &str) {
    wait_for("the blob", LIMIT, || async {
        let answer = site.client().get(&format!("/v2/app/blobs/{blob}")).await.ok()?;
        (digest_of(&answer.body) == blob).then_some(())
    })
    .await;
}

#[tokio::test]
async fn sites_that_have_lost_different_layers_of_one_image_heal_each_other() {
    for failover in [true, false] {
        let west = alone().await;
        let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": failover}))).start().await.unwrap();
        let home = &east.nodes[0];
        let layers = [50_000, 60_000].map(|size| (Noise::new(size, size).digest(), size));
        for (digest, size) in &layers {
            east.client().push_blob("app", digest, Noise::new(*size, *size).body()).await.unwrap();
        }
        let config = digest_of(b"{}");
        east.client().push_blob("app", &config, full("{}".into())).await.unwrap();
        east.client().put_manifest("app", "v1", manifest(&config, 2, &layers).as_bytes()).await.unwrap();
        compared(home).await;

        // Only the home, only the replica, and then both.
        for losses in [[Some(0), None], [None, Some(1)], [Some(0), Some(1)]] {
            home.ask(&["replication", "pause"]).await;
            for (site, layer) in [&east, &west].into_iter().zip(losses) {
                if let Some(layer) = layer {
                    lose_blob(site, layers[layer].1).await;
                }
            }

            home.ask(&["replication", "resume"]).await;
            for site in [&east, &west] {
                for (digest, _) in &layers {
                    until_served(site, digest).await;
                }
            }
            assert_eq!(until_idle(home).await["reported"], 0);
        }
    }
}
