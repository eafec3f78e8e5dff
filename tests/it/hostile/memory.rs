//! Large requests cost no memory. The test compares the peak of one node with the memory that it had before.

use super::*;
use flotilla_tests::in_time;
use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

const MIB: u64 = 1 << 20;
const BIG: usize = 64 << 20;

/// Forgets the peak so far, then runs `area`, in which the resident memory may not rise by more than `most`.
async fn limited(run: &mut Run, name: &str, most: u64, area: impl AsyncFnOnce(&Run)) {
    let process = run.cluster.nodes[0].process();
    std::fs::write(format!("/proc/{}/clear_refs", process.pid()), "5").unwrap();
    let before = process.rss();
    area(&*run).await;
    let rise = run.cluster.nodes[0].process().peak_rss().saturating_sub(before) / MIB;
    println!("{name}: {} MiB", rise);
    run.expect(rise < most, format!("{name}: the memory rose by {rise} MiB"));
}

#[tokio::test]
async fn what_is_large_costs_no_memory() {
    let mut run = Run::on(Cluster::builder().nodes(1).start().await.unwrap(), "").await;
    limited(&mut run, "pages", 40, pages).await;
    limited(&mut run, "bodies", 40, bodies).await;
    limited(&mut run, "manifests", 48, manifests).await;
    limited(&mut run, "bombs", 120, bombs).await;
    run.finish().await;
}

/// CVE-2023-2253: a list allocated as many entries as it was asked for.
async fn pages(run: &Run) {
    let referrers = format!("/v2/team/app/referrers/{}", digest_of(run.image.as_bytes()));
    for n in
        "2147483647 2147483648 4294967296 9223372036854775807 9223372036854775808".split(' ').chain([&*"9".repeat(400)])
    {
        for path in ["/v2/_catalog", "/v2/team/app/tags/list", &referrers] {
            let start = Instant::now();
            run.ask(get(format!("{path}?n={n}")), yes(200)).await;
            run.expect(
                start.elapsed() < in_time(Duration::from_secs(1)),
                format!("{path}?n={n}: {:?}", start.elapsed()),
            );
        }
    }
}

/// CVE-2017-11468 and zot INPUT-1/2: bodies were read into memory whole.
async fn bodies(run: &Run) {
    let (digest, spaces) = (digest_of(run.image.as_bytes()), vec![b' '; 1 << 16]);
    let chunk = [b"10000\r\n", &spaces[..], b"\r\n"].concat();
    let unknown = "/v2/team/app/blobs/uploads/00000000-0000-4000-8000-000000000000";
    let large = || no(413, "MANIFEST_INVALID");
    for (request, want) in [
        (put("/v2/team/app/manifests/large"), large()),
        (put(format!("/v2/team/app/manifests/{digest}")), large()),
        (put("/v2/team/app/manifests/.x"), yes(400)),
        (get("/v2/"), yes(200)),
        (post("/v2/"), yes(405)),
        (get("/v2/_catalog"), yes(200)),
        (get("/v2/team/app/tags/list"), yes(200)),
        (get("/v2/team/app/manifests/v1"), yes(200)),
        (get(run.layer_path()), yes(200)),
        (get(format!("/v2/team/app/referrers/{digest}")), yes(200)),
        (delete("/v2/team/app/manifests/none"), yes(404)),
        (delete(format!("/v2/team/app/blobs/{}", digest_of(b"none"))), yes(404)),
        (post("/v2/team/app/blobs/uploads/"), yes(202)),
        (post(format!("/v2/team/app/blobs/uploads/?mount={digest}&from=none")), yes(202)),
        (post(format!("/v2/team/app/blobs/uploads/?digest={digest}")), yes(400)),
        (patch(unknown), yes(404)),
        (put(format!("{unknown}?digest={digest}")), yes(404)),
        (delete(unknown), yes(404)),
        (post("/nothing"), yes(404)),
    ] {
        let stated = request.clone().with(format!("Content-Length: {BIG}")).then("");
        let chunked = request.with("Transfer-Encoding: chunked").then("");
        run.ask(stated.repeat(&*spaces, BIG >> 16), want.clone()).await;
        run.ask(chunked.repeat(&*chunk, BIG >> 16).repeat("0\r\n\r\n", 1), want).await;
    }
}

