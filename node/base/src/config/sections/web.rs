//! Sections `ui` and `api`.

use crate::config::{key::section, load::Loader};

section! {
    /// Sections `ui` and `api`.
    #[derive(Clone, Debug)]
    pub struct Web {
        /// Serves the [web UI](web.md) at `/ui/`. A node without `auth` serves it [through a proxy](web.md#run-behind-a-reverse-proxy)
        /// only if you set this key to `true`.
        "ui.enabled";
        /// Serves the [JSON API](api.md) at `/api/v1/`, which provides the same data as the web UI. A node without `auth`
        /// serves it and `docker search` through a proxy only if you set this key to `true`.
        "api.enabled";
        /// Users who can view the cluster status in the web UI and the JSON API. If the registry has no authentication,
        /// access rules or policy, everyone can view it.
        observers: Vec<String> = "access.observers";
        fn(loader) {
            /// `ui.enabled`
            ui: Served = loader.served("ui.enabled");
            /// `api.enabled`
            api: Served = loader.served("api.enabled");
        }
    }
}

/// The setting for the web UI or the JSON API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// `false`
    Never,
    /// The key is not set. A proxy in front of registry:2 needs to protect only `/v2/`, so other paths must not bypass it.
    UnlessItBypassesProxy,
    /// `true`
    Always,
}

impl Served {
    /// False if the key turns it off.
    pub fn is_enabled(self) -> bool {
        self != Self::Never
    }
}

impl Loader {
    fn served(&self, path: &'static str) -> Served {
        match self.read::<Option<bool>>(path) {
            None => Served::UnlessItBypassesProxy,
            Some(true) => Served::Always,
            Some(false) => Served::Never,
        }
    }
}
