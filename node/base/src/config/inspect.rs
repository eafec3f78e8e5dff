//! Output of `config check`: each effective value with its source. The output is YAML that loads as the same configuration,
//! except for masked secrets.

use super::{Loaded, Upstream};
use std::{
    fmt::{self, Write},
    path::PathBuf,
};

/// Column at which the sources start.
const COLUMN: usize = 48;

/// A configuration with the source of each value.
#[derive(Clone, Debug)]
pub struct Inspected {
    /// The configuration itself.
    pub loaded: Loaded,
    /// All effective values, in the order of their keys.
    pub settings: Vec<Setting>,
    /// Configuration file; `None` if there is none.
    pub file: Option<PathBuf>,
}

/// An effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Dotted path of the key.
    pub key: String,
    /// Value as one line of YAML, with secrets masked.
    pub value: String,
    /// Source of the value.
    pub source: Source,
}

/// Source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The built-in default.
    Default,
    /// The configuration file.
    File,
    /// A variable, or several that set elements of a list.
    Variable(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::File => "file",
            Self::Variable(names) => names,
        })
    }
}

impl Inspected {
    /// Files that the node reads: the key and the path of each.
    pub fn files(&self) -> Vec<(&'static str, &PathBuf)> {
        let config = &self.loaded.config;
        let mut files = Vec::new();
        if let Some(tls) = &config.http.tls {
            if let super::ServerCertificate::Files { chain, key } = &tls.certificate {
                files.extend([("http.tls.certificate", chain), ("http.tls.key", key)]);
            }
            let authorities = tls.clients.iter().flat_map(|clients| &clients.authorities);
            files.extend(authorities.map(|path| ("http.tls.clientcas", path)));
        }
        if let Some(tls) = config.cluster.as_ref().and_then(|cluster| cluster.tls.as_ref()) {
            files.extend([("cluster.tls.certificate", &tls.certificate), ("cluster.tls.key", &tls.key)]);
            files.push(("cluster.tls.ca", &tls.ca));
        }
        if let Some(stateless) = &config.stateless {
            files.extend(stateless.ca.iter().map(|path| ("stateless.ca", path)));
        }
        if let super::Driver::Gcs(gcs) = &config.storage.driver {
            files.extend(gcs.key_file.iter().map(|path| ("storage.gcs.keyfile", path)));
        }
        if let Some(super::Driver::Gcs(gcs)) = config.second_store.as_ref().map(|second| &second.driver) {
            files.extend(gcs.key_file.iter().map(|path| ("backup.store.gcs.keyfile", path)));
        }
        files.extend(config.htpasswd.iter().map(|htpasswd| ("auth.htpasswd.path", &htpasswd.path)));
        if let Some(token) = &config.token {
            files.extend(token.root_certificates.iter().map(|path| ("auth.token.rootcertbundle", path)));
            files.extend(token.jwks.iter().map(|path| ("auth.token.jwks", path)));
        }
        for endpoint in config.proxy.iter().flat_map(|proxy| &proxy.upstreams).flat_map(Upstream::endpoints) {
            files.extend(endpoint.password_file().map(|path| ("proxy.passwordfile", path)));
            files.extend(endpoint.ca_file().map(|path| ("proxy.upstreams", path)));
        }
        for rule in &config.replication {
            let paths = rule.remote.password_file().into_iter().chain(rule.remote.ca_file());
            files.extend(paths.map(|path| ("replication.rules", path)));
        }
        files
    }
}

impl fmt::Display for Inspected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comment = |f: &mut fmt::Formatter<'_>, text: String| writeln!(f, "# {}", one_line(&text));
        match &self.file {
            Some(file) => comment(f, format!("file: {}", file.display()))?,
            None => comment(f, "no file: variables and defaults only".to_owned())?,
        }
        comment(f, format!("data directory: {}", self.loaded.config.data_dir.display()))?;
        comment(f, self.loaded.config.access_line())?;
        let mut open: Vec<&str> = Vec::new();
        for Setting { key, value, source } in &self.settings {
            let mut sections: Vec<&str> = key.split('.').collect();
            let name = sections.pop().unwrap_or_default();
            let same = open.iter().zip(&sections).take_while(|(open, section)| open == section).count();
            for (depth, section) in sections.iter().enumerate().skip(same) {
                writeln!(f, "{:1$}{section}:", "", depth * 2)?;
            }
            let mut line = String::new();
            write!(line, "{:1$}{name}: {value}", "", sections.len() * 2)?;
            writeln!(f, "{line:COLUMN$} # {}", one_line(&source.to_string()))?;
            open = sections;
        }
        for notice in &self.loaded.notices {
            comment(f, format!("{}: {notice}", if notice.is_warning { "warning" } else { "notice" }))?;
        }
        Ok(())
    }
}

/// Replaces control characters, because keys and names of variables may contain any text.
fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_graphic() || c == ' ' || c.is_alphanumeric() { c } else { '?' }).collect()
}
