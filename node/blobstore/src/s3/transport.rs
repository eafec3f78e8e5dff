//! Sends the requests of the SDK over the connections of `flotilla_client`, so that certificates and proxies work as for upstreams.

use crate::bucket;
use aws_sdk_s3::{config::RuntimeComponents, primitives::SdkBody};
use aws_smithy_runtime_api::client::{
    connection::{CaptureSmithyConnection, ConnectionMetadata},
    http::{HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpConnector},
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
};
use flotilla_client::http::Connector;
use http::header::PROXY_AUTHORIZATION;
use hyper_util::client::legacy::{
    self,
    connect::{Connected, capture_connection},
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// HTTP client of the SDK. Clones share their connections.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    shared: Arc<(legacy::Client<Connector, SdkBody>, Connector)>,
    /// Longest wait for the head of a response. Only some providers of credentials ask for one.
    limit: Option<Duration>,
}

impl Transport {
    pub(super) fn new(connector: Connector) -> Self {
        Self { shared: Arc::new((bucket::pool(&connector), connector)), limit: None }
    }

    async fn send(self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let (pool, connector) = &*self.shared;
        let mut request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
        if let Some(authorization) = connector.proxy_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        // After a temporary error, the SDK closes the connection: a new one may lead to a server that works.
        let captured = capture_connection(&mut request);
        if let Some(asked) = request.extensions().get::<CaptureSmithyConnection>() {
            asked.set_connection_retriever(move || {
                let captured = captured.clone();
                let close = move || captured.connection_metadata().iter().for_each(Connected::poison);
                Some(ConnectionMetadata::builder().proxied(false).poison_fn(close).build())
            });
        }
        let answer = match self.limit {
            Some(limit) => {
                timeout(limit, pool.request(request)).await.map_err(|late| ConnectorError::timeout(late.into()))?
            }
            None => pool.request(request).await,
        };
        let response = answer.map_err(|error| ConnectorError::io(error.into()))?;
        response.map(SdkBody::from_body_1_x).try_into().map_err(|error| ConnectorError::other(Box::new(error), None))
    }
}

impl HttpClient for Transport {
    fn http_connector(&self, settings: &HttpConnectorSettings, _: &RuntimeComponents) -> SharedHttpConnector {
        let limit = settings.read_timeout().map(|read| read + settings.connect_timeout().unwrap_or_default());
        SharedHttpConnector::new(Self { shared: self.shared.clone(), limit })
    }
}

impl HttpConnector for Transport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::new(self.clone().send(request))
    }
}
