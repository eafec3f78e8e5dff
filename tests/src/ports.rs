//! Loopback ports for servers, below the range of outgoing connections, so that a restarted server can use its port again.
//! The unit tests of the node and the client use this file, too.

use parking_lot::Mutex;
use std::{net::TcpListener, ops::Range};

const FIRST: u16 = 12_000;
const PORTS_PER_BLOCK: u16 = 100;
const BLOCKS: u16 = 180;
static CLAIMED: Mutex<Claimed> = Mutex::new(Claimed { left: 0..0, locks: Vec::new() });

/// Blocks of ports reserved by this process until it ends. Tests run concurrently in separate processes, and the port of a server
/// that is briefly down looks free to all of them. So the owner of a block listens on its first port, as a lock.
struct Claimed {
    left: Range<u16>,
    locks: Vec<TcpListener>,
}

impl Claimed {
    /// Reserves the first block that no other process holds.
    fn claim(&mut self) {
        for first in (0..BLOCKS).map(|block| FIRST + block * PORTS_PER_BLOCK) {
            if let Ok(lock) = TcpListener::bind(("127.0.0.1", first)) {
                self.locks.push(lock);
                self.left = first + 1..first + PORTS_PER_BLOCK;
                return;
            }
        }
        panic!("no port is free: other processes hold all of them");
    }
}

/// A port without a listener. It is returned only once, and only to one process.
///
/// # Panics
/// If no port is left.
pub fn free() -> u16 {
    let mut claimed = CLAIMED.lock();
    loop {
        let Some(port) = claimed.left.next() else {
            claimed.claim();
            continue;
        };
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// `127.0.0.1:` with a free port.
pub fn address() -> String {
    format!("127.0.0.1:{}", free())
}
