//! Keeps entries out of the log that some node could not apply. The leader checks an entry before it writes it, and each follower
//! before it acknowledges it. So an entry that an older version does not know is never committed.

use bytes::Bytes;
use flotilla_proto::{
    metadata::{changes::Proposer, supported_level},
    wire::metadata as meta,
};
use meta::command::Kind;
use prost::Message as _;

/// Checks an encoded `Operation` proposed by another node. Only the leader itself may propose some of the commands.
/// Returns the time of the proposal.
pub(crate) fn operation(bytes: &Bytes) -> Result<u64, String> {
    let operation = meta::Operation::decode(bytes.clone()).map_err(|error| format!("not an operation: {error}"))?;
    match kind(&operation)? {
        kind if kind.row().proposer == Proposer::Leader => Err("only the leader may propose this command".into()),
        kind => check_level(kind).map(|()| operation.proposed_wall),
    }
}

/// Checks an encoded `Batch` sent by the leader.
pub(crate) fn batch(bytes: &Bytes) -> Result<(), String> {
    let batch = meta::Batch::decode(bytes.clone()).map_err(|error| format!("not a batch: {error}"))?;
    batch.operations.iter().try_for_each(|operation| check_level(kind(operation)?))
}

/// Fails for a feature level that this version does not support.
fn check_level(kind: &Kind) -> Result<(), String> {
    match kind {
        Kind::RaiseFeatureLevel(raise) if raise.level > supported_level() => {
            Err(format!("this version does not know feature level {}", raise.level))
        }
        _ => Ok(()),
    }
}

fn kind(operation: &meta::Operation) -> Result<&Kind, String> {
    let kind = operation.command.as_ref().and_then(|command| command.kind.as_ref());
    kind.ok_or_else(|| "this version does not know the command".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_proto::metadata::{batch_of, operation as with};

    #[test]
    fn what_some_node_could_not_apply_is_refused() {
        let touch = Kind::TouchSession(meta::TouchSession { session_id: Bytes::new(), idle_ms: 1 });
        let [known, tick] = [touch, Kind::Tick(meta::Tick { elapsed_ms: 1, term: 1 })]
            .map(|command| with(Bytes::from_static(&[1; 16]), 0, command));
        let encoded = |operation: &meta::Operation| Bytes::from(operation.encode_to_vec());
        assert_eq!(operation(&encoded(&known)), Ok(0));
        assert!(operation(&encoded(&tick)).is_err());
        // Field 3 is the command, and no command has field number 4000.
        for bytes in [&[0x1a, 4, 0x82, 0xfa, 0x01, 0][..], &[], &[0xff; 3]] {
            assert!(operation(&Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
        let raise = |level| with(Bytes::new(), 0, Kind::RaiseFeatureLevel(meta::RaiseFeatureLevel { level }));
        for (operation, good) in
            [(known, true), (tick, true), (raise(supported_level()), true), (raise(supported_level() + 1), false)]
        {
            assert_eq!(batch(&Bytes::from(batch_of(operation).encode_to_vec())).is_ok(), good);
        }
        for (level, good) in [(supported_level(), true), (supported_level() + 1, false)] {
            assert_eq!(operation(&encoded(&raise(level))).is_ok(), good);
        }
        assert!(batch(&Bytes::from_static(&[0x0a, 0])).is_err(), "an operation without a command");
    }
}
