//! The node to ask: that of the flags, else that of the variables, else one that runs on this machine.

use crate::{
    endpoint::{self, Endpoint},
    output::{self, Usage},
};
use anyhow::{Context, bail};
use clap::Args;
use flotilla_client::{
    admin::{self, SOCKET},
    platform,
    registry::Credentials,
    text,
};
use serde::Serialize;
use std::{
    env, fs,
    io::{self, ErrorKind, IsTerminal as _},
    path::{Path, PathBuf},
};

/// Default data directories: with the section `cluster`, and without it.
const DEFAULTS: [&str; 2] = ["/var/lib/flotilla", "/var/lib/registry/flotilla"];
/// Default directory of `flotilla dev`.
const DEV: &str = "flotilla-data";
/// File that `flotilla dev` keeps open in its directory.
const DEV_LOCK: &str = "dev.lock";
/// Largest number of its nodes.
const DEV_NODES_MAX: usize = 7;
const WHAT_TO_PASS: &str = "pass the data directory of a node with --data DIR (or FLOTILLA_DATA), or its cluster port with \
                            --address HOST:PORT --ca FILE --cert FILE --key FILE, or its public port with --registry URL";

// Address of the node, and format of the output. The variables are not read by clap: a flag must win over the variable of a
// flag that it conflicts with.
#[derive(Args)]
#[command(next_display_order = 100)]
pub(crate) struct Node {
    /// Registry URL (public port); uses the credentials from `flotillactl login` or `docker login`
    /// [env: FLOTILLA_REGISTRY]
    #[arg(id = "public_port", long = "registry", global = true, value_name = "URL")]
    registry: Option<String>,
    /// Set if the public port is used.
    #[arg(skip)]
    api: Option<admin::Api>,
    /// Data directory of the node (cluster.datadir) or of `flotilla dev` [env: FLOTILLA_DATA]
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Path to the node's Unix socket, if it is not in the data directory [env: FLOTILLA_SOCKET]
    #[arg(long, global = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Address of the node's cluster port (cluster.advertise); uses mTLS [env: FLOTILLA_ADDRESS]
    #[arg(long, global = true, value_name = "HOST:PORT")]
    address: Option<String>,
    /// Cluster CA certificate (cluster.tls.ca) [env: FLOTILLA_CA]
    #[arg(long, global = true, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate signed by the cluster CA [env: FLOTILLA_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate [env: FLOTILLA_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Print the output and errors as JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

impl Node {
    fn has_node_flag(&self) -> bool {
        self.data.is_some() || self.socket.is_some() || self.address.is_some()
    }

    /// True if a flag or a variable names a socket or a cluster port.
    pub(crate) fn is_chosen(&self) -> bool {
        self.has_node_flag()
            || ["FLOTILLA_DATA", "FLOTILLA_SOCKET", "FLOTILLA_ADDRESS"].into_iter().any(|name| variable(name).is_some())
    }

    /// The public port that the flag or its variable names.
    pub(crate) fn registry(&self) -> anyhow::Result<Option<Endpoint>> {
        let url = match (&self.registry, variable("FLOTILLA_REGISTRY")) {
            (Some(_), _) if self.has_node_flag() => {
                bail!(Usage("use only one of --registry, --data, --socket and --address".to_owned()))
            }
            (Some(url), _) => url.clone(),
            (None, Some(_)) if self.has_node_flag() => return Ok(None),
            (None, Some(_)) if self.is_chosen() => {
                bail!(Usage("FLOTILLA_REGISTRY and the variable for a node are both set: choose by a flag".to_owned()))
            }
            (None, Some(url)) => url.to_string_lossy().into_owned(),
            (None, None) => return Ok(None),
        };
        endpoint::registry(&url).map(Some)
    }

    /// Sends all requests to a public port. The password in the variables goes only to the one of [`Node::registry`].
    pub(crate) async fn use_api(&mut self, endpoint: &Endpoint) -> anyhow::Result<()> {
        let credentials = credentials_for(endpoint, self.registry()?.is_some()).await?;
        self.api = Some(admin::Api::new(endpoint.logged_in(&credentials).await?));
        Ok(())
    }

