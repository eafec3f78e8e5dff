//! Binds ports early, so that a conflict is reported at once, and listens on them late, so that load balancers see a closed port
//! until the node can serve.

use crate::http;
use anyhow::{Context, bail};
use flotilla_base::config::{self, address::to_bind};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};
use std::{
    fs, io,
    net::{Ipv6Addr, SocketAddr},
    os::{
        fd::OwnedFd,
        unix::{fs::FileTypeExt, net::UnixStream},
    },
    path::Path,
    time::Duration,
};
use tokio::net::{TcpListener, TcpSocket, UnixListener};

/// Maximum number of connections that wait to be accepted.
const BACKLOG: u32 = 4_096;

/// Idle time after which a connection gets a TCP keep-alive probe.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Bound address. Clients cannot connect yet.
pub(super) enum Taken {
    Port(TcpSocket),
    Socket(OwnedFd),
}

/// Binds the public address.
pub(super) async fn public(config: &config::Http) -> anyhow::Result<Taken> {
    match config.net {
        config::Net::Tcp => Ok(Taken::Port(bind(&config.addr).await?)),
        config::Net::Unix => Ok(Taken::Socket(bind_socket(Path::new(&config.addr))?)),
    }
}

impl Taken {
    /// Starts to listen.
    pub(super) fn listen(self) -> anyhow::Result<http::Listener> {
        match self {
            Self::Port(socket) => Ok(listen(socket)?.into()),
            Self::Socket(socket) => {
                rustix::net::listen(&socket, BACKLOG as i32).context("cannot listen")?;
                Ok(UnixListener::from_std(socket.into())?.into())
            }
        }
    }
}

/// Binds a Unix socket. Removes the socket file of a process that has ended.
fn bind_socket(path: &Path) -> anyhow::Result<OwnedFd> {
    let shown = path.display();
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error).with_context(|| format!("cannot check the file {shown}")),
        Ok(file) if !file.file_type().is_socket() => bail!("{shown} exists and is not a socket"),
        Ok(_) => match UnixStream::connect(path) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                fs::remove_file(path).with_context(|| format!("cannot remove the unused socket {shown}"))?;
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot check if another process listens at {shown}"));
            }
            Ok(_) => bail!("another process listens at {shown}"),
        },
    }
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    let address = SocketAddrUnix::new(path).with_context(|| format!("{shown} is too long for a socket"))?;
    rustix::net::bind(&socket, &address).with_context(|| format!("cannot listen at {shown}"))?;
    Ok(socket)
}

/// Binds `address`. An unspecified host means all interfaces.
pub(crate) async fn bind(address: &str) -> anyhow::Result<TcpSocket> {
    let candidates = to_bind(address).await.with_context(|| format!("cannot resolve {address}"))?;
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for candidate in candidates {
        match take(candidate) {
            Err(error) if ![io::ErrorKind::AddrInUse, io::ErrorKind::PermissionDenied].contains(&error.kind()) => {
                failure = error; // IPv6 may be missing
            }
            taken => return taken.with_context(|| CannotListen(address.to_owned())),
        }
    }
    Err(failure).with_context(|| CannotListen(address.to_owned()))
}

fn take(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if address == SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())) {
        // Accept IPv4 too, whatever the system's default is.
        rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit these options.
    socket.set_keepalive(true)?;
    rustix::net::sockopt::set_tcp_keepidle(&socket, KEEP_ALIVE)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Starts to listen.
pub(super) fn listen(socket: TcpSocket) -> anyhow::Result<TcpListener> {
    socket.listen(BACKLOG).context("cannot listen")
}

/// The limits of the public address.
pub(super) fn limits(config: &config::Limits) -> http::Limits {
    http::Limits {
        connections: connections(config.connections),
        requests: config.requests,
        progress: config.body_progress,
        idle: config.idle,
        ..http::Limits::default()
    }
}

/// Maximum number of connections: `wanted`, but at most three quarters of the files that this process may open. The rest is
/// reserved, so that health probes are still answered when this limit is reached.
fn connections(wanted: usize) -> usize {
    use rustix::process::{Resource, getrlimit};
    let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
    let most = files.map_or(wanted, |files| files - files / 4);
    if most < wanted {
        tracing::warn!(
            "accepting at most {most} connections instead of limits.connections = {wanted}: raise the limit of open files \
             (ulimit -n)"
        );
    }
    most.min(wanted)
}

/// The context of an error of [`bind`].
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {0}")]
pub(crate) struct CannotListen(pub(crate) String);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_spelling_of_all_interfaces_is_reached_by_ipv4_and_by_ipv6() {
        let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        for address in [":0", "0.0.0.0:0", "[::]:0"] {
            let listener = listen(bind(address).await.unwrap()).unwrap();
            let port = listener.local_addr().unwrap().port();
            std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
            assert!(!has_ipv6 || std::net::TcpStream::connect(("::1", port)).is_ok(), "{address}");
            let taken = bind(&address.replace(":0", &format!(":{port}"))).await.unwrap_err();
            assert!(format!("{taken:#}").contains("in use"), "{taken:#}");
        }
    }

    #[tokio::test]
    async fn a_socket_that_nobody_listens_at_is_replaced_and_nothing_else_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let first = Taken::Socket(bind_socket(&path).unwrap()).listen().unwrap();
        assert_eq!(first.to_string(), path.display().to_string());
        let refused = bind_socket(&path).unwrap_err().to_string();
        assert!(refused.contains("another process"), "{refused}");
        drop(first);
        assert!(path.exists(), "it is left behind, as by a process that was killed");
        let second = Taken::Socket(bind_socket(&path).unwrap()).listen().unwrap();
        UnixStream::connect(&path).unwrap();
        drop(second);

        let file = dir.path().join("f");
        fs::write(&file, "precious").unwrap();
        assert!(bind_socket(&file).unwrap_err().to_string().contains("is not a socket"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "precious");
        assert!(bind_socket(&dir.path().join("x".repeat(200))).is_err());
        assert!(bind_socket(&dir.path().join("missing/s")).is_err());
    }
}
