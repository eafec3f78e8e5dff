//! The indexes by the time of the last push, during and after the upgrade that creates them.

use super::super::pushes::INDEXED_PER_TICK;
use super::*;

fn push(repository: u8, tags: impl Iterator<Item = usize>) -> Command {
    let (tags, new_repository_id) = (tags.map(|n| format!("v{n:05}")).collect(), id(repository));
    Command::PutManifest(wire::PutManifest {
        repository: name(repository),
        digest: stored(1),
        tags,
        new_repository_id,
        ..Default::default()
    })
}

#[test]
fn older_records_are_indexed_step_by_step_while_they_change() {
    let (mut tables, mut wall, last) = (MemoryTables::new(), 0, INDEXED_PER_TICK + 9);
    let mut run = |command| {
        wall += 1;
        one(&mut tables, wall, operation(Bytes::new(), wall, command));
        assert_eq!(violations(&tables).unwrap(), [""; 0]);
        View::new(Arc::new(tables.clone()))
    };
    for command in [push(1, 0..last), push(2, 0..1), push(3, 0..1), push(4, 0..1), push(2, 1..2)] {
        run(command);
    }
    let upgraded = run(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: levels::PUSH_INDEX.0 }));
    assert!(!upgraded.has_push_order().unwrap());
    run(push(1, [5, last - 1].into_iter()));
    run(Command::DeleteTag(wire::DeleteTag {
        repository: name(1),
        tag: format!("v{:05}", last - 2),
        expect: None,
        guard: None,
    }));
    run(Command::DeleteRepository(wire::DeleteRepository { repository: name(4), guard: None }));
    let view = run(Command::Tick(wire::Tick::default()));
    assert!(view.has_push_order().unwrap());
    let listed = view.list_repositories(Order::Pushed, "", &[], 9, &|_| true).unwrap();
    assert_eq!(listed.into_iter().map(|listed| listed.name).collect::<Vec<_>>(), [1, 2, 3].map(name));

    // The keys never change: table, repository, inverted time, name.
    let time = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfc];
    for entry in [[&[0x05], &time[..], b"team/app3"].concat(), [&[0x3f], &[3; 16][..], &time, b"v00000"].concat()] {
        let mut damaged = tables.clone();
        damaged.remove(&entry).unwrap();
        assert!(violations(&damaged).unwrap()[0].contains("Pushed has no entry"));
    }
}
