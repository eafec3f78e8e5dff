//! Parameters and bytes that went where they should not: into queries, logs, pages and redirects. [`Run::finish`] reads the logs,
//! and [`flaws`] finds HTML, a missing `nosniff`, permission for other origins and what a `Location` took from the client.

use super::*;

pub async fn inputs(run: &Run) {
    let mut cases = Vec::new();
    parameters(run, &mut cases);
    secrets(&mut cases);
    forged_lines(&mut cases);
    run.all(cases).await;
    pages_of_browsers(run).await;
    for node in &run.cluster.nodes {
        node.wait_log("/v2/team/app/manifests/none").await;
    }
}

/// CVE-2025-30086, CVE-2019-19029, CVE-2024-22261: parameters went on into queries of a database. Unknown ones do nothing.
fn parameters(run: &Run, cases: &mut Vec<(Request, Want)>) {
    let tags = r#"{"name":"team/app","tags":["v1"]}"#;
    for (path, want) in [
        ("/v2/team/app/tags/list", yes(200).body(tags)),
        ("/v2/team/app/manifests/v1", yes(200).body(&run.image)),
        (&run.layer_path(), yes(200).body(&run.layer)),
    ] {
        for query in "q=password%3D~a filter=x&fields=secret sort=-id;drop page=2&page_size=0 with_tag=true
            ns=docker.io _method=DELETE artifactType=%27%20OR%20%271%27=%271"
            .split_whitespace()
        {
            cases.push((get(format!("{path}?{query}")), want.clone().without("link")));
        }
    }
}

/// CVE-2025-48374: secrets in logs.
fn secrets(cases: &mut Vec<(Request, Want)>) {
    for line in [
        "Authorization: Bearer",
        "Authorization: Basic",
        "Proxy-Authorization: Basic",
        "Cookie: session",
        "X-Registry-Auth:",
        "X-Amz-Security-Token:",
    ] {
        let line = format!("{line} {CANARY}");
        cases.push((get("/v2/").with(&line), yes(200)));
        cases.push((get("/v2/team/app/manifests/none").with(&line), yes(404)));
        cases.push((put("/v2/team/app/manifests/.x").with(&line), yes(400)));
        cases.push((get("/nothing").with(&line), yes(404)));
    }
    for name in ["access_token", "token", "password", "X-Amz-Signature", "account"] {
        cases.push((get(format!("/v2/team/app/manifests/none?{name}={CANARY}")), yes(404)));
    }
}

/// Bytes of a client never end a line of a log, or begin one.
fn forged_lines(cases: &mut Vec<(Request, Want)>) {
    let forged = "%0d%0a%7B%22level%22:%22ERROR%22,%22message%22:%22forged%22%7D|%1b%5b2J|%00|%3F|%23|%0a|%0d|\
        %e2%80%a8|%22%7D|\u{9b}31m|\u{2028}";
    for part in forged.split('|') {
        let repository = "/v2/team/app";
        // What is not ASCII is no target.
        let or_400 = |status| any([status, 400]);
        cases.extend([
            (get(format!("{repository}/manifests/{part}")), or_400(404)),
            (put(format!("{repository}/manifests/{part}")), yes(400)),
            (get(format!("/v2/{part}/tags/list")), yes(400)),
            (post(format!("/v2/{part}/blobs/uploads/")), yes(400)),
            (get(format!("{repository}/blobs/sha256:{part}")), yes(400)),
            (get(format!("{repository}/blobs/uploads/{part}")), or_400(404)),
            (post(format!("{repository}/blobs/uploads/?mount={part}&from={part}")), or_400(202)),
            (get(format!("{repository}/tags/list?n={part}&last={part}")), yes(400)),
            (get(format!("/{part}")), or_400(404)),
        ]);
    }
    let long = [b'a'; 7000];
    for agent in
        [&b"a\x1b[2Jb"[..], b"\x9b31m", b"\"}{\"level\":\"ERROR\"", b"\xff\xfe", "\u{2028}\u{85}".as_bytes(), &long]
    {
        let agent = [b"User-Agent: ", agent].concat();
        cases.push((get("/v2/team/app/manifests/none").with(agent), any([400, 404])));
    }
}

/// CVE-2025-32019: what was pushed ran in a browser.
async fn pages_of_browsers(run: &Run) {
    const SCRIPT: &str = "<html><script>alert(document.domain)</script>";
    let digest = run.blob("browsers/app", SCRIPT.as_bytes()).await;
    run.blob("browsers/app", b"{}").await;
    let subject = descriptor("text/html", &digest_of(b"s"), 1);
    let rest = format!(r#","artifactType":"text/html","subject":{subject},"annotations":{{"{SCRIPT}":"{SCRIPT}"}}"#);
    run.ask(put_as(OCI_MANIFEST, "browsers/app v1", image(&rest)), yes(201)).await;
    for accept in ["Accept: text/html", "Accept: text/html, */*;q=0.1"] {
        let blob = yes(200).field("content-type", "application/octet-stream").body(SCRIPT);
        run.ask(get(format!("/v2/browsers/app/blobs/{digest}")).with(accept), blob).await;
        run.ask(get("/").with(accept), yes(303).field("location", "/ui/")).await;
        for (path, status) in [
            ("/livez", 200),
            ("/nothing", 404),
            ("/v2/%3Cscript%3E/tags/list", 400),
            (&format!("/v2/browsers/app/referrers/{}", digest_of(b"s")), 200),
        ] {
            run.ask(get(path).with(accept), yes(status)).await;
        }
    }
    for kind in ["text/html", "application/xhtml+xml", "image/svg+xml", SCRIPT] {
        run.ask(put_as(kind, "browsers/app page", SCRIPT), no(400, "MANIFEST_INVALID")).await;
        let typed = image("").replace(OCI_MANIFEST, kind);
        run.ask(put_as(kind, "browsers/app page", typed), no(400, "MANIFEST_INVALID")).await;
    }
}
