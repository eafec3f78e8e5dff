//! The command `cluster prepare`, which writes the files for the machines of a cluster. It needs no node. This file creates the
//! folder of a new cluster, and `existing` changes one.

mod environment;
mod existing;
mod haproxy;
mod input;
#[cfg(test)]
mod tests;

use crate::{output, pki};
use anyhow::Context as _;
use clap::{ArgGroup, Args};
use flotilla_client::{platform, words::shell_word};
use serde_json::json;
use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

const CLUSTER_PORT: u16 = 5100;
/// The folder of the CA, beside those of the nodes.
const PKI: &str = "pki";
/// The service does not run as root, so it needs this mode whatever the umask is.
const MODE_PUBLIC: u32 = 0o644;
/// Only root may read a secret. systemd reads it, and passes it on to the service.
const MODE_SECRET: u32 = 0o600;

/// Generate the configuration and certificates for each node of a cluster
///
/// Creates one directory per host with the files for its /etc/flotilla, a `pki` directory with the CA, and haproxy.cfg
/// for the load balancer. Keep the output: --add, --remove and --renew update it later. Does not require a running
/// node.
#[derive(Args)]
#[command(after_help = "flotillactl cluster prepare cluster node-1.example node-2.example node-3.example \
    --bucket registry --region eu-central-1\n\
    flotillactl cluster prepare cluster --add node-4.example --remove node-3.example\n\
    flotillactl cluster prepare cluster --renew")]
#[command(group = ArgGroup::new("update").multiple(true).conflicts_with_all([
    "hosts", "bucket", "region", "endpoint", "second_bucket", "users", "environment", "balancer"
]))]
pub(crate) struct Arguments {
    /// Output directory; must be new, except with --add, --remove or --renew
    dir: PathBuf,
    /// Host names or IP addresses that the 1, 3, 5 or 7 nodes use to reach each other; HOST=ZONE also sets cluster.zone
    #[arg(required_unless_present = "update", value_name = "HOST")]
    hosts: Vec<String>,
    /// S3 bucket for the blob store
    #[arg(long, value_name = "NAME", required_unless_present = "update")]
    bucket: Option<String>,
    /// Region of the bucket
    #[arg(long, value_name = "NAME", required_unless_present = "update")]
    region: Option<String>,
    /// S3 endpoint URL for the buckets, if they are not on Amazon S3
    #[arg(long, value_name = "URL", value_parser = input::parse_endpoint)]
    endpoint: Option<url::Url>,
    /// S3 bucket for the second store
    #[arg(long, value_name = "NAME")]
    second_bucket: Option<String>,
    /// Region of the second store's bucket, if different
    #[arg(long, value_name = "NAME", requires = "second_bucket")]
    second_region: Option<String>,
    /// S3 endpoint URL for the second store, if different
    #[arg(long, value_name = "URL", requires = "second_bucket", value_parser = input::parse_endpoint)]
    second_endpoint: Option<url::Url>,
    /// Password file created with `htpasswd -B`, used in addition to local users
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,
    /// File of environment variables for the nodes, such as bucket credentials
    #[arg(long, value_name = "FILE")]
    environment: Option<PathBuf>,
    /// IP address or network of a load balancer (http.trustedproxies); can be repeated
    #[arg(long, value_name = "ADDRESS")]
    balancer: Vec<String>,
    /// Add a host to an existing directory, with the same settings as the other hosts; can be repeated
    #[arg(long, value_name = "HOST[=ZONE]", group = "update")]
    add: Vec<String>,
    /// Remove a host from an existing directory. With --add, the new host replaces it and inherits its zone
    #[arg(long, value_name = "HOST", group = "update")]
    remove: Option<String>,
    /// Renew the certificates of all hosts in an existing directory
    #[arg(long, group = "update")]
    renew: bool,
}

