mod clusters;

use super::*;
use flotilla_blobstore::memory::Memory;

fn marker(cluster_id: &str) -> Marker {
    Marker {
        cluster_id: cluster_id.to_owned(),
        incarnation: "i".to_owned(),
        token: "t".to_owned(),
        kind: None,
        role: Default::default(),
    }
}

/// Result of waiting for the marker of cluster `new`, if the store returns that of cluster `later` after five seconds.
async fn settled(later: &str) -> anyhow::Result<()> {
    let (blobs, old, new) = (Memory::new(), marker("old"), marker("new"));
    old.write(&blobs).await.unwrap();
    let write = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        marker(later).write(&blobs).await.unwrap();
    };
    tokio::join!(settle(&blobs, &new, &old), write).0
}

#[tokio::test(start_paused = true)]
async fn a_store_may_return_the_old_marker_for_a_while() {
    settled("new").await.unwrap();
    let error = settled("old").await.unwrap_err().to_string();
    assert!(error.contains("still returns the previous"), "{error}");
    let error = settled("other").await.unwrap_err().to_string();
    assert!(error.contains("belongs to cluster other"), "{error}");
}
