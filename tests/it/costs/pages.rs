//! Costs of the web page beside a large registry.

use super::*;

/// Requests the pages in turn, 20 in a second. Returns the milliseconds of each request.
async fn read_pages(client: &Client, pages: &[(&str, String)], requests: usize) -> Vec<f64> {
    let (mut pace, mut times) = (tokio::time::interval(Duration::from_millis(50)), Vec::new());
    for (cookie, path) in pages.iter().cycle().take(requests) {
        pace.tick().await;
        let read = async {
            let (status, html) = page(client, cookie, path).await;
            assert!(status == 200 && html.len() < 100_000, "{path}: {status}, {} bytes", html.len());
        };
        times.push(seconds(read).await * 1e3);
    }
    times
}

/// The node's CPU time for the GET of a manifest, in milliseconds. It is the unit for the times of pages; the comparison with
/// registry:2 watches the GET itself.
async fn manifest_get_ms(node: &mut Node) -> f64 {
    let arguments = format!("--scenario manifest-tag --warmup 0.05 --seconds 0.3 --pid {}", node.process().pid());
    let mut turns = Vec::new();
    for _ in 0..15 {
        turns.push(load(&node.http, &arguments, "/cpu_us_per_op").await / 1e3);
    }
    quantile(turns, 50)
}

/// Measures while pages are read. The readers stand for browsers on other machines, so they only get the CPU time that is left.
/// `page_ms` is the mean time of a page without the measurement.
fn beside_readers(
    client: &Client,
    pages: &[(&str, String)],
    page_ms: f64,
    measure: impl Future<Output = f64> + Send,
) -> f64 {
    const REQUESTS: usize = 60;
    // On a slow machine, the readers fall behind their pace by themselves.
    let rate_min = f64::min(18.0, 1e3 / (3.0 * page_ms));
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
            assert!(Command::new("chrt").args(["--idle", "--pid", "0", &thread]).status().unwrap().success());
            let took = runtime().block_on(seconds(read_pages(client, pages, REQUESTS)));
            assert!(REQUESTS as f64 / took > rate_min, "the readers fell behind: {took} s");
        });
        scope.spawn(|| runtime().block_on(measure)).join().unwrap()
    })
}

