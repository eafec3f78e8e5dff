#[path = "../../../../tests/src/azurite.rs"]
mod azurite;
#[path = "../../../../tests/src/gcs.rs"]
#[expect(dead_code, reason = "the integration tests use the rest")]
mod google;

use super::*;
use crate::{Budget, Metrics, contract};
use azurite::Azurite;
use flotilla_base::{
    config::{self, Driver},
    lifecycle::Lifecycle,
};
use futures_util::TryStreamExt as _;
use google::{Gcs, error, reply};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::collections::VecDeque;
use tokio::{net::TcpListener, task::JoinSet};

fn open(driver: &str) -> Cloud {
    let budget = Budget::new(24 << 20, 1 << 30, std::env::temp_dir(), Default::default(), Metrics::default());
    let base = |root: &str| Base::new(root, budget.clone(), Lifecycle::new(), Metrics::default());
    match config::from_yaml(&format!("storage: {{{driver}}}"), []).unwrap().config.storage.driver {
        Driver::Azure(azure) => Cloud::azure(&azure, base(azure.root_directory.as_deref().unwrap_or_default())),
        Driver::Gcs(gcs) => Cloud::gcs(&gcs, base(&gcs.root_directory)),
        other => panic!("{other:?}"),
    }
    .unwrap()
}

fn azure(address: &str, more: &str) -> Cloud {
    open(&format!("azure: {{{}, accountkey: '{}', {more}}}", Azurite::settings(address), azurite::KEY))
}

/// A part of a request's method and target, the response that it gets, and whether the bucket performs it first.
type Fault = (&'static str, Response<Bytes>, bool);

/// The mock of Google behind a list of faults, each of which happens once.
struct Server {
    address: String,
    bucket: Gcs,
    faults: Arc<Mutex<VecDeque<Fault>>>,
    seen: Arc<Mutex<Vec<Request<Bytes>>>>,
    _tasks: JoinSet<()>,
}

impl Server {
    async fn start() -> Self {
        let (listener, mut tasks) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), JoinSet::new());
        let (address, bucket) = (listener.local_addr().unwrap().to_string(), Gcs::default());
        let (faults, seen) = (Arc::<Mutex<VecDeque<Fault>>>::default(), Arc::<Mutex<Vec<_>>>::default());
        let shared = (bucket.clone(), faults.clone(), seen.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (bucket, faults, seen) = shared.clone();
            async move {
                let (head, body) = request.into_parts();
                let asked = Request::from_parts(head, body.collect().await?.to_bytes());
                let line = format!("{} {}", asked.method(), asked.uri());
                let fault = faults.lock().pop_front_if(|(part, ..)| line.contains(*part));
                let own = fault.as_ref().is_none_or(|(.., is_performed)| *is_performed).then(|| bucket.answer(&asked));
                seen.lock().push(asked.map(|_| Bytes::new()));
                Ok::<_, hyper::Error>(fault.map(|(_, answer, _)| answer).or(own).unwrap().map(Full::new))
            }
        });
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { address, bucket, faults, seen, _tasks: tasks }
    }

    fn gcs(&self, bucket: &str) -> Cloud {
        open(&format!("gcs: {{bucket: {bucket}, rootdirectory: /root/, credentials: {}}}", Gcs::key(&self.address)))
    }

    fn fail(&self, part: &'static str, answer: &Response<Bytes>, times: usize) {
        self.faults.lock().extend((0..times).map(|_| (part, answer.clone(), false)));
    }

    /// The requests since the last call. All faults must have happened.
    fn seen(&self) -> Vec<Request<Bytes>> {
        assert_eq!(self.faults.lock().len(), 0);
        std::mem::take(&mut self.seen.lock())
    }
}

async fn google() -> (Cloud, Server) {
    let server = Server::start().await;
    (server.gcs(google::BUCKET), server)
}

async fn write(store: &Cloud, key: &Key, length: usize) -> Result<u64, Error> {
    let mut writer = store.writer(key.clone()).await?;
    writer.write(vec![7; length].into()).await?;
    writer.finish().await
}

