//! The live content at the end of a run: read through the public API alone, then compared with the workers' knowledge and with
//! the store.

use super::{
    model::Repository,
    registry::{Registry, is_whole},
    scanner::STORED_REPORT,
};
use crate::{
    bucket::{Store, by_session},
    http::{Response, digest_of, empty, path_of},
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::Method;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(30);
/// Most objects per blob: their order is found by trying all permutations.
const OBJECTS_MAX: usize = 5;

/// Digests and sizes of all blobs in manifests that are reachable from a tag, directly or through an index or a subject.
/// The scanner's report is among them if one of these manifests has it.
pub async fn blobs(registry: &Registry) -> Result<BTreeMap<String, u64>> {
    let mut found = BTreeMap::new();
    let login = catalog_login(registry).await?;
    let login: Vec<(&str, &str)> = login.iter().map(|value| ("authorization", value.as_str())).collect();
    for name in listed(registry, "/v2/_catalog?n=1000", &login, "repositories").await? {
        let mut waiting = listed(registry, &format!("/v2/{name}/tags/list?n=1000"), &[], "tags").await?;
        let mut seen = BTreeSet::new();
        while let Some(reference) = waiting.pop() {
            let answer = get(registry, &format!("/v2/{name}/manifests/{reference}")).await?.expect(200)?;
            let digest = answer.header("docker-content-digest").to_owned();
            ensure!(is_whole(&digest, &answer.body), "{name}@{digest} has other bytes");
            if !seen.insert(digest.clone()) {
                continue;
            }
            let manifest: Value = serde_json::from_slice(&answer.body)?;
            let config = manifest.get("config").into_iter();
            for blob in config.chain(manifest["layers"].as_array().into_iter().flatten()) {
                let size = blob["size"].as_u64().context("a size")?;
                found.insert(blob["digest"].as_str().context("a digest")?.to_owned(), size);
            }
            if get(registry, &format!("/api/v1/reports/{name}@{digest}")).await?.status == 200 {
                found.insert(digest_of(STORED_REPORT.as_bytes()), STORED_REPORT.len() as u64);
            }
            waiting.extend(digests(&manifest));
            let referrers = get(registry, &format!("/v2/{name}/referrers/{digest}")).await?.expect(200)?;
            waiting.extend(digests(&serde_json::from_slice(&referrers.body)?));
        }
    }
    Ok(found)
}

/// The digests listed in an index.
fn digests(index: &Value) -> impl Iterator<Item = String> {
    let listed = index["manifests"].as_array().into_iter().flatten();
    listed.filter_map(|child| child["digest"].as_str().map(str::to_owned))
}

async fn listed(registry: &Registry, first: &str, headers: &[(&str, &str)], field: &str) -> Result<Vec<String>> {
    let (mut all, mut next) = (Vec::new(), Some(first.to_owned()));
    while let Some(path) = next {
        let answer = registry.ask(Instant::now() + LIMIT, Method::GET, &path, headers, empty).await;
        let answer = answer.with_context(|| format!("no answer to GET {path}"))?.response;
        // A repository without tags may not exist.
        if answer.status == 404 {
            break;
        }
        let answer = answer.expect(200)?;
        let page: Value = serde_json::from_slice(&answer.body)?;
        all.extend(page[field].as_array().into_iter().flatten().filter_map(|name| name.as_str().map(str::to_owned)));
        next = answer
            .header("link")
            .split_once('<')
            .and_then(|(_, rest)| rest.split_once('>'))
            .map(|(path, _)| path_of(path));
    }
    Ok(all)
}

/// The `Authorization` header for the catalog; `None` if the registry has no policy and needs none.
async fn catalog_login(registry: &Registry) -> Result<Option<String>> {
    if get(registry, "/v2/_catalog?n=1").await?.status != 401 {
        return Ok(None);
    }
    let answer = get(registry, "/auth/token?scope=registry:catalog:*").await?.expect(200)?;
    let answer: Value = serde_json::from_slice(&answer.body)?;
    Ok(Some(format!("Bearer {}", answer["token"].as_str().context("a token")?)))
}

async fn get(registry: &Registry, path: &str) -> Result<Response> {
    registry.get(Instant::now() + LIMIT, path).await.with_context(|| format!("no answer to GET {path}"))
}

/// Checks that every tag known to a worker has the expected manifest, and that every deleted tag is gone. Returns their number.
pub async fn check_tags(registry: &Registry, repositories: &[Repository]) -> Result<u64> {
    let mut checked = 0;
    for repository in repositories {
        for (tag, image) in repository.tags() {
            let path = format!("/v2/{}/manifests/{tag}", repository.name);
            let answer = get(registry, &path).await?;
            ensure!(
                answer.status == 200 && answer.body == image.body,
                "{path} should be {}: {}",
                image.digest,
                answer.status
            );
            checked += 1;
        }
        for tag in repository.deleted() {
            let path = format!("/v2/{}/manifests/{tag}", repository.name);
            ensure!(get(registry, &path).await?.status == 404, "{path} was deleted");
            checked += 1;
        }
    }
    Ok(checked)
}

/// Checks that the store contains each live blob once and nothing else. The objects of an upload session are matched with a blob
/// only by their hash.
///
/// # Errors
/// The first difference found.
pub async fn check_store(store: &Store, live: &BTreeMap<String, u64>) -> Result<()> {
    let uploads = store.multipart_uploads().await?;
    ensure!(uploads.is_empty(), "{} multipart uploads: {:?}", uploads.len(), uploads.first());
    let objects = store.objects().await?;
    let (stored, wanted) = (objects.values().sum::<u64>(), live.values().sum::<u64>());
    let marker = objects.get("flotilla.json").context("the store's marker is gone")?;
    ensure!(stored == wanted + marker, "{} bytes in {} objects, {wanted} live", stored - marker, objects.len() - 1);
    let mut left: BTreeSet<&String> = live.keys().collect();
    for (session, keys) in by_session(&objects)? {
        let mut parts = Vec::new();
        for key in &keys {
            parts.push(store.read(key).await?);
        }
        let Some(digest) = whole(&parts, &left) else { bail!("session {session} is no live blob: {keys:?}") };
        left.remove(&digest);
    }
    ensure!(left.is_empty(), "{} live blobs are not in the store: {:?}", left.len(), left.first());
    Ok(())
}

/// The digest in `wanted` that matches these parts in some order.
fn whole(parts: &[Bytes], wanted: &BTreeSet<&String>) -> Option<String> {
    let mut order: Vec<usize> = (0..parts.len()).collect();
    if order.len() > OBJECTS_MAX {
        return None;
    }
    loop {
        let joined: Vec<u8> = order.iter().flat_map(|part| parts[*part].iter().copied()).collect();
        let digest = digest_of(&joined);
        if wanted.contains(&digest) {
            return Some(digest);
        }
        // Next permutation.
        let at = (1..order.len()).rev().find(|at| order[at - 1] < order[*at])?;
        let with = (at..order.len()).rev().find(|with| order[*with] > order[at - 1])?;
        order.swap(at - 1, with);
        order[at..].reverse();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_found_in_any_order_and_strangers_are_not() {
        let digest = digest_of(b"abc");
        let wanted = BTreeSet::from([&digest]);
        for parts in [["a", "b", "c"], ["c", "a", "b"], ["b", "c", "a"], ["c", "b", "a"]] {
            let parts = parts.map(|part| Bytes::from_static(part.as_bytes()));
            assert_eq!(whole(&parts, &wanted), Some(digest.clone()));
        }
        assert_eq!(whole(&[Bytes::from_static(b"ab"), Bytes::from_static(b"d")], &wanted), None);
        assert_eq!(whole(&[], &wanted), None);
    }

    #[tokio::test]
    async fn a_store_with_too_little_or_too_much_is_told_from_one_that_is_right() {
        let dir = tempfile::TempDir::new().unwrap();
        let write = |key: &str, text: &str| {
            let path = dir.path().join(key);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let store = Store::Directory(dir.path().to_owned());
        let live = BTreeMap::from([(digest_of(b"abc"), 3), (digest_of(b"xy"), 2)]);
        write("flotilla.json", "{}");
        write("c/i/1/aa/s1-b-1", "c");
        write("c/i/1/bb/s1-b-0", "ab");
        assert!(check_store(&store, &live).await.is_err(), "a blob lacks");
        write("c/i/1/aa/s2-b-0", "xy");
        check_store(&store, &live).await.unwrap();
        write("c/i/1/aa/s2-b-0", "xz");
        assert!(check_store(&store, &live).await.is_err(), "a blob is damaged");
        write("c/i/1/aa/s2-b-0", "xy");
        write("c/i/1/aa/s3-b-0", "");
        assert!(check_store(&store, &live).await.is_err(), "an object too many");
    }
}
