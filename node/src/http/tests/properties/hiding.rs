//! A caller without pull permission cannot find out if a repository exists: two registries that differ only in hidden
//! repositories send the same responses.

use super::*;
use crate::{
    auth::Signer,
    http::tests::{
        access::{access, authorization, seed},
        web::{OURS, sign_in},
    },
};

/// Hidden repositories. They are sorted before, between and after the visible ones, and one name is a prefix of others.
const HIDDEN: [&str; 4] = ["secret/bob", "public", "team/a/b", "zoo"];

#[derive(Clone, Debug)]
struct Step {
    method: &'static str,
    path: String,
    fields: Vec<(&'static str, String)>,
    body: String,
}

/// Names of repositories that exist in only one registry, in both, or in none.
fn name() -> impl Strategy<Value = String> {
    prop_oneof![
        3 => prop::sample::select(HIDDEN.to_vec()),
        1 => prop::sample::select(vec!["team/app", "public/app", "none/x"]),
    ]
    .prop_map(str::to_owned)
}

fn reference() -> impl Strategy<Value = String> {
    let body = manifest(&[(digest_of(b"{}"), 2)], "");
    let digests = [digest_of(body.as_bytes()), digest_of(b"{}"), digest_of(b"other")];
    prop_oneof![
        Just("v1".to_owned()),
        Just("latest".to_owned()),
        prop::sample::select(digests.to_vec()).prop_map(|digest| digest.to_string()),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let path = (name(), name(), reference(), 0..11_u8, 0..4_usize);
    let method = prop::sample::select(vec!["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"]);
    let condition = option::of((prop::sample::select(vec!["if-match", "if-none-match", "range"]), reference()));
    (path, method, condition).prop_map(|((name, from, reference, kind, n), method, condition)| {
        let id = uuid::Uuid::nil();
        let path = match kind {
            0 => format!("/v2/{name}/manifests/{reference}"),
            1 => format!("/v2/{name}/blobs/{reference}"),
            2 => format!("/v2/{name}/tags/list?n={n}"),
            3 => format!("/v2/{name}/referrers/{reference}"),
            4 => format!("/v2/{name}/blobs/uploads/?mount={reference}&from={from}"),
            5 => format!("/v2/{name}/blobs/uploads/?mount={reference}"),
            6 => format!("/v2/{name}/blobs/uploads/?digest={reference}"),
            7 => format!("/v2/{name}/blobs/uploads/{id}"),
            8 => format!("/v2/_catalog?n={n}&last={from}"),
            9 => format!("/v2/_catalog?n={n}"),
            _ => format!("/v2/{name}/_oci/ext/discover"),
        };
        let mut fields = vec![("content-type", MANIFEST.to_owned())];
        fields.extend(condition.map(|(field, value)| match field {
            "range" => (field, "bytes=0-0".to_owned()),
            field => (field, format!("\"{value}\"")),
        }));
        Step { method, path, fields, body: manifest(&[(digest_of(b"{}"), 2)], "") }
    })
}

/// A request to the web page or its API.
fn web_step() -> impl Strategy<Value = Step> {
    (name(), reference(), any::<bool>(), any::<bool>(), 1..4_usize, 0..12_u8).prop_map(
        |(name, reference, is_page, by_name, n, kind)| {
            let list = format!("n={n}&order={}", if by_name { "name" } else { "pushed" });
            let path = match kind {
                0 => format!("repositories?{list}"),
                1 => format!("repositories?{list}&q={}", &name[..n]),
                2 => format!("repositories/{}?{list}", name.split('/').next().unwrap()),
                3 => format!("repositories?{list}&cursor={}", hex::encode(&name)),
                4 => format!("digests/{reference}"),
                5 => format!("{}/{name}?{list}", ["tags", "untagged", "deleted"][n - 1]),
                6 => format!("images/{name}{}{reference}", if reference.contains(':') { '@' } else { ':' }),
                7 => "images/public/app:layered".to_owned(),
                8 => "deletion/public/app?reference=layered&reference=v1".to_owned(),
                9 => format!("deletion/{name}?reference={reference}"),
                10 => format!("delete/{name}"),
                _ => format!("undelete/{name}"),
            };
            let (path, body) = match is_page {
                true => (format!("/ui/-/{path}"), format!("reference={reference}")),
                false => (format!("/api/v1/{path}"), format!(r#"{{"references":["{reference}"]}}"#)),
            };
            let fields = vec![("content-type", "application/json".to_owned()), (OURS.0, OURS.1.to_owned())];
            Step { method: if kind < 10 { "GET" } else { "POST" }, path, fields, body }
        },
    )
}

/// Adds an image whose layer the hidden repositories have, too.
fn share_layer(cluster: &Cluster) {
    let body = manifest(&[(digest_of(b"{}"), 2); 2], "");
    let put = wire::PutManifest {
        repository: "public/app".into(),
        digest: digest_of(body.as_bytes()).to_bytes().into(),
        body: body.into(),
        blobs: vec![digest_of(b"{}").to_bytes().into()],
        tags: vec!["layered".into()],
        new_repository_id: vec![0; 16].into(),
        ..wire::PutManifest::default()
    };
    assert!(matches!(
        cluster.metadata.apply(Command::PutManifest(put)),
        Ok(flotilla_metadata::Outcome::ManifestPut(_))
    ));
}

/// The response as a client sees it, without the parts that always differ.
async fn seen(cluster: &Cluster, step: &Step, authorization: Option<&str>, cookie: &str) -> String {
    let fields = step.fields.iter().map(|(name, value)| (*name, value.as_str())).chain([("cookie", cookie)]);
    let fields: Vec<_> = fields.chain(authorization.map(|value| ("authorization", value))).collect();
    let mut answer = cluster.send(step.method.parse().unwrap(), &step.path, &fields, step.body.clone()).await;
    for changing in ["x-request-id", "date", "docker-upload-uuid"] {
        answer.fields.remove(changing);
    }
    let location = answer.location();
    let path = location.split('?').next().unwrap();
    if let Some((start, id)) = path.rsplit_once('/').filter(|(start, _)| start.ends_with("/uploads")) {
        assert!(id.parse::<uuid::Uuid>().is_ok());
        answer.fields.insert("location", start.parse().unwrap());
    }
    let mut fields: Vec<_> = answer.fields.iter().map(|(name, value)| format!("{name}: {value:?}")).collect();
    fields.sort();
    // Times, also those in cursors, and the random ids of forms.
    let times =
        regex_lite::Regex::new(r#"\d{4}-[0-9-]{5}T[0-9:.]+Z|fffff[0-9a-f]{11}|"form_id" value="[^"]+"#).unwrap();
    format!("{} {fields:?} {}", answer.status, times.replace_all(&String::from_utf8_lossy(&answer.body), ""))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(CASES / 2))]

    #[test]
    fn a_repository_that_may_not_be_pulled_from_cannot_be_told_from_none(
        steps in vec(prop_oneof![step(), web_step()], 1..48),
        caller in prop::sample::select(vec![
            ("nobody", None),
            ("ann", None),
            ("nobody", Some(Signer::Cluster)),
            ("ann", Some(Signer::Cluster)),
            ("ann!repository:team/app:pull,push,delete!registry:catalog:*", Some(Signer::Cluster)),
            ("ann!repository:secret/bob:pull,push,delete!registry:catalog:*", Some(Signer::Cluster)),
            ("x!repository:team/app:*", Some(Signer::External)),
        ]),
    ) {
        let (caller, signer) = caller;
        run(async {
            let both = [Cluster::accessed(1, access(signer)).await, Cluster::accessed(1, access(signer)).await];
            let mut cookies = Vec::new();
            for cluster in &both {
                seed(cluster, "team/app");
                seed(cluster, "public/app");
                share_layer(cluster);
                cookies.push(if caller == "ann" { sign_in(cluster, caller).await } else { String::new() });
            }
            for name in HIDDEN {
                seed(&both[1], name);
            }
            let authorization = authorization(caller);
            for (n, step) in steps.iter().enumerate() {
                let without = seen(&both[0], step, authorization.as_deref(), &cookies[0]).await;
                let with = seen(&both[1], step, authorization.as_deref(), &cookies[1]).await;
                prop_assert_eq!(without, with, "{} at step {} {:?}", caller, n, step);
            }
            Ok(())
        })?;
    }
}
