//! Warns about lifetimes that are too short for the cluster's clock.
//!
//! The replicated clock advances in ticks, so anything that it measures can expire up to one tick early or late.

use super::{Gc, load::Loader, value};
use std::time::Duration;

/// Settings that the replicated clock measures. `gc.grace` needs no check: it is at least four ticks long.
const LIFETIMES: [&str; 12] = [
    "access.tokens.expiration",
    "auth.ldap.life",
    "auth.ldap.outage",
    "auth.oidc.life",
    "auth.oidc.outage",
    "backup.deletedelay",
    "gc.deletedelay",
    "gc.promise",
    "gc.sweepdelay",
    "proxy.minage",
    "proxy.ttl",
    "storage.maintenance.uploadpurging.age",
];

/// The shortest lifetime that is certain to last one whole tick.
pub(super) fn shortest_lifetime(gc: &Gc) -> Duration {
    gc.tick() * 2
}

impl Loader {
    /// Call this after all sections were read.
    pub(super) fn check_resolution(&self, gc: &Gc) {
        let shortest = shortest_lifetime(gc);
        let is_too_short = |key: &str| {
            let lifetime = self.effective(key).as_str().and_then(value::duration);
            // Where zero is valid, it disables the expiry.
            lifetime.is_some_and(|lifetime| !lifetime.is_zero() && lifetime < shortest)
        };
        let problem = format!("is too short for the cluster's clock, which advances every {:?}", gc.tick());

        for key in LIFETIMES.into_iter().filter(|key| is_too_short(key)) {
            self.add_warning(key, format!("{problem}: it can expire at once; set at least {shortest:?}"));
        }

        // This key has a floor, which `Loader::events` applies.
        if is_too_short("events.keep") {
            self.add_warning("events.keep", format!("{problem}: events are kept for {shortest:?} instead"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Loaded, Reloadable, from_yaml, inspect, key};

    fn load(sections: &str) -> Loaded {
        from_yaml(&format!("storage: {{filesystem: }}\n{sections}"), []).unwrap()
    }

    fn warned_keys(sections: &str) -> Vec<String> {
        load(sections).notices.into_iter().filter(|notice| notice.is_warning).map(|notice| notice.key).collect()
    }

    #[test]
    fn a_lifetime_below_two_ticks_gets_a_warning() {
        assert_eq!(warned_keys("events: {keep: 1s}"), ["events.keep"]);
        assert_eq!(warned_keys("gc: {unsafedelays: true, deletedelay: 9s}"), ["gc.deletedelay"]);

        assert!(warned_keys("events: {keep: 10s}").is_empty());
        assert!(warned_keys("proxy: {remoteurl: 'https://a.test', ttl: 0s}").is_empty());
        let faster_clock = "gc: {unsafedelays: true, grace: 3s, promise: 2s, deletedelay: 1s}";
        assert!(warned_keys(faster_clock).is_empty());
    }

    #[test]
    fn a_reload_warns_too() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "storage: {filesystem: }").unwrap();
        let started = inspect(Some(file.path()), []).unwrap();

        let edited = "storage: {filesystem: }\nevents: {keep: 1s}";
        let reloaded = Reloadable::new(&started, []).unwrap().reload(edited, &started.loaded.config).unwrap();
        assert!(reloaded.warnings.concat().contains("events are kept for 10s instead"), "{:?}", reloaded.warnings);
    }

    #[test]
    fn events_outlast_a_tick() {
        assert_eq!(load("events: {keep: 1s}").config.events.keep, Duration::from_secs(10));
    }

    #[test]
    fn all_listed_keys_exist() {
        for path in LIFETIMES {
            assert!(key::exact(path).is_some(), "{path}");
        }
    }
}
