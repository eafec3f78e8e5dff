//! Addresses of a connection's peer and of the client that sent a request. They differ behind a proxy.

use std::net::{IpAddr, SocketAddr};

/// Address of the client, as reported by trusted proxies. Stored in the request's extensions; absent if a proxy on a Unix socket
/// does not report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Client(pub IpAddr);

/// Properties of a connection. Stored in the extensions of its requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connection {
    /// Address of the peer; absent on a Unix socket.
    pub(crate) peer: Option<SocketAddr>,
    /// True on a Unix socket. Its peer runs on this machine and is trusted as a proxy.
    pub(crate) local: bool,
    /// True if the connection uses TLS.
    pub(crate) secure: bool,
    /// Port on which it was accepted; 0 on a Unix socket.
    pub(crate) port: u16,
}
