//! Checks a connection periodically and decides when to end it. There is one timer per connection; requests and frames set none.

use super::transport::Pulse;
use crate::http::{body::PROGRESS_BYTES, limits::Limits};
use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep};

/// Minimum number of checks within the shortest limit.
const LOOKS: u32 = 6;
/// Maximum interval between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The same after a request. It is short, because an idle connection is parked at the second check.
const IDLE_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// Decision about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing happened since the last check, so the connection can be parked.
    Park,
    /// The connection was idle for too long.
    Idle,
    /// The head of a request did not arrive in time.
    HeadLate,
    /// The client does not read its response.
    Stalled,
}

pub(crate) struct Watch {
    pulse: Arc<Pulse>,
    limits: Limits,
    /// True for HTTP/1.1: bytes after a response begin the next request. In HTTP/2 they may be pings.
    heads: bool,
    timer: Pin<Box<Sleep>>,
    interval: Duration,
    /// Counters at the last check.
    requests: u32,
    received: u64,
    phase: Phase,
    /// Bytes sent when the client last made progress, and the time of that.
    sent: (u64, Instant),
}

#[derive(Clone, Copy)]
enum Phase {
    Busy,
    Idle(Instant),
    Head(Instant),
}

impl Watch {
    /// Starts at the first byte of a request.
    pub(crate) fn new(pulse: Arc<Pulse>, limits: Limits, heads: bool) -> Self {
        let interval = (limits.head.min(limits.idle).min(limits.progress) / LOOKS).min(INTERVAL_MAX);
        let first = if heads { interval.min(IDLE_INTERVAL_MAX) } else { interval };
        let now = Instant::now();
        let (requests, received) = (pulse.requests.load(Relaxed), pulse.received.load(Relaxed));
        let sent = (moved(&pulse, heads), now);
        let (timer, phase) = (Box::pin(sleep(first)), Phase::Head(now));
        Self { pulse, limits, heads, timer, interval, requests, received, phase, sent }
    }

    /// Waits for the next decision. It can be cancelled and called again.
    pub(crate) async fn verdict(&mut self) -> Verdict {
        loop {
            self.timer.as_mut().await;
            let now = Instant::now();
            let verdict = self.look(now);
            let interval = match self.phase {
                Phase::Idle(_) if self.heads => self.interval.min(IDLE_INTERVAL_MAX),
                _ => self.interval,
            };
            self.timer.as_mut().reset(now + interval);
            if let Some(verdict) = verdict {
                return verdict;
            }
        }
    }

    fn look(&mut self, now: Instant) -> Option<Verdict> {
        let sent = moved(&self.pulse, self.heads);
        let waits = self.pulse.blocked.load(Relaxed) || self.pulse.held.load(Relaxed) > 0;
        if !waits || sent.wrapping_sub(self.sent.0) >= PROGRESS_BYTES {
            self.sent = (sent, now);
        } else if now - self.sent.1 >= self.limits.progress {
            return Some(Verdict::Stalled);
        }

        let (requests, received) = (self.pulse.requests.load(Relaxed), self.pulse.received.load(Relaxed));
        let (news, bytes) = (requests != self.requests, received != self.received);
        (self.requests, self.received) = (requests, received);
        self.phase = match self.phase {
            _ if self.pulse.answers.load(Relaxed) > 0 || waits => Phase::Busy,
            Phase::Busy => Phase::Idle(now),
            _ if news => Phase::Idle(now),
            Phase::Idle(_) if bytes && self.heads => Phase::Head(now),
            unchanged => unchanged,
        };
        match self.phase {
            Phase::Idle(since) if now - since >= self.limits.idle => Some(Verdict::Idle),
            Phase::Idle(since) if now > since && !bytes => Some(Verdict::Park),
            Phase::Head(since) if now - since >= self.limits.head => Some(Verdict::HeadLate),
            _ => None,
        }
    }
}

/// Byte count that shows if the client reads its responses. HTTP/2 counts both directions, because a paused download can share
/// the connection with active uploads.
fn moved(pulse: &Pulse, is_http1: bool) -> u64 {
    let sent = pulse.sent.load(Relaxed);
    if is_http1 { sent } else { sent.wrapping_add(pulse.received.load(Relaxed)) }
}
