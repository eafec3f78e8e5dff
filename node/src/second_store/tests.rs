use super::{
    claim::{Standing, standing},
    expiry::cutoff,
};
use crate::storage::marker::{Marker, Role};

fn marker(token: &str, registry: &str, generation: u64, copy: Option<u64>) -> Marker {
    Marker {
        cluster_id: "c".to_owned(),
        incarnation: "i".to_owned(),
        token: token.to_owned(),
        kind: None,
        role: Role { generation, registry: registry.to_owned(), copy, unchecked: None },
    }
}

#[test]
fn only_a_copy_or_a_former_first_store_of_this_registry_is_used() {
    let ours = marker("now", "ours", 1, None);
    for (found, is_earlier, expected) in [
        (marker("now", "ours", 1, Some(7)), false, Standing::Ours(7)),
        (marker("before", "ours", 0, Some(7)), false, Standing::OtherRun(7)),
        (marker("now", "", 0, None), false, Standing::Former),
        (marker("before", "", 0, None), true, Standing::Former),
        (marker("now", "ours", 1, None), false, Standing::Same),
        (marker("restored", "ours", 2, None), false, Standing::Foreign),
        (marker("theirs", "", 0, None), false, Standing::Foreign),
        (marker("theirs", "theirs", 0, Some(7)), false, Standing::Foreign),
    ] {
        assert_eq!(standing(&found, &ours, is_earlier), expected, "{found:?}");
    }
}

#[test]
fn the_oldest_moment_of_the_delay_keeps_its_snapshot() {
    assert_eq!(cutoff(&[10, 20, 30], &[], 25), Some(20));
    assert_eq!(cutoff(&[10, 20, 30], &[], 99), Some(30));
    assert_eq!(cutoff(&[30], &[], 25), None);
    assert_eq!(cutoff(&[30], &[10, 20], 25), Some(20));
    assert_eq!(cutoff(&[30], &[40], 99), Some(30), "an abandoned history replaces no snapshot");
    assert_eq!(cutoff(&[], &[10], 99), None);
}
