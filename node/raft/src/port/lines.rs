//! The server side of `net::lines`. Each question goes to the handler of its gRPC call, so it passes the same checks.

use super::{service::Peer, transfer::Begun};
use crate::{
    net::{
        lines::{IDLE_MAX, receive, send},
        peers::{Envelope, Seal},
    },
    types::DiskId,
};
use flotilla_proto::wire::cluster::{
    self as wire, forward_server::Forward as _, line_question::Call, raft_server::Raft as _,
};
use prost::Message as _;
use std::{io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, BufReader},
    time::timeout,
};
use tonic::{Request, Status, service::Interceptor as _};

/// Longest time from one answer to the next.
const SILENCE_MAX: Duration = IDLE_MAX.saturating_mul(3);

/// Answers questions until the line ends.
pub(super) async fn serve(peer: Peer, stream: Begun) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    stream.read_u8().await?;
    let hello: wire::LineHello = timeout(SILENCE_MAX, receive(&mut stream)).await??;
    let mut seal = seal(&hello).ok_or(io::ErrorKind::InvalidData)?;
    let mut last = wire::LineAnswer { message: hello.cluster_id, ..Default::default() };
    loop {
        let next = async {
            send(&mut stream, &last).await?;
            io::Result::Ok(answer(&peer, &mut seal, receive(&mut stream).await?).await)
        };
        last = match timeout(SILENCE_MAX, next).await?? {
            Ok(response) => wire::LineAnswer { response: response.into(), ..Default::default() },
            Err(status) => wire::LineAnswer {
                code: status.code().into(),
                message: status.message().to_owned(),
                ..Default::default()
            },
        };
    }
}

fn seal(hello: &wire::LineHello) -> Option<Seal> {
    let envelope = Envelope {
        cluster_id: hello.cluster_id.clone(),
        from_node: hello.from_node,
        from_disk: DiskId::from_bytes(&hello.from_disk)?,
        to_node: hello.to_node,
        to_disk: DiskId::from_bytes(&hello.to_disk)?,
    };
    envelope.sealed().ok()
}

async fn answer(peer: &Peer, seal: &mut Seal, question: wire::LineQuestion) -> Result<Vec<u8>, Status> {
    let head = seal.call(Request::new(()))?;
    match question.call {
        Some(Call::ReadIndex(request)) => Ok(peer.read_index(head.map(|()| request)).await?.get_ref().encode_to_vec()),
        Some(Call::CurrentVote(request)) => {
            Ok(peer.current_vote(head.map(|()| request)).await?.get_ref().encode_to_vec())
        }
        None => Err(Status::unimplemented("no such call")),
    }
}
