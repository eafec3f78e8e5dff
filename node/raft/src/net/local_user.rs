//! Finds the user at the other end of a local connection. Without TLS the cluster port accepts only local connections, but it
//! also trusts every request. So connections of other local users must be refused.

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

/// `TCP_ESTABLISHED` in the kernel's socket table. A socket in another state may no longer have an owner.
const ESTABLISHED: u8 = 1;
/// Type of a request for a socket, and of its answer.
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// True once the kernel has found a socket. Before that, "not found" may mean that it lacks the module for such requests.
static KERNEL_ANSWERS: AtomicBool = AtomicBool::new(false);

/// True if the process that connected from `from` to `to` belongs to this process's user or to root. `None` if the connection is
/// closed.
pub(crate) fn is_ours(from: SocketAddr, to: SocketAddr) -> io::Result<Option<bool>> {
    let (from, to) = (canonical(from), canonical(to));
    let owner = match ask_kernel(from, to) {
        Ok(owner) => {
            KERNEL_ANSWERS.store(true, Relaxed);
            owner
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && KERNEL_ANSWERS.load(Relaxed) => None,
        Err(_) => search_tables(from, to)?,
    };
    Ok(owner.map(|owner| owner == 0 || owner == rustix::process::geteuid().as_raw()))
}

/// Asks for the owner of one socket, as described in sock_diag(7). Fails if the socket is gone, and in some sandboxes.
fn ask_kernel(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    let octets = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if from.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let request: [&[u8]; _] = [
        // `nlmsghdr`: length, type, `NLM_F_REQUEST`, no sequence number and port.
        &72_u32.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &1_u16.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`: family, TCP, no extensions, all states.
        &[family.as_raw() as u8, 6, 0, 0],
        &[0xff; 4],
        // `inet_diag_sockid`: ports, addresses, any interface, no cookie.
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &octets(from),
        &octets(to),
        &[0; 4],
        &[0xff; 8],
    ];
    let kernel =
        net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
    net::send(&kernel, &request.concat(), SendFlags::empty())?;
    // `nlmsghdr`, and `inet_diag_msg` up to the user id. The answer is there when `send` returns.
    let mut answer = [0; 84];
    let (length, _) = net::recv(&kernel, &mut answer, RecvFlags::DONTWAIT)?;
    if length < answer.len() || answer[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(answer.last_chunk().filter(|_| answer[17] == ESTABLISHED).map(|user| u32::from_ne_bytes(*user)))
}

/// Finds the owner in the tables of all sockets. On a busy machine, this is so slow that it can delay an election.
fn search_tables(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    // IPv4 connections of IPv6 sockets are in the second table.
    let mut owner = None;
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        match fs::read_to_string(table) {
            Ok(table) => owner = owner.or_else(|| owner_in(&table, from, to)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(owner)
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// User id of the owner of the socket with the local address `from` and the remote address `to`.
fn owner_in(table: &str, from: SocketAddr, to: SocketAddr) -> Option<u32> {
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, remote, state) = (fields.next()?, fields.next()?, fields.next()?);
        let found = state.parse() == Ok(ESTABLISHED) && parse(local) == Some(from) && parse(remote) == Some(to);
        found.then(|| fields.nth(3)?.parse().ok()).flatten()
    })
}

/// Parses an address as the kernel prints it: 32-bit words in the machine's byte order, then the port.
fn parse(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::with_capacity(16);
    for at in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip: IpAddr = match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok()?.into(),
        _ => <[u8; 16]>::try_from(bytes).ok()?.into(),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_connection_of_this_process_is_ours_and_one_that_is_gone_is_nobodys() {
        for address in ["127.0.0.1:0", "[::]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let port = listener.local_addr().unwrap().port();
            let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let (server, from) = listener.accept().unwrap();
            let to = server.local_addr().unwrap();
            assert_eq!(is_ours(from, to).unwrap(), Some(true), "{address}");
            drop(client);
            assert_eq!(is_ours(from, to).unwrap(), None, "{address}");
        }
    }

    #[test]
    fn the_kernel_names_the_same_owner_as_its_tables() {
        let listener = TcpListener::bind("[::]:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let client = TcpStream::connect((host, port)).unwrap();
            // Only root can give a socket to another user.
            let is_given = std::os::unix::fs::fchown(&client, Some(4711), None).is_ok();
            let owner = if is_given { 4711 } else { rustix::process::geteuid().as_raw() };
            let (from, to) = (canonical(client.local_addr().unwrap()), canonical(client.peer_addr().unwrap()));
            assert_eq!(ask_kernel(from, to).unwrap(), Some(owner), "{host}");
            assert_eq!(search_tables(from, to).unwrap(), Some(owner), "{host}");
            assert_eq!(is_ours(from, to).unwrap(), Some(!is_given));
        }
    }

    #[test]
    fn the_owner_is_read_off_the_kernels_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     0: 0100007F:1F90 0100007F:D431 01 00000000:00000000 00:00000000 00000000  1000        0 1 1 0\n";
        let [server, client] = [8080, 54321].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        assert_eq!(owner_in(table, server, client), Some(1000));
        assert_eq!(owner_in(table, client, server), None);
        assert_eq!(owner_in(&table.replace(" 01 ", " 06 "), server, client), None, "it has no owner any more");
    }
}
