//! Checkpoints that are slow or hang. The tests hold the file's write transaction, for which a checkpoint then waits.

use super::*;
use futures_util::FutureExt as _;
use std::pin::pin;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(60);
const CHECKPOINT_BYTES: u64 = 100_000;

fn open_with_small_overlays(dir: &Path) -> (StateMachine, StateHandle) {
    let defaults = Options::new(dir.join("state"), "cluster");
    let options =
        Options { checkpoint_every: Duration::from_secs(3600), checkpoint_bytes: CHECKPOINT_BYTES, ..defaults };
    StateMachine::open(options).unwrap()
}

/// An entry whose changes take about a tenth of `CHECKPOINT_BYTES`.
fn push(index: u64) -> Entry {
    pushes(index, (0..5).map(|number| format!("r{index}-{number}")))
}

/// Applies entries until a checkpoint has started and the next overlay is large, too. Returns the next index.
async fn fall_behind(machine: &mut StateMachine, handle: &StateHandle) -> u64 {
    let mut index = 0;
    for is_first_overlay in [true, false] {
        let before = handle.overlay_bytes();
        while handle.overlay_bytes() - before <= CHECKPOINT_BYTES {
            apply(machine, [push(index)]).await.unwrap();
            index += 1;
        }
        if is_first_overlay {
            handle.shared.state.subscribe().wait_for(|state| state.active_overlay().bytes() == 0).await.unwrap();
        }
    }
    index
}

#[tokio::test]
async fn entries_and_snapshots_do_not_wait_for_a_checkpoint() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open_with_small_overlays(dir.path());
    let hanging_disk = handle.shared.database().begin_write().unwrap();

    let applied = timeout(LIMIT, fall_behind(&mut machine, &handle)).await.unwrap();
    assert_eq!(handle.view().unwrap().cluster().unwrap().repositories, 5 * applied);
    assert!(timeout(LIMIT, machine.get_current_snapshot()).await.unwrap().unwrap().is_none());
    assert_eq!(*handle.durable().borrow(), None);
    assert_eq!(handle.stalled(), Duration::ZERO);
    assert!(handle.is_backlogged());

    drop(hanging_disk);
    handle.durable().wait_for(|durable| *durable == Some(log_id(applied - 1))).await.unwrap();
    assert!(!handle.is_backlogged());
    assert_eq!(handle.overlay_bytes(), 0);
}

#[tokio::test]
async fn a_full_overlay_stops_apply_and_counts_as_a_stalled_disk() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open_with_small_overlays(dir.path());
    let hanging_disk = handle.shared.database().begin_write().unwrap();
    let next = fall_behind(&mut machine, &handle).await;

    // All entries are in one batch, which would be several times too large.
    let mut batch = pin!(apply(&mut machine, (next..300).map(push)));
    let stall = async {
        while handle.stalled() < Duration::from_millis(50) || !handle.shared.is_full(&handle.shared.state()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = &mut batch => panic!("the overlay has no limit"),
        stalled = timeout(LIMIT, stall) => stalled.unwrap(),
    }
    let active_bytes = handle.shared.state().active_overlay().bytes() as u64;
    assert!(active_bytes < FULL_FACTOR * CHECKPOINT_BYTES + CHECKPOINT_BYTES / 4, "{active_bytes}");
    assert!(batch.as_mut().now_or_never().is_none());

    drop(hanging_disk);
    batch.await.unwrap();
    assert_eq!(handle.view().unwrap().cluster().unwrap().repositories, 5 * 300);
}

#[tokio::test(start_paused = true)]
async fn a_hung_checkpoint_stops_pausing_background_work_and_counts_as_a_stalled_disk() {
    let dir = TempDir::new().unwrap();
    let (_machine, handle) = open_with_small_overlays(dir.path());

    // The threads do not see paused time, so this test takes their place.
    handle.shutdown().await.unwrap();
    let mut state = AppliedState::clone(&handle.shared.state());
    state.put(b"large", &vec![0; CHECKPOINT_BYTES as usize]).unwrap();
    handle.shared.state.send_replace(Arc::new(state));
    let _checkpoint = handle.shared.file_work.begin();

    tokio::time::advance(CHECKPOINT_TIME_MAX - Duration::from_secs(1)).await;
    assert_eq!((handle.is_backlogged(), handle.stalled()), (true, Duration::ZERO));
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!((handle.is_backlogged(), handle.stalled()), (false, CHECKPOINT_TIME_MAX));
}