#[track_caller]
fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    let Err(Error::Refused { context, .. }) = result else { panic!("{result:?}") };
    context
}

#[tokio::test]
#[ignore = "needs azurite"]
async fn azurite_keeps_the_contract() {
    let azurite = Azurite::start();
    let store = azure(&azurite.address, "rootdirectory: /a b/c/");
    contract::run(&store).await;
    store.try_requests(&contract::key()).await.unwrap();
    assert_eq!(store.presign(&contract::key(), UNSIGNED).await.unwrap(), None, "Azure would refuse the signature");
    assert_eq!(Vec::from_iter(azurite.objects().into_keys()), ["a b/c/flotilla.json"]);
}

#[tokio::test]
async fn the_mock_of_google_keeps_the_contract() {
    let (store, server) = google().await;
    contract::run(&store).await;
    store.try_requests(&contract::key()).await.unwrap();
    assert!(store.0.base.lifecycle.drained(Duration::from_secs(30)).await);
    assert_eq!(Vec::from_iter(server.bucket.objects().into_keys()), ["root/flotilla.json"]);
    assert_eq!(server.bucket.uploads(), 0);
    assert!(server.seen().iter().all(|asked| asked.method() != "PUT" || asked.headers().contains_key("content-md5")));
}

#[tokio::test]
#[ignore = "needs azurite"]
async fn the_tree_of_registry_2_in_azure_has_a_slash_in_front() {
    let azurite = Azurite::start();
    let (store, key, own) = (azure(&azurite.address, ""), Key::old("repositories/a/link").unwrap(), contract::key());
    assert!(!store.holds_distribution_layout().await.unwrap());
    azurite.put(&format!("/{key}"), b"two");
    azurite.put(&format!("/{OLD_TREE}repositories/b/link"), b"");
    contract::put(&store, &own, b"own").await;
    let files: Vec<OldFile> = store.old_files("repositories/").try_collect().await.unwrap();
    let files = Vec::from_iter(files.iter().map(|file| (file.path.as_str(), file.length)));
    assert_eq!(files, [("repositories/a/link", 3), ("repositories/b/link", 0)]);
    assert_eq!(store.list(OLD_TREE, Some(key.as_str())).await.unwrap().objects.len(), 1);
    assert_eq!(store.list("", None).await.unwrap().objects.len(), 1);

    azurite.put(key.as_str(), b"three");
    assert_eq!(contract::get(&store, &key, 0..9).await.unwrap(), b"two");
    assert!(refusal(azure(&azurite.address, "").length(&key).await).contains("has both"));
    assert!(refusal(azure(&azurite.address, "").try_requests(&own).await).contains("has both"));
    assert_eq!(contract::get(&azure(&azurite.address, "rootdirectory: /"), &key, 0..9).await.unwrap(), b"three");
    store.delete(vec![key.clone(), own]).await.into_iter().for_each(|one| one.result.unwrap());
    assert_eq!(
        Vec::from_iter(azurite.objects().into_keys()),
        [format!("/{OLD_TREE}repositories/b/link"), key.to_string()]
    );
}

#[tokio::test]
async fn a_missing_bucket_is_not_a_missing_object() {
    let server = Server::start().await;
    assert_each_request_fails_with(server.gcs("other"), "storage.gcs.bucket").await;
}

#[tokio::test]
#[ignore = "needs azurite"]
async fn a_missing_container_or_a_wrong_key_is_not_a_missing_object() {
    let azurite = Azurite::start();
    let settings = Azurite::settings(&azurite.address);
    let other = settings.replace(azurite::CONTAINER, "other");
    let no_container = open(&format!("azure: {{{other}, accountkey: '{}'}}", azurite::KEY));
    assert_each_request_fails_with(no_container, "storage.azure.container").await;
    let wrong_key = open(&format!("azure: {{{settings}, accountkey: aHVzaA==}}"));
    assert_each_request_fails_with(wrong_key, "storage.azure.accountkey").await;
}

