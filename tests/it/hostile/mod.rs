//! Hostile and odd requests against real nodes.
//!
//! Each test starts one cluster and gives it to all areas that need its settings. An area has repositories of its own, and does
//! not depend on the areas before it. [`Run`] checks each answer ([`Want`], [`flaws`]) and the connection after it, and at the
//! end the content, the memory and the logs of the nodes. A test goes on to its end and lists everything wrong at once, each with
//! the line that made the request.

mod access;
mod documents;
mod framing;
mod headers;
mod http2;
mod inputs;
mod lists;
mod memory;
mod mounts;
mod paths;
mod races;
mod ranges;
mod referrers;
mod settings;
mod uploads;

use flotilla_tests::{
    cluster::Cluster,
    http::{OCI_MANIFEST, digest_of, manifest},
    wire::{Answer, ENDED, Request, Wire, delete, get, head, patch, post, put, raw, request, shown},
};
use futures_util::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fmt::Display,
    panic::Location,
    sync::atomic::{AtomicUsize, Ordering},
};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Limit for the growth of a node's resident memory under one test.
const GROWTH_MAX: u64 = 128 << 20;
/// Cases that run at the same time.
const AT_ONCE: usize = 8;
/// Sent as a secret; no log may hold it.
const CANARY: &str = "CANARY0123456789";

#[tokio::test]
async fn content_is_kept_as_it_was_sent() {
    let run = Run::start().await;
    documents::documents(&run).await;
    referrers::referrers(&run).await;
    ranges::ranges(&run).await;
    run.finish().await;
}

#[tokio::test]
async fn paths_lists_and_conditions_mean_what_the_specifications_say() {
    let run = Run::start().await;
    lists::lists(&run).await;
    paths::paths(&run).await;
    run.finish().await;
}

#[tokio::test]
async fn uploads_and_mounts_hold_exactly_what_was_sent() {
    let run = Run::start().await;
    uploads::uploads(&run).await;
    mounts::mounts(&run).await;
    run.finish().await;
}

#[tokio::test]
async fn http_is_read_as_its_rfcs_say() {
    let run = Run::start().await;
    headers::headers(&run).await;
    framing::framing(&run).await;
    http2::http2(&run).await;
    inputs::inputs(&run).await;
    run.finish().await;
}

