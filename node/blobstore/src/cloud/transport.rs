//! Sends the requests of the crate over the connections of `flotilla_client`, so that certificates and proxies work as for S3.

use super::{azure, failure::Answered, tokens};
use crate::{
    Error,
    bucket::{self, Body, CONNECT, causes},
    budget::Payload,
};
use async_trait::async_trait;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use flotilla_client::http::{Connector, Settings};
use http::{
    HeaderValue, Method, StatusCode,
    header::{AUTHORIZATION, CONTENT_LENGTH, PROXY_AUTHORIZATION, USER_AGENT},
};
use http_body_util::{BodyExt as _, Either, Limited};
use hyper_util::client::legacy::{
    self,
    connect::{Connected, capture_connection},
};
use object_store::{
    ClientOptions,
    azure::{AzureAuthorizer, AzureCredential},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use std::sync::Arc;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Longest response that is not a range of an object, in bytes.
const RESPONSE_MAX: usize = 8 << 20;

tokio::task_local! {
    /// Takes the place of the empty body of a `PUT`, with its MD5. The crate could only send bytes from memory, without a checksum.
    pub(super) static PAYLOAD: (Payload, [u8; 16]);
}

/// HTTP client of the crate. Clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    pool: legacy::Client<Connector, Either<HttpRequestBody, Body>>,
    connector: Connector,
    /// Name and key of an account of Azure. Its signature covers the length and the checksum of a body.
    account: Option<Arc<(String, AzureCredential)>>,
}

impl Transport {
    pub(super) fn new(account: Option<(String, AzureCredential)>) -> Result<Self, Error> {
        let connector = Connector::new(Settings { connect_timeout: CONNECT, ..Settings::default() });
        let connector = connector.map_err(|error| Error::refused(causes(&error)))?;
        Ok(Self { pool: bucket::pool(&connector), connector, account: account.map(Arc::new) })
    }

    /// Gives a request the headers for [`PAYLOAD`], and returns that.
    fn load(&self, request: &mut HttpRequest) -> Result<Body, BoxError> {
        let (payload, md5) = PAYLOAD.try_with(Clone::clone)?;
        request.headers_mut().insert(CONTENT_LENGTH, payload.len().into());
        request.headers_mut().insert("content-md5", BASE64_STANDARD.encode(md5).try_into()?);
        if let Some((name, key)) = self.account.as_deref() {
            request.headers_mut().remove(AUTHORIZATION);
            AzureAuthorizer::new(key, name).try_authorize(request)?;
        }
        Ok(Body::new(&payload))
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, BoxError> {
        azure::backdate(&mut request);
        let is_write = request.method() == Method::PUT && request.body().content_length() == 0;
        let payload = is_write.then(|| self.load(&mut request)).transpose()?;
        let mut request = request.map(|own| payload.map_or(Either::Left(own), Either::Right));
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("flotilla"));
        if let Some(authorization) = self.connector.proxy_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        let (uri, connection) = (request.uri().clone(), capture_connection(&mut request));
        let unreached = |error| format!("cannot reach {}: {}", uri.host().unwrap_or_default(), causes(&error));
        let (mut head, body) = self.pool.request(request).await.map_err(unreached)?.into_parts();
        if head.status.is_server_error() {
            // A new connection may lead to a server that works.
            connection.connection_metadata().iter().for_each(Connected::poison);
        }
        let length = http_body::Body::size_hint(&body).exact();
        // Azurite sends an empty range for one that begins at the end.
        if head.status == StatusCode::PARTIAL_CONTENT && length == Some(0) {
            head.status = StatusCode::RANGE_NOT_SATISFIABLE;
        }
        if head.status == StatusCode::PARTIAL_CONTENT {
            let body = body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error));
            return Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)));
        }
        let body = Limited::new(body, RESPONSE_MAX).collect().await?.to_bytes();
        // The crate would take any document for an empty listing of Google.
        let is_listing = uri.query().is_some_and(|query| query.contains("list-type=2"));
        if !head.status.is_success() || is_listing && !String::from_utf8_lossy(&body).contains("<ListBucketResult") {
            return Err(Answered::new(&uri, &head, &body).into());
        }
        tokens::record_response(&body);
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
