//! Manifests: what is none is refused and leaves nothing, what one reader would take for something else too (GHSA-qq97-vm5h-rrhg
//! and its kin), and odd ones are kept byte for byte.

use super::*;
use serde_json::Value;
use sha2::{Digest, Sha512};
use std::time::Duration;
use tokio::net::TcpListener;

const REPO: &str = "man/app";
const DOCKER: &str = "application/vnd.docker.distribution.manifest.v2+json";
const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const SCHEMA_1: &str = "application/vnd.docker.distribution.manifest.v1+prettyjws";
const FOREIGN: &str = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";
const LAYER: &[u8] = b"a layer";

fn config() -> String {
    descriptor("application/vnd.oci.image.config.v1+json", &digest_of(b"{}"), 2)
}

fn layer() -> String {
    descriptor("application/vnd.oci.image.layer.v1.tar", &digest_of(LAYER), LAYER.len())
}

fn absent(number: u8) -> String {
    format!("sha256:{}", hex::encode([number; 32]))
}

/// An image with this config and these layers; `rest` are more fields, each with a comma before it.
fn of(config: &str, layers: &str, rest: &str) -> String {
    format!(r#"{{"schemaVersion":2,"mediaType":"{OCI_MANIFEST}","config":{config},"layers":{layers}{rest}}}"#)
}

fn with(rest: &str) -> String {
    of(&config(), &format!("[{}]", layer()), rest)
}

fn index(children: &[String], rest: &str) -> String {
    format!(r#"{{"schemaVersion":2,"mediaType":"{INDEX}","manifests":[{}]{rest}}}"#, children.join(","))
}

fn untyped(document: &str) -> String {
    let start = document.find(r#""mediaType""#).unwrap();
    let end = document[start..].find(',').unwrap();
    document[..start].to_owned() + &document[start + end + 1..]
}

#[track_caller]
fn sent(kind: &str, reference: &str, body: impl AsRef<[u8]>) -> Request {
    put_as(kind, &format!("{REPO} {reference}"), body)
}

fn path(reference: &str) -> String {
    format!("/v2/{REPO}/manifests/{reference}")
}

pub async fn documents(run: &Run) {
    run.blob(REPO, b"{}").await;
    run.blob(REPO, LAYER).await;
    let refused: Vec<(&str, Vec<u8>)> = refused();
    let bad = |(kind, body): &(&'static str, Vec<u8>)| (sent(kind, "bad", body), no(400, "MANIFEST_INVALID"));
    run.all(refused.iter().map(bad)).await;
    run.all(incomplete()).await;
    let gone = |(_, body): &(&str, Vec<u8>)| (head(path(&digest_of(body))), no(404, "MANIFEST_UNKNOWN"));
    run.all(refused.iter().map(gone)).await;
    run.everywhere(get(path("bad")), no(404, "MANIFEST_UNKNOWN")).await;

    for (number, (kind, body)) in accepted().into_iter().enumerate() {
        let (digest, tag) = (digest_of(body.as_bytes()), format!("good-{number}"));
        let put = yes(201).field("docker-content-digest", &digest).field("location", path(&digest));
        let found = yes(200).body(&body).field("content-type", kind).field("etag", format!("\"{digest}\""));
        run.steps([(sent(kind, &tag, &body), put.field("content-length", 0)), (get(path(&tag)), found.clone())]).await;
        run.ask(get(path(&digest)).with("Accept: text/html"), found.field("docker-content-digest", &digest)).await;
    }
    values(run).await;
    types(run).await;
    indexes(run).await;
    addresses(run).await;
}

/// Documents that no reader should take, and such as two readers would take for two things; each with its `Content-Type`.
fn refused() -> Vec<(&'static str, Vec<u8>)> {
    let (image, list) = (with(""), index(&[], ""));
    let (plain, config, layer) = (untyped(&image), config(), layer());
    let utf16 = image.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let binary = [with(r#","x":""#).trim_end_matches('}').as_bytes(), b"\xff\xfe\"}"].concat();
    let mut refused = vec![(OCI_MANIFEST, utf16), (OCI_MANIFEST, binary), (INDEX, b"{}".to_vec())];
    let mut add = |kind, body: String| refused.push((kind, body.into_bytes()));
    for body in
        "|   \r\n|null|[]|[{}]|{|{}|{}{}|{} x|0|2|\"x\"|true|nul|NaN|<html>|{\"a\":}|\0|\u{1}|\u{feff}{}".split('|')
    {
        add(OCI_MANIFEST, body.to_owned());
    }
    add(OCI_MANIFEST, "[".repeat(1_000_000));
    for body in [
        format!("[{image}]"),
        image[..image.len() - 1].to_owned(),
        image[..image.len() / 2].to_owned(),
        format!("{image}{image}"),
        format!("{image}x"),
        format!("{image}\0"),
        format!("/* a */{image}"),
        format!("\u{feff}{image}"),
        image.replace('"', "'"),
        image.replace("\"schemaVersion\":2,", ""),
        plain.replace("\"config\"", "\"no\""),
        image.replace(OCI_MANIFEST, "text/html"),
        image.replace(OCI_MANIFEST, "<script>alert(1)</script>"),
    ] {
        add(OCI_MANIFEST, body);
    }
    // A key twice, in another case, or of another kind of document; and what is no JSON.
    let twice = format!(r#","config":{config}|,"mediaType":"{OCI_MANIFEST}"|,"MediaType":"{INDEX}""#);
    let rest = r#",|,"x":"\ud800"|,"x":"a
        b"|,"x":NaN|,"x":1e400|,"x":[-1e400]|,"x":01
        |,"schemaVersion":2|,"schemaVersion":1|,"SchemaVersion":1|,"layers":[]|,"laye\u0072s":[]|,"Layers":[]
        |,"layerſ":[]|,"CONFIG":{}|,"manifests":[]|,"manifests":null|,"Manifests":[]|,"MANIFESTS":[]|,"fsLayers":[]|,"Subject":{}
        |,"subject":{"digest":"x","size":1}"#;
    for rest in rest.split('|') {
        add(OCI_MANIFEST, with(rest));
        add("", untyped(&with(rest)));
    }
    twice.split('|').for_each(|rest| add(OCI_MANIFEST, with(rest)));
    for rest in format!(
        r#","layers":[]|,"config":{config}|,"config":null|,"fsLayers":[]|,"Layers":null|,"Config":null|,"manifestS":[]
        |,"MediaType":null|,"schemaversion":null|,"Subject":null|,"subject":{{}}"#
    )
    .split('|')
    {
        add(INDEX, index(&[], rest));
        add(LIST, index(&[], rest).replace(INDEX, LIST));
    }
    for depth in [("[", "]"), (r#"{"a":"#, "}")] {
        add(OCI_MANIFEST, with(&format!(r#","x":{}1{}"#, depth.0.repeat(100_000), depth.1.repeat(100_000))));
    }
    // The type of the request or of the document is another, or none of a manifest.
    let two: &'static str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json";
    for kind in
        [INDEX, LIST, SCHEMA_1, two, "application/json", "text/html", "application/octet-stream", "*/*", "x", "<a>"]
    {
        add(kind, image.clone());
        add(kind, plain.clone());
    }
    for (kind, body) in [
        (OCI_MANIFEST, list.clone()),
        (OCI_MANIFEST, untyped(&list)),
        (OCI_MANIFEST, image.replace(OCI_MANIFEST, DOCKER)),
        (OCI_MANIFEST, image.replace(OCI_MANIFEST, INDEX)),
        ("", image.replace(OCI_MANIFEST, INDEX)),
        ("", list.replace(INDEX, OCI_MANIFEST)),
        (DOCKER, image.clone()),
        (INDEX, list.replace(INDEX, LIST)),
        (INDEX, with(r#","manifests":[]"#).replace(OCI_MANIFEST, INDEX)),
        (INDEX, r#"{"schemaVersion":2}"#.to_owned()),
        ("text/html", image.replace(OCI_MANIFEST, "text/html")),
        (SCHEMA_1, r#"{"schemaVersion":1,"signatures":[]}"#.to_owned()),
        (OCI_MANIFEST, r#"{"schemaVersion":1,"name":"a","tag":"b","fsLayers":[],"history":[]}"#.to_owned()),
    ] {
        add(kind, body);
    }
    // Descriptors.
    let child = descriptor(OCI_MANIFEST, &absent(5), 2);
    let odd = |rest| config.replacen('{', rest, 1);
    add(OCI_MANIFEST, of(&config, &format!("[{}]", vec![&*layer; 10_001].join(",")), ""));
    add(INDEX, index(&vec![child; 10_001], ""));
    add(OCI_MANIFEST, of(&odd(r#"{"URLS":[],"#), "[]", ""));
    add(OCI_MANIFEST, of(&config, &format!("[{}]", odd(&format!(r#"{{"Digest":"{}","#, absent(5)))), ""));
    // CVE-2024-3727: digests out of documents were used unchecked, as paths.
    let (a64, upper) = ("a".repeat(64), "A".repeat(64));
    for digest in format!(
        "|x|sha256:|../../etc/passwd|sha256:../../../../etc/passwd|/{a64}|{a64}|sha256:{upper}|SHA256:{a64}|\
         sha256:{a64} |sha256:{a64}/..|sha256:{a64}\\u0000|sha256:{a64}\\n|sha256:{a64}a|sha256:{0}|sha256:{0}/|\
         sha256:{0}\\u00e9|md5:{1}|sha1:{1}|sha512:{a64}|sha256%3A{a64}|blake3:{a64}|<img src=x onerror=alert(1)>",
        &a64[1..],
        &a64[..32]
    )
    .split('|')
    {
        let bad = descriptor("a/b", digest, 2);
        let far = bad.replace("a/b", FOREIGN).replacen('{', r#"{"urls":["https://x/"],"#, 1);
        add(OCI_MANIFEST, of(&bad, "[]", ""));
        add(OCI_MANIFEST, of(&config, &format!("[{layer},{bad}]"), ""));
        add(OCI_MANIFEST, of(&config, &format!("[{far}]"), ""));
        add(OCI_MANIFEST, of(&config, "[]", &format!(r#","subject":{bad}"#)));
        add(INDEX, index(&[bad.replace("a/b", OCI_MANIFEST)], ""));
        add(INDEX, index(&[], &format!(r#","subject":{bad}"#)));
    }
    refused
}

/// References to what the repository does not hold: one error each.
fn incomplete() -> Vec<(Request, Want)> {
    let some = |kind: &str, count| (0..count).map(|n| descriptor(kind, &absent(n), 1)).collect::<Vec<_>>();
    let (layers, children, blobs) =
        (some("l", 5), some(OCI_MANIFEST, 4), some("application/vnd.oci.image.layer.v1.tar", 1));
    let far =
        |kind: &str, urls: &str| descriptor(kind, &absent(9), 1).replacen('{', &format!(r#"{{"urls":{urls},"#), 1);
    let urls = r#"["https://example.org/x"]"#;
    let long = descriptor("l", &format!("sha512:{}", "0".repeat(128)), 1);
    let as_child = descriptor(OCI_MANIFEST, &digest_of(b"{}"), 2);
    let image = |layer: String| (OCI_MANIFEST, of(&config(), &format!("[{layer}]"), ""), 1);
    [
        (OCI_MANIFEST, of(&layers[0], "[]", ""), 1),
        (OCI_MANIFEST, of(&config(), &format!("[{}]", layers.join(",")), ""), 5),
        image(format!("{0},{0}", layers[0])),
        image(long),
        image(descriptor("l", &absent(1), 1 << 62)),
        image(descriptor(FOREIGN, &absent(9), 1)),
        image(far(FOREIGN, "[]")),
        image(far(FOREIGN, "null")),
        image(far("application/vnd.oci.image.layer.v1.tar", urls)),
        (OCI_MANIFEST, of(&far(FOREIGN, urls), "[]", ""), 1),
        (INDEX, index(&children, ""), 4),
        (LIST, index(&children, "").replace(INDEX, LIST), 4),
        (INDEX, index(&[&children[1..], &blobs].concat(), ""), 4),
        (INDEX, index(&[as_child], ""), 1),
    ]
    .map(|(kind, body, count)| (sent(kind, "bad", body), no(400, "MANIFEST_BLOB_UNKNOWN").errors(count)))
    .into()
}

/// Odd documents that are manifests, with their types.
fn accepted() -> Vec<(&'static str, String)> {
    let (image, config, layer) = (with(""), config(), layer());
    let (plain, stated) = (untyped(&image), format!(r#""mediaType":"{OCI_MANIFEST}""#));
    let subject = |digest: &str, size| format!(r#","subject":{}"#, descriptor(OCI_MANIFEST, digest, size));
    let far = |kind: &str| {
        let far = descriptor(kind, &absent(5), 1).replacen('{', r#"{"urls":["https://example.org/x"],"#, 1);
        of(&config, &format!("[{layer},{far}]"), "")
    };
    let keys: Vec<_> = (0..200_000).map(|n| format!(r#""{n}":0"#)).collect();
    let caches = [
        descriptor("application/vnd.oci.image.layer.v1.tar+gzip", &digest_of(LAYER), LAYER.len()),
        descriptor("application/vnd.buildkit.cacheconfig.v0", &digest_of(b"{}"), 2),
    ];
    let with_config = |field: &str| of(&config.replacen('{', &format!("{{{field},"), 1), "[]", "");
    let larger = descriptor("l", &digest_of(LAYER), LAYER.len() + 1);
    let sizes = "-1 9223372036854775807 0 1 3 1099511627776 null".split(' ');
    let sized = |size: &str| {
        let config = config.replace(r#""size":2"#, &format!(r#""size":{size}"#));
        (OCI_MANIFEST, of(&config, "[]", ""))
    };
    let mut accepted = vec![
        (OCI_MANIFEST, image.clone()),
        (OCI_MANIFEST, plain.clone()),
        (OCI_MANIFEST, plain.clone() + " "),
        (DOCKER, image.replace(OCI_MANIFEST, DOCKER)),
        (OCI_MANIFEST, image.replace(&stated, r#""mediaType":"""#)),
        (OCI_MANIFEST, image.replace(&stated, r#""mediaType":null"#)),
        (OCI_MANIFEST, format!("\r\n\t {image} \n\n")),
        (OCI_MANIFEST, image.replace(':', " :\t ").replace("sha256 :\t ", "sha256:")),
        (OCI_MANIFEST, format!(r#"{{"layers":[{layer}],"config":{config},"schemaVersion":2}}"#)),
        (OCI_MANIFEST, plain.replace("layers", "l\\u0061yers").replace("sha256", "sh\\u0061256")),
        (OCI_MANIFEST, with(r#","x":{"y":[1,2.50,-0,1e3,null,true,"\u00e9é\/"]},"":"","é":"","fields":{"Layers":1}"#)),
        (OCI_MANIFEST, with(r#","annotations":{"a\u0000":"b\u0000\r\n"}"#)),
        (OCI_MANIFEST, with(r#","annotations":{"a":"1","a":"2","n":1},"x":[{"a":1,"a":2}]"#)),
        (OCI_MANIFEST, of(&config, &format!("[{layer},{larger}]"), "")),
        (
            OCI_MANIFEST,
            with(r#","annotations":{"<script>alert(1)</script>":"<img src=x>"},"artifactType":"text/html""#),
        ),
        (OCI_MANIFEST, with(r#","subject":null,"annotations":null,"artifactType":null"#)),
        (OCI_MANIFEST, with(&format!(r#","x":{{{}}}"#, keys.join(",")))),
        (OCI_MANIFEST, with(&subject(&absent(5), 7))),
        (OCI_MANIFEST, with(&subject(&digest_of(LAYER), LAYER.len()))),
        (OCI_MANIFEST, of(&config, "null", "")),
        (OCI_MANIFEST, of(&config, &format!("[{layer},{layer}]"), "")),
        (OCI_MANIFEST, of(&config, &format!("[{config}]"), "")),
        (OCI_MANIFEST, of(&config, &format!("[{}]", vec![&*layer; 9_999].join(",")), "")),
        (OCI_MANIFEST, with_config(r#""data":"e30=""#)),
        (OCI_MANIFEST, with_config(r#""platform":{"os":"x"},"urls":null,"annotations":{},"z":1"#)),
        (DOCKER, far(FOREIGN).replace(OCI_MANIFEST, DOCKER)),
        (OCI_MANIFEST, far("application/vnd.oci.image.layer.nondistributable.v1.tar+zstd")),
        (INDEX, index(&[], "")),
        (INDEX, index(&[], &subject(&absent(5), 7))),
        (LIST, index(&[], "").replace(INDEX, LIST)),
        (INDEX, r#"{"schemaVersion":2,"manifests":null}"#.to_owned()),
        (INDEX, index(&caches, "")),
    ];
    accepted.extend(sizes.map(sized));
    accepted
}

/// Every odd value in every field, with those that are taken (CVE-2024-36620 and others: null crashed the reader).
async fn values(run: &Run) {
    let odd = r#"null {} [] "" "x" "2" 0 1 -1 1.5 2.0 3 true [null] [7] ["a"] [[]] [{}] {"x":null} {"x":1} {"x":{}}
        {"x":[]} {"x":true}"#;
    let sizes = "null 0 1 -1 3";
    let rest = |subject| format!(r#","subject":{subject},"artifactType":"a/b","annotations":{{"a":"b"}}"#);
    let rest = rest(descriptor("a/b", &absent(5), 5));
    let child = with(",\"a\":\"child\"");
    run.ask(sent(OCI_MANIFEST, "child", &child), yes(201)).await;
    let child = descriptor(OCI_MANIFEST, &digest_of(child.as_bytes()), child.len()).replacen(
        '{',
        r#"{"platform":{"os":"x"},"#,
        1,
    );
    let mut cases = Vec::new();
    for (kind, document) in [(OCI_MANIFEST, with(&rest)), (INDEX, index(&[child], &rest))] {
        let document: Value = serde_json::from_str(&document).unwrap();
        for (field, taken) in [
            ("/schemaVersion", ""),
            ("/mediaType", r#"null """#),
            ("/config", ""),
            ("/config/digest", ""),
            ("/config/size", sizes),
            ("/config/mediaType", r#"null "" "x" "2""#),
            ("/layers", "null []"),
            ("/layers/0", ""),
            ("/layers/0/digest", ""),
            ("/layers/0/size", sizes),
            ("/manifests", "null []"),
            ("/manifests/0", ""),
            ("/manifests/0/digest", ""),
            ("/manifests/0/size", sizes),
            ("/manifests/0/mediaType", r#"null """#),
            ("/manifests/0/platform", odd),
            ("/subject", "null"),
            ("/subject/digest", ""),
            ("/subject/size", sizes),
            ("/artifactType", odd),
            ("/annotations", odd),
            ("/annotations/a", odd),
        ] {
            for value in odd.split_whitespace() {
                let mut changed = document.clone();
                let Some(place) = changed.pointer_mut(field) else { continue };
                *place = serde_json::from_str(value).unwrap();
                let want = match taken.split_whitespace().any(|taken| taken == value) {
                    true => yes(201),
                    false => no(400, "MANIFEST_INVALID").or(400, "MANIFEST_BLOB_UNKNOWN"),
                };
                cases.push((sent(kind, "odd", changed.to_string()), want));
            }
        }
    }
    run.all(cases).await;
}

/// Headers of a push, and the reference that it names.
async fn types(run: &Run) {
    let (image, bare) = (with(",\"a\":\"types\""), untyped(&with(",\"a\":\"untyped\"")));
    let (digest, long) = (digest_of(image.as_bytes()), "x".repeat(100 << 10));
    let sha512 = format!("sha512:{}", hex::encode(Sha512::digest(image.as_bytes())));
    let push = |lines: &str| put(path("types")).with(lines).body(&image);
    let largest = image.clone() + &" ".repeat((4 << 20) - image.len());
    run.steps([(put(path("large")).body(&largest).chunked(), yes(201)), (get(path("large")), yes(200).body(&largest))])
        .await;
    for parameters in ["", "; charset=utf-8", ";charset=\"a;b\"", ";", ";a=\"b;c\""] {
        run.ask(push(&format!("Content-Type: {OCI_MANIFEST}{parameters}")), yes(201)).await;
    }
    let gzip = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3, 0xab, 0xae, 5, 0, 0x43, 0xbf, 0xa6, 0xa3, 2, 0, 0, 0];
    run.steps([
        (push(&format!("Content-Type: {}", OCI_MANIFEST.to_uppercase())), yes(201)),
        (push(""), yes(201)),
        (push("Content-Type:"), yes(201).or(400, "MANIFEST_INVALID")),
        (push(&format!("Content-Type: {OCI_MANIFEST}\r\nContent-Type: text/html")), no(400, "MANIFEST_INVALID")),
        (push(&format!("Content-Type: text/html\r\nContent-Type: {OCI_MANIFEST}")), no(400, "MANIFEST_INVALID")),
        (push(&format!("Content-Type: {OCI_MANIFEST}\r\nContent-Type: {OCI_MANIFEST}")), no(400, "MANIFEST_INVALID")),
        (push("Content-Type: application/é"), no(400, "MANIFEST_INVALID")),
        (push(&format!("Content-Type: {long}")), any([431, 400])),
        (push("Content-Type: multipart/form-data; boundary=x"), no(400, "MANIFEST_INVALID")),
        (push("Content-Encoding: identity"), yes(201)),
        (push("Content-Range: bytes 0-4/5"), yes(201).or(400, "")),
        (push("").chunked(), yes(201)),
        (sent(OCI_MANIFEST, "bad", gzip), no(400, "MANIFEST_INVALID")),
        (sent(OCI_MANIFEST, "bad", gzip).with("Content-Encoding: gzip"), any([400, 415])),
        (sent(OCI_MANIFEST, "bad", "x").with("Content-Encoding: zstd, br"), any([400, 415])),
        (get(path("types")), yes(200).field("content-type", OCI_MANIFEST).body(&image)),
        // The same bytes have one type.
        (sent(DOCKER, "typed", &bare), yes(201)),
        (sent(OCI_MANIFEST, "typed", &bare), yes(201)),
        (sent(DOCKER, "typed", &bare), yes(201)),
        (get(path("typed")), yes(200).field("content-type", OCI_MANIFEST).body(&bare)),
        (sent(OCI_MANIFEST, &digest, &image), yes(201).field("docker-content-digest", &digest)),
        (sent(OCI_MANIFEST, &digest.replace(':', "%3A"), &image), yes(201)),
        (sent(OCI_MANIFEST, &sha512, &image), yes(201).field("docker-content-digest", &sha512)),
        (get(path(&sha512)), yes(200).body(&image)),
        (sent(OCI_MANIFEST, &format!("sha512:{}", "0".repeat(128)), &image), no(400, "DIGEST_INVALID")),
        (sent(OCI_MANIFEST, &digest_of(b"{}"), &image), no(400, "DIGEST_INVALID")),
        (sent(OCI_MANIFEST, &digest.to_uppercase(), &image), no(400, "DIGEST_INVALID")),
        (get(path(&digest_of(b"{}"))), no(404, "MANIFEST_UNKNOWN")),
        (put_as(OCI_MANIFEST, "man/other x", &image), no(400, "MANIFEST_BLOB_UNKNOWN").errors(2)),
        (get("/v2/man/other/tags/list"), no(404, "NAME_UNKNOWN")),
    ])
    .await;
}

/// Indexes of indexes, and children that do not run.
async fn indexes(run: &Run) {
    let first = with(",\"a\":\"first\"");
    let digest = digest_of(first.as_bytes());
    let child = |kind: &str, body: &str| descriptor(kind, &digest_of(body.as_bytes()), body.len());
    let unknown = r#"{"annotations":{"vnd.docker.reference.type":"attestation-manifest"},"platform":{"os":"unknown"},"#;
    let attested = index(&[child(OCI_MANIFEST, &first), child(OCI_MANIFEST, &first).replacen('{', unknown, 1)], "");
    let nested = index(&[child(INDEX, &attested)], "");
    let deeper = index(&[child(INDEX, &nested), child(OCI_MANIFEST, &first)], "");
    let subject = descriptor(OCI_MANIFEST, &digest, first.len() + 1);
    run.steps([
        (sent(OCI_MANIFEST, "first", &first), yes(201)),
        (sent(INDEX, "attested", &attested), yes(201)),
        (sent(INDEX, "nested", &nested), yes(201)),
        (sent(INDEX, "deeper", &deeper), yes(201)),
        (get(path("deeper")), yes(200).body(&deeper).field("content-type", INDEX)),
        (sent(OCI_MANIFEST, "subject", with(&format!(r#","subject":{subject}"#))), any([201, 400])),
    ])
    .await;
    // What is in use loses its tags, and stays.
    for place in [path(&digest), format!("/v2/{REPO}/blobs/{}", digest_of(LAYER))] {
        run.expect(run.ask(delete(&place), yes(202)).await.has("warning"), "no warning");
        run.everywhere(get(&place), yes(200)).await;
    }
    run.everywhere(get(path("first")), no(404, "MANIFEST_UNKNOWN")).await;
    run.everywhere(get(path("bad")), no(404, "MANIFEST_UNKNOWN")).await;
}

/// Requests forged by the server: addresses in documents and queries are never asked.
async fn addresses(run: &Run) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hit", listener.local_addr().unwrap());
    let urls = format!(r#"{{"urls":["{url}"],"#);
    let far = descriptor(FOREIGN, &absent(7), 7).replacen('{', &urls, 1);
    let rest = format!(r#","annotations":{{"org.opencontainers.image.url":"{url}"}}"#);
    let body = of(&config().replacen('{', &urls, 1), &format!("[{far}]"), &rest);
    run.steps([
        (sent(OCI_MANIFEST, "far", &body), yes(201)),
        (get(path("far")), yes(200).body(&body)),
        (get(format!("/v2/{REPO}/blobs/{}", absent(7))), no(404, "BLOB_UNKNOWN")),
        (get(format!("/v2/?url={url}")).with(format!("Referer: {url}\r\nX-Callback: {url}")), yes(200)),
        (get(&url), no(404, "UNSUPPORTED")),
        (post(format!("/v2/{REPO}/blobs/uploads/?from={url}&source={url}")), yes(202)),
    ])
    .await;
    let hit = tokio::time::timeout(Duration::from_millis(300), listener.accept()).await;
    run.expect(hit.is_err(), "the address was asked");
}
