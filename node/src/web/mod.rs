//! The web page: HTML for the answers of `browse` and for the state of the cluster, and its files.
//!
//! Templates escape every text. Each link and form works without the script. This module knows neither HTTP nor the metadata:
//! `http::web` handles the requests. Read `frame` next.
//!
//! The size of a repository includes its manifests, deleted images and shared layers; the total counts each blob once.
//! Charts have one value per UTC day, in which a push is a tag that was set. Over HTTPS, `Sec-Fetch-Site` proves that a
//! change comes from our own page; over HTTP, `Origin` does. A session survives the replacement of the cluster's key.
//! In CSV exports, a text that begins with `=`, `+`, `-` or `@` gets a leading apostrophe, so that no spreadsheet runs
//! it.

pub(crate) mod admin;
mod answer;
pub mod assets;
mod charts;
pub mod cluster;
pub(crate) mod confirmation;
pub(crate) mod findings;
pub mod forms;
mod frame;
pub mod image;
pub mod lists;
pub mod logins;
pub mod manual;
mod markdown;
pub(crate) mod namespace;
pub(crate) mod overview;
pub(crate) mod own_access;
pub(crate) mod password;
mod plan;
pub(crate) mod ranking;
pub(crate) mod repository;
pub mod robots;
pub(crate) mod sample_history;
pub(crate) mod sentences;
pub mod trust;
mod words;

pub use answer::Answer;
pub use frame::Frame;
pub use maud::Markup;