#[derive(Clone, Copy)]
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
        self.with_port(CLUSTER_PORT)
    }

    fn with_port(&self, port: u16) -> String {
        let host = self.host;
        if self.is_ipv6() { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The value of `cluster.addr`.
    fn listen_address(&self) -> String {
        format!("{}:{CLUSTER_PORT}", if self.is_ipv6() { "[::]" } else { "0.0.0.0" })
    }

    /// scp would take a colon for the end of a host name, and Windows allows none.
    fn folder(&self) -> String {
        self.certified_host().replace(':', "_")
    }

    /// A name in a certificate has no final dot.
    fn certified_host(&self) -> &str {
        self.host.trim_end_matches('.')
    }

    /// The first label of a host name, or a whole IP address.
    fn short_name(&self) -> String {
        let is_address = self.host.parse::<IpAddr>().is_ok();
        match self.host.split_once('.') {
            Some((label, _)) if !is_address => label.to_owned(),
            _ => self.folder(),
        }
    }

    /// The NAME of `pki issue`. A renewal must use the same one, because it certifies the existing NAME.key again.
    fn certificate_name(&self, all: &[Machine<'_>]) -> String {
        let name = self.short_name();
        let is_unique = all.iter().filter(|other| other.short_name().eq_ignore_ascii_case(&name)).count() == 1;
        // On macOS and Windows, CA.key is the same file as ca.key.
        let is_allowed = pki::check_name(&name.to_ascii_lowercase()).is_ok();

        if is_unique && is_allowed { name } else { format!("node-{}", self.folder()) }
    }
}

/// A file in the folder of a node.
struct NodeFile {
    name: &'static str,
    text: String,
    mode: u32,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    if arguments.hosts.is_empty() {
        return existing::update(arguments);
    }
    let machines = Vec::from_iter(arguments.hosts.iter().map(|argument| Machine::parse(argument)));
    input::check(arguments, &machines)?;
    // They are read only once, because they can be pipes.
    let common = input::read_common_files(arguments)?;

    // All is written into a private temporary folder, so that a failure leaves nothing behind.
    let dir = &arguments.dir;
    let cannot_create = || format!("cannot create {}", dir.display());
    let beside = dir.parent().unwrap_or(dir);
    let temporary = platform::temporary_with_mode(0o700).tempdir_in(beside).with_context(cannot_create)?;
    let pki = temporary.path().join(PKI);
    pki::create_authority(&pki)?;

    for machine in &machines {
        let own = create_own_files(arguments, &machines, machine, &pki)?;
        write_folder(&temporary.path().join(machine.folder()), own.iter().chain(&common))
            .with_context(cannot_create)?;
    }
    fs::write(temporary.path().join(haproxy::FILE), haproxy::configuration(&machines)).with_context(cannot_create)?;
    fs::rename(temporary.path(), dir).with_context(cannot_create)?;

    print_next_steps(dir, &machines)
}

/// Issues the certificate of a node, and returns it with the node's configuration.
fn create_own_files(
    arguments: &Arguments,
    machines: &[Machine<'_>],
    own: &Machine<'_>,
    pki: &Path,
) -> anyhow::Result<Vec<NodeFile>> {
    let mut files = issue_certificate(pki, &own.certificate_name(machines), own)?;
    files.push(NodeFile { name: "config.yml", text: configuration(arguments, machines, own), mode: MODE_PUBLIC });
    Ok(files)
}

/// Issues or renews the certificate `name`, and returns the node's files for TLS.
fn issue_certificate(pki: &Path, name: &str, own: &Machine<'_>) -> anyhow::Result<Vec<NodeFile>> {
    pki::create_certificate(pki, name, vec![own.certified_host().to_owned()])?;

    let read = |file: &str| pki::read(&pki.join(file));
    Ok(vec![
        NodeFile { name: "ca.pem", text: read("ca.pem")?, mode: MODE_PUBLIC },
        NodeFile { name: "node.pem", text: read(&format!("{name}.pem"))?, mode: MODE_PUBLIC },
        NodeFile { name: "node.key", text: read(&format!("{name}.key"))?, mode: MODE_SECRET },
    ])
}

fn write_folder<'a>(folder: &Path, files: impl Iterator<Item = &'a NodeFile>) -> std::io::Result<()> {
    fs::create_dir_all(folder)?;
    for file in files {
        let path = folder.join(file.name);
        fs::write(&path, &file.text)?;
        platform::set_mode(&path, file.mode)?;
    }
    Ok(())
}

fn print_next_steps(dir: &Path, machines: &[Machine<'_>]) -> anyhow::Result<()> {
    for machine in machines {
        let folder = dir.join(machine.folder());
        output::line(&format!("copy the files in {} to /etc/flotilla on {}", folder.display(), machine.host))?;
    }
    output::line("before you start a node, install keys.conf, so that it can read its key: see docs/production.md")?;

    output::line(&format!("copy {} to /etc/haproxy on the load balancer", dir.join(haproxy::FILE).display()))?;
    output::line("when the nodes run, create the first user on one of them: flotillactl user add NAME")?;
    output::line("then grant permissions, because nobody has any yet: flotillactl policy apply FILE")?;

    let dir = dir.display();
    output::line(&format!(
        "keep {dir} secret: its CA gives full control over the cluster. To renew the certificates:"
    ))?;
    output::line(&format!("  flotillactl cluster prepare {} --renew", shell_word(&dir.to_string())))
}

/// The values from the arguments are quoted as JSON, so that YAML takes none for a number or a comment.
fn configuration(arguments: &Arguments, machines: &[Machine<'_>], own: &Machine<'_>) -> String {
    let s3 = |bucket: &str, region: &str, endpoint: Option<&url::Url>| {
        let endpoint = endpoint.map(|url| format!(", regionendpoint: {}", json!(url.as_str().trim_end_matches('/'))));
        format!("s3: {{bucket: {}, region: {}{}}}", json!(bucket), json!(region), endpoint.unwrap_or_default())
    };
    // Without --balancer, leave the key out. An empty list would declare that there is no balancer, and if there is one after all,
    // its clients would share one limit on logins.
    let proxies = match arguments.balancer.as_slice() {
        [] => String::new(),
        // Some clients cannot push to a relative `Location`. Only a trusted proxy can tell the nodes the absolute one.
        balancers => format!("\n  trustedproxies: {}\n  relativeurls: false", json!(balancers)),
    };
    let password_file =
        arguments.users.as_ref().map_or("", |_| "\n  htpasswd: {realm: registry, path: /etc/flotilla/htpasswd}");
    let [bucket, region] =
        [&arguments.bucket, &arguments.region].map(|required| required.as_deref().unwrap_or_default());
    let zone = own.zone.map(|zone| format!("\n  zone: {}", json!(zone))).unwrap_or_default();

    let mut text = format!(
        r#"version: 0.1
http:
  addr: ":5000"{proxies}
  debug: {{addr: ":5001"}} # health checks and metrics
auth:
  local: {{enabled: true}}{password_file}
events: {{enabled: true}}
audit:
  enabled: true
  path: /var/log/flotilla/audit.log
storage:
  {store}
  delete: {{enabled: true}}
cluster:
  addr: "{listen_address}"
  advertise: {advertise}{zone}
  peers: {peers}
  bootstrapexpect: {count}
  tls: {{certificate: /etc/flotilla/node.pem, key: /etc/flotilla/node.key, ca: /etc/flotilla/ca.pem}}
"#,
        store = s3(bucket, region, arguments.endpoint.as_ref()),
        listen_address = own.listen_address(),
        advertise = json!(own.address()),
        peers = json!(Vec::from_iter(machines.iter().map(Machine::address))),
        count = machines.len(),
    );

    if let Some(bucket) = &arguments.second_bucket {
        let region = arguments.second_region.as_deref().unwrap_or(region);
        let endpoint = arguments.second_endpoint.as_ref().or(arguments.endpoint.as_ref());
        text += &format!("backup:\n  store:\n    {}\n", s3(bucket, region, endpoint));
    }
    text
}
