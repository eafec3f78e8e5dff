//! The network of the simulation: `turmoil` delivers what the nodes send, or loses it.

use crate::world::World;
use flotilla_raft::{Accepted, Connection, Link};
use futures_util::{StreamExt as _, stream};
use std::{
    io,
    net::Ipv4Addr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::timeout,
};
use turmoil::net::{TcpListener, TcpStream};

/// Port of all nodes.
pub const PORT: u16 = 7000;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Connects the nodes of a simulation.
pub fn link(world: &Arc<World>) -> Link {
    let world = world.clone();
    Link {
        dial: Arc::new(move |address| Box::pin(connect(address, world.clone()))),
        listen: Arc::new(|_, _| Box::pin(listen())),
    }
}

async fn connect(address: String, world: Arc<World>) -> io::Result<Connection> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    Ok(Box::new(Traced { stream, world }))
}

async fn listen() -> io::Result<Accepted> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let accepted = stream::unfold(listener, |listener| async move {
        let accepted = listener.accept().await.map(|(stream, from)| (Box::new(stream) as Connection, from));
        Some((accepted, listener))
    });
    Ok(accepted.boxed())
}

/// The client's side of a connection. All that it reads becomes part of the trace.
struct Traced {
    stream: TcpStream,
    world: Arc<World>,
}

impl AsyncRead for Traced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.world.trace(&buffer.filled()[before..]);
        read
    }
}

impl AsyncWrite for Traced {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
