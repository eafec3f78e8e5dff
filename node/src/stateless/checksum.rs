//! The body of a block between two servers: its bytes, and then their CRC-32C. With the checksum at the end, the sender need not
//! hold the whole block. It finds accidents on the way; `verify` finds forgeries.

use bytes::Bytes;
use flotilla_blobstore::ByteStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// Size of the checksum in bytes.
pub(crate) const BYTES: u64 = 4;

/// Adds the checksum to the bytes of a block. If reading them fails, none follows.
pub(crate) fn append(block: ByteStream) -> ByteStream {
    let next = async |state: Option<(ByteStream, u32)>| {
        let Some((mut block, crc)) = state else { return Ok(None) };
        Ok(Some(match block.try_next().await? {
            Some(piece) => {
                let crc = crc32c::crc32c_append(crc, &piece);
                (piece, Some((block, crc)))
            }
            None => (Bytes::copy_from_slice(&crc.to_be_bytes()), None),
        }))
    };
    stream::try_unfold(Some((block, 0)), next).boxed()
}

/// Splits a body into the first `length` bytes and the checksum. `None` if it has another length.
pub(super) fn split(mut body: Vec<Bytes>, length: u64) -> Option<(Vec<Bytes>, u32)> {
    let mut missing = usize::try_from(length).ok()?;
    let mut checksum = Vec::new();
    for piece in &mut body {
        checksum.extend_from_slice(&piece.split_off(missing.min(piece.len())));
        missing -= piece.len();
    }

    body.retain(|piece| !piece.is_empty());
    Some((body, u32::from_be_bytes(checksum.try_into().ok()?)))
}

pub(super) fn of(pieces: &[Bytes]) -> u32 {
    pieces.iter().fold(0, |crc, piece| crc32c::crc32c_append(crc, piece))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_checksum_is_found_however_the_body_is_cut() {
        let block = stream::iter(["bl", "ock"].map(|piece| Ok(Bytes::from(piece)))).boxed();
        let body = append(block).try_collect::<Vec<_>>().await.unwrap().concat();

        for size in 1..=body.len() {
            let pieces: Vec<Bytes> = body.chunks(size).map(Bytes::copy_from_slice).collect();
            let (block, checksum) = split(pieces.clone(), 5).unwrap();
            assert_eq!((block.concat(), checksum), (b"block".to_vec(), of(&block)));
            assert!([4, 6, 20].iter().all(|length| split(pieces.clone(), *length).is_none()));
        }
    }
}
