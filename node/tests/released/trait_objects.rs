//! The methods of `impl dyn Trait` blocks. Rustdoc's JSON output lacks them, so add those of a new release here.

use flotilla_node::metadata::MetadataStore;
use flotilla_proto::metadata::changes::Change;

fn release_a41fc3e<C: Change>() {
    _ = <dyn MetadataStore>::change::<C>;
    _ = <dyn MetadataStore>::change_as::<C>;
    _ = <dyn MetadataStore>::change_by::<C>;
    _ = <dyn MetadataStore>::change_for::<C>;
}

fn release_3461b62<C: Change>() {
    _ = <dyn MetadataStore>::change::<C>;
    _ = <dyn MetadataStore>::change_with::<C>;
}

fn release_9f36b9c<C: Change>() {
    _ = <dyn MetadataStore>::change::<C>;
    _ = <dyn MetadataStore>::change_with::<C>;
}

fn release_166f87b<C: Change>() {
    _ = <dyn MetadataStore>::change::<C>;
    _ = <dyn MetadataStore>::change_with::<C>;
}
