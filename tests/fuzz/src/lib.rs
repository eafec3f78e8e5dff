//! Fuzz targets for everything that reads text from outside. Each is a function over bytes that panics when a property
//! does not hold; the programs in `bin` hand them to libFuzzer. See tests/fuzz/README.md.
//!
//! The parsers are compiled into this crate from their source files, so that the server need not be built with coverage.
//! This works as long as they know nothing of their surroundings, which is what a parser should be like.

// The parsers of the front name the grammar by its crate.
extern crate self as flotilla_blobstore;
extern crate self as flotilla_client;
extern crate self as flotilla_proto;

#[path = "../../../client/src/text.rs"]
pub mod text;

#[path = "../../../client/src/words.rs"]
pub mod words;

#[path = "../../../proto/src/oci/mod.rs"]
pub mod oci;

#[path = "../../../proto/src/units.rs"]
pub mod units;

#[path = "../../../proto/src/pattern.rs"]
pub mod pattern;

#[path = "../../../proto/src/tag_pattern.rs"]
pub mod tag_pattern;

mod stubs;
use stubs::{ByteStream, checksums, folder, http, time, tree};
pub use stubs::{admin, harbor, metadata, wire};

#[path = "../../../client/src/bin/flotillactl/prepare/environment.rs"]
mod client_environment;
#[path = "../../../client/src/harbor/translate/patterns.rs"]
mod client_harbor_patterns;
#[path = "../../../client/src/bin/flotillactl/migrate/secrets.rs"]
mod client_secrets;

/// Under test: `node/base/src/config`, under the name by which its own files know it.
#[path = "../../../node/base/src/config/mod.rs"]
#[expect(missing_docs, reason = "its own crate does not require them")]
pub mod config;
#[path = "../../../node/src/stateless/checksum.rs"]
mod node_checksum;
/// Under test: `node/src/http/v2/endpoint.rs`.
#[path = "../../../node/src/http/v2/endpoint.rs"]
#[expect(dead_code, reason = "the server uses the rest")]
pub mod node_endpoint;
#[path = "../../../node/src/auth/harbor_hash.rs"]
mod node_harbor_hash;
#[path = "../../../node/src/stateless/protocol.rs"]
#[expect(dead_code, reason = "it also defines the headers of the protocol")]
mod node_protocol;
/// Under test: `node/src/http/query.rs`.
#[path = "../../../node/src/http/query.rs"]
#[expect(dead_code, reason = "the server uses the rest")]
pub mod node_query;
/// Under test: `node/src/http/range.rs`.
#[path = "../../../node/src/http/range.rs"]
pub mod node_range;
#[path = "../../../node/src/replication/versions.rs"]
mod node_versions;
#[path = "../../../node/src/config_files/lines.rs"]
mod node_yaml_lines;

pub mod blocks;
#[path = "config.rs"]
pub mod config_target;
pub mod endpoint;
pub mod environment;
pub mod grammar;
pub mod harbor_users;
mod json;
pub mod manifest;
#[path = "pattern.rs"]
pub mod pattern_target;
pub mod query;
pub mod range;
#[path = "text.rs"]
pub mod text_target;
#[path = "units.rs"]
pub mod units_target;
pub mod versions;
pub mod yaml_lines;
