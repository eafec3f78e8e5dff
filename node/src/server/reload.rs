//! Watches the configuration file, the password files, and the upstreams and replication rules in the state. Replaces the parts
//! (`remotes`) whose settings have changed.

use super::{
    Node,
    remotes::{Passwords, Remotes, password_files},
};
use crate::{admin::Admin, proxy};
use flotilla_base::{
    config::{Config, Reloadable, Reloaded},
    files::{self, Contents, Refusal},
    problems::kinds,
};
use flotilla_client::text::FILE_BYTES_MAX;
use flotilla_metadata::MetadataStore as _;
use parking_lot::Mutex;
use std::{convert::Infallible, sync::Arc};
use tokio::{task::spawn_blocking, time::sleep};
use tracing::warn;

impl Node {
    /// Adds the upstreams and replication rules of the state before the first client and the first worker. After a failure, the node
    /// starts without them, and `keep_reloading` reports it.
    pub(super) async fn add_stored_remotes(&self, admin: &Admin) {
        match self.open_remotes(self.config.clone(), Passwords::Newest).await {
            Ok(remotes) => self.publish(Arc::new(remotes), admin),
            Err(error) => warn!("failed to open the upstreams and replication rules of the API: {error:#}"),
        }
    }

    /// Returns only if the state cannot be read.
    pub(super) async fn keep_reloading(&self, admin: &Admin) -> anyhow::Result<Infallible> {
        let refusal = Refusal::default();
        let reported = refusal.clone();
        self.raft.problems().register(kinds::FILES, move || reported.problem());
        let misspelt = Arc::new(Mutex::new(self.file.as_ref().map(Reloadable::misspelt).unwrap_or_default()));
        let reported = misspelt.clone();
        self.raft.problems().register(kinds::MISSPELT, move || reported.lock().clone());
        let remotes = Arc::downgrade(&self.remotes);
        self.raft
            .problems()
            .register(kinds::REMOTES, move || Some(remotes.upgrade()?.read().problems.first()?.to_string()));
        let mut passwords = password_files(&self.config);
        let (mut last_seen, mut handled) = (None, None);
        loop {
            sleep(files::INTERVAL).await;
            let paths: Vec<_> = self.file.iter().map(|file| &file.path).chain(&passwords).cloned().collect();
            let contents = spawn_blocking(move || Contents::read(&paths, FILE_BYTES_MAX)).await?;
            let revision =
                self.raft.view().and_then(|view| view.cluster()).ok().map(|cluster| cluster.remotes_revision);
            let seen = Some((contents.fingerprint(), revision));
            // Half of a file can be a valid configuration, so the content must be the same at two checks.
            if std::mem::replace(&mut last_seen, seen) != seen || std::mem::replace(&mut handled, seen) == seen {
                continue;
            }
            let present = self.remotes().file.clone();
            let (wanted, mistake) = match self.file.as_ref().map(|file| read(file, &contents, &present)) {
                Some(Ok(reloaded)) => {
                    *misspelt.lock() = reloaded.misspelt;
                    (reloaded.config, None)
                }
                Some(Err(mistake)) => (present.clone(), Some(mistake)),
                None => (present.clone(), None),
            };
            passwords = [password_files(&present), password_files(&wanted)].concat();
            // A mistake in the configuration does not hold up a new password, and neither holds up a change through the API.
            let (next, mistake) = match self.open_remotes(wanted, Passwords::Newest).await {
                Ok(next) => (Some(next), mistake),
                Err(error) => {
                    let next = match self.open_remotes(present.clone(), Passwords::Newest).await {
                        Err(_) => self.open_remotes(present, Passwords::Present).await,
                        next => next,
                    };
                    (next.ok(), mistake.or(Some(error)))
                }
            };
            if let Some(next) = next {
                self.replace_remotes(Arc::new(next), admin).await?;
            }
            if let Some(mistake) = &mistake {
                warn!("failed to reload a changed file; keeping its previous content: {mistake:#}");
            }
            refusal.set(mistake.map(|mistake| format!("{mistake:#}")));
        }
    }

    async fn open_remotes(&self, config: Config, passwords: Passwords) -> anyhow::Result<Remotes> {
        let (opener, earlier) = (self.opener.clone(), self.remotes());
        let open = move || {
            proxy::check_reload(earlier.file.proxy.as_ref(), config.proxy.as_ref(), &opener.raft.view()?)?;
            opener.open(config, Some(&earlier), passwords)
        };
        spawn_blocking(open).await?
    }
}

fn read(file: &Reloadable, contents: &Contents, present: &Config) -> anyhow::Result<Reloaded> {
    let reloaded = contents.parse_text(&file.path, |text| file.reload(text, present).map_err(anyhow::Error::msg))?;
    if !reloaded.waiting.is_empty() {
        warn!("these changed keys take effect at the next start: {}", reloaded.waiting.join(", "));
    }
    for warning in &reloaded.warnings {
        warn!("{warning}");
    }
    Ok(reloaded)
}
