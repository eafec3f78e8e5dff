//! Names the public items that each release of `flotilla_benches` has promised. See `node/tests/released/lib.rs`.

#![allow(unused, deprecated, irrefutable_let_patterns, clippy::all, reason = "generated code that only has to compile")]

#[macro_use]
#[path = "../../../node/tests/released/macros.rs"]
mod macros;

#[rustfmt::skip]
mod release_a41fc3e;
#[rustfmt::skip]
mod release_3461b62;
#[rustfmt::skip]
mod release_9f36b9c;
#[rustfmt::skip]
mod release_166f87b;
