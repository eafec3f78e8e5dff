//! A connection to one server of the directory.

use super::{entry::User, reveal};
use anyhow::{Context as _, anyhow, ensure};
use flotilla_base::{config, files::PEM_BYTES_MAX};
use flotilla_client::{http::tls_config, text};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapResult, Scope, SearchEntry, SearchOptions, SearchResult, ldap_escape,
};
use rustls::ClientConfig;

use std::sync::Arc;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

/// Result codes of RFC 4511.
const SIZE_LIMIT: u32 = 4;
const REFERRAL: u32 = 10;
const NO_SUCH_OBJECT: u32 = 32;
const NO_ACCESS: u32 = 50;
const NEEDS_TLS: [u32; 2] = [8, 13];
/// Codes with which servers refuse a password or a locked account.
const REFUSALS: [u32; 5] = [19, 48, 49, NO_ACCESS, 53];

/// Reasons why a user is not accepted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The directory has no such user who may log in.
    #[error("{0}")]
    Absent(String),
    #[error("the server refuses the password: {0}")]
    Password(String),
    #[error("the user has more groups than the server lists, or than {} with {} KiB", super::GROUPS_MAX, super::GROUPS_BYTES_MAX >> 10)]
    TooManyGroups,
    /// The server has given no answer about the user. Another one may.
    #[error("{0:#}")]
    Server(#[from] anyhow::Error),
    /// Like [`Error::Server`], but the server may well answer about other users.
    #[error("{0:#}")]
    Entry(anyhow::Error),
}

impl Error {
    /// Blames a missing answer on the entry, not on the server.
    pub(super) fn of_entry(self) -> Self {
        match self {
            Self::Server(error) => Self::Entry(error),
            other => other,
        }
    }
}

/// The files of the section, read.
pub(super) struct Files {
    tls: Option<Arc<ClientConfig>>,
    password: String,
}

/// An open connection.
pub(super) struct Connection {
    pub(super) settings: Arc<config::Ldap>,
    ldap: Ldap,
    password: String,
    /// Reads and writes the socket until it is dropped.
    _driver: JoinSet<ldap3::result::Result<()>>,
}

impl Files {
    /// Blocks.
    pub(super) fn read(settings: &config::Ldap) -> anyhow::Result<Self> {
        let read = |path: &std::path::Path| text::read(path, PEM_BYTES_MAX).with_context(|| path.display().to_string());
        let authorities = settings.ca.as_deref().map(read).transpose()?;
        let has_tls = settings.starts_tls || settings.urls.iter().any(|url| url.starts_with("ldaps:"));
        let tls = has_tls.then(|| tls_config(authorities.as_deref().map(str::as_bytes))).transpose().context("ca")?;
        let password = settings.account.as_ref().map(|(_, password)| reveal(password)).transpose()?;
        Ok(Self { tls: tls.map(Arc::new), password: password.unwrap_or_default() })
    }
}

/// A filter with its values filled in. Neither of them is searched for the place of the other.
pub(super) fn fill(filter: &str, user: &str, dn: &str) -> String {
    let pieces: Vec<String> = filter.split("{dn}").map(|piece| piece.replace("{user}", &ldap_escape(user))).collect();
    pieces.join(&ldap_escape(dn))
}

/// The values of an attribute. Servers choose the letter case of its name.
pub(super) fn values<'a>(entry: &'a SearchEntry, attribute: &'a str) -> impl Iterator<Item = &'a String> {
    entry.attrs.iter().filter(move |(name, _)| name.eq_ignore_ascii_case(attribute)).flat_map(|(_, values)| values)
}

/// A result in one line. Active Directory ends its texts with a NUL.
fn said(result: &LdapResult) -> String {
    result.to_string().replace(", dn: \"\"", "").replace(", text: \"\"", "").replace(char::is_control, "")
}

impl Connection {
    /// Connects, with TLS if the settings say so.
    pub(super) async fn open(settings: Arc<config::Ldap>, url: &str) -> anyhow::Result<Self> {
        let own = settings.clone();
        let Files { tls, password } = spawn_blocking(move || Files::read(&own)).await??;
        let options = LdapConnSettings::new().set_starttls(settings.starts_tls);
        let options = tls.into_iter().fold(options, LdapConnSettings::set_config);
        let (socket, ldap) = within(&settings, LdapConnAsync::with_settings(options, url)).await?;
        let mut driver = JoinSet::new();
        driver.spawn(socket.drive());
        Ok(Self { settings, ldap, password, _driver: driver })
    }

