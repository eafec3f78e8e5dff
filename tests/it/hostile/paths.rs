//! Names of repositories, tags and digests in paths; the paths themselves and their methods.

use super::*;

/// No names of repositories.
const BAD_NAMES: &str = r#"A Names/app names/App names//app /names/app names/app/ names/./app names/../names/app ..
    . names/.. -a a- _a a_ .a a. a..b a___b a._b a-_b a.-b a+b a~b a@b a:b a:5000/b a,b a;b a;v=1/b a!b a$b a&b a'b
    a(b) a*b a=b a|b a\b a"b a<b> a^b a`b a{b} a[b] names%2Fapp names%2fapp %6eames/app names%2F..%2Fapp %2e%2e/app
    names/%2e/app a%00b a%0d%0ab a%0d%0aset-cookie:%20x=1 a%20b a%3Fb a%23b a%25b a%252Fb a% a%zz a%2 %C3%A4 a%c0%af
    a%1bb a%7fb _catalog _oci/a a/_uploads %61 a%5cb xn--a%C2%AD a%e2%80%8bb a%EF%BC%8Fb - é"#;

/// Names at the edges of the grammar, and such as look like endpoints.
const GOOD_NAMES: &str =
    "a 0 a.b a_b a__b a-b a--b a---------b a.b_c__d-e/f blobs/uploads tags/list manifests blobs uploads tags
    list referrers manifests/tags/list a/blobs/uploads a/tags/list/b v2 v2/v2 a/manifests/v1 catalog a/blobs/uploads/b
    xn--bcher-kva 00/00/00 livez metrics debug/pprof";

const BAD_TAGS: &str = r#".a -a a+b a~b a@b a,b a;b a!b a$b a*b a=b a%20b a%2Fb a%00 %00 a%0d%0ab v%31 %2e%2e .. .
    %C3%A4 é a\b a"b a<script> a%3Cscript%3E a&b a'b a% % %zz %ff ..%2f..%2fetc%2fpasswd"#;

/// Texts that are no digests, neither in a path nor in a query.
pub fn bad_digests() -> Vec<String> {
    let (a64, a128, plain) = (
        "a".repeat(64),
        "a".repeat(128),
        "latest * %ff ..%2f..%2fetc%2fpasswd a:b : sha256 sha256: sha256:a sha256:.. sha256:%00 sha256:%2e%2e \
         sha256%3A md5:d41d8cd98f00b204e9800998ecf8427e multihash+base58:QmRZ \
         sha1:da39a3ee5e6b4b0d3255bfef95601890afd80709",
    );
    let long = format!(
        "sha256:{0} SHA256:{a64} Sha256:{a64} +sha256:{a64} %20sha256:{a64} sha256:%20{a64} sha256::{a64} \
         sha256-{a64} sha256%253A{a64} sha256:sha256:{a64} sha256+b64:{a64} blake3:{a64} sha512:{a64} sha512:{a128}a \
         sha384:{a64}{1} sha256:{a64}a sha256:{a128} sha256:{a64}%00 sha256:{a64}%0a sha256:{a64}%0d%0aX:y \
         sha256:{a64}@ sha256:{a64};v=1 sha256:{a64}+ sha256:{2} sha256:{2}g sha256:{2}%67 {a128}",
        "A".repeat(64),
        &a64[..32],
        &a64[1..]
    );
    plain.split_whitespace().chain(long.split_whitespace()).map(str::to_owned).chain(["a".repeat(5000)]).collect()
}

