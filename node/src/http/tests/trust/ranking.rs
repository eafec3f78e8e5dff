//! Each view of the search equals a naive search over what its caller may see.

use super::{reports::many, *};
use flotilla_proto::trust::{Counts, Finding, Severity};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::{cmp::Reverse, collections::BTreeSet};

const REPOSITORIES: [&str; 5] = ["prod/a", "prod/a/b", "prod/ab", "prod/m/x", "prod/z"];
const PACKAGES: [&str; 5] = ["org.apache.logging.log4j:log4j-core", "Log4J-api", "openssl", "libssl3", "Ünzip"];
const IDS: [&str; 5] = ["CVE-2099-1000", "CVE-2099-10001", "CVE-2098-2000", "GHSA-ssl1-abcd", "DLA-1"];
const TEXTS: [&str; 10] = ["", "", "log4j", "LOG4J-CORE", "ssl", "cve-2099-1000", "2099-1000", "ün", "filler", "none"];

struct Image {
    repository: &'static str,
    digest: String,
    /// `None` without a scan.
    findings: Option<Vec<Finding>>,
    coverage: &'static str,
    runs: bool,
}

#[derive(Debug)]
struct Question {
    text: &'static str,
    namespace: &'static str,
    severity: Severity,
    fixable: bool,
    by: &'static str,
}

fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).unwrap().clone()
}

/// Some have more findings than the summary in the state can list.
fn random_report(random: &mut StdRng) -> Vec<Finding> {
    let mut names = Vec::from_iter((0..pick(random, &[0, 0, 150])).map(|number| (format!("F-{number:03}"), "filler")));
    for _ in 0..random.random_range(0..8) {
        names.push((pick(random, &IDS).to_owned(), pick(random, &PACKAGES)));
    }
    let finding = |(id, package): (String, &str)| Finding {
        id,
        package: package.to_owned(),
        installed: pick(random, &["1", "2"]).to_owned(),
        severity: pick(random, &Severity::ALL),
        fixed: random.random_bool(0.5).then(|| "3".to_owned()),
        seen: None,
    };
    Vec::from_iter(names.into_iter().map(finding).collect::<BTreeSet<_>>())
}

async fn fill(site: &Site, random: &mut StdRng) -> Vec<Image> {
    let reports = Vec::from_iter((0..10).map(|_| random_report(random)));
    let mut images = Vec::new();
    for number in 0..30 {
        let repository = pick(random, &REPOSITORIES);
        let image = Image {
            repository,
            digest: site.push(repository, &format!("v{number}")).await.to_string(),
            findings: random.random_bool(0.85).then(|| pick(random, &reports)),
            coverage: pick(random, &["covered", "covered", "uncovered", "endoflife"]),
            runs: random.random_bool(0.2),
        };
        if let Some(findings) = &image.findings {
            let system = json!({"name": "debian", "coverage": image.coverage});
            let report = json!({"digest": image.digest, "database": DATABASE, "findings": findings, "system": system});
            site.post(&format!("scans/{repository}@{}", image.digest), report).await.expect(200);
        }
        images.push(image);
    }

    let running =
        images.iter().filter(|image| image.runs).map(|image| format!("{}@{}", image.repository, image.digest));
    let reporter = basic("kube", &site.stage.robot("kube", &["**:report"]).await);
    site.stage.post(&reporter, "running/east", json!({"images": Vec::from_iter(running)})).await.expect(200);
    images
}

fn worst<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Option<&'a Finding> {
    findings.into_iter().min_by_key(|finding| (Reverse(finding.severity), finding.fixed.is_none(), *finding))
}

fn counts(findings: &[&Finding]) -> Counts {
    Counts::of(&Severity::ALL.map(|severity| findings.iter().filter(|it| it.severity == severity).count() as u64))
}

