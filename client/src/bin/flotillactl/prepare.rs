//! The command `cluster prepare`, which writes the files for the machines of a new cluster. It needs no node.

use crate::{output, pki};
use anyhow::{Context as _, ensure};
use clap::Args;
use flotilla_client::{platform, text};
use ipnet::IpNet;
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    io::Write as _,
    net::IpAddr,
    path::{Path, PathBuf},
};

const CLUSTER_PORT: u16 = 5100;
/// The folder of the CA, beside those of the nodes.
const PKI: &str = "pki";

/// Write the configuration and the certificates for each node of a new cluster
///
/// Each host gets a folder with the files for its /etc/flotilla. The folder `pki` has the CA. No node needs to run.
#[derive(Args)]
#[command(after_help = "flotillactl cluster prepare cluster node-1.example node-2.example node-3.example \
    --bucket registry --region eu-central-1 --users htpasswd")]
pub(crate) struct Arguments {
    /// A new folder for the files
    dir: PathBuf,
    /// Names or IP addresses by which the 1, 3, 5 or 7 nodes reach each other; HOST=ZONE also sets cluster.zone
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    /// The S3 bucket for the images
    #[arg(long, value_name = "NAME")]
    bucket: String,
    /// Its region
    #[arg(long, value_name = "NAME")]
    region: String,
    /// Address of the S3 service of both buckets, if that is not Amazon's
    #[arg(long, value_name = "URL")]
    endpoint: Option<url::Url>,
    /// A bucket for the second store
    #[arg(long, value_name = "NAME")]
    second_bucket: Option<String>,
    /// Its region, if that is another one
    #[arg(long, value_name = "NAME", requires = "second_bucket")]
    second_region: Option<String>,
    /// A password file of `htpasswd -B`
    #[arg(long, value_name = "FILE")]
    users: PathBuf,
    /// A file with variables for the nodes, such as the keys of the buckets
    #[arg(long, value_name = "FILE")]
    environment: Option<PathBuf>,
    /// IP address or network of a load balancer (http.trustedproxies); repeat it for each
    #[arg(long, value_name = "ADDRESS")]
    balancer: Vec<String>,
}

struct Machine<'a> {
    host: &'a str,
    zone: Option<&'a str>,
}

impl<'a> Machine<'a> {
    fn parse(argument: &'a str) -> Self {
        match argument.split_once('=') {
            Some((host, zone)) => Self { host, zone: Some(zone) },
            None => Self { host: argument, zone: None },
        }
    }

    fn is_ipv6(&self) -> bool {
        self.host.contains(':')
    }

    fn address(&self) -> String {
        let host = self.host;
        if self.is_ipv6() { format!("[{host}]:{CLUSTER_PORT}") } else { format!("{host}:{CLUSTER_PORT}") }
    }

    fn folder(&self) -> String {
        self.host.replace(':', "_")
    }
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let machines = Vec::from_iter(arguments.hosts.iter().map(|argument| Machine::parse(argument)));
    check(arguments, &machines)?;

    // The folder gets its name last, so a failure leaves no half of a cluster.
    let dir = &arguments.dir;
    let cannot_create = || format!("cannot create {}", dir.display());
    let fresh =
        platform::temporary_with_mode(0o700).tempdir_in(dir.parent().unwrap_or(dir)).with_context(cannot_create)?;
    pki::create_authority(&fresh.path().join(PKI))?;
    for number in 0..machines.len() {
        write_node(arguments, &machines, number, fresh.path())?;
    }
    fs::rename(fresh.path(), dir).with_context(cannot_create)?;

    for machine in &machines {
        output::line(&format!(
            "copy the files in {} to /etc/flotilla on {}",
            dir.join(machine.folder()).display(),
            machine.host
        ))?;
    }
    output::line(&format!(
        "keep {} secret: it renews the certificates, and gives full control over the cluster",
        dir.join(PKI).display()
    ))
}