/// The right answer. Body and headers are those of an answer with the first status.
#[derive(Clone, Default)]
struct Want {
    /// Statuses, each with the code of its errors unless that is empty. 0 stands for the end of the connection without an answer.
    any: Vec<(u16, &'static str)>,
    closes: Option<bool>,
    /// `None` for headers that must be absent.
    fields: Vec<(&'static str, Option<String>)>,
    body: Option<Vec<u8>>,
    errors: Option<usize>,
}

fn yes(status: u16) -> Want {
    no(status, "")
}

fn no(status: u16, code: &'static str) -> Want {
    Want { any: vec![(status, code)], ..Want::default() }
}

/// Any of these statuses. A set stands only where the specifications leave the answer open.
fn any(statuses: impl AsRef<[u16]>) -> Want {
    Want { any: statuses.as_ref().iter().map(|status| (*status, "")).collect(), ..Want::default() }
}

impl Want {
    fn or(mut self, status: u16, code: &'static str) -> Self {
        self.any.push((status, code));
        self
    }

    /// The connection ends, or goes on. Without this, the answer decides.
    fn closes(mut self, closes: bool) -> Self {
        self.closes = Some(closes);
        self
    }

    fn field(mut self, name: &'static str, value: impl Display) -> Self {
        self.fields.push((name, Some(value.to_string())));
        self
    }

    fn without(mut self, name: &'static str) -> Self {
        self.fields.push((name, None));
        self
    }

    fn body(mut self, body: impl AsRef<[u8]>) -> Self {
        self.body = Some(body.as_ref().to_vec());
        self
    }

    /// Number of errors in the answer.
    fn errors(mut self, count: usize) -> Self {
        self.errors = Some(count);
        self
    }

    /// Lists everything wrong about an answer.
    fn check(&self, answer: &Answer, is_head: bool) -> Vec<String> {
        let codes = codes(answer);
        let code = codes.first().map(String::as_str).unwrap_or_default();
        let is = |(status, wanted): &(u16, &str)| {
            *status == answer.status && (is_head || wanted.is_empty() || *wanted == code)
        };
        let mut wrong = Vec::new();
        if !self.any.iter().any(is) {
            wrong.push(format!("expected {:?}", self.any));
        }
        if self.closes.is_some_and(|closes| closes != answer.closes) {
            wrong.push(format!("closes: {}", answer.closes));
        }
        if answer.status != self.any[0].0 {
            return wrong;
        }
        for (name, value) in &self.fields {
            if answer.has(name).then(|| answer.field(name)) != value.as_deref() {
                wrong.push(format!("{name} is {:?} instead of {value:?}", answer.field(name)));
            }
        }
        if self.errors.is_some_and(|count| count != codes.len()) {
            wrong.push(format!("{} errors", codes.len()));
        }
        if self.body.as_ref().is_some_and(|body| *body != answer.body && !is_head) {
            wrong.push(format!("another body ({} bytes)", answer.body.len()));
        }
        wrong
    }
}

/// The codes of an error document.
fn codes(answer: &Answer) -> Vec<String> {
    let document = answer.json();
    let errors = document["errors"].as_array().into_iter().flatten();
    errors.map(|error| error["code"].as_str().unwrap_or_default().to_owned()).collect()
}

/// Lists the flaws that no answer may have. `is_public` is true for the address of the registry.
fn flaws(answer: &Answer, is_head: bool, is_public: bool) -> Vec<&'static str> {
    let (codes, ours) = (codes(answer), is_public || answer.has("docker-distribution-api-version"));
    let plain = |code: &String| !code.is_empty() && code.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let is_error = ours && answer.status >= 400;
    let is_relative = answer.field("location").starts_with("/v2/") || answer.field("location") == "/ui/";
    let rules = [
        (answer.status < 500, "a status of the 5xx"),
        (!answer.has("content-encoding"), "a Content-Encoding"),
        (!answer.has("x-registry-supports-signatures"), "X-Registry-Supports-Signatures"),
        (!answer.field("content-type").contains("html"), "HTML"),
        (!ours || answer.field("x-content-type-options") == "nosniff", "no nosniff"),
        (!ours || answer.field("docker-distribution-api-version") == "registry/2.0", "no version of the API"),
        (!answer.fields.iter().any(|(_, value)| value.contains("evil")), "a header that follows the client's"),
        (!answer.fields.iter().any(|(name, _)| name.starts_with("access-control-")), "permission for other origins"),
        (answer.status != 204 || !answer.has("content-length"), "a Content-Length with 204"),
        (!answer.has("location") || is_relative, "a Location that is not relative"),
        (!is_error || answer.field("content-type") == "application/json", "an error that is not JSON"),
        (!is_error || is_head || !codes.is_empty() && codes.iter().all(plain), "an error document without codes"),
        (codes.iter().all(|code| *code == codes[0]), "errors with different codes"),
    ];
    rules.iter().filter(|(holds, _)| !holds).map(|(_, flaw)| *flaw).collect()
}

/// Path of the next page.
fn next(answer: &Answer) -> Option<String> {
    let (path, rest) = answer.field("link").strip_prefix('<')?.split_once('>')?;
    rest.contains("rel=\"next\"").then(|| path.to_owned())
}

/// A manifest for `place`, which is a repository and a reference with a space between them.
#[track_caller]
fn put_as(kind: &str, place: &str, body: impl AsRef<[u8]>) -> Request {
    let line = if kind.is_empty() { String::new() } else { format!("Content-Type: {kind}") };
    put(format!("/v2/{}", place.replacen(' ', "/manifests/", 1))).with(line).body(body)
}

fn descriptor(kind: &str, digest: &str, size: usize) -> String {
    format!(r#"{{"mediaType":"{kind}","digest":"{digest}","size":{size}}}"#)
}

/// An image manifest whose config is `{}`. `rest` are more fields, each with a comma before it.
fn image(rest: &str) -> String {
    let text = manifest(&digest_of(b"{}"), 2, &[]);
    format!("{}{rest}}}", &text[..text.len() - 1])
}

/// One cluster, an image in it, and what was wrong so far.
struct Run {
    cluster: Cluster,
    addresses: Vec<String>,
    /// Header of the user who owns `team/app`.
    login: String,
    layer: Vec<u8>,
    image: String,
    memory: Vec<u64>,
    /// An open connection to each address.
    wires: Mutex<HashMap<String, Wire>>,
    asked: AtomicUsize,
    wrong: Mutex<Vec<String>>,
}

impl Run {
    async fn start() -> Self {
        Self::on(Cluster::builder().start().await.unwrap(), "").await
    }

    /// Pushes the image `team/app:v1`.
    async fn on(cluster: Cluster, login: &str) -> Self {
        let layer: Vec<u8> = (b'a'..=b'z').cycle().take(1000).collect();
        let image = manifest(&digest_of(b"{}"), 2, &[(digest_of(&layer), 1000)]);
        let (addresses, login, memory) = (cluster.addresses(), login.to_owned(), Vec::new());
        let (wires, asked, wrong) = Default::default();
        let mut run = Self { cluster, addresses, login, layer, image, memory, wires, asked, wrong };
        run.blob("team/app", b"{}").await;
        run.blob("team/app", &run.layer).await;
        run.ask(put_as(OCI_MANIFEST, "team/app v1", &run.image).with(&run.login), yes(201)).await;
        // Every node has warmed up before its memory is taken as the measure.
        for _ in 0..30 {
            run.ask(get(run.layer_path()).with(&run.login), yes(200).body(&run.layer)).await;
        }
        run.memory = run.cluster.nodes.iter_mut().map(|node| node.process().rss()).collect();
        run
    }

    fn layer_path(&self) -> String {
        format!("/v2/team/app/blobs/{}", digest_of(&self.layer))
    }

    /// Notes `what` unless it `holds`.
    #[track_caller]
    fn expect(&self, holds: bool, what: impl Display) {
        if !holds {
            self.note(Location::caller(), what);
        }
    }

    fn note(&self, at: &Location<'_>, what: impl Display) {
        self.wrong.lock().push(format!("{}:{}: {what}", at.file(), at.line()));
    }

    /// The node for the next request.
    fn address(&self) -> &str {
        &self.addresses[self.asked.fetch_add(1, Ordering::Relaxed) % self.addresses.len()]
    }

    /// Sends a request to the next node and checks the answer. Without any answer, gives an empty one.
    async fn ask(&self, request: Request, want: Want) -> Answer {
        self.ask_at(self.address(), request, want).await
    }

    async fn ask_at(&self, address: &str, request: Request, want: Want) -> Answer {
        let idle = self.wires.lock().remove(address);
        let mut wire = match idle {
            Some(wire) => wire,
            None => Wire::connect(address).await.unwrap(),
        };
        let (answer, mut wrong) = match wire.exchange(&request).await {
            Ok(answer) => {
                let is_public = self.addresses.iter().any(|public| public == address);
                let flaws = flaws(&answer, request.is_head(), is_public);
                let wrong =
                    want.check(&answer, request.is_head()).into_iter().chain(flaws.into_iter().map(str::to_owned));
                (answer, wrong.collect())
            }
            Err(error) if want.any.contains(&(0, "")) && error.to_string() == ENDED => return Answer::default(),
            Err(error) => (Answer::default(), vec![format!("{error:#}")]),
        };
        if request.ends || answer.closes {
            wrong.extend(wire.end().await.err().map(|error| format!("afterwards: {error:#}")));
        } else if answer.status != 0 {
            // The connection must carry another request.
            match wire.exchange(&get("/livez")).await {
                Ok(next) if next.status == 200 && next.body == b"alive\n" => {
                    self.wires.lock().insert(address.to_owned(), wire);
                }
                next => wrong.push(format!("the next answer of the connection: {next:?}")),
            }
        }
        if !wrong.is_empty() {
            let (sent, got) = (request.bytes(), shown(&answer.body));
            let sent = shown(&sent[..sent.len().min(200)]);
            self.note(request.at, format!("{}; got {} {got:?}; sent {sent}", wrong.join("; "), answer.status));
        }
        answer
    }

    /// Runs cases one after the other.
    async fn steps(&self, cases: impl IntoIterator<Item = (Request, Want)>) {
        for (request, want) in cases {
            self.ask(request, want).await;
        }
    }

    /// Runs cases that do not depend on each other, several at a time.
    async fn all(&self, cases: impl IntoIterator<Item = (Request, Want)>) {
        let ask = |(request, want)| async move { drop(self.ask(request, want).await) };
        stream::iter(cases).for_each_concurrent(AT_ONCE, ask).await;
    }

    /// Sends all requests at once; gives the answers in their order.
    async fn at_once(&self, requests: impl IntoIterator<Item = Request>, want: Want) -> Vec<Answer> {
        join_all(requests.into_iter().map(|request| self.ask(request, want.clone()))).await
    }

    /// Asks each node.
    async fn everywhere(&self, request: Request, want: Want) -> Vec<Answer> {
        self.asked.fetch_add(self.addresses.len(), Ordering::Relaxed);
        join_all(self.addresses.iter().map(|address| self.ask_at(address, request.clone(), want.clone()))).await
    }

    /// Pushes a blob in one request and gives its digest.
    async fn blob(&self, repository: &str, bytes: &[u8]) -> String {
        let digest = digest_of(bytes);
        let push = post(format!("/v2/{repository}/blobs/uploads/?digest={digest}")).body(bytes).with(&self.login);
        self.ask(push, yes(201)).await;
        digest
    }

    /// Opens an upload and gives its path. The query of its `Location` means nothing.
    async fn open(&self, repository: &str) -> String {
        let answer = self.ask(post(format!("/v2/{repository}/blobs/uploads/")).with(&self.login), yes(202)).await;
        answer.field("location").split('?').next().unwrap_or_default().to_owned()
    }

    /// Follows `Link` from `path` to the end; gives all pages.
    async fn pages(&self, path: impl Into<String>) -> Vec<Answer> {
        let (mut pages, mut path) = (Vec::new(), Some(path.into()));
        while let Some(at) = path.take() {
            let page = self.ask(get(at), yes(200)).await;
            path = next(&page).filter(|_| pages.len() < 1000);
            pages.push(page);
        }
        self.expect(pages.len() < 1000, "an endless list");
        pages
    }

    /// Checks that nothing was damaged, and fails with all that was wrong.
    async fn finish(mut self) {
        let (image, by_digest) =
            (self.image.clone(), format!("/v2/team/app/manifests/{}", digest_of(self.image.as_bytes())));
        for (path, bytes) in [
            ("/v2/team/app/manifests/v1", image.as_bytes()),
            (&by_digest, image.as_bytes()),
            (&self.layer_path(), &self.layer),
            ("/v2/", b"{}"),
        ] {
            self.everywhere(get(path).with(&self.login), yes(200).body(bytes)).await;
        }
        for (number, node) in self.cluster.nodes.iter_mut().enumerate() {
            let process = node.process();
            assert!(process.is_running(), "node {number} ended: {}", process.log_tail());
            let (log, growth) = (process.log_text(), process.rss().saturating_sub(self.memory[number]) >> 20);
            println!("node {number} grew by {growth} MiB");
            let mut wrong = self.wrong.lock();
            if growth << 20 > GROWTH_MAX {
                wrong.push(format!("node {number} grew by {growth} MiB"));
            }
            for line in log.lines() {
                let is_json = serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok();
                let is_plain = !line.chars().any(char::is_control);
                let is_bad = [r#""level":"ERROR""#, "panicked", CANARY].iter().any(|word| line.contains(word));
                if !is_json || !is_plain || is_bad {
                    wrong.push(format!("node {number} logged {line:?}"));
                }
            }
        }
        let (count, wrong) = (self.asked.into_inner(), self.wrong.into_inner());
        println!("{count} requests, {} wrong", wrong.len());
        assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
        assert!(count > 120, "only {count} requests");
        self.cluster.wait_equal_hash().await;
    }
}
