//! An adoption that is not committed. Since its pass, one adopted tag was moved and another was deleted.

use super::*;
use flotilla_tests::old_tree::OldTree;

const REPOSITORY: &str = "old/app";

fn old_tree(site: &Site) -> OldTree {
    OldTree(site.cluster.dir().join("store"))
}

pub(super) fn write_old_tree(site: &Site) {
    let tree = old_tree(site);
    for tag in ["unchanged", "moved-here", "deleted-here", "moved-there"] {
        tree.image(REPOSITORY, tag, tag);
    }
    // An image without its layer is left behind, so the report has a finding.
    let (_, layer) = tree.image(REPOSITORY, "broken", "broken");
    fs::remove_file(tree.path(&OldTree::data(&layer))).unwrap();
}

pub(super) async fn fill(site: &Site) {
    site.push(REPOSITORY, "moved-here", "ours").await;
    site.run(&format!("delete {REPOSITORY}:deleted-here")).await;
}

pub(super) async fn check(site: &Site) {
    assert_eq!(site.ask("adopt status").await["committed"], false);
    assert_eq!(site.pull(REPOSITORY, "moved-there").await, "moved-there");

    // A pass needs the records of the earlier one to tell which side has changed a tag.
    let tree = old_tree(site);
    tree.image(REPOSITORY, "moved-there", "theirs");
    site.run("adopt run").await;
    assert_eq!(site.ask("adopt commit --accept-loss").await["committed"], true);
    fs::remove_dir_all(tree.path("")).unwrap();

    assert_eq!(site.tags(REPOSITORY).await, json!(["moved-here", "moved-there", "unchanged"]));
    for (tag, label) in [("moved-here", "ours"), ("moved-there", "theirs"), ("unchanged", "unchanged")] {
        assert_eq!(site.pull(REPOSITORY, tag).await, label);
    }
}