async fn assert_each_request_fails_with(store: Cloud, advice: &str) {
    let key = contract::key();
    let texts = [
        refusal(store.length(&key).await),
        refusal(contract::get(&store, &key, 0..1).await),
        refusal(store.read_marker().await),
        refusal(store.list("a/", None).await),
        refusal(write(&store, &key, 1).await),
    ];
    assert!(texts.iter().all(|text| text.contains(advice) && !text.contains("aHVzaA")), "{texts:#?}");
    refusal(store.delete(vec![key]).await.remove(0).result);
}

#[tokio::test]
async fn a_404_of_a_proxy_proves_nothing() {
    let ((store, server), key) = (google().await, contract::key());
    contract::put(&store, &key, b"bytes").await;
    let page = reply(404, &[], "<html>no route</html>");
    server.fail("", &page, 20);
    assert!(matches!(store.length(&key).await, Err(Error::Unavailable { .. })));
    assert!(matches!(store.read_marker().await, Err(Error::Unavailable { .. })));
    assert!(matches!(store.delete(vec![key]).await[0].result, Err(Error::Unavailable { .. })));
    assert_eq!(server.seen().len(), 21);
}

#[tokio::test]
async fn throttling_is_waited_out_but_failures_are_not() {
    let (store, server) = google().await;
    for (status, code) in [(429, "TooManyRequests"), (503, "SlowDown"), (503, "ServerBusy"), (500, "OperationTimedOut")]
    {
        server.fail("partNumber=2", &error(status, code), 1);
    }
    server.fail("partNumber=2", &error(400, "BadDigest"), 2);
    write(&store, &contract::key(), contract::PART + 1).await.unwrap();
    assert_eq!(server.seen().len(), 10);
    // Deletes are given up after their first round.
    server.fail("DELETE", &error(503, "ServiceUnavailable"), 5 * DELETES);
    let deleted = store.delete((0..1_000).map(|_| contract::key()).collect()).await;
    assert_eq!(deleted.iter().filter(|one| matches!(one.result, Err(Error::Unavailable { .. }))).count(), 1_000);
    assert_eq!(server.seen().len(), 5 * DELETES);
    server.fail("GET", &error(409, "BlobArchived"), 1);
    assert!(refusal(contract::get(&store, &contract::key(), 0..1).await).contains("online tier"));
}

#[tokio::test]
async fn only_an_object_that_exists_ends_an_upload() {
    let (store, server) = google().await;
    for answer in [error(200, "InternalError"), reply(200, &[], "<?xml version='1.0'?>\n \n")] {
        server.fail("PUT", &error(503, "SlowDown"), 1);
        let mut writer = store.writer(contract::key()).await.unwrap();
        writer.write(vec![7; contract::PART + 1].into()).await.unwrap();
        server.fail("POST", &answer, 5);
        server.fail("POST", &error(404, "NoSuchUpload"), 5);
        assert!(matches!(writer.finish().await, Err(Error::Unavailable { .. })));
        assert_eq!((server.seen().len(), server.bucket.objects().len()), (18, 0));
    }
    // The response is lost, and the next attempts find no upload.
    let mut writer = store.writer(contract::key()).await.unwrap();
    writer.write(vec![7; contract::PART + 1].into()).await.unwrap();
    server.faults.lock().push_back(("POST", reply(502, &[], ""), true));
    writer.finish().await.unwrap();
    assert_eq!((server.seen().len(), server.bucket.objects().len()), (9, 1));
}

#[tokio::test]
async fn an_object_that_appears_after_all_attempts_ends_an_upload() {
    let (store, server) = google().await;
    let mut writer = store.writer(contract::key()).await.unwrap();
    writer.write(vec![7; contract::PART + 1].into()).await.unwrap();

    // The store joins the parts during the second round of attempts, and never confirms it.
    server.fail("POST", &reply(504, &[], ""), 9);
    server.faults.lock().push_back(("POST", reply(504, &[], ""), true));
    writer.finish().await.unwrap();
    let posts = server.seen().iter().filter(|asked| asked.method() == "POST").count();
    assert_eq!((posts, server.bucket.objects().len()), (11, 1));
}

