//! Takes the sections that can change while a node runs from a new text of its configuration file.

use super::{Config, Fingerprints, Inspected, Notice, error::Typo, inspect_yaml, shared::is_in};

use std::{collections::BTreeSet, path::PathBuf};

/// The sections that need no restart.
const SECTIONS: &[&str] = &["events", "notifications", "proxy", "replication"];

/// The configuration file of a running node.
pub struct Reloadable {
    /// Its place.
    pub path: PathBuf,
    env: Vec<(String, String)>,
    started: Inspected,
}

/// Result of [`Reloadable::reload`].
pub struct Reloaded {
    /// The configuration to use from now on.
    pub config: Config,
    /// Changed keys that need a restart.
    pub waiting: Vec<String>,
    /// The warnings of [`Reloadable::misspelt`] that still apply.
    pub misspelt: Vec<String>,
    /// Warnings about the sections that were reloaded.
    pub warnings: Vec<String>,
}

impl Reloadable {
    /// `started` was loaded with the variables `env`. `None` if it has no file that can be read again.
    pub fn new(started: &Inspected, env: impl IntoIterator<Item = (String, String)>) -> Option<Self> {
        let path = started.file.clone().filter(|path| path.is_file())?;
        Some(Self { path, env: env.into_iter().collect(), started: started.clone() })
    }

    /// The warnings of the start about keys that are ignored, but resemble a section.
    pub fn misspelt(&self) -> Vec<String> {
        self.misspelt_keys().map(Notice::to_string).collect()
    }

    fn misspelt_keys(&self) -> impl Iterator<Item = &Notice> {
        self.started.loaded.notices.iter().filter(|notice| notice.typo == Some(Typo::MisspeltSection))
    }

    /// The configuration `present` with the sections of `text` that need no restart.
    pub fn reload(&self, text: &str, present: &Config) -> Result<Reloaded, String> {
        let one_line = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let new = inspect_yaml(text, self.env.clone()).map_err(|mistakes| one_line(mistakes.to_string()))?;
        // A start only mentions a misspelled key, as registry:2 does. Here it would switch off what is running.
        let is_known = |key: &str| self.started.loaded.notices.iter().any(|notice| notice.key == key);
        let slip = new.loaded.notices.iter().find(|notice| notice.typo.is_some() && !is_known(&notice.key));
        let (before, after) = (fixed_values(&self.started), fixed_values(&new));
        let waiting: BTreeSet<_> = before.symmetric_difference(&after).map(|(key, _)| (*key).to_owned()).collect();
        let Config { events, notifications, proxy, proxy_section, replication, fingerprints, .. } =
            new.loaded.config.clone();
        if (&events, &notifications, &proxy, &replication)
            != (&present.events, &present.notifications, &present.proxy, &present.replication)
        {
            if let Some(slip) = slip {
                return Err(slip.to_string());
            }
            // The private images of a new upstream must not be served by the earlier rules.
            if let Some(key) = waiting.iter().find(|key| Fingerprints::is_authentication(key)) {
                return Err(format!(
                    "{key} has changed, too, and it decides who gets in: undo that, or restart this node"
                ));
            }
        }
        let fingerprints = present.fingerprints.with(&fingerprints, SECTIONS);
        let config =
            Config { events, notifications, proxy, proxy_section, replication, fingerprints, ..present.clone() };
        // A corrected section may be among those that wait for a restart.
        let applies = |notice: &&Notice| !waiting.is_empty() || new.loaded.notices.contains(notice);
        let misspelt = self.misspelt_keys().filter(applies).map(Notice::to_string).collect();

        let warnings = new.loaded.notices.iter().filter(|notice| notice.is_warning && is_in(SECTIONS, &notice.key));
        let warnings = warnings.map(Notice::to_string).collect();
        Ok(Reloaded { config, waiting: waiting.into_iter().collect(), misspelt, warnings })
    }
}

/// The keys that need a restart, with their values.
fn fixed_values(inspected: &Inspected) -> BTreeSet<(&str, &str)> {
    let fixed = inspected.settings.iter().filter(|setting| !is_in(SECTIONS, &setting.key));
    fixed.map(|setting| (setting.key.as_str(), setting.value.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: &str = "storage: {filesystem: {rootdirectory: /r}}\n";
    const PROXY: &str = "proxy: {remoteurl: 'https://a.test'}\n";

    fn reload(before: &str, after: &str) -> Result<Reloaded, String> {
        let started = inspect_yaml(&format!("{STORE}{before}"), []).unwrap();
        let file = Reloadable { path: PathBuf::new(), env: Vec::new(), started };
        file.reload(&format!("{STORE}{after}"), &file.started.loaded.config)
    }

    #[test]
    fn a_reloaded_node_has_the_fingerprints_of_what_is_in_force() {
        let Reloaded { config, waiting, .. } = reload("", &format!("{PROXY}http: {{prefix: /a}}")).unwrap();
        assert_eq!(waiting, ["http.prefix"]);
        let started = inspect_yaml(&format!("{STORE}{PROXY}"), []).unwrap().loaded.config;
        assert_eq!((config.proxy, config.fingerprints), (started.proxy, started.fingerprints));
    }

    #[test]
    fn a_misspelt_section_is_reported_until_it_is_in_force_or_removed() {
        let proxi = PROXY.replace("proxy", "proxi");
        let bakup = "bakup: {sync: true}";
        for (before, after, count) in
            [(bakup, bakup, 1), (bakup, "backup: {sync: true}", 1), (bakup, "", 0), (proxi.as_str(), PROXY, 0)]
        {
            assert_eq!(reload(before, after).unwrap().misspelt.len(), count, "{before} to {after}");
        }
    }

    #[test]
    fn slips_and_new_logins_hold_up_the_sections() {
        let users = "auth: {htpasswd: {realm: r, path: /u}}";
        assert!(!reload(PROXY, &format!("{PROXY}{users}")).unwrap().waiting.is_empty());
        for (before, after, expected) in [
            ("", format!("{PROXY}{users}"), "decides who gets in"),
            (PROXY, PROXY.replace("proxy", "proxi"), "proxi"),
            (PROXY, PROXY.replace("remoteurl", "remoteulr"), "remoteulr"),
            (PROXY, "proxy: {".to_owned(), "YAML"),
        ] {
            let error = reload(before, &after).err().expect(&after);
            assert!(error.contains(expected) && !error.contains('\n'), "{error}");
        }
    }
}
