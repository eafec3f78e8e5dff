//! Two images share a layer. One is purged, and the other is deleted, undeleted and emptied from the trash. Meanwhile a client pushes
//! a third image with that layer, which may be purged, too, and another one mounts the layer. The proposal that frees the layer
//! arrives late, also from a former leader.
//!
//! A promise stands for the claim that a node remembers (`registry::pushes`).

use super::*;
use crate::state::purge::HIDDEN_LEASE;
use flotilla_proto::metadata::PURGE_PLANS_LEVEL;

#[derive(Clone)]
pub(in super::super) struct Purges;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in super::super) enum PurgesAct {
    Head,
    Upload,
    Put,
    Mount,
    Delete,
    Undelete,
    Purge(u8),
    EmptyTrash,
    /// The worker reads the hidden links.
    Look,
    /// It asks the members about their pushes.
    Ask,
    /// Its proposal is applied.
    Free,
    /// The objects that are due leave the store.
    DeleteObjects,
}

const LAYER: u8 = 1;
const LEAKED: u8 = 10;
const OTHER: u8 = 11;
const PUSHED: u8 = 12;
const HOME: u8 = 50;

fn has_manifest(world: &World, d: u8) -> bool {
    world.has(Table::Manifest, &[&id(HOME), &stored(d)])
}

fn upload(world: &mut World, broken: Broken, session: u8) {
    let key = format!("0/{session}");
    world.store.insert(key.clone(), LAYER);
    world.apply(broken, open_session(session, 100));
    world.apply(broken, commit(session, 0, Some(wire::Segment { key, length: 1, ..Default::default() }), LAYER));
}

fn promise(world: &mut World, repository: u8) {
    world.promises.insert((id(repository), stored(LAYER)), u64::MAX);
}

fn is_claimed(world: &World) -> bool {
    world.promises.contains_key(&(id(HOME), stored(LAYER)))
}

