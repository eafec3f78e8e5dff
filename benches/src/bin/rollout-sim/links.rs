//! The network: each host has one link to a switch that is never full. Transfers share a link equally, as TCP connections roughly do.

/// Number of times that the capacity which some transfers cannot use is offered to the others.
const ROUNDS: usize = 4;
/// A link with less than this many bytes left is full.
const FULL: f64 = 1.0;

pub(super) struct Transfer {
    pub(super) sender: usize,
    pub(super) receiver: usize,
    /// Bytes that have not arrived.
    pub(super) left: f64,
}

/// One direction of a link, during one step.
#[derive(Clone)]
struct Direction {
    spare_bytes: f64,
    transfers: u32,
    share: f64,
}

/// Advances the transfers by one step, in which each host can send and receive its `capacity` in bytes.
pub(super) fn carry(mut transfers: Vec<&mut Transfer>, capacity: &[f64]) {
    let direction = |bytes: &f64| Direction { spare_bytes: *bytes, transfers: 0, share: 0.0 };
    let mut up: Vec<Direction> = capacity.iter().map(direction).collect();
    let mut down = up.clone();

    for _ in 0..ROUNDS {
        transfers
            .retain(|it| it.left > 0.0 && up[it.sender].spare_bytes > FULL && down[it.receiver].spare_bytes > FULL);
        for transfer in &transfers {
            up[transfer.sender].transfers += 1;
            down[transfer.receiver].transfers += 1;
        }
        for link in up.iter_mut().chain(&mut down) {
            link.share = link.spare_bytes / f64::from(std::mem::take(&mut link.transfers).max(1));
        }

        for transfer in &mut transfers {
            let bytes = transfer.left.min(up[transfer.sender].share).min(down[transfer.receiver].share);
            transfer.left -= bytes;
            up[transfer.sender].spare_bytes -= bytes;
            down[transfer.receiver].spare_bytes -= bytes;
        }
    }
}
