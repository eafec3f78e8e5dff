//! Who has pulled an image, and what runs where.

use super::*;

#[tokio::test]
async fn owners_learn_who_has_pulled_an_image_also_after_its_purge() {
    let site = Site::with_team(3).await;
    let digest = site.push(&user("ann"), "pay/api", "leak").await;
    site.push(&user("ann"), "pay/api", "other").await;
    assert_eq!(site.pull(&user("carol"), "pay/api", "leak").await, 401);
    assert_eq!(site.pull(&user("ann"), "pay/api", "other").await, 200);
    get(&site.cluster.nodes[2], &user("bob"), "/v2/pay/api/manifests/leak").await.expect(200).unwrap();

    let accounts = async |image: &str| {
        let answer = site.ask("ann", "ListPullers", json!({ "image": image })).await;
        Vec::from_iter(answer["pullers"].as_array().unwrap().iter().map(|puller| puller["account"].clone()))
    };
    let first =
        wait_for("the record", LIMIT, || async { Some(accounts("pay/api:leak").await).filter(|all| !all.is_empty()) });
    assert_eq!(first.await, ["bob"]);
    assert_eq!(site.call("bob", "ListPullers", json!({"image": "pay/api:leak"})).await.0, 403);

    site.ok("delete pay/api:leak --purge --yes").await;
    assert!(site.ok(&format!("pullers pay/api@{digest}")).await.contains("\nbob "));
}

#[tokio::test]
async fn the_images_of_a_source_are_listed_and_follow_a_rename() {
    let site = Site::with_team(1).await;
    site.write("robots.yml", "reporter: {allow: ['**:report']}");
    site.apply("").await;
    site.push(&user("ann"), "pay/api", "v1").await;
    let report = async || {
        let body = json!({"images": ["pay/api:v1"]}).to_string();
        site.send(&site.robot("reporter"), Method::POST, "/api/v1/running/prod", "application/json", body)
            .await
            .expect(200)
            .unwrap()
    };
    report().await;
    assert_eq!(site.ok("running list prod").await, "pay/api:v1\n");
    site.fails("running list staging", "there is no source").await;

    site.ok("repository rename pay/api pay/gateway --yes").await;
    assert_eq!(site.ok("running list prod").await, "pay/gateway:v1\n");
    report().await;
    assert!(site.ok("running list prod").await.contains("pay/gateway:v1\n"));
}
