//! Purges among the generated images: what the plan lists as going is gone, and everything else can still be pulled.

use super::*;
use flotilla_proto::oci::Digest;
use flotilla_tests::http::full;
use futures_util::{StreamExt as _, stream};

/// Number of seeds that are purged at the same time. A purge mostly waits.
const SEEDS_AT_ONCE: usize = 8;

/// The facts that must hold, and those that must not, each with its repository.
#[derive(Default)]
struct Expected<'a> {
    served: BTreeSet<(&'a String, Fact)>,
    gone: BTreeSet<(&'a String, Fact)>,
}

fn texts<'a>(list: &'a Value, field: &'a str) -> BTreeSet<&'a str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

/// Purges two images of one seed, and returns the violations.
async fn purge_some(model: &Model, seed: &str, cluster: &Cluster) -> Vec<String> {
    let (node, client) = (&cluster.nodes[0], cluster.client());
    let repositories =
        Vec::from_iter(model.repositories.iter().filter(|(name, _)| name.starts_with(&format!("{seed}/"))));
    let (name, app) = repositories[0];
    let mut expected = Expected::default();
    for (name, repository) in &repositories {
        expected.served.extend(repository.all_content().into_iter().map(|fact| (*name, fact)));
    }

    // Digests are random, so their order picks the images.
    let is_image = |(tag, target): &(&String, &Digest)| tag.starts_with('v') || named_after(tag) == Some(**target);
    let images = BTreeSet::from_iter(app.tags.iter().filter(is_image).map(|(_, target)| *target));
    let mut violations = Vec::new();
    for (image, is_everywhere) in images.iter().zip([false, true]) {
        // Some parts get a tag of their own, which holds them.
        if let Some(Fact::Manifest(part)) =
            app.reached_from(vec![*image]).into_iter().rfind(|it| matches!(it, Fact::Manifest(_)))
            && part != *image
            && part.to_bytes()[1].is_multiple_of(2)
        {
            let tag = format!("pinned-{is_everywhere}");
            let path = format!("/v2/{name}/manifests/{part}");
            let body = client.get(&path).await.unwrap();
            let headers = [("content-type", body.header("content-type"))];
            let put =
                client.send_body(Method::PUT, &format!("{path}?tag={tag}"), &headers, full(body.body.clone())).await;
            put.unwrap().expect(201).unwrap();
            expected.served.insert((name, Fact::Tag(tag, part)));
        }

        let target = format!("{name}@{image}");
        let mut arguments = vec!["delete", "--purge", "--json", &target];
        arguments.extend(["--everywhere", "--reason", "a test"].into_iter().filter(|_| is_everywhere));
        let plan: Value = serde_json::from_str(&node.ask(&[&arguments[..], &["--dry-run"]].concat()).await).unwrap();
        let ended = node.operate(&[&arguments[..], &["--yes"]].concat(), LIMIT).await.unwrap();
        assert!(matches!(ended.status.code(), Some(0 | 3)), "{ended:?}");

        let (manifests, layers) = (texts(&plan["manifests"], "image"), texts(&plan["layers"], "digest"));
        let kept_parts = plan["kept_manifests"].as_array().unwrap();
        let lost_tags = Vec::from_iter(kept_parts.iter().flat_map(|part| part["lost_tags"].as_array().unwrap()));
        let goes = |(repository, fact): &(&String, Fact)| match fact {
            Fact::Tag(tag, _) if *repository == name && lost_tags.contains(&&json!(tag)) => true,
            Fact::Tag(_, digest) | Fact::Manifest(digest) => {
                manifests.contains(format!("{repository}@{digest}").as_str())
            }
            Fact::Blob(digest) => layers.contains(digest.to_string().as_str()),
            Fact::Referrers(..) => false,
        };
        expected.gone.extend(expected.served.extract_if(.., goes));

        // The plan must account for the whole image, and for nothing of another one.
        let kept = &texts(&plan["kept_manifests"], "image") | &texts(&plan["kept_layers"], "digest");
        for fact in app.reached_from(vec![*image]) {
            let listed_as = match &fact {
                Fact::Manifest(digest) => format!("{name}@{digest}"),
                Fact::Blob(digest) => digest.to_string(),
                Fact::Tag(..) | Fact::Referrers(..) => continue,
            };
            if expected.gone.contains(&(name, fact)) == kept.contains(listed_as.as_str()) {
                violations.push(format!("{listed_as} must either go or stay: {plan}"));
            }
        }
        let others = images.iter().filter(|other| *other > image).copied().collect();
        let taken = app.reached_from(others).into_iter().filter(|fact| expected.gone.contains(&(name, fact.clone())));
        violations.extend(taken.map(|fact| format!("the purge of {target} takes {fact:?}")));

        for (facts, must_be_served) in [(&expected.served, true), (&expected.gone, false)] {
            for (name, fact) in facts {
                match fact.check(&client, name).await {
                    Ok(()) if must_be_served => {}
                    Err(problem) if !must_be_served && problem.contains("404") => {}
                    result => violations.push(format!("after the purge of {target}, {name} has {fact:?}: {result:?}")),
                }
            }
        }
    }
    violations
}

#[tokio::test]
async fn a_purge_removes_what_its_plan_lists_and_nothing_else() {
    let model = model();
    let cluster = filled(&model).await;
    let seeds = BTreeSet::from_iter(model.repositories.keys().filter_map(|name| name.split('/').next()));
    let purges = stream::iter(seeds).map(|seed| purge_some(&model, seed, &cluster)).buffer_unordered(SEEDS_AT_ONCE);
    assert_none(&purges.concat().await);
    cluster.nodes[0].ask(&["verify"]).await;
}
