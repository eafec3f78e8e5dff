use super::*;
use flotilla_metadata::state::tables::MemoryTables;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

fn tag_key(repository: u8, tag: &str) -> Vec<u8> {
    [&[Table::Tag as u8][..], &[repository; REPOSITORY_ID_BYTES], tag.as_bytes()].concat()
}

/// The list of the first repository fits into a buffer, and that of the second does not.
fn random_key(random: &mut StdRng, repository: u8) -> Vec<u8> {
    let names = if repository == 0 { 3_000 } else { 12_000 };
    tag_key(repository, &format!("{}Rc", random.random_range(0..names)))
}

#[test]
fn a_search_finds_exactly_the_names_of_its_view() {
    let random = &mut StdRng::seed_from_u64(1);
    let cache = NameCache::new();
    let mut state = MemoryTables::new();
    let mut version = Version::default();
    let mut views = Vec::new();

    for round in 0..40 {
        // The first changes of every ten rounds overflow the journal.
        let count = if round % 10 == 0 { 12_000 } else { 200 };
        let changed: Vec<_> = (0..count).map(|number| random_key(random, u8::from(number % 3 > 0))).collect();
        views.push((version, state.clone()));
        for key in changed {
            version = cache.record(&key);
            if state.remove(&key).is_none() {
                state.insert(key, Vec::new());
            }
        }
        views.push((version, state.clone()));
        views.drain(..views.len().saturating_sub(6));

        for text in ["7", "12", "5rC", "c1", "r", "absent", "ü"] {
            let (version, view) = views.choose(random).unwrap();
            let repository = random.random_range(0..2);
            let start = if random.random() { tag_key(repository, "") } else { random_key(random, repository) };
            let end = tag_key(repository, if random.random() { "~" } else { "8" });
            let limit = *[3, 300, usize::MAX].choose(random).unwrap();
            let has_text =
                |key: &[u8]| String::from_utf8_lossy(&key[1..]).to_lowercase().contains(&text.to_lowercase());

            let mut found = Vec::new();
            let mut collect = |key: &[u8]| {
                found.extend(has_text(key).then(|| key.to_vec()));
                found.len() < limit
            };
            Search { cache: &cache, view, version: *version, text }.run(&start, &end, &mut collect).unwrap();

            let expected =
                view.range(start..).map(|(key, _)| key).filter(|key| **key < end && has_text(key)).take(limit);
            assert!(found.iter().eq(expected), "round {round}: {text}");
        }
    }

    let is_whole = |repository| {
        let [start, end] = ["", "~"].map(|tag| tag_key(repository, tag));
        PackedKeys::read(&state, &start, &(start.as_slice()..end.as_slice()), LIST_BYTES_MAX)
            .unwrap()
            .first_left_out()
            .is_none()
    };
    assert!(is_whole(0) && !is_whole(1));
}
