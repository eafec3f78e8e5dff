//! Short forms of [`Node::ask`] for common requests. They fail as it does.

use super::{Error, Node};
use flotilla_proto::admin::{
    Collect, Collected, Collection, Deleted, Status, Undeleted, Verification, Why,
    requests::{
        DeleteRepository, Explain, GetCollection, GetStatus, GetTrash, GetVerification, SetCollection, Undelete,
    },
};

/// Status of the node; with `hash`, also a hash of its whole state.
pub async fn status(node: &Node, hash: bool) -> Result<Status, Error> {
    node.ask(GetStatus { hash }).await
}

/// Collects garbage, and waits for the end.
pub async fn collect(node: &Node, collect: Collect) -> Result<Collected, Error> {
    node.ask(collect).await
}

/// State of garbage collection.
pub async fn collection(node: &Node) -> Result<Collection, Error> {
    node.ask(GetCollection {}).await
}

/// Sets garbage collection to `on`, `paused` or `verify`.
pub async fn set_mode(node: &Node, mode: &str, reason: &str) -> Result<Collection, Error> {
    node.ask(SetCollection { mode: mode.to_owned(), reason: reason.to_owned(), expected_since_wall: None }).await
}

/// Everything that holds a digest or an object of the store.
pub async fn why(node: &Node, repository: Option<&str>, what: &str) -> Result<Why, Error> {
    node.ask(Explain { repository: repository.map(str::to_owned), what: what.to_owned() }).await
}

/// Manifests and tags of a repository that can be undeleted.
pub async fn trash(node: &Node, repository: &str) -> Result<Deleted, Error> {
    node.ask(GetTrash { repository: repository.to_owned() }).await
}

/// Restores a deleted tag.
pub async fn undelete_tag(node: &Node, repository: &str, tag: &str) -> Result<Undeleted, Error> {
    node.ask(Undelete { repository: repository.to_owned(), reference: tag.to_owned() }).await
}

/// Restores a deleted manifest with its tags.
pub async fn undelete_manifest(node: &Node, repository: &str, digest: &str) -> Result<Undeleted, Error> {
    node.ask(Undelete { repository: repository.to_owned(), reference: digest.to_owned() }).await
}

/// Deletes a repository with all its content.
pub async fn delete_repository(node: &Node, name: &str) -> Result<(), Error> {
    node.ask(DeleteRepository { name: name.to_owned(), expected: None }).await.map(drop)
}

/// Progress of the current verification, or result of the last one.
pub async fn verification(node: &Node) -> Result<Verification, Error> {
    node.ask(GetVerification {}).await
}
