use super::*;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream};
use std::{fs, iter::from_fn};
use tokio::time::{Instant, advance};

const MIB: u64 = 1 << 20;

fn pass(admission: &Arc<Admission>, caller: &str) -> Arc<Pass> {
    let pass = Pass::new(admission, Class::Pull, 0, None);
    pass.identify(caller.into(), Some("team/app"));
    pass
}

fn take_all(pool: &Arc<Pool>, caller: &str) -> Vec<Charge> {
    from_fn(|| pool.try_take(&caller.into(), Class::Pull, 1)).collect()
}

#[tokio::test]
async fn a_caller_fills_all_but_the_reserve_and_then_waits_behind_those_who_hold_less() {
    let pool = Pool::new(640);
    let mut first = take_all(&pool, "first");
    let second = take_all(&pool, "second");
    assert_eq!([first.len(), second.len()], [560, 10]);
    first.truncate(550);

    let asked = [("second", Class::List), ("second", Class::Push), ("first", Class::Pull), ("second", Class::Pull)]
        .map(|(caller, class)| (Arc::from(caller), class));
    let mut waiting: Vec<_> =
        asked.iter().map(|(caller, class)| Box::pin(pool.take(caller, *class, 1, WAIT_MAX))).collect();
    let mut granted = Vec::new();
    while !waiting.is_empty() {
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        first.pop();
        granted.push(waiting.pop().unwrap().now_or_never().unwrap().unwrap());
    }
    drop((first, second, granted));
    assert_eq!((pool.used(), pool.holders().len(), pool.waiters().len()), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_a_refusal_and_is_a_problem() {
    let admission = Admission::new(Some(64), 0, 0);
    let held = take_all(admission.pool(Resource::Memory), "ann");
    let late = pass(&admission, "ann");
    assert!(late.hold(1).now_or_never().is_none() && admission.problems().is_empty());
    let began = Instant::now();
    assert_eq!(late.hold(1).await, Err(Refusal::Short(Resource::Memory)));
    assert_eq!(began.elapsed(), WAIT_MAX);
    assert!(admission.problems()[0].ends_with("(limits.memory), so requests get 429; ann holds the most"));
    let usage = admission.load().callers["ann"];
    assert_eq!([usage.memory, usage.refused, usage.waiting], [56, 1, 0]);
    drop((held, late));
    advance(WAIT_MAX).await;
    assert!(admission.problems().is_empty() && admission.load().callers.is_empty());
}

#[tokio::test]
async fn the_transfers_of_one_caller_leave_places_for_others() {
    let admission = Admission::new(Some(MIB), 0, 4_096);
    let begin = |caller| Some(pass(&admission, caller)).filter(|pass| pass.hold(1).now_or_never().unwrap().is_ok());
    let all: Vec<_> = from_fn(|| begin("ann")).collect();
    assert!(all.len() == 3_584 && begin("bob").is_some());
}

#[tokio::test]
async fn under_pressure_a_download_has_one_small_piece_at_a_time() {
    let admission = Admission::new(Some(3 * MIB), 0, 0);
    let download = async || {
        let source = stream::repeat_with(|| Ok::<_, ()>(Bytes::from(Pass::wants_small_pieces().to_string())));
        pass(&admission, "ann").send_stream(source, 9 * MIB).await.unwrap()
    };
    let ahead: Vec<_> = download().await.take(2).collect().await;
    assert_eq!(ahead, [Ok("false".into()), Ok("false".into())]);
    let mut second = download().await;
    for _ in 0..2 {
        let piece = second.next().await.unwrap().unwrap();
        assert!(piece == "true" && second.next().now_or_never().is_none());
    }
    drop((ahead, second));
    assert_eq!(admission.pool(Resource::Memory).used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_rate_delays_the_requests_of_its_caller_and_then_refuses_them() {
    let admission = Admission::new(Some(MIB), 0, 0);
    let rate = Rate { requests: 10, period_ms: 60_000 };
    let began = Instant::now();
    let request = async |caller| pass(&admission, caller).keep_to(rate).await.ok().map(|()| began.elapsed().as_secs());
    let delays = join_all(["ann"; 14].into_iter().chain(["bob"]).map(request)).await;
    assert_eq!(delays[9..], [Some(0), Some(6), Some(12), Some(18), None, Some(0)]);
    assert!(admission.problems().is_empty());
}

#[test]
fn the_budget_follows_the_lowest_limit_of_the_cgroup() {
    let root = tempfile::tempdir().unwrap();
    for (file, limit) in [
        ("pod/memory.max", "4294967296"),
        ("pod/node/memory.max", "max"),
        ("memory/memory.limit_in_bytes", "9223372036854771712"),
        ("memory/small/memory.limit_in_bytes", "268435456"),
    ] {
        fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
        fs::write(root.path().join(file), format!("{limit}\n")).unwrap();
    }
    for (groups, mib) in
        [("0::/pod/node", 2_048), ("0::/", 512), ("4:memory:/", 512), ("5:cpu:/\n4:memory:/small/a", 32), ("", 512)]
    {
        assert_eq!(memory::budget(groups, root.path()) / MIB, mib, "{groups}");
    }
    assert_eq!(memory::budget("0::/", &root.path().join("pod")) / MIB, 2_048);
}
