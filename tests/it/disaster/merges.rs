//! A blob that came in chunks is merged during a pull through a stateless node. Both stores and the archive learn of it.

use super::*;
use crate::{accidents::archived, garage, on_garage, stateless::push_in_chunks};
use bytes::Bytes;
use flotilla_tests::{
    http::path_of,
    mock::{Asked, forward},
    stateless::Stateless,
};
use http::Method;
use tokio::sync::watch;

const LAYER_BYTES: u64 = 7 << 20;

async fn wait_for_redirect(node: &Node, path: &str) -> String {
    wait_for("a redirect", LIMIT, || async {
        let answer = node.client().send(Method::GET, path).await.unwrap().expect(307).ok()?;
        Some(path_of(answer.header("location")))
    })
    .await
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_merged_blob_is_redirected_copied_and_restored() {
    let store = garage().await;
    let second = tempfile::tempdir().unwrap();
    let sections = format!("backup: {{store: {}}}\n", directory(second.path()));
    let mut cluster = on_garage(&store).await.nodes(1).redirects().sections(&sections).start().await.unwrap();
    let member = &cluster.nodes[0];

    // The pause holds the merge back.
    member.ask(&["gc", "pause", "a test"]).await;
    let layer = Bytes::from_iter((0..LAYER_BYTES).map(|offset| (offset % 251) as u8));
    let path = push_in_chunks(&member.client(), &layer, 3_000_000).await;

    // The stateless node gets the layout of the chunks, but its requests for their blocks arrive after the swap.
    let (swapped, is_swapped) = watch::channel(false);
    let is_for_block = |asked: &Asked| asked.uri().path().contains("_flotilla/blocks");
    let address = member.http.clone();
    let hold_blocks = move |asked: Asked| {
        let mut is_swapped = is_swapped.clone();
        let address = address.clone();
        async move {
            if is_for_block(&asked) {
                is_swapped.wait_for(|is_swapped| *is_swapped).await.unwrap();
            }
            forward(address, asked).await
        }
    };
    let proxy = Mock::start(hold_blocks).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&proxy.address), 1).await.unwrap();
    let merge = async {
        wait_for("a request for a block", LIMIT, || async { proxy.seen().iter().any(is_for_block).then_some(()) })
            .await;
        member.ask(&["gc", "resume"]).await;
        wait_for_redirect(member, &path).await;
        swapped.send_replace(true);
    };
    let client = stateless.client();
    let (answer, ()) = tokio::join!(client.get(&path), merge);
    assert!(answer.unwrap().body == layer);
    assert_eq!(stateless.fetched("relay").await, 0);

    let copy = wait_for("the copy in the second store", LIMIT, || object(second.path(), LAYER_BYTES)).await;
    assert!(fs::read(copy).unwrap() == layer);

    archived(member).await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    cluster.nodes[0].environment.push(("REGISTRY_STORAGE_REDIRECT_MERGERATE".to_owned(), "off".to_owned()));
    cluster.restart(0).await.unwrap();

    let signed = wait_for_redirect(&cluster.nodes[0], &path).await;
    assert!(Client::new([store.s3.clone()]).get(&signed).await.unwrap().body == layer);
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}
