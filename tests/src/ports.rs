//! Loopback ports for servers, below the range of outgoing connections, so that a restarted server can use its port again.

use parking_lot::Mutex;
use std::{fs::File, net::TcpListener, ops::Range, path::PathBuf};

const FIRST: u16 = 12_000;
const PORTS_PER_BLOCK: u16 = 100;
const BLOCKS: u16 = 180;
static CLAIMED: Mutex<Claimed> = Mutex::new(Claimed { left: 0..0, locks: Vec::new() });

/// Blocks of ports reserved by this process until it ends. Tests run concurrently in separate processes, and the port of a server
/// that is briefly down looks free to all of them. Each block therefore has a lock file.
struct Claimed {
    left: Range<u16>,
    locks: Vec<File>,
}

impl Claimed {
    /// Reserves the first block that no other process holds.
    fn claim(&mut self) {
        let dir = std::env::temp_dir().join(format!("flotilla-ports-{}", rustix::process::geteuid().as_raw()));
        std::fs::create_dir_all(&dir).expect("the folder for temporary files is writable");
        for block in 0..BLOCKS {
            let file = open(dir.join(block.to_string()));
            if file.try_lock().is_ok() {
                self.locks.push(file);
                let first = FIRST + block * PORTS_PER_BLOCK;
                self.left = first..first + PORTS_PER_BLOCK;
                return;
            }
        }
        panic!("no port is free: other processes hold all of them");
    }
}

fn open(path: PathBuf) -> File {
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    file.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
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
