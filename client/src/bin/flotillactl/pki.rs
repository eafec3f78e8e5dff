//! The command `pki`, which creates the certificates of the cluster port: a CA, and certificates for nodes and operators. It needs
//! no node.

use crate::{
    output::{self, Usage},
    pod,
};
use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use flotilla_client::words::shell_word;
use flotilla_client::{platform, text};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber,
};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use serde_json::json;
use std::{
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

const DAY: Duration = Duration::from_secs(24 * 3600);
const CA_DAYS: u32 = 3650;
const DAYS: u32 = 825;
/// Last line of a certificate.
const END: &str = "-----END CERTIFICATE-----\n";

#[derive(Subcommand)]
pub(crate) enum Pki {
    /// Create the cluster CA (ca.key and ca.pem)
    #[command(after_help = "flotillactl pki init pki")]
    Init {
        /// Output directory
        dir: PathBuf,
        /// Start a CA rotation: create a new CA and keep both in ca.pem, so that nodes trust both during the rotation
        #[arg(long)]
        renew: bool,
        /// Finish a CA rotation: remove the old CA from ca.pem once all nodes and operators have certificates from the
        /// new CA
        #[arg(long, conflicts_with = "renew")]
        retire: bool,
    },
    /// Issue or renew a node or operator certificate (NAME.pem and NAME.key)
    ///
    /// An existing key is reused. Delete NAME.key to generate a new one.
    #[command(after_help = "flotillactl pki issue pki node-1 --host node-1.example --host 10.0.0.1\n\
        flotillactl pki issue pki ann --operator")]
    #[command(override_usage = "flotillactl pki issue [OPTIONS] <DIR> <NAME>")]
    Issue {
        /// Directory containing ca.key and ca.pem
        dir: Option<PathBuf>,
        /// Base name of the output files
        name: Option<String>,
        /// Host names and IP addresses of the node, as in cluster.advertise and cluster.peers
        #[arg(long, value_name = "HOST", num_args = 1..)]
        host: Vec<String>,
        /// Issue a client certificate for flotillactl; it grants full control of the cluster
        #[arg(long, conflicts_with = "host")]
        operator: bool,
    },
    /// Create a Kubernetes Secret with a certificate shared by all nodes, unless it already exists
    ///
    /// Must run in a pod. The Helm chart runs this command when Helm cannot query the cluster. The Secret contains
    /// tls.crt, tls.key and ca.crt, which are valid for ten years. The CA key is discarded.
    #[command(after_help = "flotillactl pki secret flotilla-cluster --host flotilla-peers.default.svc")]
    Secret {
        /// Name of the Secret, which is created in the pod's namespace
        name: String,
        /// Node host name; can be repeated
        #[arg(long, value_name = "HOST", required = true)]
        host: Vec<String>,
    },
}

pub(crate) async fn run(command: Pki) -> anyhow::Result<()> {
    match command {
        Pki::Init { dir, renew: true, .. } => renew(&dir),
        Pki::Init { dir, retire: true, .. } => retire(&dir),
        Pki::Init { dir, .. } => init(&dir),
        Pki::Issue { dir, name, mut host, operator } => {
            let (dir, name) = match (dir, name, host.len()) {
                (Some(dir), Some(name), _) => (dir, name),
                // `--host` takes all words after it.
                (None, None, length @ 3..) => (host.remove(length - 2).into(), host.remove(length - 2)),
                _ => bail!(Usage("DIR and NAME are needed: flotillactl pki issue DIR NAME --host HOST".to_owned())),
            };
            ensure!(operator || !host.is_empty(), "add --host with the names of the node, or --operator");
            issue(&dir, &name, host)
        }
        Pki::Secret { name, host } => secret(&name, host).await,
    }
}

/// Writes ca.key and ca.pem.
pub(crate) fn create_authority(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let (key_file, ca_file) = (dir.join("ca.key"), dir.join("ca.pem"));
    ensure!(!ca_file.exists(), "{} exists already: to replace the CA, add --renew", ca_file.display());
    let key = KeyPair::generate()?;
    create(&key_file, &key.serialize_pem())?;
    replace(&ca_file, &authority(&key).self_signed(&key)?.pem())
}

fn init(dir: &Path) -> anyhow::Result<()> {
    create_authority(dir)?;
    let path = dir.to_string_lossy();
    let dir = shell_word(&path);
    output::page(&format!(
        "created {dir}/ca.key and {dir}/ca.pem, valid for {CA_DAYS} days\n\
         keep ca.key secret: it gives full control over the cluster\n\
         next, for each node: flotillactl pki issue {dir} NAME --host HOST"
    ))
}

fn renew(dir: &Path) -> anyhow::Result<()> {
    let (key_file, ca_file, next_file) = (dir.join("ca.key"), dir.join("ca.pem"), dir.join("ca-next.key"));
    let trusted = read(&ca_file)?;
    // The previous key signs nothing here, so this also works after its loss.
    let old = key_file.exists().then(|| read_key(&key_file)).transpose()?;
    ensure!(
        trusted.matches(END).count() < 2,
        "{} has more than one CA: complete the last renewal with --retire",
        ca_file.display()
    );
    let key = KeyPair::generate()?;
    create(&next_file, &key.serialize_pem())?;
    replace(&ca_file, &format!("{}{trusted}", authority(&key).self_signed(&key)?.pem()))?;
    let about_old = match old {
        Some(old) => {
            let kept = dir.join(format!("ca-{}.key", id(&old)));
            rename(&key_file, &kept)?;
            format!("the previous key is now {}", kept.display())
        }
        None => "the previous key is not needed".to_owned(),
    };
    rename(&next_file, &key_file)?;
    let dir = dir.display();
    output::page(&format!(
        "created the next CA; {dir}/ca.pem has both, and {about_old}\n\
         1. copy {dir}/ca.pem to all nodes and operators\n\
         2. renew all their certificates with flotillactl pki issue, and copy them\n\
         3. run flotillactl pki init {} --retire, and copy {dir}/ca.pem again\n\
         nodes read changed files within seconds, but with keys.conf a new key needs a restart",
        shell_word(&dir.to_string())
    ))
}

fn retire(dir: &Path) -> anyhow::Result<()> {
    let ca_file = dir.join("ca.pem");
    let (key, trusted) = (read_key(&dir.join("ca.key"))?, read(&ca_file)?);
    replace(&ca_file, certificate_of(&key, &trusted, &ca_file)?)?;
    let file = ca_file.display();
    output::page(&format!("{file} has only the newest CA now\nnext: copy {file} to all nodes and operators"))
}

/// Writes NAME.pem, and NAME.key unless it exists.
pub(crate) fn create_certificate(dir: &Path, name: &str, hosts: Vec<String>) -> anyhow::Result<()> {
    check_name(name)?;
    check_hosts(&hosts)?;
    let own = |extension: &str| dir.join(format!("{name}.{extension}"));
    let (ca_file, key_file, file) = (dir.join("ca.pem"), own("key"), own("pem"));
    let issuer = read_key(&dir.join("ca.key"))?;
    certificate_of(&issuer, &read(&ca_file)?, &ca_file)?;
    let key = if key_file.exists() {
        read_key(&key_file)?
    } else {
        let key = KeyPair::generate()?;
        create(&key_file, &key.serialize_pem())?;
        key
    };

    // On macOS and Windows, the name `CA` leads to ca.key and ca.pem.
    let is_key_of_ca = key.public_key_raw() == issuer.public_key_raw();
    ensure!(!is_key_of_ca, "{} is the key of the CA, which no node may get: choose another name", key_file.display());

    replace(&file, &sign(issuer, &key, name, hosts, DAYS)?.pem())
}

fn issue(dir: &Path, name: &str, hosts: Vec<String>) -> anyhow::Result<()> {
    let is_operator = hosts.is_empty();
    create_certificate(dir, name, hosts)?;

    let path = |file: &str| dir.join(file).display().to_string();
    let file = path(&format!("{name}.pem"));
    let key_file = path(&format!("{name}.key"));
    let ca_file = path("ca.pem");
    let use_it = match is_operator {
        true => {
            let [ca, cert, key] = [&ca_file, &file, &key_file].map(|path| shell_word(path));
            format!("use it with: flotillactl status --address HOST:PORT --ca {ca} --cert {cert} --key {key}")
        }
        false => format!(
            "copy {file}, {key_file} and {ca_file} to these paths on the node, and keep the key secret:\n\
             cluster:\n  tls:\n    certificate: /etc/flotilla/node.pem\n    key: /etc/flotilla/node.key\n    \
             ca: /etc/flotilla/ca.pem"
        ),
    };
    output::page(&format!("created {file}, valid for {DAYS} days\n{use_it}"))
}

async fn secret(name: &str, hosts: Vec<String>) -> anyhow::Result<()> {
    check_hosts(&hosts)?;
    let url = pod::api_url().context("this command only works in a pod: elsewhere, use `pki init` and `pki issue`")?;
    let issuer = KeyPair::generate()?;
    let key = KeyPair::generate()?;
    let ca = authority(&issuer).self_signed(&issuer)?;
    let certificate = sign(issuer, &key, "node", hosts, CA_DAYS)?;
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name},
        "type": "kubernetes.io/tls",
        "stringData": {"ca.crt": ca.pem(), "tls.crt": certificate.pem(), "tls.key": key.serialize_pem()},
    });
    let created = pod::Api::open(&url)?.create_secret(&secret).await;
    match created.with_context(|| format!("cannot create the Secret {name}"))? {
        true => output::line(&format!("created the Secret {name}, valid for {CA_DAYS} days")),
        false => output::line(&format!("the Secret {name} exists, and stays as it is")),
    }
}