#[tokio::test]
async fn pages_are_fast_beside_a_hundred_thousand_repositories_and_tags() {
    // bob may see ten of the seeded repositories. kim may see 1,110, which are the last ones in the index by time.
    let rules = "    - {repositories: ['seed/f7/**'], users: [bob], rights: [pull]}\n    \
                 - {repositories: ['seed/f99*/**'], users: [kim], rights: [pull]}\n    \
                 - {repositories: ['bench/**'], users: [$all], rights: [push]}\n  tokens: {enabled: false}\n";
    let quiet = "gc: {scrub: 1, recount: off, rehash: off}\nbackup: {enabled: false}\n";
    let mut site = Site::prepare(Cluster::builder().nodes(1), &format!("{rules}{quiet}")).start().await;
    site.cluster.nodes[0].stop().await.unwrap();
    let mut seed = Command::new(flotilla_tests::programs::built("seed"));
    seed.args("metadata --live 200000 --objects 200000 --per-manifest 1 --repositories 100000 --config".split(' '));
    run(seed.arg(&site.cluster.nodes[0].config), LIMIT).await.unwrap();
    site.cluster.restart(0).await.unwrap();
    let (client, address) = (site.cluster.client(), site.cluster.nodes[0].http.clone());
    let p99 = || load(&address, "--scenario manifest-tag --rate 2000 --warmup 0.2 --seconds 2", "/latency_us/p99");
    p99().await;
    let (ann, bob, before) = (site.sign_in("ann").await, site.sign_in("bob").await, mib(&mut site.cluster.nodes[0]));
    let for_both = |paths: &[String]| -> Vec<(&str, String)> {
        paths.iter().flat_map(|path| [(&*ann, path.clone()), (&*bob, path.clone())]).collect()
    };
    let mut lists = for_both(&["", "?order=name", "seed/"].map(str::to_owned));
    for path in ["", "?order=name", "seed/large", "seed/large?order=name", "-/untagged/seed/large"] {
        let (mut path, mut html) = (path.to_owned(), String::new());
        for number in 0..=15 {
            lists.extend((number % 15 == 0).then(|| (&*ann, path.clone())));
            html = page(&client, &ann, &path).await.1;
            path =
                html.split("rel=\"next\" href=\"/ui/").nth(1).unwrap().split('"').next().unwrap().replace("&amp;", "&");
        }
        assert_eq!(html.matches("<tr><td").count(), if path.starts_with("-/untagged") { 0 } else { 100 }, "{path}");
    }
    let kim = site.sign_in("kim").await;
    assert_eq!(page(&client, &kim, "").await.1.matches("<tr><td").count(), 100);
    lists.extend([(&*kim, String::new()), (&*ann, "-/deleted/seed/large".to_owned())]);
    let mut searches = for_both(&["?q=r99999", "?q=absent", "?q=r777&order=name"].map(str::to_owned));
    searches.push((&ann, "seed/large?q=t199999".to_owned()));
    let digests = [77_u64, 150_000, 199_999].map(|blob| format!("?q={}", digest_of(&blob.to_be_bytes())));
    assert!(page(&client, &ann, &digests[2]).await.1.contains("seed/large:t199999"));
    assert_eq!(page(&client, &bob, "seed/").await.1.matches("<tr><td").count(), 10);

    let mut results = Results::default();
    let times = read_pages(&client, &lists, lists.len() * 101).await;
    let each =
        (0..lists.len()).map(|list| quantile(times.iter().copied().skip(list).step_by(lists.len()).collect(), 99));
    let list_ms = each.fold(0.0, f64::max);
    let name_ms = quantile(read_pages(&client, &searches, 200).await, 99);
    let tag_ms = quantile(read_pages(&client, &searches[searches.len() - 1..], 50).await, 50);
    let digest_ms = quantile(read_pages(&client, &for_both(&digests), 12).await, 99);
    // Each of the following turns pushes images, and these would count too.
    results.add("MiB of further memory", mib(&mut site.cluster.nodes[0]) - before, 25.0);

    let get_ms = manifest_get_ms(&mut site.cluster.nodes[0]).await;
    println!(
        "ms: list {list_ms:.0}, name {name_ms:.0}, tag {tag_ms:.1}, digest {digest_ms:.0}, manifest GET {get_ms:.3}"
    );
    results.add("p99 of the slowest list, in manifest GETs", list_ms / get_ms, 2_500.0);
    results.add("p99 of a search for a name, in manifest GETs", name_ms / get_ms, 2_500.0);
    results.add("median of a search for a tag, in manifest GETs", tag_ms / get_ms, 150.0);
    results.add("slowest search for a digest, in manifest GETs", digest_ms / get_ms, 5_000.0);

    let (mut pages, mut ratios) = ([lists, searches].concat(), Vec::new());
    let page_ms = read_pages(&client, &pages, pages.len() * 3).await.iter().sum::<f64>() / (pages.len() * 3) as f64;
    println!("a page takes {page_ms:.0} ms on average");
    let mut baselines = Vec::new();
    // On a shared machine, single turns differ by a factor of two. Each begins with other pages, so that all of them count.
    for _ in 0..61 {
        let usual = p99().await;
        ratios.push(beside_readers(&client, &pages, page_ms, p99()) / usual);
        baselines.push(usual);
        pages.rotate_left(1);
    }
    println!("median p99 without readers: {:.0} µs; ratios: {ratios:.2?}", quantile(baselines, 50));
    results.ratio_with_goal("p99 of manifest GETs beside readers", quantile(ratios, 50), 1.6, 1.5);
    results.check();
}

#[tokio::test]
async fn the_pages_of_an_admin_beside_a_hundred_thousand_repositories_and_a_thousand_namespaces() {
    let mut site = Site::prepare(
        Cluster::builder().nodes(1),
        "gc: {scrub: 1, recount: off, rehash: off}\nbackup: {enabled: false}\n",
    )
    .start()
    .await;
    site.cluster.nodes[0].stop().await.unwrap();
    let mut seed = Command::new(flotilla_tests::programs::built("seed"));
    seed.args("metadata --live 100000 --objects 100000 --per-manifest 1 --repositories 100000 --config".split(' '));
    run(seed.arg(&site.cluster.nodes[0].config), LIMIT).await.unwrap();
    site.cluster.restart(0).await.unwrap();

    apply(&site.cluster.nodes[0], "admins: [ann]\nrules: [{repositories: '**', users: $all, rights: push}]").await;
    let client = site.cluster.client();
    for number in 0..1_000 {
        let team = json!({"namespace": format!("t{number}"), "owners": ["bob"], "quota": "1GB"});
        site.operate("ann", "CreateNamespace", team).await.expect(200).unwrap();
        client.push_image(&format!("t{number}/app"), "v1", &number.to_string()).await.unwrap();
    }
    let ann = site.sign_in("ann").await;

    let mut times = Vec::new();
    for path in ["-/repositories", "-/overview", "-/namespaces", "-/namespaces/seed", "-/admin", "-/admin/policy"] {
        times.push(quantile(read_pages(&client, &[(&ann, path.to_owned())], 101).await, 99));
        println!("p99 of {path}: {:.0} ms", times[times.len() - 1]);
    }
    let mut results = Results::default();
    results.add(
        "the slowest page, against the list of repositories",
        times.iter().copied().fold(0.0, f64::max) / times[0],
        20.0,
    );
    results.check();
}
