//! Check of an HTTP service: a `HEAD` request must return the expected status.

use anyhow::Context;
use flotilla_base::config;
use flotilla_client::http::{Body, Client, Settings};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};

/// Maximum number of redirects that are followed, as in Go's HTTP client.
const REDIRECTS_MAX: usize = 10;

/// The service and its expected status.
pub(super) struct Target {
    uri: Uri,
    headers: HeaderMap,
    expected: u16,
    client: Client,
}

impl Target {
    pub(super) fn new(service: &config::HttpService) -> anyhow::Result<Self> {
        let uri: Uri = service.uri.parse().with_context(|| format!("health.http: {}", service.uri))?;
        let mut headers = HeaderMap::new();
        for (name, value) in &service.headers {
            let (name, value) = (HeaderName::try_from(name.as_str()), HeaderValue::try_from(value.as_str()));
            headers.append(name.context("health.http: headers")?, value.context("health.http: headers")?);
        }
        let expected = service.status;
        // If the expected status is a redirect, it is not followed.
        let redirects_max = if (300..400).contains(&expected) { 0 } else { REDIRECTS_MAX };
        let client = Client::new(Settings { redirects_max, ..Settings::default() })?;
        Ok(Self { uri, headers, expected, client })
    }

    /// Sends one request. The caller sets a timeout.
    pub(super) async fn ask(&self) -> Result<(), String> {
        let mut request = Request::new(Body::empty());
        (*request.uri_mut(), *request.method_mut(), *request.headers_mut()) =
            (self.uri.clone(), Method::HEAD, self.headers.clone());
        let reply = self.client.send(request).await.map_err(|error| format!("{:#}", anyhow::Error::new(error)))?;
        match reply.status.as_u16() {
            status if status == self.expected => Ok(()),
            status => Err(format!("answers {status} instead of {}", self.expected)),
        }
    }
}