/// The certificate of a node, or without `hosts` that of an operator.
fn sign(issuer: KeyPair, key: &KeyPair, name: &str, hosts: Vec<String>, days: u32) -> anyhow::Result<Certificate> {
    let is_node = !hosts.is_empty();
    let mut parameters = valid_for(days, CertificateParams::new(hosts)?);
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if is_node {
        parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    parameters.use_authority_key_identifier_extension = true;
    Ok(parameters.signed_by(key, &Issuer::new(authority(&issuer), issuer))?)
}

pub(crate) fn check_hosts(hosts: &[String]) -> anyhow::Result<()> {
    for host in hosts {
        let is_valid = ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
        ensure!(is_valid, "{host:?} is not a host name or IP address: write it without a port, scheme or brackets");
    }
    Ok(())
}

/// Fails if the files of the CA, or files in another folder, could have this name.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_taken = name == "ca" || name.starts_with("ca-");
    let is_valid = !name.is_empty() && !name.starts_with('.') && name.chars().all(is_plain);
    ensure!(is_valid, "{name:?} is not a valid name: use letters, digits, `-`, `_` and `.`");
    ensure!(
        !is_taken,
        "{name:?} is not a valid name: `ca` and `ca-…` are the files of the CA, which `pki init` creates"
    );
    Ok(())
}

