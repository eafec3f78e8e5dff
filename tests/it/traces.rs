//! Traces, as a collector receives them.

use flotilla_tests::{
    cluster::Cluster,
    http::{digest_of, full},
    mock::{Mock, header, reply},
    wait_for,
};
use http::Method;
use opentelemetry_proto::tonic::{collector::trace::v1::ExportTraceServiceRequest, common::v1::any_value::Value};
use prost::Message as _;
use std::{cell::RefCell, collections::BTreeSet, time::Duration};

const LIMIT: Duration = Duration::from_secs(60);
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT: &str = "b7ad6b7169203331";

#[derive(Clone, Debug)]
struct Span {
    service: String,
    node: String,
    name: String,
    trace: String,
    id: String,
    parent: String,
}

/// The spans that have arrived since the last call.
fn received(collector: &Mock) -> Vec<Span> {
    let mut found = Vec::new();
    for asked in collector.seen() {
        assert_eq!(header(&asked, "x-key"), "secret");
        // gRPC puts five bytes before a message.
        let message = &asked.body()[if asked.uri().path() == "/v1/traces" { 0 } else { 5 }..];
        for sent in ExportTraceServiceRequest::decode(message).unwrap().resource_spans {
            let attributes = sent.resource.unwrap().attributes;
            let text = |key| match &attributes.iter().find(|one| one.key == key).unwrap().value.as_ref().unwrap().value
            {
                Some(Value::StringValue(text)) => text.clone(),
                other => panic!("{key} is {other:?}"),
            };
            found.extend(sent.scope_spans.into_iter().flat_map(|scope| scope.spans).map(|span| Span {
                service: text("service.name"),
                node: text("service.instance.id"),
                name: span.name,
                trace: hex::encode(span.trace_id),
                id: hex::encode(span.span_id),
                parent: hex::encode(span.parent_span_id),
            }));
        }
    }
    found
}

#[tokio::test]
async fn a_push_through_a_follower_is_one_tree_with_spans_of_both_nodes() {
    for protocol in ["grpc", "http/protobuf"] {
        let collector = Mock::start(|_| async { reply(200, &[("grpc-status", "0")], "") }).await.unwrap();
        let mut cluster = Cluster::builder().prepare().unwrap();
        for node in &mut cluster.nodes {
            let variables = [
                ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url.as_str()),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
                ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=secret"),
                ("OTEL_SERVICE_NAME", "images"),
                ("OTEL_BSP_SCHEDULE_DELAY", "100"),
                ("OTEL_PROPAGATORS", "b3"),
                ("REGISTRY_LOG_LEVEL", "warn"),
            ];
            node.environment.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
            node.start().unwrap();
        }
        cluster.wait_ready().await;
        let leader = cluster.leader().await;
        let follower = &cluster.nodes[(leader + 1) % 3];
        let (client, blob) = (follower.client(), format!("/v2/team/app/blobs/{}", digest_of(b"abc")));
        let (sampled, unsampled) = (format!("00-{TRACE}-{CLIENT}-01"), format!("00-{}-{CLIENT}-00", "1".repeat(32)));
        client.send_body(Method::GET, &blob, &[("traceparent", &unsampled)], full("".into())).await.unwrap();
        for (method, path, body) in
            [(Method::POST, blob.replace("blobs/", "blobs/uploads/?digest="), "abc"), (Method::GET, blob, "")]
        {
            let answer =
                client.send_body(method, &path, &[("traceparent", &sampled)], full(body.into())).await.unwrap();
            assert!(answer.status.is_success(), "{path}: {}", answer.status);
        }
        let all = RefCell::new(Vec::new());
        let spans = wait_for("a whole tree", LIMIT, || async {
            all.borrow_mut().extend(received(&collector));
            let spans = all.borrow().clone();
            let has = |id: &str| spans.iter().any(|span| span.id == id);
            let is_whole = spans.iter().all(|span| span.parent == CLIENT || has(&span.parent));
            let ends = spans.iter().filter(|span| span.parent == CLIENT).count() == 2;
            (is_whole && ends && spans.iter().any(|span| span.name == "commit")).then_some(spans)
        })
        .await;
        assert!(spans.iter().all(|span| span.trace == TRACE && span.service == "images"), "{spans:#?}");
        let names: BTreeSet<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert!(names.is_superset(&["GET blob", "barrier", "propose", "store put", "store read"].into()), "{names:?}");
        for commit in spans.iter().filter(|span| span.name == "commit") {
            let above = spans.iter().find(|span| span.id == commit.parent).unwrap();
            assert_eq!((&*above.name, &above.node), ("propose", &follower.cluster));
            assert_ne!(commit.node, follower.cluster);
        }
        let log = follower.log_text();
        assert!(log.contains("OTEL_PROPAGATORS has no effect") && !log.contains("OTEL_SERVICE_NAME"), "{log}");
    }
}

#[tokio::test]
async fn a_collector_that_refuses_is_reported() {
    let collector = Mock::start(|_| async { reply(401, &[], "") }).await.unwrap();
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let url = format!("{}/v1/traces", collector.url);
    cluster.nodes[0].environment.push(("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT".to_owned(), url));
    cluster.restart(0).await.unwrap();
    cluster.client().get("/v2/").await.unwrap();
    cluster.nodes[0].wait_log("spans are lost").await;
    assert_eq!(collector.seen()[0].uri().path(), "/v1/traces");
}