fn check(arguments: &Arguments, machines: &[Machine<'_>]) -> anyhow::Result<()> {
    ensure!(!arguments.dir.exists(), "{} exists already: choose a new folder", arguments.dir.display());
    ensure!([1, 3, 5, 7].contains(&machines.len()), "a new cluster has 1, 3, 5 or 7 nodes, not {}", machines.len());
    ensure!(arguments.second_bucket.as_ref() != Some(&arguments.bucket), "the second store needs a bucket of its own");
    for bucket in arguments.second_bucket.iter().chain([&arguments.bucket]) {
        ensure!(
            !bucket.is_empty() && !bucket.contains('/'),
            "{bucket:?} is not the name of a bucket: write it without s3:// or a path"
        );
    }

    let mut folders = BTreeSet::from([PKI.to_owned()]);
    for machine in machines {
        let is_distinct = folders.insert(machine.folder().to_lowercase()) && !machine.host.contains('*');
        ensure!(is_distinct, "each node needs a host name of its own, and {:?} is none", machine.host);
    }
    for balancer in &arguments.balancer {
        let is_address = balancer.parse::<IpAddr>().is_ok() || balancer.parse::<IpNet>().is_ok();
        ensure!(is_address, "--balancer needs an IP address or a network, not {balancer:?}");
    }
    Ok(())
}

/// `number` counts from 0.
fn write_node(arguments: &Arguments, machines: &[Machine<'_>], number: usize, root: &Path) -> anyhow::Result<()> {
    let machine = &machines[number];
    let pki = root.join(PKI);
    let name = format!("node-{}", number + 1);
    pki::create_certificate(&pki, &name, vec![machine.host.to_owned()])?;

    let read =
        |path: &Path| text::read(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()));
    let folder = root.join(machine.folder());
    fs::create_dir(&folder)?;
    fs::write(folder.join("config.yml"), configuration(arguments, machines, machine))?;
    fs::write(folder.join("htpasswd"), read(&arguments.users)?)?;
    fs::copy(pki.join("ca.pem"), folder.join("ca.pem"))?;
    fs::copy(pki.join(format!("{name}.pem")), folder.join("node.pem"))?;
    // A copy keeps the private mode of the key.
    fs::copy(pki.join(format!("{name}.key")), folder.join("node.key"))?;

    if let Some(variables) = &arguments.environment {
        let mut file = platform::private_file().write(true).create_new(true).open(folder.join("environment"))?;
        file.write_all(read(variables)?.as_bytes())?;
    }
    Ok(())
}

/// All values from the arguments are written as JSON, which YAML reads as it was meant.
fn configuration(arguments: &Arguments, machines: &[Machine<'_>], own: &Machine<'_>) -> String {
    let s3 = |bucket: &str, region: &str| {
        let endpoint = arguments
            .endpoint
            .as_ref()
            .map(|url| format!(", regionendpoint: {}", json!(url.as_str().trim_end_matches('/'))));
        format!("s3: {{bucket: {}, region: {}{}}}", json!(bucket), json!(region), endpoint.unwrap_or_default())
    };
    let mut text = format!(
        r#"version: 0.1
http:
  addr: ":5000"
  debug: {{addr: ":5001"}} # health checks and metrics
  trustedproxies: {balancers}
auth:
  htpasswd: {{realm: registry, path: /etc/flotilla/htpasswd}}
audit:
  enabled: true
  path: /var/log/flotilla/audit.log
storage:
  {store}
  delete: {{enabled: true}}
cluster:
  addr: "{any_address}:{CLUSTER_PORT}"
  advertise: {advertise}
  peers: {peers}
  bootstrapexpect: {count}
  tls: {{certificate: /etc/flotilla/node.pem, key: /etc/flotilla/node.key, ca: /etc/flotilla/ca.pem}}
"#,
        balancers = json!(arguments.balancer),
        store = s3(&arguments.bucket, &arguments.region),
        any_address = if own.is_ipv6() { "[::]" } else { "0.0.0.0" },
        advertise = json!(own.address()),
        peers = json!(Vec::from_iter(machines.iter().map(Machine::address))),
        count = machines.len(),
    );

    if let Some(zone) = own.zone {
        text += &format!("  zone: {}\n", json!(zone));
    }
    if let Some(bucket) = &arguments.second_bucket {
        let region = arguments.second_region.as_ref().unwrap_or(&arguments.region);
        text += &format!("backup:\n  store:\n    {}\n", s3(bucket, region));
    }
    text
}