/// Parameters of the CA with this key. Its name depends only on the key, so they can be created again to issue certificates.
fn authority(key: &KeyPair) -> CertificateParams {
    let mut parameters = valid_for(CA_DAYS, CertificateParams::default());
    parameters.distinguished_name.push(DnType::CommonName, format!("Flotilla CA {}", id(key)));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

/// Short name of a key.
fn id(key: &KeyPair) -> String {
    CertificateParams::default().key_identifier(key).iter().take(4).map(|byte| format!("{byte:02x}")).collect()
}

/// Sets the time of validity, and a serial number that no other certificate has. It begins a day ago, because clocks may differ.
fn valid_for(days: u32, mut parameters: CertificateParams) -> CertificateParams {
    #[expect(clippy::disallowed_methods, reason = "certificates contain wall time")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    parameters.not_before = rcgen::date_time_ymd(1970, 1, 1) + now.saturating_sub(DAY);
    parameters.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + DAY * days;
    parameters.serial_number = Some(SerialNumber::from(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)));
    parameters
}

/// Certificate of the CA with this key, out of those in `ca.pem`.
fn certificate_of<'a>(key: &KeyPair, trusted: &'a str, ca_file: &Path) -> anyhow::Result<&'a str> {
    let contains = |der: &[u8], part: &[u8]| der.windows(part.len()).any(|window| window == part);
    let is_own = |block: &&str| {
        let der = CertificateDer::from_pem_slice(block.as_bytes());
        der.is_ok_and(|der| contains(&der, key.public_key_raw()) && contains(&der, id(key).as_bytes()))
    };
    trusted.split_inclusive(END).find(is_own).with_context(|| {
        format!("{} has no certificate of ca.key that `flotillactl pki init` created", ca_file.display())
    })
}

pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    text::read(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))
}

fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    KeyPair::from_pem(&read(path)?).with_context(|| format!("{} has no private key in PKCS#8 format", path.display()))
}

/// Creates the file of a private key. Never overwrites one.
fn create(path: &Path, text: &str) -> anyhow::Result<()> {
    let file = platform::private_file().write(true).create_new(true).open(path);
    let mut file = match file {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            bail!("{} exists already: move it away if nothing needs it", path.display())
        }
        file => file.with_context(|| format!("cannot create {}", path.display()))?,
    };
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Writes a certificate file in one step, because a node may read it at any time.
fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let temporary = path.with_extension("pem.tmp");
    fs::write(&temporary, text).with_context(|| format!("cannot write {}", temporary.display()))?;
    rename(&temporary, path)
}

fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to).with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}
