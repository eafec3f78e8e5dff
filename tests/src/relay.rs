//! A TCP relay on loopback that delays or drops what it carries, like a long or a broken line.

use crate::wait::{PATIENCE, saw, wait_for};
use anyhow::{Result, ensure};
use parking_lot::Mutex;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// Number of pieces that are under way in each direction.
const PIECES_MAX: usize = 1_024;

/// Condition of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// Bytes arrive after this time.
    Takes(Duration),
    /// Nothing arrives until the line works again.
    Silent,
    /// Connections end as soon as they carry something.
    Cut,
}

impl Line {
    /// A line without a delay.
    pub const FAST: Self = Self::Takes(Duration::ZERO);
}

/// A relay to one address. It ends when this value is dropped.
pub struct Relay {
    /// Address that clients use.
    pub listen: String,
    line: watch::Sender<Line>,
    traffic: Arc<Mutex<Traffic>>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Traffic {
    bytes: u64,
    /// Values of `bytes` at which a connection breaks, the next one last.
    breaks: Vec<u64>,
    /// Value of `bytes` at which the line becomes silent.
    hold: Option<u64>,
    /// Bytes per second of all connections together, and the time until which the line is busy.
    rate: Option<(u64, Instant)>,
}

impl Traffic {
    /// Queues a piece behind all others. Returns the time at which it has passed, if the line has a rate.
    fn queue(&mut self, bytes: usize) -> Option<Instant> {
        let (per_second, busy_until) = self.rate.as_mut()?;
        *busy_until = Instant::now().max(*busy_until) + Duration::from_secs_f64(bytes as f64 / *per_second as f64);
        Some(*busy_until)
    }
}

impl Relay {
    /// Starts a relay to `to`.
    pub async fn start(to: &str) -> Result<Self> {
        let (listen, to) = (crate::ports::address(), to.parse::<SocketAddr>()?);
        let listener = TcpListener::bind(&listen).await?;
        let line = watch::Sender::new(Line::FAST);
        let state = line.clone();
        let mut task = JoinSet::new();
        let traffic = Arc::<Mutex<Traffic>>::default();
        let counted = traffic.clone();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((from, _)) = listener.accept().await {
                let (state, traffic) = (state.clone(), counted.clone());
                connections.spawn(async move {
                    let to = TcpStream::connect(to).await?;
                    from.set_nodelay(true).and(to.set_nodelay(true))?;
                    let (from, to) = (from.into_split(), to.into_split());
                    tokio::try_join!(carry(from.0, to.1, state.clone(), &traffic), carry(to.0, from.1, state, &traffic))
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { listen, line, traffic, _task: task })
    }

    /// Number of bytes that it has carried, in both directions.
    pub fn bytes(&self) -> u64 {
        self.traffic.lock().bytes
    }

    /// Breaks the connection that carries a byte after each further `distance` bytes, `count` times.
    pub fn break_every(&self, distance: u64, count: u64) {
        let mut traffic = self.traffic.lock();
        traffic.breaks = (1..=count).rev().map(|number| traffic.bytes + number * distance).collect();
    }

    /// Number of those breaks that are still to come.
    pub fn breaks_left(&self) -> usize {
        self.traffic.lock().breaks.len()
    }

    /// Makes the line [`Line::Silent`] after `distance` further bytes, so that a transfer cannot end before the test has acted.
    pub fn hold_after(&self, distance: u64) {
        let mut traffic = self.traffic.lock();
        traffic.hold = Some(traffic.bytes + distance);
    }

    /// Waits until the line is silent.
    pub async fn wait_held(&self) {
        wait_for("the relay to hold a transfer", PATIENCE, || async {
            saw(format_args!("{} bytes", self.bytes()));
            (*self.line.borrow() == Line::Silent).then_some(())
        })
        .await;
    }

    /// Lets all connections share this many bytes per second.
    pub fn limit(&self, bytes_per_second: u64) {
        self.traffic.lock().rate = Some((bytes_per_second, Instant::now()));
    }

    /// Changes the line, also for open connections.
    pub fn set(&self, line: Line) {
        self.line.send_replace(line);
    }
}

async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    line: watch::Sender<Line>,
    traffic: &Mutex<Traffic>,
) -> Result<()> {
    let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        loop {
            match from.read(&mut buffer).await? {
                0 => return anyhow::Ok(()),
                length => sender.send((Instant::now(), buffer[..length].to_vec())).await?,
            }
        }
    };
    let write = async move {
        while let Some((sent, piece)) = pieces.recv().await {
            let now = *line.subscribe().wait_for(|line| *line != Line::Silent).await?;
            if let Line::Takes(delay) = now {
                sleep_until(sent + delay).await;
            }
            ensure!(now != Line::Cut, "the line is cut");
            let passed = traffic.lock().queue(piece.len());
            if let Some(passed) = passed {
                sleep_until(passed).await;
            }
            {
                let Traffic { bytes, breaks, hold, .. } = &mut *traffic.lock();
                *bytes += piece.len() as u64;
                ensure!(breaks.pop_if(|at| at <= bytes).is_none(), "the line breaks");
                if hold.take_if(|at| at <= bytes).is_some() {
                    line.send_replace(Line::Silent);
                }
            }
            to.write_all(&piece).await?;
        }
        Ok(to.shutdown().await?)
    };
    tokio::try_join!(read, write).map(drop)
}
