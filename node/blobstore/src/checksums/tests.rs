use super::*;
use proptest::prelude::*;

#[derive(Clone, Copy)]
enum Kind {
    Fletcher,
    Crc,
}

const KINDS: [Kind; 2] = [Kind::Fletcher, Kind::Crc];

fn segment(kind: Kind, bytes: &[u8], part: usize) -> wire::Segment {
    let Kind::Fletcher = kind else {
        let mut sums = Sums::default();
        bytes.chunks(part).for_each(|part| sums.update(part));
        return sums.segment(String::new());
    };

    // As the releases below feature level 4 have stored it.
    let sum = |block: &[u8]| {
        let mut sum = Fletcher::default();
        block.chunks(part).for_each(|part| sum.update(part));
        sum.finish()
    };
    let blocks = Vec::from_iter(bytes.chunks(BLOCK as usize).flat_map(sum)).into();
    wire::Segment { length: bytes.len() as u64, blocks, ..Default::default() }
}

fn passes(segment: &wire::Segment, bytes: &[u8]) -> bool {
    Check::new(segment, 0..segment.length).0.update(bytes).is_ok()
}

fn content(length: u64) -> Vec<u8> {
    (0..length).map(|at| ((at * at) >> 7) as u8).collect()
}

#[test]
fn stored_checksums_never_change() {
    let [old, new] = KINDS.map(|kind| segment(kind, b"123456789", 4));
    assert_eq!((hex::encode(old.blocks), old.crcs.len()), ("26a60076".to_owned(), 0));
    // The check value of CRC-32C.
    assert_eq!((hex::encode(new.crcs), new.blocks.len()), ("e3069283".to_owned(), 0));
}

#[test]
fn a_checksum_tells_what_disks_do() {
    let bytes = content(20_000);
    for kind in KINDS {
        let good = segment(kind, &bytes, usize::MAX);
        for part in [1, 7, 63, 64, 65, 4096] {
            assert_eq!(segment(kind, &bytes, part), good, "in parts of {part}");
        }
        let (mut swapped, mut empty) = (bytes.clone(), bytes.clone());
        swapped[..8192].rotate_left(4096);
        empty[4096..8192].fill(0);
        assert!(passes(&good, &bytes) && !passes(&good, &swapped) && !passes(&good, &empty));
    }
}

#[test]
fn the_two_bits_that_the_older_checksum_misses_are_found() {
    let (good, mut bad) = (content(4096), content(4096));
    bad[7] ^= 0x80;
    bad[135] ^= 0x80;
    assert_eq!(KINDS.map(|kind| passes(&segment(kind, &good, 100), &bad)), [true, false]);
}

#[test]
fn up_to_four_flipped_bits_are_found() {
    let good = content(BLOCK + 5_000);
    let (stored, bits) = (segment(Kind::Crc, &good, 70_001), good.len() * 8);
    let anywhere = prop::collection::btree_set(0..bits, 1..=4);
    // The same bit of words that are a multiple of 4 to 4,096 bytes apart.
    let aligned = (0..32_768_usize, 5..16_u32, prop::collection::btree_set(0..250_usize, 1..=4))
        .prop_map(|(bit, shift, words)| words.into_iter().map(|word| bit + (word << shift)).collect());
    proptest!(ProptestConfig::with_cases(2_000), |(flipped in prop_oneof![anywhere, aligned])| {
        let mut bad = good.clone();
        flipped.iter().for_each(|bit| bad[bit / 8] ^= 1 << (bit % 8));
        prop_assert!(!passes(&stored, &bad));
    });
}

#[test]
fn a_changed_byte_is_found_by_any_read_that_returns_it() {
    let length = 2 * BLOCK + 1000;
    let good = content(length);
    for stored in KINDS.map(|kind| segment(kind, &good, 70_001)) {
        assert_eq!(stored.blocks.len() + stored.crcs.len(), 3 * SUM);
        for changed in [0, BLOCK - 1, BLOCK, 2 * BLOCK + 999] {
            let mut bytes = good.clone();
            bytes[changed as usize] ^= 4;
            for wanted in [0..length, 5..6, BLOCK - 2..BLOCK + 2, 2 * BLOCK + 5..length, 0..BLOCK] {
                let (mut check, read) = Check::new(&stored, wanted.clone());
                assert!(read.start <= wanted.start && read.end >= wanted.end);
                let read = &bytes[read.start as usize..read.end as usize];
                let result = read.chunks(33_333).try_for_each(|part| check.update(part));
                if wanted.contains(&changed) {
                    assert!(result.unwrap_err().contains(&changed), "{changed} in {wanted:?}");
                }
            }
        }
    }
    let (mut check, read) = Check::new(&wire::Segment { length, ..wire::Segment::default() }, 7..9);
    assert_eq!((read, check.update(b"xy")), (7..9, Ok(())), "without checksums everything passes");
}
