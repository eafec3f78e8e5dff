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
pub(crate) mod assets;
mod charts;
pub(crate) mod cluster;
pub(crate) mod confirmation;
pub(crate) mod findings;
pub(crate) mod form_id;
pub(crate) mod forms;
mod frame;
pub(crate) mod image;
pub(crate) mod lists;
pub(crate) mod logins;
pub(crate) mod manual;
mod markdown;
pub(crate) mod namespace;
pub(crate) mod overview;
pub(crate) mod own_access;
pub(crate) mod password;
mod plan;
pub(crate) mod ranking;
pub(crate) mod repository;
pub(crate) mod robots;
pub(crate) mod sample_history;
pub(crate) mod sentences;
pub(crate) mod trust;
mod words;

pub(crate) use answer::Answer;
pub(crate) use frame::Frame;
pub(crate) use maud::Markup;