impl Scene for Purges {
    type Act = PurgesAct;
    const GOALS: &'static [&'static str] = &["push", "put back", "reclaim"];
    /// A purge waits for nothing, so time need not pass.
    const UNTIL: u64 = 0;
    const DELAYS: wire::GcDelays = wire::GcDelays {
        grace_ms: 3,
        promise_ms: 2,
        delete_ms: 1,
        sweep_ms: 1,
        hour_ms: 100,
        untagged_ms: 0,
        breaker_permille: 1_000,
        breaker_floor: 100,
    };

    fn begin(&self, world: &mut World) {
        let whole = Broken::default();
        world.apply(whole, Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: PURGE_PLANS_LEVEL }));
        world.tick(whole);
        upload(world, whole, 1);
        world.apply(whole, manifest(LEAKED, &[LAYER], &[], None, &["leaked"]));
        world.apply(whole, manifest(OTHER, &[LAYER], &[], None, &[]));
    }

    fn acts(&self, world: &World, _: Broken, acts: &mut Vec<PurgesAct>) {
        let is_in_trash = world.has(Table::Trash, &[&id(HOME), &stored(OTHER)]);
        let has_hidden_link = !world.view().hidden_links(None, 1).expect("read").is_empty();
        let choices = [
            (PurgesAct::Head, !is_claimed(world)),
            (PurgesAct::Upload, !is_claimed(world) && world.at("uploads") == 0),
            (PurgesAct::Put, is_claimed(world) && world.at("pushes") == 0),
            (PurgesAct::Mount, world.at("mounts") == 0),
            (PurgesAct::Delete, has_manifest(world, OTHER) && world.at("deletes") == 0),
            (PurgesAct::Undelete, is_in_trash),
            (PurgesAct::Purge(LEAKED), has_manifest(world, LEAKED)),
            (PurgesAct::Purge(PUSHED), has_manifest(world, PUSHED)),
            (PurgesAct::EmptyTrash, is_in_trash),
            (PurgesAct::Look, has_hidden_link && world.at("seen") == 0),
            (PurgesAct::Ask, world.at("seen") > 0 && world.at("asked") == 0),
            (PurgesAct::Free, world.at("asked") > 0),
            (PurgesAct::DeleteObjects, !world.is_empty(Table::Garbage)),
        ];
        acts.extend(choices.into_iter().filter_map(|(act, is_possible)| is_possible.then_some(act)));
    }

    fn act(&self, world: &mut World, broken: Broken, act: &PurgesAct) {
        match act {
            PurgesAct::Head => {
                let view = world.view();
                let repository = view.repository(&name(0).parse().expect("name")).expect("read").expect("it stays");
                if view.blob(repository.id, &digest(LAYER)).expect("read").is_some() {
                    promise(world, HOME);
                }
            }
            PurgesAct::Upload => {
                world.step("uploads");
                upload(world, broken, 2);
                promise(world, HOME);
            }
            PurgesAct::Put => {
                world.step("pushes");
                world.promises.remove(&(id(HOME), stored(LAYER)));
                match world.apply(broken, manifest(PUSHED, &[LAYER], &[], None, &["new"])) {
                    Outcome::ManifestPut(_) => world.reached.insert("push"),
                    _ => world.broken.insert("S2"),
                };
            }
            PurgesAct::Mount => {
                world.step("mounts");
                let mount = wire::MountBlob {
                    from: Some(name(0)),
                    to: name(1),
                    digest: stored(LAYER),
                    new_repository_id: id(51),
                };
                if let Outcome::BlobMounted(_) = world.apply(broken, Command::MountBlob(mount)) {
                    promise(world, 51);
                }
            }
            PurgesAct::Delete => {
                world.step("deletes");
                world.apply(broken, delete_manifest(OTHER));
            }
            PurgesAct::Undelete => undelete(world, broken),
            PurgesAct::Purge(d) => {
                world.step("purges");
                let images = vec![stored(*d)];
                let purge =
                    wire::PurgeManifests { repository: name(0), repository_id: id(HOME), images, ..Default::default() };
                world.apply(broken, Command::PurgeManifests(purge));
            }
            PurgesAct::EmptyTrash => {
                world.step("purges");
                let manifests = vec![stored(OTHER)];
                let links = vec![stored(LAYER)];
                let empty = wire::EmptyTrash {
                    repository_id: id(HOME),
                    until_wall: u64::MAX,
                    manifests,
                    links,
                    ..Default::default()
                };
                world.apply(broken, Command::EmptyTrash(empty));
            }
            PurgesAct::Look => {
                let hidden = world.view().hidden_links(None, 1).expect("read").remove(0);
                world.at.insert("seen", u8::try_from(hidden.lease - HIDDEN_LEASE).expect("a small index"));
            }
            PurgesAct::Ask if is_claimed(world) && broken.worker != Some(Careless::IgnoresPushes) => {
                world.at.remove("seen");
            }
            PurgesAct::Ask => world.step("asked"),
            PurgesAct::Free => {
                world.at.remove("asked");
                let lease = HIDDEN_LEASE + u64::from(world.at.remove("seen").expect("it has looked"));
                let links = vec![wire::HiddenLink { repository_id: id(HOME), digest: stored(LAYER), lease }];
                world.apply(broken, Command::FreePurged(wire::FreePurged { links, ..Default::default() }));
            }
            PurgesAct::DeleteObjects => {
                world.apply(broken, Command::StartDelete(wire::StartDelete { limit: 9 }));
                for key in world.deleting() {
                    world.store.remove(&key);
                    world.reached.insert("reclaim");
                }
            }
        }
    }
}

/// An image that is still in the trash must come back.
fn undelete(world: &mut World, broken: Broken) {
    let undelete = wire::UndeleteManifest { repository: name(0), digest: stored(OTHER), tags_max: 9, guard: None };
    match world.apply(broken, Command::UndeleteManifest(undelete)) {
        Outcome::Undeleted(_) => world.reached.insert("put back"),
        _ => world.broken.insert("undelete"),
    };
}