#[tokio::test]
async fn a_listing_passes_folders_and_is_not_ended_by_another_document() {
    let (store, server) = google().await;
    for (name, content) in [("root/", ""), ("root/a-b/1", "x"), ("root/a/", ""), ("root/a/1", "x")] {
        server.bucket.put(name, content.as_bytes());
    }
    server.fail("GET", &reply(200, &[], "<html>Please log in.</html>"), 1);
    let keys = store.list("", None).await.unwrap().objects.into_iter().map(|object| object.key);
    assert_eq!((Vec::from_iter(keys), server.seen().len()), (vec!["a-b/1".to_owned(), "a/1".to_owned()], 2));
    server.bucket.put("root/a//1", b"x");
    assert!(refusal(store.list("a/", None).await).contains("delete this object"));
}

#[tokio::test]
async fn a_listing_of_azure_passes_empty_pages_and_names_before_its_start() {
    let server = Server::start().await;
    let store = azure(&server.address, "");
    let answer = |names: &[&str], marker: &str| {
        let properties = "<Last-Modified>Wed, 01 Jan 2025 00:00:00 GMT</Last-Modified><Content-Length>1</Content-Length><Content-Type/>";
        let blobs =
            names.iter().map(|name| format!("<Blob><Name>{name}</Name><Properties>{properties}</Properties></Blob>"));
        let page = format!("<Blobs>{}</Blobs><NextMarker>{marker}</NextMarker>", String::from_iter(blobs));
        server.fail("comp=list", &reply(200, &[], format!("<EnumerationResults>{page}</EnumerationResults>")), 1);
    };
    answer(&["a/1", "a/2"], "t1");
    answer(&[], "t2");
    answer(&["a/3"], "t3");
    let page = store.list("a/", Some("a/2")).await.unwrap();
    assert_eq!((page.objects.len(), page.objects[0].key.as_str(), page.more), (1, "a/3", true));
    assert!(server.seen()[2].uri().to_string().contains("marker=t2"));
    // The order of a hierarchical namespace.
    answer(&["a/b/1", "a/b-c/1"], "");
    assert!(refusal(store.list("a/", None).await).contains("out of order"));
}

#[tokio::test]
async fn an_object_that_is_held_keeps_no_other_from_being_deleted() {
    let (store, server) = google().await;
    server.fail("DELETE", &error(403, "RetentionPolicyNotMet"), DELETES);
    let deleted = store.delete((0..DELETES + 1).map(|_| contract::key()).collect()).await;
    assert!(deleted[..DELETES].iter().all(|one| matches!(one.result, Err(Error::Refused { .. }))));
    assert!(deleted[DELETES].result.is_ok());
}

#[test]
fn a_key_of_google_that_is_unusable_is_not_shown() {
    let (file, key) = (tempfile::NamedTempFile::new().unwrap(), Gcs::key("127.0.0.1:1").to_string());
    let text = format!("storage: {{gcs: {{bucket: b, keyfile: {}}}}}", file.path().display());
    let storage = config::from_yaml(&text, []).unwrap().config.storage;
    let check = |content: String| {
        std::fs::write(&file, content).unwrap();
        crate::check(&storage)
    };
    check(format!("\u{feff}{key}\r\n")).unwrap();
    let damaged = [serde_json::to_string(&key).unwrap(), key.replace("\\n", " "), key.replace("\\n", "\\\\n")];
    let expected = refusal(check("{}".to_owned()));
    assert!(expected.starts_with("storage.gcs.keyfile: expected the JSON key"), "{expected}");
    damaged.into_iter().for_each(|content| assert_eq!(refusal(check(content)), expected));
}
