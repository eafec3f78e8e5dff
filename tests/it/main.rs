//! Real clusters with real clients: one module per guarantee. Run by `tests/run.sh` and `tests/run.sh real`, several tests at a time.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics, and so do its helpers")]

mod access;
mod accidents;
mod admin_audit;
mod adoption;
mod alerts;
mod audit;
mod auth_docs;
mod backup;
mod checkpoints;
mod churn;
mod ci;
mod client_matrix;
mod clients;
mod clocks;
mod clouds;
mod collection;
mod command_line;
mod conformance;
mod connections;
mod costs;
mod crash;
mod cross_client;
mod crowds;
mod deploy;
mod dev;
mod differential;
mod disaster;
mod doctor;
mod elastic;
mod events;
mod everyday;
mod everything;
mod external_tokens;
mod failover;
mod fairness;
mod faults;
mod feed;
mod files;
mod gitops;
mod growth;
mod guides;
mod header_case;
mod hostile;
mod hot;
mod image;
mod lets_encrypt;
mod lifecycle;
mod linearizable;
mod load;
mod load_mix;
mod logins;
mod manual;
mod membership;
mod memory;
mod mirrors;
mod more_clients;
mod mtls;
mod named_hosts;
mod nodes;
mod old_disks;
mod operator;
mod operators;
mod outage_table;
mod plain_http;
mod pull_through;
mod purge;
mod reach;
mod receivers;
mod recovery;
mod refusals;
mod releases;
mod reload;
mod replay;
mod retention;
mod rot;
mod runbooks;
mod running;
mod scrub;
mod stateless;
mod storage;
mod stores;
mod tls;
mod tokens;
mod traces;
mod travel;
mod trust;
mod web;
mod writes_once;

use flotilla_tests::{
    cluster::{Builder, Cluster, Storage},
    garage::Garage,
};

/// Starts a Garage.
async fn garage() -> Garage {
    Garage::start().await.unwrap()
}

/// Builder of a cluster with three nodes and a new bucket.
async fn on_garage(garage: &Garage) -> Builder {
    Cluster::builder().storage(Storage::garage(garage).await.unwrap())
}
