//! Names the public items that each release of `flotilla_proto`, `flotilla_client` and `flotilla_node` has promised.
//!
//! Nothing here runs. If it fails to compile, a change has moved a released item or changed its signature. Keep the old path,
//! as `node/src/released.rs` does. `tests/lib/released-paths.sh COMMIT` adds a release, without the paths in `exceptions.txt`.

#![allow(unused, deprecated, irrefutable_let_patterns, clippy::all, reason = "generated code that only has to compile")]

#[macro_use]
mod macros;
mod trait_objects;

#[rustfmt::skip]
mod release_a41fc3e;
#[rustfmt::skip]
mod release_3461b62;
#[rustfmt::skip]
mod release_9f36b9c;
#[rustfmt::skip]
mod release_166f87b;