    pub(crate) fn open(&self) -> anyhow::Result<admin::Node> {
        if let Some(api) = &self.api {
            return Ok(admin::Node::Api(api.clone()));
        }
        let flags = (self.data.clone(), self.socket.clone(), self.address.clone().map(PathBuf::from));
        let (chosen, names) = match flags {
            (None, None, None) => (
                (variable("FLOTILLA_DATA"), variable("FLOTILLA_SOCKET"), variable("FLOTILLA_ADDRESS")),
                "the variables FLOTILLA_DATA, FLOTILLA_SOCKET and FLOTILLA_ADDRESS",
            ),
            flags => (flags, "--data, --socket and --address"),
        };
        let socket = match chosen {
            (None, None, Some(address)) => return self.port(&address.to_string_lossy()),
            _ if self.ca.is_some() || self.cert.is_some() || self.key.is_some() => {
                bail!(Usage("--ca, --cert and --key need --address HOST:PORT, without --data and --socket".to_owned()))
            }
            (_, _, None) if !platform::HAS_SOCKETS => bail!(
                "on Windows, flotillactl cannot use the socket of a node: pass the public port with --registry URL (or \
                 FLOTILLA_REGISTRY), or the cluster port with --address HOST:PORT --ca FILE --cert FILE --key FILE"
            ),
            (Some(data), None, None) => socket_in(&data),
            (None, Some(socket), None) => socket,
            (None, None, None) => find()?,
            _ => bail!(Usage(format!("use only one of {names}"))),
        };
        Ok(admin::Node::Socket(socket))
    }

    fn port(&self, address: &str) -> anyhow::Result<admin::Node> {
        let file = |flag: &Option<PathBuf>, name| flag.clone().or_else(|| variable(name));
        let files = [file(&self.ca, "FLOTILLA_CA"), file(&self.cert, "FLOTILLA_CERT"), file(&self.key, "FLOTILLA_KEY")];
        let [Some(ca), Some(cert), Some(key)] = files else {
            bail!(Usage(format!(
                "the cluster port {address} needs --ca, --cert and --key (or FLOTILLA_CA, FLOTILLA_CERT and FLOTILLA_KEY); \
                 `flotillactl pki issue DIR NAME --operator` creates the last two"
            )));
        };
        if address.contains('/') || address.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            bail!("{address:?} is not a cluster port: write HOST:PORT, as in cluster.advertise");
        }
        let read = |file: PathBuf| {
            text::read_bytes(&file, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", file.display()))
        };
        Ok(admin::Node::Port(admin::Port::new(address, &read(ca)?, &read(cert)?, &read(key)?)?))
    }

    /// Prints a response as JSON or as text. A reader like `head` does not change the exit code.
    pub(crate) fn show<T: Serialize>(
        &self,
        answer: &T,
        people: impl FnOnce(&T) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let shown = match self.json {
            true => output::page(&serde_json::to_string_pretty(answer).context("answer")?),
            false => people(answer),
        };
        shown.or_else(|error| if output::is_unread(&error) { Ok(()) } else { Err(error) })
    }
}

/// The login of the variables if they apply to this registry, or else the stored one.
pub(crate) async fn credentials_for(endpoint: &Endpoint, variables_apply: bool) -> anyhow::Result<Credentials> {
    let [username, password] =
        ["FLOTILLA_USERNAME", "FLOTILLA_PASSWORD"].map(|name| env::var(name).ok().filter(|value| !value.is_empty()));
    match (username, password) {
        (Some(username), Some(password)) if variables_apply => Ok(Credentials::Password { username, password }),
        (Some(_), None) | (None, Some(_)) => {
            bail!(Usage("set both FLOTILLA_USERNAME and FLOTILLA_PASSWORD, or neither".to_owned()))
        }
        _ => Credentials::stored_for(&endpoint.host).await.context("cannot read the stored logins"),
    }
}

/// An empty variable counts as not set.
fn variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Socket of the node with this data directory, or of a node of `flotilla dev` with it.
fn socket_in(data: &Path) -> PathBuf {
    running_in_dev(data).unwrap_or_else(|| match data.join(DEV_LOCK).exists() {
        true => dev_socket(data, 1),
        false => data.join(SOCKET),
    })
}

fn dev_socket(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("node-{node}/data")).join(SOCKET)
}

