//! A node copies a blob into a new object and swaps that in, while clients read, delete and push the blob. The node may stop for
//! ever after any step, and its session may end before the swap.

use super::{
    deletes::{DIGEST, Deletes, DeletesAct},
    *,
};

#[derive(Clone)]
pub(in super::super) struct Merges;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in super::super) enum MergesAct {
    /// Opens the session, and writes the object.
    Copy,
    Record,
    Swap,
    EndSession,
    /// A step of a client or of the collection.
    Other(DeletesAct),
}

const SESSION: u8 = 9;
const KEY: &str = "0/merged";

impl Scene for Merges {
    type Act = MergesAct;
    const GOALS: &'static [&'static str] = &["swap", "reclaim"];
    const UNTIL: u64 = 2;
    const DELAYS: wire::GcDelays = Deletes::DELAYS;

    fn begin(&self, world: &mut World) {
        Deletes.act(world, Broken::default(), &DeletesAct::Push);
    }

    fn acts(&self, world: &World, broken: Broken, acts: &mut Vec<MergesAct>) {
        match world.at("merge") {
            0 => acts.push(MergesAct::Copy),
            1 => acts.extend([MergesAct::Record, MergesAct::EndSession]),
            2 => acts.extend([MergesAct::Swap, MergesAct::EndSession]),
            _ => {}
        }

        let mut others = Vec::new();
        Deletes.acts(world, broken, &mut others);
        // The scene `Deletes` covers what the others do without a running merge.
        let is_relevant = |act: &DeletesAct| match act {
            DeletesAct::Lose => false,
            DeletesAct::Push | DeletesAct::Read => world.at("merge") == 2,
            _ => world.at("merge") >= 2,
        };
        acts.extend(others.into_iter().filter(is_relevant).map(MergesAct::Other));
    }

    fn act(&self, world: &mut World, broken: Broken, act: &MergesAct) {
        match act {
            MergesAct::Copy => {
                world.step("merge");
                world.apply(broken, open_session(SESSION, 100));
                world.store.insert(KEY.to_owned(), DIGEST);
            }
            MergesAct::Record => {
                world.step("merge");
                let segment = wire::Segment { key: KEY.to_owned(), length: 1, ..wire::Segment::default() };
                let chunk = wire::RecordChunk {
                    session_id: id(SESSION),
                    segment: Some(segment),
                    idle_ms: 100,
                    ..Default::default()
                };
                world.apply(broken, Command::RecordChunk(chunk));
            }
            MergesAct::Swap => {
                world.step("merge");
                let Command::CommitBlob(commit) = commit(SESSION, 1, None, DIGEST) else { unreachable!() };
                world.apply(broken, Command::MergeBlob(wire::MergeBlob { commit: Some(commit) }));

                let blob = world.view().blob_anywhere(&digest(DIGEST)).expect("read");
                if blob.is_some_and(|blob| blob.segment_list == id(SESSION)) {
                    world.reached.insert("swap");
                }
            }
            MergesAct::EndSession => {
                let cancel = wire::CancelSession { session_id: id(SESSION), repository: name(0) };
                world.apply(broken, Command::CancelSession(cancel));
            }
            MergesAct::Other(act) => Deletes.act(world, broken, act),
        }
    }
}
