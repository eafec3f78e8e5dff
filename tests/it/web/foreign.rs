//! Changes get through only from our own page, behind every kind of proxy. The test prints the headers of each request as they
//! reach the node.

use super::{
    browser::{sign_in, tls},
    *,
};
use flotilla_tests::{
    authority::Authority,
    browser::{Browser, Habit},
    haproxy::Haproxy,
    nginx::Nginx,
    ports,
};
use std::cell::Cell;

/// A node behind a proxy that changes nothing, and logs each `POST`.
struct Watched {
    site: Site,
    /// Address of this proxy.
    address: String,
    seen: Cell<usize>,
    _tap: Nginx,
    _bridge: Option<Nginx>,
}

impl Watched {
    async fn start(http: &str, prefix: &'static str) -> Self {
        let mut site = Site { prefix, ..Site::prepare(Cluster::builder().nodes(1).http_section(http), "") };
        let mut bridge = None;
        if http.contains("net: unix") {
            // The clients of the tests use TCP, so a proxy takes the node's port.
            let (socket, node) = (site.dir.path().join("socket").display().to_string(), &mut site.cluster.nodes[0]);
            let pass = format!("location / {{ proxy_pass http://unix:{socket}; proxy_set_header Host $http_host; }}");
            bridge = Some(Nginx::start(node.http.rsplit_once(':').unwrap().1.parse().unwrap(), &pass).await.unwrap());
            node.environment.push(("REGISTRY_HTTP_ADDR".to_owned(), socket));
        }
        let site = site.start().await;
        site.image("app", "v1", "amd64", 1).await;
        let (port, node, log) = (ports::free(), &site.cluster.nodes[0].http, site.dir.path().join("posts"));
        let configuration = format!(
            "events {{}}\nhttp {{
                map $http_cookie $has {{ '' no; default yes; }}
                map $request $logs {{ ~^POST.*/delete/ 1; }}
                log_format row '$status | Origin $http_origin | Sec-Fetch-Site $http_sec_fetch_site | Host $http_host | cookie $has';
                server {{ listen 127.0.0.1:{port}; access_log {} row if=$logs;
                    location / {{ proxy_pass http://{node}; proxy_set_header Host $http_host; }} }} }}",
            log.display()
        );
        let tap = Nginx::run(port, &configuration).await.unwrap();
        Self { site, address: format!("127.0.0.1:{port}"), seen: Cell::new(0), _tap: tap, _bridge: bridge }
    }

    /// Waits for the next delete, and checks its status and its effect.
    async fn expect(&self, what: &str, status: u16) {
        let (log, number) = (self.site.dir.path().join("posts"), self.seen.replace(self.seen.get() + 1));
        let row = wait_for(what, LIMIT, || async {
            std::fs::read_to_string(&log).ok()?.lines().nth(number).map(str::to_owned)
        })
        .await;
        println!("{what} | {row}");
        assert!(row.starts_with(&status.to_string()));
        assert_eq!(self.site.api("tags/app").await["repository"]["tags"], u64::from(status == 403));
    }

    async fn delete_by_our_page(&self, browser: &Browser, what: &str, base: &str) {
        browser.devtools("Network.clearBrowserCookies", json!({})).await;
        sign_in(browser, base).await;
        browser.open(&format!("{base}/ui/app:v1")).await;
        let host = base.split('/').nth(2).unwrap();
        browser.see("main", &format!("docker pull {host}/")).await;
        browser.press("button", "Delete").await;
        browser.press("dialog .danger", "Delete").await;
        self.expect(&format!("our page, {what}"), 303).await;
        browser.press("td button", "Restore").await;
        browser.see("td a", "v1").await;
    }

    /// Tries to delete from a page at `url`, while the user is signed in at `base`.
    async fn attack(&self, browser: &Browser, who: &str, url: &str, base: &str) {
        let form = |target| {
            format!(
                "document.body.innerHTML = '<iframe name=frame></iframe><form method=post target={target} \
             action={base}/ui/-/delete/app><input name=reference value=v1></form>'; document.forms[0].submit()"
            )
        };
        let fetch = |path, body| {
            format!(
                "return fetch('{base}/{path}/delete/app', {{method: 'POST', mode: 'no-cors', credentials: 'include', \
             referrerPolicy: 'no-referrer', body: '{body}'}}).then(() => 1, () => 0)"
            )
        };
        browser.open(url).await;
        browser.console().await;
        browser.run(&format!("document.body.innerHTML = '<iframe src={base}/ui/app></iframe>'")).await;
        wait_for("the frame to be refused", LIMIT, || async {
            browser.console().await.into_iter().find(|line| line.contains("frame-ancestors"))
        })
        .await;
        for (way, script) in [
            ("fetch", fetch("ui/-", "reference=v1")),
            ("fetch of the API", fetch("api/v1", r#"{"references":["v1"]}"#)),
            ("frame", form("frame")),
            ("form", form("_self")),
        ] {
            browser.run(&script).await;
            self.expect(&format!("{who}, {way}"), 403).await;
        }
        browser.see("h1", "Access denied").await;
    }
}

#[tokio::test]
#[ignore = "needs chromium, haproxy, nginx"]
async fn only_our_own_page_can_make_changes() {
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    let (authority, mut node) = (Authority::new().unwrap(), Watched::start("", "").await);
    let (secure, host) = (tls(&authority), "proxy_set_header Host $http_host;");
    for (scheme, tls) in [("http", ""), ("https", &secure)] {
        let (port, other) = (ports::free(), ports::free());
        let foreign = "default_type text/html; location = /foreign { return 200 '<body>'; }";
        let _proxy =
            Nginx::start(port, &format!("{tls} {foreign} location / {{ proxy_pass http://{}; {host} }}", node.address))
                .await
                .unwrap();
        let _other = Nginx::start(other, &format!("{tls} {foreign}")).await.unwrap();
        let base = format!("{scheme}://registry.example.test:{port}");
        node.delete_by_our_page(&browser, &format!("{scheme} behind a silent proxy"), &base).await;
        for (who, name, port) in [
            ("another port", "registry.example", other),
            ("a sibling", "wiki.example", port),
            ("another site", "evil", port),
        ] {
            node.attack(&browser, who, &format!("{scheme}://{name}.test:{port}/foreign"), &base).await;
        }
        // A link in a chat finds the user signed in.
        browser.open(&format!("{scheme}://chat.test:{other}/foreign")).await;
        browser.run(&format!("document.body.innerHTML = '<a href={base}/ui/app>look</a>'")).await;
        browser.press("a", "look").await;
        browser.see("header", "Sign out").await;
    }
    let port = ports::free();
    let _shipped = Nginx::start_shipped(port, std::slice::from_ref(&node.address)).await.unwrap();
    node.delete_by_our_page(&browser, "deploy/nginx.conf", &format!("http://registry.test:{port}")).await;
    let direct = std::mem::replace(&mut node.site.cluster.nodes[0].http, node.address.clone());
    let balancer = Haproxy::start_shipped(&node.site.cluster.nodes).await.unwrap();
    node.site.cluster.nodes[0].http = direct;
    node.delete_by_our_page(
        &browser,
        "deploy/haproxy.cfg",
        &balancer.listen.replace("127.0.0.1", "http://registry.test"),
    )
    .await;

    // The other rows of docs/proxies.md. Without a directive, nginx replaces the header `Host`.
    let forwarded = "; proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Forwarded-Proto $scheme;";
    for (key, tls, outer, inner, pass) in [
        ("host: BASE", &*secure, "", "", ";"),
        ("trustedproxies: [127.0.0.1]", "", "", "", forwarded),
        ("net: unix", "", "", "", forwarded),
        ("prefix: /registry/", "", "/registry", "/registry", &format!("; {host}")),
        ("host: BASE/", "", "/registry", "", "/;"),
    ] {
        let port = ports::free();
        let base = format!("http{}://registry.test:{port}{outer}", if tls.is_empty() { "" } else { "s" });
        let key = key.replace("BASE", &base);
        let node = Watched::start(&format!("  {key}\n"), inner).await;
        let _proxy =
            Nginx::start(port, &format!("{tls} location {outer}/ {{ proxy_pass http://{}{pass} }}", node.address))
                .await
                .unwrap();
        node.delete_by_our_page(&browser, &format!("http.{key}"), &base).await;
    }
}

#[tokio::test]
async fn an_origin_that_only_resembles_ours_is_refused() {
    let builder = Cluster::builder().nodes(1).http_section("  host: http://registry.test:5000\n");
    let cluster = builder.sections("ui: {enabled: true}\n").start().await.unwrap();
    // As behind a proxy that removes the port from `Host`.
    for (origin, status) in [
        ("http://registry.test:5000", 303),
        ("http://registry.test", 403),
        ("https://registry.test:5000", 403),
        ("null", 403),
        ("", 403),
    ] {
        let mut request = http::Request::post("/ui/-/sign-out").header("host", "registry.test");
        if !origin.is_empty() {
            request = request.header("origin", origin);
        }
        let answer =
            flotilla_tests::http::exchange(&cluster.nodes[0].http, request.body(full("".into())).unwrap()).await;
        assert_eq!(answer.unwrap().status, status, "{origin}");
    }
}
