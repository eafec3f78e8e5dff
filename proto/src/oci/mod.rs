//! Types of the OCI distribution and image specifications. Input is parsed once, so a value of these types is always valid.
//! Independent of HTTP and storage. Read `digest` and `manifest` first.

pub mod attachment;
pub mod content;
pub mod cosign;
mod descriptor;
mod digest;
mod error_code;
mod hasher;
mod image;
mod json;
mod manifest;
mod media_type;
mod name;
pub mod platform;
mod reference;
mod tag;

pub use descriptor::Descriptor;
pub use digest::{Algorithm, Digest, DigestError};
pub use error_code::ErrorCode;
pub use hasher::Hasher;
pub use image::{DigestPrefix, ImageError, ImageName, Selector};
pub use manifest::{DESCRIPTORS_MAX, ForeignLayer, MANIFEST_BYTES_MAX, Manifest, ManifestError, NESTING_MAX};
pub use media_type::ManifestKind;
pub use name::{NameError, RepositoryName};
pub use reference::{Reference, ReferenceError};
pub use tag::{Tag, TagError};
