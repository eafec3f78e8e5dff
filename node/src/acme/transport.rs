//! Sends the requests of `instant-acme` with our HTTP client, so that the usual certificates and proxies apply.

use anyhow::ensure;
use bytes::Bytes;
use flotilla_client::{
    error::Refusal,
    http::{Answer, Client, Settings},
};
use futures_util::future::BoxFuture;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// Largest size of an answer of the authority.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Longest wait for its head.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The header `Retry-After` of the last response, if that was an error. `instant-acme` does not pass it on.
pub(super) type RetryAfter = Arc<Mutex<Option<Duration>>>;

struct Transport {
    client: Client,
    retry_after: RetryAfter,
}

fn client() -> anyhow::Result<Client> {
    Ok(Client::new(Settings { answer_timeout: Some(ANSWER_MAX), ..Settings::default() })?)
}

/// Builder of an account whose requests use a new client.
pub(super) fn account(retry_after: &RetryAfter) -> anyhow::Result<AccountBuilder> {
    Ok(Account::builder_with_http(Box::new(Transport { client: client()?, retry_after: retry_after.clone() })))
}

/// Reads a document that needs no account. Also returns its `Retry-After`.
pub(super) async fn get_json(url: &str) -> anyhow::Result<(serde_json::Value, Option<Duration>)> {
    let request = Request::get(url).header(http::header::USER_AGENT, "flotilla").body(Bytes::new().into())?;
    let answer = client()?.send(request).await?.read(ANSWER_BYTES_MAX).await?;
    ensure!(answer.status.is_success(), "{url} answers {}", answer.status);
    Ok((serde_json::from_slice(&answer.body)?, retry_after_of(&answer)))
}

fn retry_after_of(answer: &Answer) -> Option<Duration> {
    Refusal::of(Method::GET, String::new(), answer).retry_after
}

impl HttpClient for Transport {
    fn request(&self, request: Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.client.clone();
        let retry_after = self.retry_after.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, body.to_bytes().into());
            let answer = async { client.send(request).await?.read(ANSWER_BYTES_MAX).await };
            let answer = answer.await.map_err(|error| Error::Other(error.into()))?;
            *retry_after.lock() = if answer.status.is_success() { None } else { retry_after_of(&answer) };
            let mut response = Response::new(Full::new(answer.body));
            (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
            Ok(response.into())
        })
    }
}
