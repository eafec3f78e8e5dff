//! The command `cluster prepare`, which writes the files for the machines of a new cluster. It needs no node.

mod input;
#[cfg(test)]
mod tests;

use crate::{output, pki};
use anyhow::Context as _;
use clap::Args;
use flotilla_client::platform;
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
    /// Address of the S3 service of the buckets, if that is not Amazon's
    #[arg(long, value_name = "URL", value_parser = input::parse_endpoint)]
    endpoint: Option<url::Url>,
    /// A bucket for the second store
    #[arg(long, value_name = "NAME")]
    second_bucket: Option<String>,
    /// Its region, if that is another one
    #[arg(long, value_name = "NAME", requires = "second_bucket")]
    second_region: Option<String>,
    /// Address of its S3 service, if that is another one
    #[arg(long, value_name = "URL", requires = "second_bucket", value_parser = input::parse_endpoint)]
    second_endpoint: Option<url::Url>,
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
    let name = own.certificate_name(machines);
    pki::create_certificate(pki, &name, vec![own.certified_host().to_owned()])?;

    let read = |file: &str| pki::read(&pki.join(file));
    Ok(vec![
        NodeFile { name: "config.yml", text: configuration(arguments, machines, own), mode: MODE_PUBLIC },
        NodeFile { name: "ca.pem", text: read("ca.pem")?, mode: MODE_PUBLIC },
        NodeFile { name: "node.pem", text: read(&format!("{name}.pem"))?, mode: MODE_PUBLIC },
        NodeFile { name: "node.key", text: read(&format!("{name}.key"))?, mode: MODE_SECRET },
    ])
}

fn write_folder<'a>(folder: &Path, files: impl Iterator<Item = &'a NodeFile>) -> std::io::Result<()> {
    fs::create_dir(folder)?;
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

    let pki = dir.join(PKI).display().to_string();
    output::line(&format!("keep {pki} secret: it gives full control over the cluster. To renew the certificates:"))?;
    for machine in machines {
        let name = machine.certificate_name(machines);
        output::line(&format!("  flotillactl pki issue {pki} {name} --host {}", machine.certified_host()))?;
    }
    Ok(())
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
        balancers => format!("\n  trustedproxies: {}", json!(balancers)),
    };
    let zone = own.zone.map(|zone| format!("\n  zone: {}", json!(zone))).unwrap_or_default();

    let mut text = format!(
        r#"version: 0.1
http:
  addr: ":5000"{proxies}
  debug: {{addr: ":5001"}} # health checks and metrics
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
  advertise: {advertise}{zone}
  peers: {peers}
  bootstrapexpect: {count}
  tls: {{certificate: /etc/flotilla/node.pem, key: /etc/flotilla/node.key, ca: /etc/flotilla/ca.pem}}
"#,
        store = s3(&arguments.bucket, &arguments.region, arguments.endpoint.as_ref()),
        any_address = if own.is_ipv6() { "[::]" } else { "0.0.0.0" },
        advertise = json!(own.address()),
        peers = json!(Vec::from_iter(machines.iter().map(Machine::address))),
        count = machines.len(),
    );

    if let Some(bucket) = &arguments.second_bucket {
        let region = arguments.second_region.as_ref().unwrap_or(&arguments.region);
        let endpoint = arguments.second_endpoint.as_ref().or(arguments.endpoint.as_ref());
        text += &format!("backup:\n  store:\n    {}\n", s3(bucket, region, endpoint));
    }
    text
}
