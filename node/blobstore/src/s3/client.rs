use super::{keys::Keys, retries, transport::Transport};
use crate::{
    Error, Metrics,
    bucket::{ATTEMPT, CONNECT, causes},
};
use aws_credential_types::provider::{ProvideCredentials as _, error::CredentialsError};
use aws_sdk_s3::{
    Client, Config,
    config::{
        BehaviorVersion, Credentials, IdentityCache, Region, RequestChecksumCalculation, ResponseChecksumValidation,
        StalledStreamProtectionConfig, timeout::TimeoutConfig,
    },
};
use flotilla_base::config;
use flotilla_client::{
    http::{Connector, Settings},
    text,
};
use futures_util::FutureExt as _;
use std::{env, future::ready, path::Path};

/// Creates a client for `config`, and its keys. Fails if the settings can never work.
pub(super) fn client(config: &config::S3, metrics: Metrics) -> Result<(Client, Keys), Error> {
    let endpoint =
        config.region_endpoint.as_deref().filter(|text| !text.is_empty()).map(|text| endpoint(text, config.secure));
    if config.skip_verify && !endpoint.as_deref().is_some_and(|url| url.starts_with("http://")) {
        let fix = "storage.s3.skipverify is not supported: add the store's CA to the system's CAs, or to SSL_CERT_FILE";
        return Err(Error::refused(fix));
    }
    let region = Region::new(if config.region.is_empty() { "us-east-1".to_owned() } else { config.region.clone() });
    let transport = transport()?;
    let keys = keys(config, transport.clone(), region.clone());
    let wants_fips = env::var("AWS_USE_FIPS_ENDPOINT").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    let mut builder = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .http_client(transport)
        .credentials_provider(keys.clone())
        .interceptor(keys.clone())
        .identity_cache(IdentityCache::no_cache())
        .region(region)
        .use_fips(wants_fips && endpoint.is_none() && config.redirect_endpoint.is_none())
        .force_path_style(config.force_path_style)
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
        // Readers have their own timeout. This protection would mistake a slow client for a stalled store.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .timeout_config(TimeoutConfig::builder().operation_attempt_timeout(ATTEMPT).build());
    builder.set_endpoint_url(endpoint);
    Ok((Client::from_conf(retries::configure(builder, metrics).build()), keys))
}

/// The same client with another endpoint, for presigned URLs.
pub(super) fn leading_to(client: &Client, url: &str, secure: bool) -> Client {
    Client::from_conf(client.config().to_builder().endpoint_url(endpoint(url, secure)).build())
}

/// As with the tools of AWS, the CAs in `AWS_CA_BUNDLE` replace those of the system.
fn transport() -> Result<Transport, Error> {
    let file = env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
    let name = file.clone().unwrap_or_default();
    let unusable = |error: &(dyn std::error::Error + 'static)| {
        Error::refused(format!("AWS_CA_BUNDLE {name:?}: {}", causes(error)))
    };
    let bundle = file.map(|file| text::read(Path::new(&file), text::FILE_BYTES_MAX)).transpose();
    let authorities = bundle.map_err(|error| unusable(&error))?.map(String::into_bytes);
    let connector = Connector::new(Settings { authorities, connect_timeout: CONNECT, ..Settings::default() });
    Ok(Transport::new(connector.map_err(|error| unusable(&error))?))
}

/// The configured keys, or else the default chain: environment, profile, web identity, container and instance metadata.
fn keys(config: &config::S3, transport: Transport, region: Region) -> Keys {
    if let (Some(id), Some(secret)) = (&config.access_key, &config.secret_key) {
        let keys = Credentials::new(id, secret, config.session_token.clone(), None, "config");
        return Keys::new(move || ready(Ok(keys.clone())).boxed());
    }
    // A new chain each time, because one reads its files only once.
    Keys::new(move || {
        let chain =
            aws_config::defaults(BehaviorVersion::latest()).http_client(transport.clone()).region(region.clone());
        let fetch = async move {
            let none = || CredentialsError::not_loaded("set storage.s3.accesskey and storage.s3.secretkey");
            chain.load().await.credentials_provider().ok_or_else(none)?.provide_credentials().await
        };
        fetch.boxed()
    })
}

/// Converts `regionendpoint` to a URL. If it has no scheme, `secure` selects `https` or `http`.
fn endpoint(text: &str, secure: bool) -> String {
    let text = text.trim_end_matches('/');
    let default_scheme = if secure { "https" } else { "http" };
    let (scheme, rest) = text.split_once("://").unwrap_or((default_scheme, text));

    // The SDK appends the bucket's name to a path without a separator.
    let end = if rest.contains('/') { "/" } else { "" };
    format!("{scheme}://{rest}{end}")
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

    #[tokio::test]
    async fn the_path_of_an_endpoint_stays_apart_from_bucket_and_key() {
        use aws_sdk_s3::presigning::PresigningConfig;

        for (given, is_path_style, expected) in [
            ("store.test", true, "https://store.test/images/key?"),
            ("store.test/s3", true, "https://store.test/s3/images/key?"),
            ("https://store.test/v1/s3/", true, "https://store.test/v1/s3/images/key?"),
            ("store.test/s3", false, "https://images.store.test/s3/key?"),
        ] {
            let config = Config::builder()
                .behavior_version(BehaviorVersion::latest())
                .http_client(transport().unwrap())
                .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
                .region(Region::new("us-east-1"))
                .force_path_style(is_path_style)
                .endpoint_url(endpoint(given, true));
            let request = Client::from_conf(config.build()).get_object().bucket("images").key("key");

            let life = PresigningConfig::expires_in(ATTEMPT).unwrap();
            let signed = request.presigned(life).await.unwrap();
            assert!(signed.uri().starts_with(expected), "{}", signed.uri());
        }
    }
}
