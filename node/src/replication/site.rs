//! A Flotilla cluster as a rule talks to it by `site.proto`: this one, or another.

use super::local::failed;
use crate::replication::sites::{MESSAGE_BYTES_MAX, PATH, Sites, Visitor};
use bytes::Bytes;
use flotilla_client::{
    self as client,
    error::Refusal,
    http::Answer,
    registry::SITE,
    transfer::{Error, PUSHED},
};
use flotilla_proto::wire::{
    metadata as wire,
    site::{self, request::Kind},
};
use http::{Method, StatusCode, header};
use prost::Message;
use std::{io, time::Duration};
use tokio::time::timeout;

/// Longest time for the first request of a check, and for any other.
const GREETING_LIMIT: Duration = Duration::from_secs(15);
const LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct Site {
    pub(super) way: Way,
    /// The id of the site at the other end of the rule.
    pub(super) other: String,
    pub(super) replicated: Option<wire::Replicated>,
}

#[derive(Clone)]
pub(super) enum Way {
    Here { sites: Sites, rule: String },
    There(client::Registry),
}

async fn send(
    client: &client::Registry,
    method: Method,
    body: Bytes,
    limit: Duration,
) -> Result<Answer, client::Error> {
    let headers = [(PUSHED, "?"), (header::CONTENT_TYPE, "application/x-protobuf")];
    let exchange = async { client.open(method, PATH, &headers, body).await?.read(MESSAGE_BYTES_MAX).await };
    let late =
        |late| client::Error::Exchange { address: "the other site".to_owned(), source: io::Error::from(late).into() };
    timeout(limit, exchange).await.map_err(late)?
}

fn refused(method: Method, answer: &Answer) -> Error {
    client::Error::Refused(Box::new(Refusal::of(method, PATH.to_owned(), answer))).into()
}

/// True if the registry is a Flotilla that knows these requests. No password is needed to find that out.
pub(super) async fn is_site(client: &client::Registry) -> Result<bool, Error> {
    let answer = send(client, Method::GET, Bytes::new(), GREETING_LIMIT).await?;
    if answer.status.is_server_error() {
        return Err(refused(Method::GET, &answer));
    }
    Ok(answer.headers.contains_key(SITE))
}

impl Site {
    pub(super) async fn ask<T: Message + Default>(&self, kind: Kind) -> Result<T, Error> {
        decode(self.exchange(kind).await?)
    }

    pub(super) async fn exchange(&self, kind: Kind) -> Result<Bytes, Error> {
        let limit = if matches!(kind, Kind::Meet(_)) { GREETING_LIMIT } else { LIMIT };
        let request = site::Request { kind: Some(kind), site: self.other.clone(), replicated: self.replicated.clone() };
        match &self.way {
            Way::Here { sites, rule } => {
                Box::pin(sites.answer(Visitor::Rule(rule.clone()), request)).await.map_err(failed)
            }
            Way::There(client) => {
                let answer =
                    send(&client.with_password().await?, Method::POST, request.encode_to_vec().into(), limit).await?;
                if answer.status == StatusCode::OK && answer.headers.contains_key(SITE) {
                    Ok(answer.body)
                } else {
                    Err(refused(Method::POST, &answer))
                }
            }
        }
    }
}

pub(super) fn decode<T: Message + Default>(answer: Bytes) -> Result<T, Error> {
    T::decode(answer).map_err(|error| Error::Invalid(format!("the answer of the other site is not valid: {error}")))
}