pub async fn paths(run: &Run) {
    let content = br#"{"names":1}"#;
    let config = run.blob("names/app", content).await;
    let image = manifest(&config, content.len() as u64, &[]);
    let digest = digest_of(image.as_bytes());
    run.ask(put_as(OCI_MANIFEST, "names/app v1", &image), yes(201)).await;
    let mut names = run.catalogue().await;

    // Some characters the HTTP library refuses itself.
    let or_no_http = |status, code| no(status, code).or(400, "UNSUPPORTED");
    let mut cases = Vec::new();
    let long = [256, 4001].map(|length| "a".repeat(length));
    let parts = [format!("{}/{}", &long[0][..127], &long[0][..128]), vec!["a"; 129].join("/"), "a/".repeat(2000) + "a"];
    for name in BAD_NAMES.split_whitespace().chain(long.iter().chain(&parts).map(String::as_str)) {
        let bad = || or_no_http(400, "NAME_INVALID");
        for rest in ["tags/list", &format!("referrers/{digest}"), &format!("blobs/{config}")] {
            // A request with too many slashes is sent to the right path.
            let path = format!("/v2/{name}/{rest}");
            let moved = path.contains("//").then(|| yes(301).field("location", path.replace("//", "/")));
            let want = moved.unwrap_or_else(bad);
            cases.extend([(get(&path), want.clone()), (head(&path), want)]);
        }
        let written = if format!("/v2/{name}/").contains("//") { yes(308) } else { bad() };
        cases.push((put_as(OCI_MANIFEST, &format!("{name} v1"), &image), written.clone()));
        cases.push((post(format!("/v2/{name}/blobs/uploads/?mount={config}&from=names/app")), written));
    }
    for digest in bad_digests() {
        let bad = || no(400, "DIGEST_INVALID");
        cases.push((get(format!("/v2/names/app/blobs/{digest}")), bad()));
        cases.push((delete(format!("/v2/names/app/blobs/{digest}")), bad()));
        cases.push((get(format!("/v2/names/app/referrers/{digest}")), bad()));
        cases.push((head(format!("/v2/names/app/referrers/{digest}")), bad()));
        cases.push((put_as(OCI_MANIFEST, &format!("names/app sha256:{digest}"), &image), bad()));
    }
    for tag in BAD_TAGS.split_whitespace().map(str::to_owned).chain([129, 5000].map(|length| "t".repeat(length))) {
        // A reader asks for a manifest that cannot exist; a writer names what cannot be a tag.
        let path = format!("/v2/names/app/manifests/{tag}");
        cases.push((get(&path), or_no_http(404, "MANIFEST_UNKNOWN")));
        cases.push((put(&path).body(&image), or_no_http(400, "TAG_INVALID")));
        cases.push((delete(&path), or_no_http(400, "TAG_INVALID")));
    }
    endpoints(&mut cases, &config);
    methods(&mut cases, &digest, &run.open("names/app").await);
    targets(&mut cases);
    let colon = |digest: &str, spelling| digest.replace(':', spelling);
    cases.extend([
        (get(format!("/v2/names/app/manifests/{}", colon(&digest, "%3A"))), yes(200).body(&image)),
        (get(format!("/v2/names/app/manifests/{}", colon(&digest, "%3a"))), yes(200).body(&image)),
        (get(format!("/v2/names/app/blobs/{}", colon(&config, "%3A"))), yes(200).body(content)),
        (get(format!("http://other.example/v2/names/app/blobs/{config}")), yes(200).body(content)),
        (get("/v2/names/app/manifests/v1#x"), or_no_http(200, "").body(&image)),
        (get(format!("/v2/names/apps/blobs/{config}")), no(404, "BLOB_UNKNOWN")),
        (get(format!("/v2/names/blobs/{config}")), no(404, "BLOB_UNKNOWN")),
        (get("/v2/names/app/manifests/V1"), no(404, "MANIFEST_UNKNOWN")),
    ]);
    run.all(cases).await;

    for name in GOOD_NAMES.split_whitespace().map(str::to_owned).chain(["a".repeat(255), vec!["a"; 128].join("/")]) {
        let (blob, tags) = (format!("/v2/{name}/blobs/{config}"), format!("/v2/{name}/tags/list"));
        let mount = post(format!("/v2/{name}/blobs/uploads/?mount={config}&from=names/app"));
        let push = put_as(OCI_MANIFEST, &format!("{name} _Tag.1-x"), &image);
        run.steps([
            (get(&tags), no(404, "NAME_UNKNOWN")),
            (get(&blob), no(404, "BLOB_UNKNOWN")),
            (mount, yes(201).field("location", &blob)),
            (push, yes(201).field("location", format!("/v2/{name}/manifests/{digest}"))),
            (get(&tags), yes(200).body(format!(r#"{{"name":"{name}","tags":["_Tag.1-x"]}}"#))),
            (get(format!("/v2/{name}/manifests/_Tag.1-x")), yes(200).body(&image)),
            (get(&blob), yes(200).body(content)),
        ])
        .await;
        names.push(name);
    }

    // Nothing bad was taken, and what was there is as it was.
    names.sort();
    run.expect(run.catalogue().await == names, "other repositories");
    run.everywhere(get("/v2/names/app/tags/list"), yes(200).body(r#"{"name":"names/app","tags":["v1"]}"#)).await;
    run.everywhere(get("/v2/names/app/manifests/v1"), yes(200).body(&image)).await;
}

/// Paths beside all endpoints.
fn endpoints(cases: &mut Vec<(Request, Want)>, config: &str) {
    for path in "/LIVEZ /v1/ /v1/_ping /v1/users /v3/ /V2/ /V2/team/app/manifests/v1 /v2/team/app/Manifests/v1
        /v2/team/app/TAGS/list /v2x /v2.0/ /%76%32/ /v2%2F /v2/;x //evil.example/v2/ /%2f%2fevil.example /.evil
        /v2//evil.example/ /.. /v2/. /v2/./ /v2/.. /v2/../v2/ /v2/../metrics /../../etc/passwd
        /v2/team/app/blobs/sha256:../../x /metrics /debug/pprof/ /debug/vars /index.html /v2/_Catalog
        /v2/_oci/ext/other /v2/tags/list /v2/manifests/v1 /v2/team/app /v2/team/app/ /v2/team/app/tags
        /v2/team/app/tags/ /v2/team/app/tags/v1 /v2/team/app/manifests /v2/team/app/manifests/ /v2/team/app/blobs
        /v2/team/app/blobs/ /v2/team/app/referrers /v2/team/app/referrers/"
        .split_whitespace()
    {
        cases.push((get(path), no(404, "UNSUPPORTED")));
        cases.push((post(path), no(404, "UNSUPPORTED")));
    }
    for path in ["manifests", "blobs", "referrers"].map(|kind| format!("/v2/team/app/{kind}/{config}")) {
        cases.push((get(format!("{path}/")), yes(301).field("location", &path)));
        cases.push((delete(format!("{path}/")), yes(308).field("location", &path)));
        cases.push((get(format!("{path}/x")), no(404, "UNSUPPORTED")));
    }
    cases.extend([
        (put("/v1/repositories/a/images").body("[]"), no(404, "UNSUPPORTED")),
        (get(format!("/v2/referrers/{config}")), no(404, "UNSUPPORTED")),
        (get(r"/\evil.example/v2/"), no(404, "UNSUPPORTED").or(400, "UNSUPPORTED")),
        (delete("/v2///team/app/manifests/v1"), yes(308).field("location", "/v2/team/app/manifests/v1")),
        (get("/v2/team/app/blobs/../manifests/v1"), no(400, "NAME_INVALID")),
        (get("/v2/team/app/blobs/uploads/../../manifests/v1"), no(400, "NAME_INVALID")),
        (get("/v2/_oci/ext/discover"), yes(200).field("content-type", "application/json")),
    ]);
    for path in [
        "/v2",
        "/v2?next=//evil",
        "/v2/?",
        "/v2/??",
        "/v2/?&&&===",
        "/v2/?a=b&%zz",
        "HTTP://registry/v2/",
        "http://registry:80/v2/",
    ] {
        cases.push((get(path), yes(200).body("{}")));
    }
}

/// Each method at each endpoint: all but the allowed ones are refused, with a list of these.
fn methods(cases: &mut Vec<(Request, Want)>, digest: &str, upload: &str) {
    let path = |rest: &str| format!("/v2/names/app/{rest}");
    for (path, allowed) in [
        ("/".to_owned(), "GET, HEAD"),
        ("/v2/".to_owned(), "GET, HEAD"),
        ("/v2/_catalog".to_owned(), "GET, HEAD"),
        (path("tags/list"), "GET, HEAD"),
        (path(&format!("referrers/{digest}")), "GET, HEAD"),
        (path("manifests/v1"), "GET, HEAD, PUT, DELETE"),
        (path(&format!("blobs/{digest}")), "GET, HEAD, DELETE"),
        (path("blobs/uploads/"), "POST"),
        (path(&format!("blobs/uploads/?mount={digest}&from=team/app")), "POST"),
        (upload.to_owned(), "GET, HEAD, PATCH, PUT, DELETE"),
    ] {
        for method in "GET HEAD POST PUT PATCH DELETE OPTIONS PROPFIND PURGE BREW get Get GETT G delete".split(' ') {
            if !allowed.split(", ").any(|allowed| allowed == method) {
                let refused = no(405, "UNSUPPORTED").field("allow", allowed);
                cases.push((request(format!("{method} {path}")).body("x"), refused));
            }
        }
        cases.push((request(format!("TRACE {path}")).with("Cookie: canary"), no(405, "UNSUPPORTED")));
    }
}

/// Targets that are no paths, and such as not every reader takes for the same (RFC 9112 §3.2).
fn targets(cases: &mut Vec<(Request, Want)>) {
    for (targets, want) in [
        ("http:///v2/ http:// registry ", any([400])),
        ("https://registry/v2/", any([200, 400, 421])),
        ("http://registry http://registry?x", any([200])),
        ("http://user:pass@registry/v2/ ftp://registry/v2/ /v2/#fragment /v2/?x#fragment /v2/?x=é", any([200, 400])),
        (r#"/v2/?a=<>"{}|\^`"#, any([200, 400])),
    ] {
        cases.extend(targets.split(' ').map(|target| (get(target), want.clone())));
    }
    for line in ["CONNECT evil:443", "PRI *", "G@T /v2/", "GEé /v2/", "GET,POST /v2/", "/v2/ GET", "GET", "GET\t/v2/x"]
    {
        cases.push((request(line), any([400, 405])));
    }
    for bytes in [&b"\xff\xfe"[..], b"\xc3", b"\xc3\xa9\x80", b"\x01", b"\x1b[2J", b"\0", b"a b", b"a\x7fb", b"a\tb"] {
        cases.push((request([&b"GET /v2/"[..], bytes].concat()), any([400, 404])));
        cases.push((request([&b"GET /v2/"[..], bytes, b"/tags/list"].concat()), any([400])));
    }
    for (size, of_name, of_query) in [
        // At least 8,000 bytes are to be supported (RFC 9112 §3).
        (7_900, any([400]), any([200])),
        (8 << 10, any([400, 414]), any([200, 414])),
        (64 << 10, any([414, 431]), any([414, 431])),
        (1 << 20, any([414, 431]), any([414, 431])),
    ] {
        let long = "a".repeat(size);
        cases.push((get(format!("/v2/{long}/tags/list")), of_name));
        cases.push((get(format!("/v2/?{long}")), of_query.clone()));
        cases.push((get(format!("/v2/team/app/manifests/v1?x={long}")), of_query));
        cases.push((request(format!("{long} /v2/")), any([400, 405, 414, 431])));
    }
}
