//! Refuses arguments and files with which the nodes would fail only after they were copied to all machines.

use super::{Arguments, MODE_PUBLIC, MODE_SECRET, Machine, NodeFile, PKI, environment};
use crate::pki;
use anyhow::{Context as _, ensure};
use ipnet::IpNet;
use std::{collections::BTreeSet, net::IpAddr};
use url::Url;

/// The server's limit for `cluster.zone`.
const ZONE_BYTES_MAX: usize = 63;

pub(super) fn parse_endpoint(text: &str) -> anyhow::Result<Url> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.context("write it like https://s3.example.com:9000")
}

pub(super) fn check(arguments: &Arguments, machines: &[Machine<'_>]) -> anyhow::Result<()> {
    ensure!(!arguments.dir.exists(), "{} exists already: choose a new folder", arguments.dir.display());
    ensure!([1, 3, 5, 7].contains(&machines.len()), "a new cluster has 1, 3, 5 or 7 nodes, not {}", machines.len());
    check_machines(machines)?;
    check_stores(arguments)?;

    for balancer in &arguments.balancer {
        let is_address = balancer.parse::<IpAddr>().is_ok() || balancer.parse::<IpNet>().is_ok();
        ensure!(is_address, "--balancer needs an IP address or a network, not {balancer:?}");
    }
    Ok(())
}

pub(super) fn check_machines(machines: &[Machine<'_>]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for machine in machines {
        let host = machine.host;
        // This also makes the host safe as the name of a folder.
        pki::check_hosts(&[host.to_owned()])?;

        let address = host.parse::<IpAddr>().ok();
        let is_wildcard = host.contains('*') || address.is_some_and(|address| address.is_unspecified());
        ensure!(!is_wildcard, "{host:?} does not name one machine");

        let canonical = address.map_or_else(|| machine.folder().to_lowercase(), |address| address.to_string());
        ensure!(canonical != PKI, "{host:?} is the folder of the CA: write the host's full name");
        ensure!(seen.insert(canonical), "{host:?} is named twice");

        let is_zone = |zone: &str| is_one_word(zone) && zone.len() <= ZONE_BYTES_MAX;
        ensure!(
            machine.zone.is_none_or(is_zone),
            "the zone of {host} must be one word of at most {ZONE_BYTES_MAX} bytes"
        );
    }
    Ok(())
}

fn check_stores(arguments: &Arguments) -> anyhow::Result<()> {
    let is_same_service = arguments.second_endpoint.is_none() || arguments.second_endpoint == arguments.endpoint;
    let is_same_bucket = is_same_service && arguments.second_bucket == arguments.bucket;
    ensure!(!is_same_bucket, "the second store needs a bucket of its own");

    for bucket in arguments.second_bucket.iter().chain(&arguments.bucket) {
        let is_name = is_one_word(bucket) && !bucket.contains('/') && !bucket.starts_with("arn:");
        ensure!(is_name, "{bucket:?} is not the name of a bucket: write it without s3://, arn: or a path");
    }
    for region in arguments.second_region.iter().chain(&arguments.region) {
        ensure!(is_one_word(region), "{region:?} is not a region: if your service has none, write us-east-1");
    }

    for endpoint in arguments.endpoint.iter().chain(&arguments.second_endpoint) {
        let has_keys = !endpoint.username().is_empty() || endpoint.password().is_some();
        let advice = "put them into the file of --environment";
        ensure!(!has_keys, "the endpoint has keys, which every user of a node could read in config.yml: {advice}");
    }
    Ok(())
}

fn is_one_word(text: &str) -> bool {
    !text.is_empty() && !text.contains(|letter: char| letter.is_whitespace() || letter.is_control())
}

/// The files that are the same for all nodes.
pub(super) fn read_common_files(arguments: &Arguments) -> anyhow::Result<Vec<NodeFile>> {
    let mut files = Vec::new();
    if let Some(path) = &arguments.users {
        let users = pki::read(path)?;
        let has_bcrypt_hash = users.lines().any(|line| !line.starts_with('#') && line.contains(":$2"));
        ensure!(has_bcrypt_hash, "{} has no user who could log in: add one with `htpasswd -B`", path.display());
        files.push(NodeFile { name: "htpasswd", text: users, mode: MODE_PUBLIC });
    }

    if let Some(path) = &arguments.environment {
        let text =
            environment::for_systemd(&pki::read(path)?).with_context(|| format!("correct {}", path.display()))?;
        files.push(NodeFile { name: "environment", text, mode: MODE_SECRET });
    }
    Ok(files)
}
