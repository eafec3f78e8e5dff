//! Outages of an upstream, on a paused clock and without connections.

use super::*;
use crate::proxy::{Names, Place, retry_while_away};
use flotilla_client::error::{OciError, Refusal};
use flotilla_metadata::local::LocalStore;
use http::{Method, StatusCode};
use std::future::{pending, ready};
use tokio::time::sleep;

type Answer = Result<(), client::Error>;

/// An upstream, and an image of it.
fn upstream() -> (Endpoint, Image) {
    let text = "storage: {filesystem: }\nproxy: {remoteurl: 'http://registry.test'}";
    let config = config::from_yaml(text, []).unwrap().config.proxy.unwrap();
    let metadata = Arc::new(LocalStore::new());
    let upstream = Endpoint::open("registry.test", &config.upstreams[0], metadata, Metrics::default()).unwrap();
    match Names::new(&config).find(&"team/app".parse().unwrap(), None) {
        Place::Upstream(image) => (upstream, image),
        other => panic!("{other:?}"),
    }
}

fn refused(status: StatusCode) -> Answer {
    let (method, path, headers) = (Method::GET, "/v2/".to_owned(), HeaderMap::new());
    let refusal = Refusal { method, path, status, headers, errors: Vec::new(), retry_after: None };
    Err(client::Error::Refused(Box::new(refusal)))
}

#[tokio::test(start_paused = true)]
async fn a_response_that_stops_in_the_middle_is_an_outage() {
    let (upstream, image) = upstream();
    let stuck = upstream.request(&image, Kind::Other, "v1", pending::<Answer>()).await;
    assert!(matches!(stuck, Err(Error::Away { limited: false, .. })), "{stuck:?}");
    assert!(upstream.is_failing());
}

#[tokio::test(start_paused = true)]
async fn after_a_stall_clients_wait_briefly_until_content_arrives_again() {
    let (upstream, image) = upstream();
    let slow = || async {
        sleep(STALLED_WAIT * 2).await;
        Answer::Ok(())
    };
    upstream.state.lock().stalled = Some(Instant::now());
    upstream.request(&image, Kind::Other, "v1", ready(Ok(()))).await.unwrap();

    let start = Instant::now();
    let result = retry_while_away(&upstream, || upstream.request_content(&image, Kind::Other, "v1", slow())).await;
    assert!(matches!(result, Err(Error::Stalled(_))), "{result:?}");
    assert_eq!(start.elapsed().as_secs(), STALLED_WAIT.as_secs());

    upstream.request_content(&image, Kind::Other, "v1", ready(Ok(()))).await.unwrap();
    upstream.request_content(&image, Kind::Other, "v1", slow()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn any_response_ends_an_outage() {
    let (upstream, image) = upstream();
    for status in [StatusCode::NOT_FOUND, StatusCode::UNAUTHORIZED] {
        upstream.request(&image, Kind::Other, "v1", ready(refused(StatusCode::BAD_GATEWAY))).await.unwrap_err();
        let paused = upstream.request(&image, Kind::Other, "v1", ready(Ok(()))).await;
        assert!(matches!(paused, Err(Error::Away { .. })), "{paused:?}");
        sleep(OUTAGE + RETRY * 2).await;
        let answered = upstream.request(&image, Kind::Other, "v1", ready(refused(status))).await;
        assert!(matches!(answered, Err(Error::Absent { .. } | Error::Denied(_))), "{answered:?}");
        upstream.request(&image, Kind::Other, "v1", ready(Ok(()))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_waits_is_served_if_a_long_outage_ends() {
    let (upstream, image) = upstream();
    for _ in 0..600 {
        upstream.request(&image, Kind::Other, "v1", ready(refused(StatusCode::BAD_GATEWAY))).await.unwrap_err();
        sleep(RETRY).await;
    }
    retry_while_away(&upstream, || upstream.request(&image, Kind::Other, "v1", ready(Ok(())))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_twenty_seconds_for_an_upstream_that_fails_or_hangs() {
    for hangs in [false, true] {
        let (upstream, image) = upstream();
        let response = || async move { if hangs { pending().await } else { refused(StatusCode::BAD_GATEWAY) } };

        let start = tokio::time::Instant::now();
        let result = retry_while_away(&upstream, || upstream.request(&image, Kind::Other, "v1", response())).await;
        assert!(matches!(result, Err(Error::Away { .. })), "{result:?}");
        assert!((19..=20).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_repository_does_not_keep_others_waiting() {
    let (upstream, broken) = upstream();
    let mut other = broken.clone();
    other.remote = "team/other".parse().unwrap();
    let mut waited = Duration::ZERO;
    for _ in 0..100 {
        // Many clients want the broken one, so one of them always comes first.
        upstream
            .request(&broken, Kind::Other, "v1", ready(refused(StatusCode::INTERNAL_SERVER_ERROR)))
            .await
            .unwrap_err();
        let is_served = upstream.request(&other, Kind::Other, "v1", ready(Ok(()))).await.is_ok();
        waited = if is_served { Duration::ZERO } else { waited + RETRY };
        assert!(waited <= OUTAGE + RETRY);
        sleep(RETRY).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_not_found_means_that_content_is_absent() {
    let (upstream, image) = upstream();
    for status in [400, 404, 405, 407, 410, 421] {
        let answer = upstream.request(&image, Kind::Other, "v1", ready(refused(status.try_into().unwrap()))).await;
        assert_eq!(matches!(answer, Err(Error::Absent { .. })), [404, 410].contains(&status), "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_trust_rule_is_passed_on_as_bounded_text() {
    let (upstream, image) = upstream();
    let ask = async |code: &str| {
        let Err(client::Error::Refused(mut refusal)) = refused(StatusCode::FORBIDDEN) else { unreachable!() };
        let message = format!("trust rule 1 blocks\n\u{1b}[2J{}", "ü".repeat(5_000));
        refusal.errors.push(OciError { code: code.to_owned(), message });
        let answer: Answer = Err(client::Error::Refused(refusal));
        upstream.request(&image, Kind::Pull, "v1", ready(answer)).await.unwrap_err()
    };
    let Error::Untrusted { reason, .. } = ask("UNTRUSTED").await else { panic!("the reason is lost") };
    assert!(reason.starts_with("trust rule 1 blocks") && !reason.contains(char::is_control), "{reason}");
    assert_eq!(reason.chars().count(), REASON_CHARS_MAX);
    assert!(matches!(ask("DENIED").await, Error::Denied(_)));
}
