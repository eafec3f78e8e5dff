//! The stored bytes of a blob rot. The damage is noticed late or never. Meanwhile clients use the blob and upload it again.

use super::*;

#[derive(Clone)]
pub(in super::super) struct Rot;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in super::super) enum RotAct {
    Open(u8),
    Commit(u8),
    /// The bytes of the first upload rot.
    Rot,
    /// A node reports this damage, maybe after the bytes were replaced.
    Mark,
    Touch,
    Mount,
    Put,
}

const DIGEST: u8 = 1;
/// The two uploads, as actors. Their progress is 1 if they are open, and 2 after their commit.
const UPLOADS: [&str; 2] = ["first", "second"];

fn blob(world: &World) -> Option<wire::Blob> {
    records::get(&world.tables, &key(Table::Blob, &[&stored(DIGEST)])).expect("readable")
}

fn is_rotten(world: &World) -> bool {
    world.at("rot") > 0 && blob(world).is_some_and(|blob| blob.segment_list == id(0))
}

impl Scene for Rot {
    type Act = RotAct;
    const GOALS: &'static [&'static str] = &["push", "swap"];
    const UNTIL: u64 = 1;
    const DELAYS: wire::GcDelays = deletes::Deletes::DELAYS;

    fn begin(&self, _: &mut World) {}

    fn acts(&self, world: &World, _: Broken, acts: &mut Vec<RotAct>) {
        for (n, upload) in (0..).zip(UPLOADS) {
            acts.extend([RotAct::Open(n), RotAct::Commit(n)].get(usize::from(world.at(upload))).cloned());
        }
        let Some(blob) = blob(world) else { return };
        let choices = [
            (RotAct::Rot, blob.segment_list == id(0) && world.at("rot") == 0),
            (RotAct::Mark, world.at("rot") > 0),
            (RotAct::Touch, true),
            (RotAct::Mount, world.at("mount") == 0),
            (RotAct::Put, world.at("put") == 0),
        ];
        acts.extend(choices.into_iter().filter_map(|(act, can)| can.then_some(act)));
    }

    fn act(&self, world: &mut World, broken: Broken, act: &RotAct) {
        let was_suspect = world.cluster().suspects > 0;
        let holds = match *act {
            RotAct::Open(n) => {
                world.step(UPLOADS[usize::from(n)]);
                if is_rotten(world) {
                    world.step("forced");
                }
                world.apply(broken, open_session(n, 100));
                true
            }
            RotAct::Commit(n) => {
                world.step(UPLOADS[usize::from(n)]);
                let (key, heals) = (format!("0/{n}"), was_suspect || world.at("forced") > 0);
                world.store.insert(key.clone(), DIGEST);
                let segment = wire::Segment { key, length: 1, ..wire::Segment::default() };
                world.apply(broken, commit(n, 0, Some(segment), DIGEST));
                world.reached.insert(if heals { "swap" } else { "push" });
                !heals || !is_rotten(world)
            }
            RotAct::Rot => {
                world.step("rot");
                true
            }
            RotAct::Mark => {
                let mark = wire::MarkSuspect { digest: stored(DIGEST), segment_list: id(0) };
                world.apply(broken, Command::MarkSuspect(mark));
                is_rotten(world) == (world.cluster().suspects > 0)
            }
            RotAct::Touch => {
                let touch = wire::TouchLinks { repository: name(0), digests: vec![stored(DIGEST)] };
                let outcome = world.apply(broken, Command::TouchLinks(touch));
                was_suspect != matches!(outcome, Outcome::LinksTouched(touched) if touched.missing.is_empty())
            }
            RotAct::Mount => {
                world.step("mount");
                let (from, to, digest) = (Some(name(0)), name(1), stored(DIGEST));
                let mount = wire::MountBlob { from, to, digest, new_repository_id: id(51) };
                was_suspect != matches!(world.apply(broken, Command::MountBlob(mount)), Outcome::BlobMounted(_))
            }
            RotAct::Put => {
                world.step("put");
                let outcome = world.apply(broken, manifest(10, &[DIGEST], &[], None, &["v1"]));
                was_suspect != matches!(outcome, Outcome::ManifestPut(_))
            }
        };
        if !holds {
            world.broken.insert("heal");
        }
    }
}
