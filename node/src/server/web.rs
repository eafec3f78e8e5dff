//! Creates the web page and its API from the configuration.

use super::Node;
use crate::{admin::Admin, auth::Logins, browse::Browser, http};
use flotilla_base::config::{Config, Served};
use std::sync::Arc;

impl Node {
    pub(super) fn web(&self, cluster_id: &str, admin: Arc<Admin>) -> http::Web {
        let Config { web, token, .. } = &self.config;
        let is_external = !self.config.has_sso() && token.is_some();
        let has_ui = web.ui.is_enabled();
        if has_ui && is_external {
            tracing::info!(
                "the web UI is disabled: users of auth.token cannot sign in, because only their token server knows them"
            );
        }
        http::Web {
            ui: if is_external { Served::Never } else { web.ui },
            api: web.api,
            browser: Browser::new(self.registry.clone()),
            logins: (has_ui && self.access.known_users().is_some())
                .then(|| Logins::new(self.outage.metadata(), cluster_id)),
            observers: web.observers.clone(),
            admin,
        }
    }
}
