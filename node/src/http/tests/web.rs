//! Parts of the web page that need control over time or the store. `tests/it/web` has the rest.

use super::{
    access::{access, seed},
    *,
};
use crate::{admin::Admin, auth::Logins, browse::Browser, http::Web, ui::assets};
use flotilla_base::config::Served;
use std::time::Duration;

pub(super) const OURS: (&str, &str) = ("sec-fetch-site", "same-origin");

pub(super) fn parts(registry: &Registry, metadata: &Arc<LocalStore>, access: &Arc<Access>) -> Web {
    Web {
        ui: Served::Always,
        api: Served::Always,
        browser: Browser::new(registry.clone()),
        logins: Some(Logins::new(metadata.clone(), "c")),
        observers: Vec::new(),
        admin: Admin::new(registry.clone(), access.clone(), None, Lifecycle::new(), None),
    }
}

/// Returns the cookie.
pub(super) async fn sign_in(cluster: &Cluster, user: &str) -> String {
    let answer = cluster.send(Method::POST, "/ui/-/sign-in", &[OURS], format!("user={user}&password=secret")).await;
    answer.expect(303).field("set-cookie").split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn a_login_outlasts_its_key_and_ends_after_eight_hours_on_every_node() {
    let cluster = Cluster::accessed(3, access(None)).await;
    seed(&cluster, "team/app");
    let cookies = [sign_in(&cluster, "ann").await, sign_in(&cluster, "ann").await];
    cluster.send(Method::POST, "/ui/-/sign-out", &[OURS, ("cookie", &cookies[1])], "").await.expect(303);
    let key =
        wire::AddTokenKey { key_id: vec![1; 16].into(), secret: vec![1; 32].into(), rotate_ms: 0, keep_ms: 86_400_000 };
    cluster.metadata.apply(Command::AddTokenKey(key)).unwrap();
    assert_eq!(cluster.metadata.view().unwrap().token_keys().unwrap().len(), 2);
    for (seconds, statuses, records) in [(0, [200, 303], 1), (8 * 3600 - 1, [200, 303], 1), (1, [303, 303], 0)] {
        cluster.metadata.advance(Duration::from_secs(seconds)).unwrap();
        for node in 0..3 {
            for (cookie, status) in cookies.iter().zip(statuses) {
                cluster.send_to(node, Method::GET, "/ui/team/app", &[("cookie", cookie)], "").await.expect(status);
            }
        }
        assert_eq!(cluster.metadata.snapshot().keys().filter(|key| key[0] == 0x61).count(), records);
    }
}

#[tokio::test]
async fn the_files_are_small_and_cached_only_under_their_own_names() {
    let cluster = Cluster::of(1).await;
    let [style, script, icon] = assets::ALL.each_ref().map(|asset| asset.text.len());
    assert!(script < 10_000 && style + script + icon < 60_000);
    let file = format!("/ui/-/files/{}", assets::ALL[0].name);
    for (path, caching) in
        [(&*file, "max-age=31536000, immutable"), ("/ui/-/files/old.css", "no-store"), ("/ui/", "no-store")]
    {
        assert_eq!(cluster.get(path).await.expect(200).field("cache-control"), caching);
    }
}

#[test]
#[should_panic(expected = "undocumented")]
fn an_answer_with_an_unknown_field_does_not_pass_the_description_of_the_api() {
    openapi::check(&Method::GET, "/api/v1/digests/x", StatusCode::OK, br#"{"images":[],"more":false,"other":1}"#);
}
