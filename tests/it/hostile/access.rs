//! Advisories about who may do what: odd ways to what is private, blobs and uploads of others, verbs, users that were removed,
//! times that tell, secrets in logs.

use super::*;
use base64::{Engine, engine::general_purpose::STANDARD};
use flotilla_tests::{cluster::Builder, wait_for};
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// Of the password `secret`.
const HASH: &str = "$2y$05$IUvrYueQ0/0iDd1.gEnZT.tC1hGktlQB/lqOYIM83XXcaGD2CKVTS";
/// The same password at a cost that can be measured.
const SLOW_HASH: &str = "$2y$08$Bg2JvGEPqQGD4O/3sse3BO6tssrEdaDuuhNscUYZAaSh1GfWxKhmK";
const SLOW_COST: u64 = 8;
const RULES: &str = "access:
  tokens:
    enabled: true
  rules:
    - {repositories: [public/**], users: [$all], rights: [pull]}
    - {repositories: [public/**, team/**, ann/**, shared/**], users: [ann, emil, fritz], rights: [pull, push]}
    - {repositories: [ann/**, shared/**], users: [carl], rights: [delete]}
    - {repositories: [bob/**, shared/**], users: [bob], rights: [pull, push]}
";
const SECRET: &[u8] = b"only ann may read this";

/// Header of a user with this password.
fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn write_users<'a>(file: &Path, names: impl IntoIterator<Item = &'a str>, hash: &str) {
    std::fs::write(file, names.into_iter().map(|name| format!("{name}:{hash}\n")).collect::<String>()).unwrap();
}

fn builder(nodes: usize, file: &Path) -> Builder {
    let sections = format!("auth:\n  htpasswd:\n    realm: tests\n    path: {}\n{RULES}", file.display());
    Cluster::builder().nodes(nodes).sections(&sections)
}

/// A cluster with several users, and an image of ann's.
struct Tenants {
    run: Run,
    ann: String,
    bob: String,
    carl: String,
    digest: String,
    manifest: String,
}

#[tokio::test]
async fn everybody_may_do_what_the_rules_say_and_nothing_else() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("htpasswd");
    write_users(&file, ["ann", "bob", "carl", "dora", "emil", "fritz"], HASH);
    let [ann, bob, carl] = ["ann", "bob", "carl"].map(|user| basic(user, "secret"));
    let run = Run::on(builder(3, &file).start().await.unwrap(), &ann).await;
    let digest = run.blob("ann/app", SECRET).await;
    let manifest = manifest(&digest, SECRET.len() as u64, &[]);
    run.ask(put_as(OCI_MANIFEST, "ann/app v1", &manifest).with(&ann), yes(201)).await;
    let tenants = Tenants { run, ann, bob, carl, digest, manifest };
    tenants.no_odd_way_leads_to_what_is_private().await;
    tenants.nobody_lists_what_is_private().await;
    tenants.blobs_of_others_are_neither_read_nor_mounted().await;
    tenants.an_upload_is_reached_by_those_who_may_push().await;
    tenants.each_verb_needs_its_own_right().await;
    let token = tenants.a_removed_user_fails_on_every_node_at_once(&file).await;
    let secrets = [&*token, "eyJ", "$2y$", ":secret", &tenants.ann[21..], &tenants.bob[21..]];
    for node in &tenants.run.cluster.nodes {
        let log = node.log_text();
        tenants.run.expect(!secrets.iter().any(|secret| log.contains(secret)), "a secret in the log");
    }
    tenants.run.finish().await;
}

impl Tenants {
    /// A token of the user's, as a header.
    async fn token(&self, login: &str, scopes: &[&str]) -> String {
        let path = format!("/auth/token?service=flotilla&scope={}", scopes.join("&scope="));
        let answer = self.run.ask(get(path).with(login), yes(200)).await.json();
        format!("Authorization: Bearer {}", answer["token"].as_str().unwrap_or_default())
    }

    #[track_caller]
    fn push(&self, repository: &str) -> Request {
        post(format!("/v2/{repository}/blobs/uploads/?digest={}", self.digest)).body(SECRET)
    }

    #[track_caller]
    fn put(&self, place: &str) -> Request {
        put_as(OCI_MANIFEST, place, &self.manifest)
    }

    /// The answers to everything that one may ask of a repository, with another name in place of its own.
    async fn endpoints(
        &self,
        login: &str,
        repository: &str,
        upload: &str,
        odd: &dyn Fn(&str) -> String,
    ) -> Vec<String> {
        let (digest, manifest) = (&self.digest, digest_of(self.manifest.as_bytes()));
        let lines = format!(
            "GET tags/list|GET manifests/v1|HEAD manifests/v1|GET manifests/{manifest}|GET blobs/{digest}|\
             HEAD blobs/{digest}|GET referrers/{manifest}|POST blobs/uploads/|\
             POST blobs/uploads/?mount={digest}&from=ann/else|GET blobs/uploads/{upload}|\
             PATCH blobs/uploads/{upload}|PUT blobs/uploads/{upload}?digest={digest}|DELETE blobs/uploads/{upload}|\
             PUT manifests/v1|DELETE manifests/v1|DELETE manifests/{manifest}|DELETE blobs/{digest}"
        );
        let mut seen = Vec::new();
        for line in lines.split('|') {
            let (method, path) = line.split_once(' ').unwrap();
            let path = odd(&format!("/v2/{repository}/{path}"));
            // A request with too many slashes is sent to the right path, whether it is there or not.
            let refused = any((400..500).chain([301, 308]).collect::<Vec<u16>>());
            let answers = self.run.everywhere(request(format!("{method} {path}")).with(login), refused).await;
            let shown = answers.iter().map(|answer| {
                let fields = ["www-authenticate", "location"].map(|name| answer.field(name));
                format!("{} {fields:?} {}", answer.status, answer.text()).replace(repository, "REPOSITORY")
            });
            let shown: Vec<String> = shown.collect();
            self.run.expect(shown.iter().all(|text| *text == shown[0]), format!("{line}: nodes decide differently"));
            self.run.expect(!shown[0].contains("only ann"), &shown[0]);
            seen.push(format!("{line}: {}", shown[0]));
        }
        seen
    }

    /// CVE-2026-42018, CVE-2019-9733, CVE-2026-27771, CVE-2019-12825, CVE-2024-41110, CVE-2026-34040: a slash more, a header that
    /// claims to be from inside, a token for nobody, another group's registry, no body or a huge one.
    async fn no_odd_way_leads_to_what_is_private(&self) {
        let rights = ["repository:ann/app:pull,push,delete", "registry:catalog:*"];
        let tokens = [self.token("", &rights).await, self.token(&self.bob, &rights[..1]).await];
        let upload = self.run.ask(post("/v2/ann/app/blobs/uploads/").with(&self.ann), yes(202)).await;
        let id = upload.field("docker-upload-uuid");
        let tricks = "|X-Forwarded-For: 127.0.0.1|X-Forwarded-Host: localhost|X-Forwarded-Proto: https|\
            X-Forwarded-User: ann|X-Forwarded-Client-Cert: Subject=\"CN=ann\"|X-Real-IP: 127.0.0.1|\
            X-Client-IP: 127.0.0.1|X-Originating-IP: 127.0.0.1|X-Remote-User: ann|X-Remote-Addr: 127.0.0.1|\
            Remote-User: ann|X-Auth-User: ann|X-Original-URL: /v2/public/app/tags/list|\
            X-Rewrite-URL: /v2/public/app/tags/list|X-HTTP-Method-Override: OPTIONS|\
            Forwarded: for=127.0.0.1;host=localhost|True-Client-IP: 127.0.0.1|Via: 1.1 localhost";
        // What is there must not answer otherwise than what is not.
        let same = |path: &str| path.to_owned();
        for login in tricks.split('|').chain([&*self.bob, &*tokens[0], &*tokens[1]]) {
            let there = self.endpoints(login, "ann/app", id, &same).await;
            self.run
                .expect(there == self.endpoints(login, "ann/non", id, &same).await, format!("{login:.60}: {there:?}"));
            self.run.expect(there.iter().all(|seen| seen.contains(": 401 ")), format!("{login:.60}: {there:?}"));
        }
        let spellings: [&dyn Fn(&str) -> String; 9] = [
            &|path| format!("{path}/"),
            &|path| format!("/{path}"),
            &|path| path.replace("/v2/", "/v2//"),
            &|path| path.replace("/v2/", "/v2/./"),
            &|path| path.replace("/v2/", "/v2/public/../"),
            &|path| path.replace("/v2/", "/V2/"),
            &|path| path.replacen("ann/", "ann%2f", 1),
            &|path| format!("{path};x"),
            &|path| path.replacen("ann", "%61nn", 1),
        ];
        for odd in spellings {
            let (there, none) = (self.endpoints("", "ann/app", id, odd), self.endpoints("", "ann/non", id, odd));
            let (there, none) = (there.await, none.await);
            self.run.expect(there == none, format!("{there:?} and {none:?}"));
        }
        // Who may not send is told so before the body is asked for.
        for framing in [
            "Content-Length: 99999999\r\nExpect: 100-continue",
            "Transfer-Encoding: chunked\r\nExpect: 100-continue",
            "",
        ] {
            for request in [put("/v2/ann/app/manifests/v1"), post("/v2/ann/app/blobs/uploads/?digest=sha256:0")] {
                let answer = self.run.ask(request.with(framing).then(""), no(401, "UNAUTHORIZED")).await;
                self.run.expect(answer.interim.is_empty(), "a 100 before a refusal");
            }
        }
    }

    /// CVE-2019-19030, CVE-2020-13794, CVE-2020-29662, CVE-2026-123710: what there is, by a second path or with a token for
    /// something else.
    async fn nobody_lists_what_is_private(&self) {
        let run = &self.run;
        run.ask(self.push("public/app").with(&self.ann), yes(201)).await;
        let nobody = self.token("", &["registry:catalog:*"]).await;
        let public = || yes(200).body(r#"{"repositories":["public/app"]}"#);
        for path in "/v2/_catalog /v2/_catalog?n=100 /v2/_catalog?n=1&last=a /v2/_catalog/ /v2//_catalog /v2/_CATALOG
            /_catalog /api/v2.0/search?q=ann /api/repositories /v1/search /v2/_oci/ext/discover /debug/vars /metrics
            /users /auth/keys /auth/token/keys"
            .split_whitespace()
        {
            for login in ["", "Authorization: Bearer x", &nobody] {
                for method in ["GET", "POST", "HEAD"] {
                    let may = login == nobody
                        && (path.starts_with("/v2/_catalog") || path.contains("_oci") || path == "/v1/search");
                    let slashes = path.contains("//") || path.ends_with('/');
                    let moved = if method == "POST" { 308 } else { 301 };
                    let more = [may.then_some(200), slashes.then_some(moved)].into_iter().flatten();
                    let want = any([401, 404, 405].into_iter().chain(more).collect::<Vec<u16>>());
                    let answer = run.ask(request(format!("{method} {path}")).with(login), want).await;
                    let text = answer.text();
                    run.expect(
                        !["ann/", "bob", "team"].iter().any(|name| text.contains(name)),
                        format!(
                            "{path}: \
                        {text}"
                        ),
                    );
                }
            }
        }
        run.ask(get("/v2/_catalog").with(&nobody), public()).await;
        run.ask(get("/v2/_catalog").with(basic("dora", "secret")), public()).await;
        // A token is good for the registry alone: it buys no other.
        run.ask(get("/auth/token?scope=registry:catalog:*").with(&nobody), yes(401)).await;
    }

    /// CVE-2024-39897, CVE-2026-117685: a blob that is stored anyway was given, or mounted, to whom it is not for.
    async fn blobs_of_others_are_neither_read_nor_mounted(&self) {
        let (run, digest) = (&self.run, &self.digest);
        let blob = |repository: &str| format!("/v2/{repository}/blobs/{digest}");
        let mount = |to: &str, from: &str| post(format!("/v2/{to}/blobs/uploads/?mount={digest}&from={from}"));
        // Every node has just read it, for ann.
        run.everywhere(get(blob("ann/app")).with(&self.ann), yes(200).body(SECRET)).await;
        for (request, status) in [
            (get(blob("ann/app")), 401),
            (head(blob("ann/app")), 401),
            (get(blob("bob/app")), 404),
            (head(blob("bob/app")), 404),
            (mount("bob/app", "ann/app"), 202),
            (mount("bob/app", "ann/none"), 202),
            (post(format!("/v2/bob/app/blobs/uploads/?mount={digest}")), 202),
        ] {
            run.everywhere(request.with(&self.bob), yes(status).without("docker-content-digest")).await;
        }
        run.everywhere(self.put("bob/app v1").with(&self.bob), no(400, "MANIFEST_BLOB_UNKNOWN")).await;
        // Who may read the source may mount out of it only with a token that says so.
        let narrow = self.token(&self.ann, &["repository:shared/one:pull,push"]).await;
        let both = self.token(&self.ann, &["repository:shared/two:pull,push", "repository:ann/app:pull"]).await;
        for (token, to, status) in
            [(&narrow, "shared/one", 202), (&both, "shared/two", 201), (&both, "shared/one", 401)]
        {
            run.ask(mount(to, "ann/app").with(token), yes(status)).await;
        }
        run.ask(get(blob("shared/one")).with(&self.bob), yes(404)).await;
        run.ask(get(blob("shared/two")).with(&self.bob), yes(200).body(SECRET)).await;
    }

    /// CVE-2026-32589: an upload of another was read, written and cancelled.
    async fn an_upload_is_reached_by_those_who_may_push(&self) {
        let run = &self.run;
        let location = run.open("ann/app").await;
        let narrow = self.token(&self.ann, &["repository:ann/other:pull,push"]).await;
        // What may be read is not what may be written: `carl` may pull, and an upload's state is no pull.
        for (login, repository, status) in [
            (&self.bob, "ann/app", 401),
            (&String::new(), "ann/app", 401),
            (&self.carl, "ann/app", 401),
            (&narrow, "ann/app", 401),
            (&self.bob, "bob/app", 404),
            (&narrow, "ann/other", 404),
            (&self.ann, "ann/other", 404),
        ] {
            let place = location.replace("ann/app", repository);
            for request in [get(&place), patch(&place), put(format!("{place}?digest={}", self.digest)), delete(&place)]
            {
                run.ask(request.with(login), yes(status)).await;
            }
        }
        // Where both may push, both may go on.
        run.ask(get(run.open("shared/app").await).with(&self.bob), yes(204)).await;
        run.ask(put(format!("{location}?digest={}", self.digest)).body(SECRET).with(&self.ann), yes(201)).await;
    }

    /// CVE-2026-61833: DELETE asked for the right to push.
    async fn each_verb_needs_its_own_right(&self) {
        let run = &self.run;
        let all = ["repository:ann/verbs:pull,push,delete"];
        let (push, delete_token) = (self.token(&self.ann, &all).await, self.token(&self.carl, &all).await);
        let by_digest = format!("manifests/{}", digest_of(self.manifest.as_bytes()));
        for (pusher, deleter) in [(&self.ann, &self.carl), (&push, &delete_token)] {
            run.ask(self.push("ann/verbs").with(pusher), yes(201)).await;
            run.ask(self.put("ann/verbs v1").with(pusher), yes(201)).await;
            for path in ["manifests/v1", &by_digest, &format!("blobs/{}", self.digest)] {
                let path = format!("/v2/ann/verbs/{path}");
                let answer = run.ask(delete(&path).with(pusher), no(401, "UNAUTHORIZED")).await;
                let challenge = answer.field("www-authenticate");
                run.expect(challenge.contains("repository:ann/verbs:delete"), challenge);
                run.ask(get(&path).with(pusher), yes(200)).await;
                run.ask(self.put("ann/verbs v2").with(deleter), yes(401)).await;
                run.ask(self.push("ann/verbs").with(deleter), yes(401)).await;
                run.ask(delete(&path).with(deleter), yes(202)).await;
            }
        }
        // Giving up an upload of one's own is no delete.
        run.ask(delete(run.open("ann/verbs").await).with(&self.ann), yes(204)).await;
    }

    /// CVE-2025-23208, GitLab #34550: who was removed went on. Gives a token that was used.
    async fn a_removed_user_fails_on_every_node_at_once(&self, file: &Path) -> String {
        let (run, tags) = (&self.run, "/v2/ann/app/tags/list");
        let [emil, fritz] = ["emil", "fritz"].map(|user| basic(user, "secret"));
        let token = self.token(&emil, &["repository:ann/app:pull,push"]).await;
        run.everywhere(get(tags).with(&token), yes(200)).await;
        // Nor does the next change of the file bring it back.
        for (left, removed) in [("ann bob carl dora fritz", &emil), ("ann bob carl dora", &fritz)] {
            run.everywhere(get(tags).with(removed), yes(200)).await;
            write_users(file, left.split(' '), HASH);
            for (address, login) in run.addresses.iter().flat_map(|address| [(address, removed), (address, &token)]) {
                wait_for("the end of the user", Duration::from_secs(2), || async {
                    let answer = run.ask_at(address, get(tags).with(login), any([200, 401])).await;
                    (answer.status == 401).then_some(())
                })
                .await;
            }
            run.everywhere(get("/v2/").with(&self.bob), yes(200)).await;
        }
        run.ask(get("/auth/token").with(&emil), yes(401)).await;
        token.trim_start_matches("Authorization: Bearer ").to_owned()
    }
}

/// A node that is not started, and 48 attempts with a wrong password: a path, a user, and true if that user exists.
fn wrong_passwords(file: &Path) -> (Cluster, Vec<(&'static str, String, bool)>) {
    // Each user once, since every failure slows the next attempt of the same user down.
    let known: Vec<String> = (0..24).map(|number| format!("known{number}")).collect();
    write_users(file, known.iter().map(String::as_str), SLOW_HASH);

    let mut attempts = Vec::new();
    for (number, user) in known.into_iter().enumerate() {
        // Both endpoints, and both orders.
        let path = if number % 2 == 0 { "/v2/" } else { "/auth/token" };
        let mut pair = [(path, user, true), (path, format!("nobody{number}"), false)];
        if number % 4 >= 2 {
            pair.reverse();
        }
        attempts.extend(pair);
    }
    (builder(1, file).prepare().unwrap(), attempts)
}

/// Sends a wrong password, and returns the time until it is refused.
async fn refusal_time(cluster: &Cluster, path: &str, user: &str) -> Duration {
    let mut wire = Wire::connect(&cluster.nodes[0].http).await.unwrap();
    let start = Instant::now();
    let answer = wire.exchange(&get(path).with(basic(user, "wrong"))).await.unwrap();
    assert_eq!(answer.status, 401);
    start.elapsed()
}

/// CVE-2023-20902: the time told who exists. Nearly all of that time is bcrypt, so each attempt must compute exactly one hash, with
/// the cost of those in the file.
#[tokio::test]
async fn an_unknown_user_takes_as_long_as_a_wrong_password() {
    const HASHED: &str = "computed a bcrypt hash";
    let dir = TempDir::new().unwrap();
    let (mut cluster, attempts) = wrong_passwords(&dir.path().join("htpasswd"));
    cluster.nodes[0].environment.push(("REGISTRY_LOG_LEVEL".to_owned(), "debug".to_owned()));
    cluster.restart(0).await.unwrap();

    for (count, (path, user, _)) in (1..).zip(&attempts) {
        refusal_time(&cluster, path, user).await;
        let log = cluster.nodes[0].wait_log_count(HASHED, count).await;
        assert_eq!(log.matches(HASHED).count(), count, "after {user} at {path}");
    }

    // The log is complete once the node has stopped.
    cluster.nodes[0].stop().await.unwrap();
    let log = cluster.nodes[0].log_text();
    let cost = |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["cost"].as_u64();
    let costs: Vec<_> = log.lines().filter(|line| line.contains(HASHED)).map(cost).collect();
    assert_eq!(costs, vec![Some(SLOW_COST); attempts.len()]);
}

mod measurements {
    use super::*;

    /// Finds a difference outside of bcrypt, too. It compares the medians of 24 attempts.
    #[tokio::test]
    async fn the_time_of_a_refusal_does_not_tell_if_the_user_exists() {
        let dir = TempDir::new().unwrap();
        let (mut cluster, attempts) = wrong_passwords(&dir.path().join("htpasswd"));
        cluster.restart(0).await.unwrap();

        let (mut wrong, mut unknown) = (Vec::new(), Vec::new());
        for (path, user, exists) in attempts {
            let times = if exists { &mut wrong } else { &mut unknown };
            times.push(refusal_time(&cluster, path, &user).await);
        }

        let median = |mut times: Vec<Duration>| {
            times.sort();
            times[times.len() / 2]
        };
        let (wrong, unknown) = (median(wrong), median(unknown));
        println!("a wrong password takes {wrong:?}, an unknown user {unknown:?}");
        let ratio = unknown.as_secs_f64() / wrong.as_secs_f64();
        assert!((0.7..1.4).contains(&ratio), "a wrong password takes {wrong:?}, an unknown user {unknown:?}");
    }
}