fn running_in_dev(dir: &Path) -> Option<PathBuf> {
    (1..=DEV_NODES_MAX).map(|node| dev_socket(dir, node)).find(|socket| platform::probe_socket(socket).is_ok())
}

/// Socket of the node on this machine.
fn find() -> anyhow::Result<PathBuf> {
    let mut tried = Vec::new();
    for socket in DEFAULTS.map(|dir| Path::new(dir).join(SOCKET)) {
        match platform::probe_socket(&socket) {
            Ok(()) => return Ok(socket),
            Err(error) => tried.push((socket, error)),
        }
    }
    if let Some(socket) = running_in_dev(Path::new(DEV)) {
        return Ok(socket);
    }
    // A script for a node that is down must not reach the trial in some other folder.
    if let Some((socket, _)) = tried.iter().find(|(socket, _)| socket.with_file_name("identity.json").exists()) {
        return Ok(socket.clone());
    }
    match devs().as_slice() {
        [] => {}
        [dev] => {
            if io::stderr().is_terminal() {
                output::complain(&format!("using `flotilla dev` in {}", dev.display()));
            }
            return Ok(socket_in(dev));
        }
        several => {
            let flags: Vec<_> = several.iter().map(|dir| format!("--data {}", dir.display())).collect();
            bail!("`flotilla dev` runs several times: choose one with {}", flags.join(" or "));
        }
    }
    let tried: Vec<_> =
        tried.iter().map(|(socket, error)| format!("{} ({})", socket.display(), reason(error))).collect();
    bail!("cannot reach a node: tried {}, and `flotilla dev` does not run; {WHAT_TO_PASS}", tried.join(" and "))
}

/// Directories of this user's processes of `flotilla dev`. Finds none on a system without `/proc`.
fn devs() -> Vec<PathBuf> {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let me = platform::process_owner(Path::new("/proc/self"));
    let is_dev = |process: &PathBuf| {
        let has_word = |line: Vec<u8>| line.split(|byte| *byte == 0).nth(1) == Some(b"dev");
        platform::process_owner(process) == me && fs::read(process.join("cmdline")).is_ok_and(has_word)
    };
    let open = entries(Path::new("/proc")).filter(is_dev).flat_map(|process| entries(&process.join("fd")));
    // In another container, the file has another path.
    let locks = open.flat_map(fs::read_link).filter(|file| file.ends_with(DEV_LOCK) && file.exists());
    let mut dirs: Vec<_> = locks.filter_map(|lock| Some(lock.parent()?.to_owned())).collect();
    dirs.sort();
    dirs.dedup();
    dirs
}

fn reason(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => "there is no such socket".to_owned(),
        ErrorKind::ConnectionRefused => "its node does not run".to_owned(),
        ErrorKind::PermissionDenied => "only root and the node's user may open it".to_owned(),
        ErrorKind::InvalidInput => "the path is too long for a socket".to_owned(),
        _ => error.to_string(),
    }
}

/// Says what was tried and what to pass, if the error is about the connection.
pub(crate) fn explain(error: &admin::Error) -> Option<String> {
    match error {
        admin::Error::Unreachable { path, source } => {
            let advice = match source.kind() {
                ErrorKind::PermissionDenied => "use sudo",
                _ => &format!("start the node, or {WHAT_TO_PASS}"),
            };
            Some(format!("cannot reach a node at {} ({}): {advice}", path.display(), reason(source)))
        }
        admin::Error::Port { address, source } => {
            let causes = std::iter::successors(std::error::Error::source(&**source), |cause| cause.source());
            let cause = causes.last().map_or_else(|| source.message().to_owned(), ToString::to_string);
            Some(format!(
                "no response from the cluster port {address} ({cause}): check the address and the certificates. It is the port \
                 of cluster.advertise, not the one for docker, and the node needs cluster.tls"
            ))
        }
        admin::Error::Refused { status: 401, .. } => {
            Some(format!("{error}; to log in, run `flotillactl login REGISTRY` or `docker login`"))
        }
        admin::Error::Refused { status: 503, .. } => Some(format!("{error}; `flotillactl status` shows problems")),
        _ => None,
    }
}
