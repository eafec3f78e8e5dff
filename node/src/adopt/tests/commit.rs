//! The commit as a proof, and the choice of a side.

use super::*;
use crate::{
    adopt::findings::{Findings, Summary},
    registry::Upstreams,
};
use flotilla_metadata::clock::wall_ms;
use flotilla_proto::{
    admin::adoption::{Kind, List, ResolveAdoption, Side},
    oci::RepositoryName,
};

impl World {
    /// The list after a pass without changes, as an operator sees it.
    async fn list(&self) -> List {
        self.pass(false).await;
        assert_eq!(self.pass(false).await.changed, 0);
        self.operator.review_adoption().await.unwrap().list.unwrap()
    }

    async fn refusal(&self, accepted: Option<&str>) -> String {
        self.commit(accepted, false).await.unwrap_err().to_string()
    }

    async fn choose(&self, tag: Option<&str>, side: Side) -> anyhow::Result<Report> {
        self.operator.run(ResolveAdoption::new("app".into(), tag.map(str::to_owned), side)).await?;
        Ok(self.pass(false).await)
    }

    async fn move_here(&self, tag: &str, to: &str) {
        let from = self.pull("app", tag).await.unwrap();
        self.operator.run(Rollback { repository: "app".into(), tag: tag.into(), from, to: to.into() }).await.unwrap();
    }

    async fn problems(&self) -> String {
        problems(&self.operator.adoption().await.unwrap()).concat()
    }
}

#[tokio::test]
async fn changes_here_are_no_problem_but_must_be_accepted() {
    let world = World::new().await;
    let [_, first, second, third] = ["latest", "v1", "v2", "v3"].map(|tag| world.old.image("app", tag, tag).0);
    assert_eq!(world.list().await.entries, 0);
    world.move_here("latest", &first).await;
    let moved = world.list().await;
    assert!(world.refusal(None).await.contains(&moved.hash));
    world.move_here("latest", &second).await;
    assert_eq!(world.list().await.hash, moved.hash);

    world.operator.delete("app", &third).await.unwrap();
    let deleted = world.list().await;
    assert_eq!(deleted.entries, 3);
    assert_eq!(world.problems().await, "");
    assert!(world.refusal(Some(&moved.hash)).await.contains("the list differs"));
    assert!(world.commit(Some(&deleted.hash), false).await.unwrap().committed);
}

#[tokio::test]
async fn a_conflict_stops_the_commit_until_a_side_is_chosen() {
    let world = World::new().await;
    let [ours, forward, ..] = ["v1", "forward", "kept", "taken"].map(|tag| world.old.image("app", tag, tag).0);
    world.pass(false).await;
    for tag in ["forward", "kept", "taken"] {
        world.move_here(tag, &ours).await;
    }
    let [theirs, _] = ["kept", "taken"].map(|tag| world.old.image("app", tag, "theirs").0);
    let list = world.list().await;
    assert!(world.refusal(Some(&list.hash)).await.contains("2 conflicts"));
    assert!(world.problems().await.contains("2 conflicts"));

    assert_eq!(world.choose(Some("kept"), Side::Here).await.unwrap().conflicts, Some(1));
    assert_eq!(world.choose(None, Side::There).await.unwrap().conflicts, Some(0));
    for (tag, expected) in [("forward", &ours), ("kept", &ours), ("taken", &theirs)] {
        assert_eq!(world.pull("app", tag).await.as_ref(), Some(expected), "{tag}");
    }
    world.choose(Some("forward"), Side::There).await.unwrap();
    assert_eq!(world.pull("app", "forward").await, Some(forward));
    assert!(world.choose(Some("typo"), Side::There).await.unwrap_err().to_string().contains("app:typo was not found"));
    assert_eq!(world.list().await.entries, 1);
    assert!(world.commit(None, true).await.unwrap().committed);
}

#[tokio::test]
async fn a_deleted_repository_is_adopted_again() {
    let world = World::new().await;
    let [untagged, tagged] = ["first", "second"].map(|label| world.old.image("app", "v1", label).0);
    world.pass(false).await;
    world.operator.delete_repository("app").await.unwrap();
    assert_eq!(world.list().await.entries, 3);
    world.choose(None, Side::There).await.unwrap();
    assert_eq!(world.pull("app", "v1").await, Some(tagged));
    assert!(world.pull("app", &untagged).await.is_some());
    assert_eq!(world.list().await.entries, 0);
    assert!(world.commit(None, false).await.unwrap().committed);
}

#[derive(Debug)]
struct CachesAll;

impl Upstreams for CachesAll {
    fn cached_as(&self, name: &RepositoryName) -> Option<RepositoryName> {
        Some(name.clone())
    }
}

#[tokio::test]
async fn a_repository_that_the_cache_hides_is_only_given_up_as_it_was_shown() {
    let settings = Settings { upstreams: Some(Arc::new(CachesAll)), ..Settings::default() };
    let world = World::with(settings).await;
    for tag in ["v1", "v2"] {
        world.old.image("billing/api", tag, tag);
        assert_eq!(world.pass(false).await.left, 1);
        assert!(world.commit(None, true).await.is_err(), "nobody has seen the list with {tag}");
        world.operator.review_adoption().await.unwrap();
    }
    assert!(world.problems().await.contains("left 1 entry"));
    assert!(world.commit(None, true).await.unwrap().committed);
}

#[test]
fn the_hash_covers_findings_that_are_not_stored_in_any_order() {
    let hash = |names: [&str; 2]| {
        let mut findings = Findings::new(1);
        for name in names {
            findings.add(Kind::Left, name, "it is broken");
        }
        Summary::of(&findings.finish(Default::default()).unwrap()).unwrap().hash
    };
    assert_eq!(hash(["a", "b"]), hash(["b", "a"]));
    assert_ne!(hash(["a", "b"]), hash(["a", "c"]));
}

#[tokio::test]
async fn a_time_in_the_future_counts_as_now() {
    let world = World::new().await;
    world.old.image("app", "v1", "v1");
    let link = fs::File::open(world.old.path(&OldTree::current("app", "v1"))).unwrap();
    link.set_modified(UNIX_EPOCH + Duration::from_millis(wall_ms()) + Duration::from_secs(86_400)).unwrap();
    world.pass(false).await;
    let view = world.metadata.view().unwrap();
    let id = view.repository(&"app".parse().unwrap()).unwrap().unwrap().id;
    assert!(view.tag(id, &"v1".parse().unwrap()).unwrap().unwrap().at_wall <= wall_ms());
}