impl Question {
    fn matches<'a>(&self, image: &'a Image) -> Vec<&'a Finding> {
        let has_text = |finding: &Finding| match self.text {
            "cve-2099-1000" => finding.id == "CVE-2099-1000",
            text => [&finding.id, &finding.package].iter().any(|own| own.to_lowercase().contains(&text.to_lowercase())),
        };
        let all = image.findings.iter().flatten();
        all.filter(|it| has_text(it) && it.severity >= self.severity && (!self.fixable || it.fixed.is_some())).collect()
    }

    fn image_rows(&self, mut affected: Vec<&Image>) -> Vec<Value> {
        affected.sort_by_key(|it| (!it.runs, Reverse(counts(&self.matches(it))), it.repository, it.digest.clone()));
        affected.iter().map(|it| json!([it.repository, it.digest, worst(self.matches(it))])).collect()
    }

    fn group_rows(&self, affected: &[&Image]) -> Vec<Value> {
        let name_of = |finding: &Finding| if self.by == "cve" { finding.id.clone() } else { finding.package.clone() };
        let matches = Vec::from_iter(affected.iter().map(|image| (image.runs, self.matches(image))));
        let mut rows = Vec::new();
        for name in BTreeSet::from_iter(matches.iter().flat_map(|(_, found)| found).map(|finding| name_of(finding))) {
            let mut worst_of_each = Vec::new();
            let mut running = 0;
            for (runs, found) in &matches {
                let Some(finding) = worst(found.iter().copied().filter(|it| name_of(it) == name)) else { continue };
                worst_of_each.push(finding);
                running += u64::from(*runs);
            }
            let images = counts(&worst_of_each);
            let row = json!({"name": name, "finding": worst(worst_of_each), "images": images, "running": running});
            rows.push(((running == 0, Reverse(images)), row));
        }
        rows.sort_by_key(|(rank, _)| *rank);
        rows.into_iter().map(|(_, row)| row).collect()
    }

    fn naive_answer(&self, visible: &[&Image], is_limited: bool) -> Value {
        let folder = format!("{}/", self.namespace);
        let is_inside = |it: &&Image| self.namespace.is_empty() || format!("{}/", it.repository).starts_with(&folder);
        let (scanned, unscanned): (Vec<&Image>, Vec<&Image>) =
            visible.iter().copied().filter(is_inside).partition(|image| image.findings.is_some());
        let affected = Vec::from_iter(scanned.iter().copied().filter(|image| !self.matches(image).is_empty()));
        let with_coverage = |coverage: &str| scanned.iter().filter(|image| image.coverage == coverage).count();
        let database = flotilla_proto::time::parse(DATABASE).filter(|_| !scanned.is_empty());

        json!({
            "totals": counts(&Vec::from_iter(affected.iter().filter_map(|image| worst(self.matches(image))))),
            "running": affected.iter().filter(|image| image.runs).count(),
            "rows": if self.by == "image" { self.image_rows(affected) } else { self.group_rows(&affected) },
            "coverage": {
                "scanned": scanned.len(), "unscanned": unscanned.len(), "uncovered": with_coverage("uncovered"),
                "end_of_life": with_coverage("endoflife"), "unreadable": 0, "pending": 0, "running_absent": 0,
                "oldest_database": database.map(rfc3339), "is_limited_by_rights": is_limited, "is_cut": false,
            },
        })
    }

    /// All pages of the API, in the same form.
    async fn answer(&self, site: &Site, user: &str) -> Value {
        let Self { namespace, severity, fixable, by, .. } = self;
        let text = self.text.replace('ü', "%C3%BC");
        let path =
            format!("/api/v1/findings/{text}?namespace={namespace}&severity={severity}&fixable={fixable}&by={by}");
        let mut rows = Vec::new();
        let mut cursor = String::new();
        loop {
            let answer = site.stage.get(&basic(user, "secret"), &format!("{path}&n=11&cursor={cursor}")).await;
            let mut page = answer.expect(200).json();
            for case in page["images"].as_array_mut().unwrap() {
                case["finding"].as_object_mut().unwrap().remove("seen");
                rows.push(json!([case["repository"], case["image"]["digest"], case["finding"]]));
            }
            rows.append(page["groups"].as_array_mut().unwrap());
            let Some(next) = page["next"].as_str() else {
                return json!({"totals": page["totals"], "running": page["running"], "rows": rows, "coverage": page["coverage"]});
            };
            next.clone_into(&mut cursor);
        }
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn each_view_equals_a_naive_search_over_what_the_caller_may_see() {
    let seed = std::env::var("FLOTILLA_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("FLOTILLA_SEED={seed}");
    let random = &mut StdRng::seed_from_u64(seed);

    // A new site has no report in memory.
    for _ in 0..8 {
        let site = Site::new("").await;
        let images = fill(&site, random).await;
        let of_bob = Vec::from_iter(REPOSITORIES.choose_multiple(random, 3).copied());
        let policy =
            json!({"auditors": ["ann"], "rules": [{"repositories": of_bob, "users": "bob", "rights": "pull"}]});
        site.stage.apply(&policy.to_string()).await;

        for _ in 0..40 {
            let question = Question {
                text: pick(random, &TEXTS),
                namespace: pick(random, &["", "", "prod", "prod/a", "prod/m", "none"]),
                severity: pick(random, &[Severity::Unknown, Severity::Unknown, Severity::Medium, Severity::Critical]),
                fixable: random.random_bool(0.3),
                by: pick(random, &["image", "cve", "package"]),
            };
            let user = pick(random, &["ann", "bob"]);
            let visible = Vec::from_iter(images.iter().filter(|it| user == "ann" || of_bob.contains(&it.repository)));
            let expected = question.naive_answer(&visible, user == "bob");
            assert_eq!(question.answer(&site, user).await, expected, "{user}: {question:?}");
        }
    }
}

#[tokio::test]
async fn without_the_store_a_search_has_the_worst_findings_and_says_what_it_lacks() {
    let site = Site::new("").await;
    site.report("prod/a", site.push("prod/a", "v1").await, many()).await;
    let blobs = &site.stage.cluster.blobs;
    blobs.refuse(blobs.keys());

    assert_eq!(site.found("findings/ssl").await, ["prod/a"]);
    assert_eq!(site.api("findings/zlib").await["coverage"]["unreadable"], 1);
    assert_eq!(site.api("findings/zlib?severity=high").await["coverage"]["unreadable"], 0);
    for page in ["-/findings?text=zlib", "-/findings?text=zlib&format=csv"] {
        assert!(site.page(page).await.contains("the report cannot be read: 1 image"), "{page}");
    }
}

#[tokio::test]
async fn the_texts_of_a_scanner_stay_text_in_each_view_and_export() {
    let site = Site::new("").await;
    let odd = json!({"id": "=1+1", "package": "<i>\"a\",b", "installed": "1", "severity": "low", "fixed": null});
    site.report("prod/a", site.push("prod/a", "v1").await, json!([odd])).await;

    for by in ["image", "cve", "package"] {
        let page = site.page(&format!("-/findings?by={by}")).await;
        assert!(page.contains("&lt;i&gt;") && !page.contains("<i>"), "{page}");
        let csv = site.page(&format!("-/findings?by={by}&format=csv")).await;
        assert!(csv.lines().nth(1).unwrap().ends_with(r#","'=1+1","low","<i>""a"",b","1","","""#), "{csv}");
    }
    for query in ["by=team", "namespace=A", "cursor=00"] {
        site.stage.cluster.get(&format!("/api/v1/findings?{query}")).await.expect(400);
    }
}

#[tokio::test]
async fn neither_a_wildcard_nor_a_deleted_running_image_gives_an_all_clear() {
    let site = Site::new("").await;
    let digest = site.push("prod/a", "v1").await;
    site.report("prod/a", digest, many()).await;
    assert_eq!(site.found("findings?text=%22zlib*%22").await, ["prod/a"]);

    site.stage.cluster.send(Method::DELETE, &format!("/v2/prod/a/manifests/{digest}"), &[], "").await.expect(202);
    let reporter = basic("kube", &site.stage.robot("kube", &["**:report"]).await);
    site.stage.post(&reporter, "running/east", json!({"images": [format!("prod/a@{digest}")]})).await.expect(200);

    assert!(site.page("-/findings?text=zlib").await.contains("running, but deleted or never pushed: 1 image"));
    assert_eq!(site.api("findings?namespace=other").await["coverage"]["running_absent"], 0);
}