    /// Becomes the account that searches.
    pub(super) async fn bind_for_searches(&self) -> anyhow::Result<()> {
        let dn = self.settings.account.as_ref().map_or("", |(dn, _)| dn);
        let result = within(&self.settings, self.ldap.clone().simple_bind(dn, &self.password)).await?;
        match result.rc {
            0 => Ok(()),
            code if NEEDS_TLS.contains(&code) => {
                Err(anyhow!("the server wants ldaps:// or `starttls: true`: {}", said(&result)))
            }
            _ if dn.is_empty() => Err(anyhow!("anonymous clients are refused, so set `binddn`: {}", said(&result))),
            _ => Err(anyhow!("`binddn` or its password is refused: {}", said(&result))),
        }
    }

    /// Verifies the password of a user. Servers take an empty one for an anonymous bind, and accept it.
    pub(super) async fn bind(&self, user: &User, password: &str) -> Result<(), Error> {
        if password.is_empty() || user.entry.dn.is_empty() {
            return Err(Error::Password("it is empty".to_owned()));
        }
        let result = within(&self.settings, self.ldap.clone().simple_bind(&user.entry.dn, password)).await?;
        match result.rc {
            0 => Ok(self.bind_for_searches().await?),
            code if REFUSALS.contains(&code) => Err(Error::Password(said(&result))),
            _ => Err(anyhow!("the server cannot verify passwords: {}", said(&result)).into()),
        }
    }

    /// Fails unless users and groups can be found.
    pub(super) async fn check(&self) -> anyhow::Result<()> {
        if matches!(self.settings.groups, config::GroupSearch::Member | config::GroupSearch::Chain) {
            self.below(&self.settings.group_base, Scope::Base, "(objectClass=*)", &["1.1"], 1).await?;
        }
        self.check_users().await
    }

    /// Fails if the server shows no user at all, like a new replica. Then its answer about one user means nothing.
    pub(super) async fn check_users(&self) -> anyhow::Result<()> {
        let (base, filter) = (&self.settings.user_base, self.settings.user_filter.replace("{user}", "*"));
        // Matching rules take no star.
        let filter = if ldap3::parse_filter(&filter).is_ok() { filter.as_str() } else { "(objectClass=*)" };
        let found = self.below(base, Scope::Subtree, filter, &["1.1"], 1).await?;
        ensure!(
            found.is_none_or(|one| !one.is_empty()),
            "no user at all: nothing that `binddn` can read below {base} matches {filter}"
        );
        Ok(())
    }

    /// The entries that match, or `None` if there are more than `most`, or than the server lists. `base` must exist.
    pub(super) async fn below(
        &self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
        most: usize,
    ) -> anyhow::Result<Option<Vec<SearchEntry>>> {
        match self.search(base, scope, filter, attributes, most).await? {
            (entries, LdapResult { rc: 0, .. }) => Ok(Some(entries).filter(|entries| entries.len() <= most)),
            (_, LdapResult { rc: SIZE_LIMIT, .. }) => Ok(None),
            (_, result) => Err(anyhow!("cannot search below {base}: {}", said(&result))),
        }
    }

    /// The entry with this name, unless it is hidden or on another server.
    pub(super) async fn read(&self, dn: &str, attributes: &[&str]) -> anyhow::Result<Option<SearchEntry>> {
        match self.search(dn, Scope::Base, "(objectClass=*)", attributes, 1).await? {
            (mut entries, LdapResult { rc: 0 | REFERRAL | NO_SUCH_OBJECT | NO_ACCESS, .. }) => Ok(entries.pop()),
            (_, result) => Err(anyhow!("cannot read {dn}: {}", said(&result))),
        }
    }

    /// References to other servers are not followed: those would get the password of `binddn`.
    async fn search(
        &self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
        most: usize,
    ) -> anyhow::Result<(Vec<SearchEntry>, LdapResult)> {
        let (mut ldap, options) = (self.ldap.clone(), SearchOptions::new().sizelimit(i32::try_from(most + 1)?));
        let search = ldap.with_search_options(options).search(base, scope, filter, attributes.to_vec());
        let SearchResult(entries, result) = within(&self.settings, search).await?;
        Ok((entries.into_iter().map(SearchEntry::construct).collect(), result))
    }
}

async fn within<T>(
    settings: &config::Ldap,
    answer: impl Future<Output = ldap3::result::Result<T>>,
) -> anyhow::Result<T> {
    use ldap3::LdapError::{EndOfStream, OpSend, ResultRecv};
    match timeout(settings.timeout, answer).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(EndOfStream | OpSend { .. } | ResultRecv { .. })) => {
            Err(anyhow!("the server has closed the connection; if it expects TLS, write ldaps://"))
        }
        // Its text includes that of its source.
        Ok(Err(error)) => Err(anyhow!("{error}")),
        Err(_) => Err(anyhow!("no answer within {:?}", settings.timeout)),
    }
}
