//! The client for Azure Blob Storage, and the tree that registry:2 has there.

use super::{Cloud, Service, Shared, no_retries, tokens::Tokens, transport::Transport, variable};
use crate::{Error, bucket::Base};
use flotilla_base::config::{self, AzureLogin};
use flotilla_metadata::clock;
use flotilla_proto::{metadata::OLD_TREE, time};
use object_store::{
    azure::{
        AzureAccessKey, AzureAuthorizer, AzureConfigKey, AzureCredential, AzureCredentialProvider,
        MicrosoftAzureBuilder,
    },
    client::{
        CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, HttpRequest, HttpRequestBody, HttpService as _,
        Signer, SigningAlgorithm,
    },
};
use parking_lot::Mutex;
use ring::hmac;
use std::sync::{Arc, OnceLock};
use url::Url;

/// Largest difference between clocks that Azure tolerates.
const SKEW_MAX_MS: u64 = 15 * 60 * 1000;
/// The variables that select an identity. AKS sets the first four for a workload identity.
const VARIABLES: [(&str, AzureConfigKey); 6] = [
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_CLIENT_SECRET", AzureConfigKey::ClientSecret),
    ("IDENTITY_ENDPOINT", AzureConfigKey::MsiEndpoint),
];

/// The parts of Azure's client that the crate lacks: single deletes, and names with a slash in front.
pub(super) struct Container {
    url: Url,
    account: String,
    credentials: AzureCredentialProvider,
    transport: Transport,
    /// Reaches names with a slash in front, as registry:2 writes them. The crate has no such paths, so the endpoint of this client
    /// is the container, and its container is empty. `None` with a root directory, which only distribution 3 has.
    slashed: Option<Box<dyn Service>>,
    /// True if the old tree has the slash. Set once a tree was found.
    has_slash: OnceLock<bool>,
}

impl Container {
    /// The crate deletes only in batches. It takes a missing result in their response for a success, and Azurite refuses those that
    /// have a name with a slash in front.
    pub(super) async fn delete(&self, name: &str) -> object_store::Result<()> {
        let mut url = self.url.clone();
        url.path_segments_mut().expect("a URL of HTTP").extend(name.split('/'));
        let failed = |source| object_store::Error::Generic { store: "Azure", source };
        let request = http::Request::delete(url.as_str()).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| failed(error.into()))?;
        let credential = self.credentials.get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        self.transport.call(request).await.map(drop).map_err(|error| failed(error.into()))
    }
}

impl Cloud {
    /// Creates the store for a container of Azure. Sends no request yet.
    pub(crate) fn azure(config: &config::Azure, base: Base) -> Result<Self, Error> {
        let unusable = |error: object_store::Error| Error::refused(format!("storage.azure: {error}"));
        let mut builder = MicrosoftAzureBuilder::new().with_account(&config.account).with_retry(no_retries());
        for (name, key) in VARIABLES {
            if let Some(value) = variable(name) {
                let is_host = key == AzureConfigKey::AuthorityHost;
                builder = builder.with_config(key, if is_host { value.trim_end_matches('/') } else { &value });
            }
        }
        let mut account = None;
        match &config.login {
            AzureLogin::Key(key) => {
                let credential =
                    AzureCredential::AccessKey(AzureAccessKey::try_new(key).map_err(|error| unusable(error.into()))?);
                account = Some((config.account.clone(), credential));
                builder = builder.with_access_key(key).with_credential_type("access_key");
            }
            AzureLogin::Secret { tenant, client, secret } => {
                builder = builder
                    .with_client_secret_authorization(client, secret, tenant)
                    .with_credential_type("client_secret");
            }
            AzureLogin::Default => {}
        }
        let transport = Transport::new(account)?;
        builder = builder.with_http_connector(transport.clone()).with_crypto_provider(Arc::new(EarlyStart));
        let (url, name) = (&config.service_url, &config.container);
        builder = builder.with_endpoint(url.clone()).with_container_name(name);
        if !matches!(config.login, AzureLogin::Key(_)) {
            let identity = builder.clone();
            let tokens = Tokens::new(move || Ok(identity.clone().build()?.credentials().clone()));
            builder = builder.with_credentials(tokens);
        }
        let service = builder.clone().build().map_err(unusable)?;
        let (place, credentials) = (format!("{url}/{name}"), service.credentials().clone());
        let slashed =
            builder.with_credentials(credentials.clone()).with_endpoint(place.clone()).with_container_name("");
        let slashed: Box<dyn Service> = Box::new(slashed.build().map_err(unusable)?);
        let container = Container {
            url: Url::parse(&place).map_err(|error| Error::refused(format!("{place}: {error}")))?,
            account: config.account.clone(),
            credentials,
            transport,
            slashed: config.root_directory.is_none().then_some(slashed),
            has_slash: OnceLock::new(),
        };
        // The crate signs the escaped path, and takes the account's name from the URL.
        let is_plain = base.prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte));
        let can_sign = is_plain && url.contains(&config.account);
        Ok(Self(Arc::new(Shared {
            base,
            service: Box::new(service),
            container: Some(container),
            redirect: can_sign.then_some(with_early_start),
            unsigned: Mutex::default(),
            description: format!("azure container {name} at {url}"),
        })))
    }
}

