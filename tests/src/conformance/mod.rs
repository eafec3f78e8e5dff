//! A conformance suite for the OCI distribution specification: HTTP checks that work with any registry.
//!
//! Written from the specification, for release 1.1 and for the development version, with all optional parts except sparse
//! indexes. A check is a named statement that passes, or fails with a reason; none is skipped. Requests go to all base addresses
//! in round-robin order, so that a cluster must behave like a single registry.
//!
//! The suite does not depend on this registry: no configuration, no extension. See `uploads` for the upload methods, `data` for
//! the content, and `sets` for the checks of each data set.

mod base;
mod blobs;
mod data;
mod manifests;
mod ranges;
mod referrers;
mod rules;
mod sessions;
mod sets;
mod tag_parameters;
mod tags;
mod uploads;
mod wire;

use crate::{http::Client, login::Login};
use anyhow::Result;
use parking_lot::Mutex;
use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use uploads::Way;

/// Version of the specification to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// Release 1.1.
    V1_1,
    /// The development version: also requires digest headers, tag parameters and the cancellation of uploads.
    Dev,
}

/// Results of one run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Names of the checks that passed.
    pub passed: Vec<String>,
    /// Names of the checks that failed, each with the reason.
    pub failed: Vec<(String, String)>,
}

impl Report {
    /// Number of checks.
    pub fn count(&self) -> usize {
        self.passed.len() + self.failed.len()
    }

    /// The areas (first part of the names) in order of execution, each with the numbers of passed and failed checks.
    pub fn areas(&self) -> Vec<(String, usize, usize)> {
        let mut areas: Vec<(String, usize, usize)> = Vec::new();
        let passed = self.passed.iter().map(|name| (name, true));
        for (name, ok) in passed.chain(self.failed.iter().map(|(name, _)| (name, false))) {
            let area = name.split('/').next().unwrap_or_default();
            let place = areas.iter().position(|(known, ..)| known == area).unwrap_or_else(|| {
                areas.push((area.to_owned(), 0, 0));
                areas.len() - 1
            });
            if ok { areas[place].1 += 1 } else { areas[place].2 += 1 }
        }
        areas
    }
}

/// One run against one registry.
pub struct Suite {
    client: Client,
    bases: Vec<String>,
    repository: String,
    other: String,
    version: Version,
    /// Chunk size in bytes: the minimum required by the registry, at least 1024.
    chunk: usize,
    /// True if chunks have 1024 bytes, whatever the registry asks for.
    has_small_chunks: bool,
    /// Upload methods that passed their own check.
    ways: Mutex<Vec<Way>>,
    turn: AtomicUsize,
    report: Mutex<Report>,
    broken: Mutex<rules::Broken>,
}

impl Suite {
    /// A suite for `bases` (`host:port` each) that pushes to the repositories `repository` and `other`. Neither may exist yet.
    /// The content is random, so that runs do not share any.
    pub fn new<S: Into<String>>(
        bases: impl IntoIterator<Item = S>,
        repository: &str,
        other: &str,
        version: Version,
    ) -> Self {
        let bases: Vec<String> = bases.into_iter().map(Into::into).collect();
        Self {
            client: Client::new(bases.clone()),
            bases,
            repository: repository.to_owned(),
            other: other.to_owned(),
            version,
            chunk: 1024,
            has_small_chunks: false,
            ways: Mutex::default(),
            turn: AtomicUsize::new(0),
            report: Mutex::default(),
            broken: Mutex::default(),
        }
    }

    /// The same suite with TLS and tokens.
    pub fn with_login(self, login: &Arc<Login>) -> Self {
        Self { client: self.client.with_login(login), ..self }
    }

    /// The same checks for a registry that accepts smaller chunks than it asks for. With chunks of 16 MiB, a run hashes gigabytes.
    pub fn with_small_chunks(self) -> Self {
        Self { has_small_chunks: true, ..self }
    }

    /// Runs every check, one after the other.
    pub async fn run(mut self) -> Report {
        self.base().await;
        self.chunk = self.chunk_bytes().await;
        for algorithm in data::ALGORITHMS {
            self.blobs(algorithm).await;
            self.ranges(algorithm).await;
            self.sessions(algorithm).await;
        }
        for set in data::sets(self.version) {
            self.undergo(&set).await;
        }
        self.manifests().await;
        self.tags().await;
        if self.version >= Version::Dev {
            self.tag_parameters().await;
        }
        self.referrers().await;
        self.rules().await;
        self.report.into_inner()
    }

    /// Records the result of one check; returns true if it passed.
    async fn check(&self, name: impl Into<String>, body: impl Future<Output = Result<()>>) -> bool {
        let result = body.await;
        let held = result.is_ok();
        let mut report = self.report.lock();
        match result {
            Ok(()) => report.passed.push(name.into()),
            Err(error) => report.failed.push((name.into(), format!("{error:#}"))),
        }
        held
    }

    /// The upload method for the next blob; the working methods take turns.
    fn next_way(&self) -> Way {
        let ways = self.ways.lock();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        ways.get(turn % ways.len().max(1)).copied().unwrap_or(Way::PostPut)
    }
}
