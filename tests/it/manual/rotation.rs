//! Rotates the key of the bucket as `docs/routine-tasks.md` says, while a client pulls through the load balancer.

use crate::auth_docs::{Book, Place};
use flotilla_tests::{
    cluster::{Cluster, Storage, operator},
    haproxy::Haproxy,
    http::{Client, Noise},
    wait::PATIENCE,
    wait_for,
};
use std::{cell::Cell, fs};

const VARIABLES: [&str; 2] = ["REGISTRY_STORAGE_S3_ACCESSKEY", "REGISTRY_STORAGE_S3_SECRETKEY"];

#[tokio::test]
#[ignore = "needs garage, haproxy"]
async fn the_key_of_the_bucket_is_rotated_without_a_failed_pull() {
    let garage = crate::garage().await;
    let storage = Storage::garage(&garage).await.unwrap();
    let Storage::S3 { bucket, access_key: old_key, .. } = storage.clone() else {
        unreachable!("Garage is an S3 store")
    };
    let mut cluster = Cluster::builder().storage(storage).start().await.unwrap();
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let client = Client::new([balancer.listen.clone()]);
    crate::storage::push(&client, "team/app", "v1", &[100_000]).await;

    let new_key = [format!("GK{}", "ab".repeat(12)), "cd".repeat(32)];
    garage.cli(&["key", "import", "--yes", &new_key[0], &new_key[1]]).await.unwrap();
    garage.cli(&["bucket", "allow", "--read", "--write", &bucket, "--key", &new_key[0]]).await.unwrap();

    let book = Book::chapter(&["routine-tasks.md"], "routine");
    let place = Place::new();
    place.set("PATH", &format!("{}:{}", operator().parent().unwrap().display(), std::env::var("PATH").unwrap()));
    place.stands_for("node-1.example:5001", &cluster.nodes[0].ops);
    fs::copy(&cluster.nodes[0].config, place.path("etc/config.yml")).unwrap();
    let check = async |secret: &str| {
        let variables = format!("{}={}\n{}={secret}\n", VARIABLES[0], new_key[0], VARIABLES[1]);
        fs::write(place.path("etc/environment"), variables).unwrap();
        place.sh(book.block("check-key")).await
    };
    check("mistyped").await.expect_err("the key is wrong");
    check(&new_key[1]).await.unwrap();

    let is_done = Cell::new(false);
    let rotation = async {
        for number in 0..cluster.nodes.len() {
            cluster.nodes[number].stop().await.unwrap();
            cluster.nodes[number].environment.extend(VARIABLES.map(str::to_owned).into_iter().zip(new_key.clone()));
            cluster.restart(number).await.unwrap();
            wait_for("the balancer", PATIENCE, || async { balancer.uses(number).then_some(()) }).await;
        }
        garage.cli(&["key", "delete", "--yes", &old_key]).await.unwrap();
        crate::storage::push(&client, "team/app", "v2", &[200_000]).await;
        is_done.set(true);
    };
    let pulls = async {
        let layer = format!("/v2/team/app/blobs/{}", Noise::new(100_000, 100_000).digest());
        while !is_done.get() {
            client.get("/v2/team/app/manifests/v1").await.unwrap();
            client.get(&layer).await.unwrap();
        }
    };
    tokio::join!(rotation, pulls);
    book.close();
}
