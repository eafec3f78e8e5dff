use super::retries;
use crate::{
    blobstore::{Error, Metrics},
    config,
};
use aws_sdk_s3::{
    Client, Config,
    config::{
        BehaviorVersion, Credentials, Region, RequestChecksumCalculation, ResponseChecksumValidation, SharedHttpClient,
        StalledStreamProtectionConfig, timeout::TimeoutConfig,
    },
};
use aws_smithy_http_client::{
    Builder,
    tls::{Provider, rustls_provider::CryptoMode},
};
use std::time::Duration;

const CONNECT: Duration = Duration::from_secs(3);
/// Timeout of one attempt. A part of 16 MiB needs about 280 KiB/s.
const ATTEMPT: Duration = Duration::from_secs(60);
const IDLE: Duration = Duration::from_secs(20);
const IDLE_MAX: usize = 64;

/// Creates a client for `config`. Fails if the settings can never work.
pub(super) async fn client(config: &config::S3, metrics: Metrics) -> Result<Client, Error> {
    let http = Builder::new()
        .tls_provider(Provider::Rustls(CryptoMode::Ring))
        .pool_idle_timeout(IDLE)
        .pool_max_idle_per_host(IDLE_MAX)
        .build_https();
    let endpoint =
        config.region_endpoint.as_deref().filter(|text| !text.is_empty()).map(|text| endpoint(text, config.secure));
    if config.skip_verify && !endpoint.as_deref().is_some_and(|url| url.starts_with("http://")) {
        let fix = "storage.s3.skipverify is not supported: add the store's CA to the system's CAs, or to SSL_CERT_FILE";
        return Err(Error::refused(fix));
    }
    let region = Region::new(if config.region.is_empty() { "us-east-1".to_owned() } else { config.region.clone() });
    let mut builder = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .http_client(http.clone())
        .region(region.clone())
        .force_path_style(config.force_path_style)
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
        // Readers have their own timeout. This protection would mistake a slow client for a stalled store.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT).operation_attempt_timeout(ATTEMPT).build());
    builder = retries::configure(builder, metrics);
    if let Some(url) = endpoint {
        builder = builder.endpoint_url(url);
    }
    match (&config.access_key, &config.secret_key) {
        (Some(id), Some(secret)) => {
            let keys = Credentials::new(id, secret, config.session_token.clone(), None, "config");
            builder = builder.credentials_provider(keys);
        }
        _ => builder = chain(builder, http, region).await?,
    }
    Ok(Client::from_conf(builder.build()))
}

/// The same client with another endpoint, for presigned URLs.
pub(super) fn leading_to(client: &Client, url: &str, secure: bool) -> Client {
    Client::from_conf(client.config().to_builder().endpoint_url(endpoint(url, secure)).build())
}

/// Adds the default credential chain: environment, profile, web identity, container and instance metadata.
async fn chain(
    builder: aws_sdk_s3::config::Builder,
    http: SharedHttpClient,
    region: Region,
) -> Result<aws_sdk_s3::config::Builder, Error> {
    let shared = aws_config::defaults(BehaviorVersion::latest()).http_client(http).region(region).load().await;
    let Some(provider) = shared.credentials_provider() else {
        return Err(Error::refused("no S3 credentials: set storage.s3.accesskey and storage.s3.secretkey"));
    };
    Ok(builder.credentials_provider(provider))
}

/// Converts `regionendpoint` to a URL. If it has no scheme, `secure` selects `https` or `http`.
fn endpoint(text: &str, secure: bool) -> String {
    let text = text.trim_end_matches('/');
    match text.contains("://") {
        true => text.to_owned(),
        false => format!("{}://{text}", if secure { "https" } else { "http" }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_without_scheme_follows_secure() {
        assert_eq!(endpoint("http://a:1/", true), "http://a:1");
        assert_eq!(endpoint("a:1", true), "https://a:1");
        assert_eq!(endpoint("a:1", false), "http://a:1");
    }
}