impl Shared {
    /// The client for names with a slash in front, if `path` belongs to such a tree.
    pub(super) async fn slashed_for(&self, path: &str) -> Result<Option<&dyn Service>, Error> {
        let Some(Container { slashed: Some(slashed), has_slash, .. }) = &self.container else { return Ok(None) };
        if !path.starts_with(OLD_TREE) {
            return Ok(None);
        }
        if has_slash.get().is_none() {
            match (self.has_files(&format!("/{OLD_TREE}")).await?, self.has_files(OLD_TREE).await?) {
                (true, true) => {
                    return Err(Error::refused(format!(
                        "the container has both /{OLD_TREE} of registry:2 and {OLD_TREE} of distribution 3. Set \
                         storage.azure.rootdirectory to / for the second, or remove that tree for the first"
                    )));
                }
                (false, false) => {}
                (found, _) => _ = has_slash.set(found),
            }
        }
        Ok((has_slash.get() == Some(&true)).then_some(&**slashed))
    }

    /// The start of the name of `path`: a slash, or nothing.
    pub(super) async fn slash(&self, path: &str) -> Result<&'static str, Error> {
        Ok(self.slashed_for(path).await?.map_or("", |_| "/"))
    }

    async fn has_files(&self, under: &str) -> Result<bool, Error> {
        let mut token = None::<String>;
        loop {
            let page = self.names(under, None, token.as_deref()).await?;
            if !page.entries.is_empty() || !page.more {
                return Ok(!page.entries.is_empty());
            }
            if page.token == token {
                return Err(Error::unavailable(format!(
                    "LIST {under}: the store announces more objects, but lists none"
                )));
            }
            token = page.token;
        }
    }
}

/// HMAC-SHA256 that moves the start time in the text of a signed URL into the past. The crate sets it to now, so Azure would
/// refuse the redirects of a node whose clock is ahead. An account with an expiration policy refuses URLs without a start.
#[derive(Debug)]
struct EarlyStart;

/// The counterpart of [`EarlyStart`].
fn with_early_start(mut url: Url) -> Url {
    let mut pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    for (_, start) in pairs.iter_mut().filter(|(name, _)| name == "st") {
        *start = early(start);
    }
    url.query_pairs_mut().clear().extend_pairs(pairs);
    url
}

fn early(start: &str) -> String {
    time::parse(start).map_or_else(|| start.to_owned(), |ms| azure_time(ms.saturating_sub(SKEW_MAX_MS)))
}

fn azure_time(wall_ms: u64) -> String {
    format!("{:.19}Z", time::rfc3339(wall_ms))
}

/// Lets the key with which an identity signs URLs begin before these do.
pub(super) fn backdate(request: &mut HttpRequest) {
    if request.uri().query().is_some_and(|query| query.contains("comp=userdelegationkey"))
        && let Some(Ok(body)) = request.body().as_bytes().map(|body| str::from_utf8(body))
        && let (Some((before, _)), Some((_, after))) = (body.split_once("<Start>"), body.split_once("</Start>"))
    {
        let start = azure_time(clock::wall_ms().saturating_sub(2 * SKEW_MAX_MS));
        *request.body_mut() = format!("{before}<Start>{start}</Start>{after}").into();
    }
}

struct Signature {
    key: hmac::Key,
    text: Vec<u8>,
    tag: Option<hmac::Tag>,
}

impl HmacContext for Signature {
    fn update(&mut self, data: &[u8]) {
        self.text.extend_from_slice(data);
    }

    fn finish(&mut self) -> object_store::Result<&[u8]> {
        let mut lines: Vec<&[u8]> = self.text.split(|byte| *byte == b'\n').collect();
        let early_start;
        // The text of a URL begins with its permission, and that of a request with its method.
        if let [b"r", start, ..] = lines.as_mut_slice() {
            early_start = early(&String::from_utf8_lossy(start));
            *start = early_start.as_bytes();
        }
        Ok(hmac::Tag::as_ref(self.tag.insert(hmac::sign(&self.key, &lines.join(&b'\n')))))
    }
}

impl CryptoProvider for EarlyStart {
    fn hmac(&self, _: DigestAlgorithm, secret: &[u8]) -> object_store::Result<Box<dyn HmacContext>> {
        Ok(Box::new(Signature { key: hmac::Key::new(hmac::HMAC_SHA256, secret), text: Vec::new(), tag: None }))
    }

    fn digest(&self, _: DigestAlgorithm) -> object_store::Result<Box<dyn DigestContext>> {
        Err(object_store::Error::NotSupported { source: "Azure needs no digests".into() })
    }

    fn sign(&self, _: SigningAlgorithm, _: &[u8]) -> object_store::Result<Box<dyn Signer>> {
        Err(object_store::Error::NotSupported { source: "Azure needs no RSA".into() })
    }
}
