//! The registry under test: its addresses, its certificates and the login.

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use flotilla_client::{Error, Registry, http::Settings, registry::Credentials, text};
use flotilla_proto::oci::RepositoryName;
use std::{
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Largest size of a certificate, a key or a password, in bytes.
const FILE_MAX: u64 = 4 << 20;
/// Longest wait for the first answer of an address.
const PING_MAX: Duration = Duration::from_secs(30);

/// Flags that say where the load goes.
#[derive(Args)]
#[command(next_help_heading = "Registry")]
pub struct Target {
    /// Base URL, such as https://registry.example.com; repeat it to distribute requests round-robin.
    #[arg(long = "url", value_name = "URL", required = true)]
    #[expect(rustdoc::bare_urls, reason = "a text for the terminal")]
    urls: Vec<String>,
    /// Repository to push to. Its other tags are not changed.
    #[arg(long, default_value = "bench/load")]
    pub repository: RepositoryName,
    /// Username for the registry and its token server.
    #[arg(long, env = "FLOTILLA_LOAD_USER")]
    user: Option<String>,
    /// Password. Prefer the environment variable: flags are visible to other users of this machine.
    #[arg(long, env = "FLOTILLA_LOAD_PASSWORD", hide_env_values = true)]
    password: Option<String>,
    /// Read the password from standard input.
    #[arg(long, requires = "user")]
    password_stdin: bool,
    /// Bearer token to send with each request.
    #[arg(long, env = "FLOTILLA_LOAD_TOKEN", hide_env_values = true, conflicts_with_all = ["user", "authorization"])]
    token: Option<String>,
    /// `Authorization` header to send with each request, such as `Basic …`.
    #[arg(long, env = "LOADGEN_AUTHORIZATION", hide_env_values = true)]
    authorization: Option<String>,
    /// CA certificates to trust instead of the system trust store (PEM).
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Use HTTP/2, with one connection per URL.
    #[arg(long)]
    http2: bool,
    /// Seconds to wait for every URL to respond to GET /v2/.
    #[arg(long, value_name = "SECONDS", default_value = "0", value_parser = crate::cli::seconds)]
    wait: Duration,
}

impl Target {
    /// A client for all addresses, after each of them has answered within `limit`.
    pub async fn connect(&self, limit: Duration) -> Result<Registry> {
        self.connect_to(&self.urls, limit).await
    }

    /// The same for other addresses of the registry.
    pub(crate) async fn connect_to(&self, urls: &[String], limit: Duration) -> Result<Registry> {
        let client = self.client_factory()?;
        self.reach_each(urls, limit, &client).await?;
        Ok(client(urls)?)
    }

    /// One client for each address, after each of them has answered within `limit`.
    pub(crate) async fn connect_each(&self, limit: Duration) -> Result<Vec<Registry>> {
        self.reach_each(&self.urls, limit, &self.client_factory()?).await
    }

    /// Reads the certificates and the password, and returns a function that creates a client for some addresses.
    fn client_factory(&self) -> Result<impl Fn(&[String]) -> Result<Registry, Error>> {
        let identity = self.cert.as_deref().zip(self.key.as_deref());
        let settings = Settings {
            authorities: self.ca.as_deref().map(read).transpose()?,
            identity: identity.map(|(cert, key)| anyhow::Ok((read(cert)?, read(key)?))).transpose()?,
            ..Settings::default()
        };
        let credentials = self.credentials()?;
        let header = self.token.as_ref().map(|token| format!("Bearer {}", token.trim())).or(self.authorization.clone());
        Ok(move |urls: &[String]| {
            let registry = Registry::spread(urls, credentials.clone(), settings.clone())?;
            let registry = if self.http2 { registry.http2() } else { registry };
            header.as_ref().map_or(Ok(registry.clone()), |header| registry.authorized(header))
        })
    }

    async fn reach_each(
        &self,
        urls: &[String],
        limit: Duration,
        client: &impl Fn(&[String]) -> Result<Registry, Error>,
    ) -> Result<Vec<Registry>> {
        let mut registries = Vec::new();
        for url in urls {
            let registry = client(std::slice::from_ref(url))?;
            self.reach(&registry, limit.min(PING_MAX)).await.with_context(|| format!("cannot use {url}"))?;
            registries.push(registry);
        }
        Ok(registries)
    }

    /// Waits until `registry` answers a request within `limit`.
    async fn reach(&self, registry: &Registry, limit: Duration) -> Result<()> {
        let end = Instant::now() + self.wait;
        loop {
            match timeout(limit, registry.ping()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if error.refusal().is_some_and(|refusal| refusal.status == 401) => {
                    return Err(error).context(match self.user.is_some() || self.token.is_some() {
                        true => "it has refused the login",
                        false => "it wants a login (--user or --token)",
                    });
                }
                _ if Instant::now() < end => sleep(Duration::from_millis(20)).await,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => return Err(anyhow!("no answer within {limit:?}")),
            }
        }
    }

    fn credentials(&self) -> Result<Credentials> {
        let Some(username) = self.user.clone() else {
            ensure!(self.password.is_none(), "a password needs --user");
            return Ok(Credentials::Anonymous);
        };
        let password = if self.password_stdin {
            let mut input = String::new();
            io::stdin().take(FILE_MAX).read_to_string(&mut input).context("cannot read the password")?;
            input.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned()
        } else {
            self.password.clone().context("--user needs FLOTILLA_LOAD_PASSWORD or --password-stdin")?
        };
        Ok(Credentials::Password { username, password })
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    Ok(text::read(path, FILE_MAX).with_context(|| format!("cannot read {}", path.display()))?.into_bytes())
}