/// 4 MiB are the limit of a manifest, however it is framed, and whether it is sent at all.
async fn manifests(run: &Run) {
    let chunk = [b"10000\r\n", &[b' '; 1 << 16][..], b"\r\n"].concat();
    let large = || no(413, "MANIFEST_INVALID");
    let push = || put("/v2/team/app/manifests/large").with(format!("Content-Type: {OCI_MANIFEST}"));
    run.steps([
        (push().body(vec![b' '; (4 << 20) + 1]).chunked(), large()),
        (push().with("Transfer-Encoding: chunked").then("").repeat(chunk, 1 << 12), large()),
        (push().with("Content-Length: 4611686018427387904").then("").repeat([b'['; 1 << 16], 1 << 12), large()),
        (push().with("Expect: 100-continue\r\nContent-Length: 67108864").then(""), large()),
    ])
    .await;
}

/// Bombs for parsers: deep, wide, huge, compressed.
async fn bombs(run: &Run) {
    let start = |more: &str| format!(r#"{{"schemaVersion":2,"mediaType":"{OCI_MANIFEST}",{more}}}"#);
    let config = descriptor("a/b", &digest_of(b"{}"), 2);
    let sized = |size: &str| {
        start(&format!(r#""config":{},"layers":[]"#, config.replace(r#""size":2"#, &format!(r#""size":{size}"#))))
    };
    let keys: String = (0..200_000).map(|number| format!(r#""k{number}":0,"#)).collect();
    for body in [
        start(&format!(r#""x":{}{}"#, "[".repeat(100_000), "]".repeat(100_000))),
        start(&format!(r#""x":{}0{}"#, r#"{"a":"#.repeat(100_000), "}".repeat(100_000))),
        "[".repeat(4 << 20),
        r#"{"a":"#.repeat(800_000),
        start(&keys),
        start(&format!(r#""config":{config},"layers":[{}]"#, vec![&*config; 20_000].join(","))),
        sized("1e400"),
        sized(&"9".repeat(1 << 20)),
        start(&format!(r#""x":1{}"#, "0".repeat(3 << 20))),
        " ".repeat(4 << 20),
        format!("\"{}", "x".repeat(3 << 20)),
        start(&format!(r#""x":"{}""#, "\\ud800".repeat(500_000))),
    ] {
        let began = Instant::now();
        run.ask(put_as(OCI_MANIFEST, "team/app bomb", &body), no(400, "MANIFEST_INVALID")).await;
        run.expect(began.elapsed() < in_time(Duration::from_secs(3)), format!("{body:.80}: {:?}", began.elapsed()));
    }
    let script = "head -c 209715200 /dev/zero | tr '\\0' ' ' | gzip -1";
    let bomb = Command::new("sh").args(["-c", script]).stdin(Stdio::null()).output().unwrap().stdout;
    assert!(bomb.starts_with(b"\x1f\x8b"), "gzip made no bomb");
    let digest = digest_of(&bomb);
    for coding in ["gzip", "x-gzip", "deflate", "br", "zstd", "gzip, gzip", "identity", "nonsense"] {
        let line = format!("Content-Encoding: {coding}");
        run.ask(put_as(OCI_MANIFEST, "team/app bomb", &bomb).with(&line), any([400, 413, 415])).await;
        // A blob is its bytes: stored as they are or refused, never unpacked.
        let push = post(format!("/v2/team/app/blobs/uploads/?digest={digest}")).body(&bomb).with(&line);
        if run.ask(push, any([201, 415])).await.status == 201 {
            let found = get(format!("/v2/team/app/blobs/{digest}")).with("Accept-Encoding: gzip");
            run.ask(found, yes(200).body(&bomb)).await;
        }
    }
}
