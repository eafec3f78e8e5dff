//! Registries as their clients reach them: over their public port, with
//! docker's logins and certificates.

use crate::output::Usage;
use anyhow::Context as _;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_client::{
    Error, Registry,
    http::Settings,
    parallel::Limits,
    platform,
    registry::Credentials,
    text,
    transfer::{Name, Remote},
};
use flotilla_proto::oci::RepositoryName;
use std::{fs, net::IpAddr, path::Path, sync::LazyLock, time::Duration};
use tokio::time::timeout;

const HUB: &str = "docker.io";
/// Longest wait for a registry on this machine to show if it has TLS.
const PROBE_LIMIT: Duration = Duration::from_secs(10);

/// All downloads of a command share their memory.
static LIMITS: LazyLock<Limits> = LazyLock::new(Limits::default);

/// A registry, as it was written.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    /// Set if `http://` or `https://` was written.
    scheme: Option<String>,
    /// `http.prefix` of the registry, without a slash at its end.
    prefix: String,
}

/// Splits off the registry.
pub(crate) fn split(text: &str) -> anyhow::Result<(Endpoint, &str)> {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme @ ("http" | "https"), rest)) => (Some(scheme.to_owned()), rest),
        Some(("docker", rest)) => (None, rest),
        _ => (None, text),
    };
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    if host.contains('@') {
        return Err(Usage("a name has no user and no password: run docker login first".to_owned()).into());
    }
    if !is_host(host) || host.parse::<http::uri::Authority>().is_err() {
        return Err(Usage(format!("{text} names no registry: write it like registry.example.com/team/app:v1")).into());
    }
    Ok((Endpoint { host: host.to_ascii_lowercase(), scheme, prefix: String::new() }, path))
}

/// Reads the address of a registry, which can have a path.
pub(crate) fn registry(text: &str) -> anyhow::Result<Endpoint> {
    let (endpoint, path) = split(text)?;
    Ok(Endpoint { prefix: format!("/{path}").trim_end_matches('/').to_owned(), ..endpoint })
}

/// True if the first part of an image's name is a registry, by the rule of docker.
pub(crate) fn is_host(first_part: &str) -> bool {
    let is_drive = matches!(first_part.as_bytes(), [letter, b':'] if letter.is_ascii_alphabetic());
    let is_windows_path = is_drive || first_part.contains('\\');

    !is_windows_path && (first_part.contains(['.', ':']) || first_part == "localhost")
}

/// Reads the name of an image.
pub(crate) fn image(text: &str) -> anyhow::Result<(Endpoint, Name)> {
    let (endpoint, path) = split(text)?;
    let library = if endpoint.host == HUB && !path.contains('/') { "library/" } else { "" };
    let name = format!("{}/{library}{path}", endpoint.host).parse();
    Ok((endpoint, name.map_err(|problem| Usage(format!("{text} is not a valid image name: {problem}")))?))
}

impl Endpoint {
    /// Connects with the stored login for a repository.
    pub(crate) async fn open(&self, repository: &RepositoryName) -> anyhow::Result<Remote> {
        let credentials = Credentials::stored_for(&format!("{}/{repository}", self.host))
            .await
            .context("cannot read the stored logins")?;
        Ok(Remote::new(self.connect(credentials).await?.0, self.address()).with_limits(LIMITS.clone()))
    }

    /// Connects, and sends a password with each request.
    pub(crate) async fn logged_in(&self, credentials: &Credentials) -> anyhow::Result<Registry> {
        let (registry, _) = self.connect(Credentials::Anonymous).await?;
        let Credentials::Password { username, password } = credentials else { return Ok(registry) };
        Ok(registry.authorized(&format!("Basic {}", STANDARD.encode(format!("{username}:{password}"))))?)
    }

    /// The URL below which the registry has `/v2/`.
    pub(crate) fn base_url(&self, is_plain: bool) -> String {
        format!("{}://{}{}", if is_plain { "http" } else { "https" }, self.address(), self.prefix)
    }

    fn address(&self) -> &str {
        if self.host == HUB { "registry-1.docker.io" } else { &self.host }
    }

    /// Also returns true if there is no TLS. As for docker, that needs a registry on this machine, or a written `http://`.
    pub(crate) async fn connect(&self, credentials: Credentials) -> anyhow::Result<(Registry, bool)> {
        let host = self.address();
        let settings = settings(&self.host)?;
        let client = |scheme: &str| {
            Registry::with(&format!("{scheme}://{host}{}", self.prefix), credentials.clone(), settings.clone())
        };
        let registry = client(self.scheme.as_deref().unwrap_or("https"))?;
        let bare = host.rsplit_once(':').map_or(host, |(bare, _)| bare).trim_matches(['[', ']']);
        let is_local = bare == "localhost" || bare.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        let lacks_tls = |error: Error| matches!(error, Error::Connect { .. }) && !error.is_distrust();
        let is_plain = self.scheme.is_none()
            && is_local
            && timeout(PROBE_LIMIT, registry.ping()).await.is_ok_and(|it| it.is_err_and(lacks_tls));
        Ok(if is_plain { (client("http")?, true) } else { (registry, self.scheme.as_deref() == Some("http")) })
    }
}

/// Settings with the CAs (`*.crt`) and the client certificate that docker has for a registry.
pub(crate) fn settings(host: &str) -> anyhow::Result<Settings> {
    let read = |path: &Path| {
        text::read_bytes(path, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))
    };
    let mut settings = Settings::default();
    let Some(folder) = platform::docker_certificates(host) else { return Ok(settings) };

    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path()) {
        match path.extension().and_then(|ending| ending.to_str()) {
            Some("crt") => settings.authorities.get_or_insert_default().extend(text::pem(&read(&path)?)),
            Some("cert") => settings.identity = Some((read(&path)?, read(&path.with_extension("key"))?)),
            _ => {}
        }
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_windows_path_names_no_registry() {
        for path in [r"C:\images\app.tar", "C:/images/app.tar", r".\app.tar", r"\\files.example\app"] {
            assert!(split(path).is_err(), "{path}");
        }
        assert_eq!(split("c:5000/app").unwrap().0.host, "c:5000");
    }
}
