//! Sends the requests of `instant-acme` with our HTTP client, so that the usual certificates and proxies apply.

use bytes::Bytes;
use flotilla_client::http::{Client, Settings};
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient};
use std::time::Duration;

/// Largest size of an answer of the authority.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Longest wait for its head.
const ANSWER_MAX: Duration = Duration::from_secs(30);

struct Transport(Client);

/// Builder of an account whose requests use a new client.
pub(super) fn account() -> anyhow::Result<AccountBuilder> {
    let client = Client::new(Settings { answer_timeout: Some(ANSWER_MAX), ..Settings::default() })?;
    Ok(Account::builder_with_http(Box::new(Transport(client))))
}

impl HttpClient for Transport {
    fn request(&self, request: Request<BodyWrapper<Bytes>>) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, body.to_bytes().into());
            let answer = async { client.send(request).await?.read(ANSWER_BYTES_MAX).await };
            let answer = answer.await.map_err(|error| Error::Other(error.into()))?;
            let mut response = Response::new(Full::new(answer.body));
            (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
            Ok(response.into())
        })
    }
}
