//! A cluster with all features, and the servers that it talks to.
//!
//! A change of the provider's URL ends all logins, and one of the replication target's URL drops the pending tasks. So both have
//! fixed host names, and the node reaches them through proxies on the ports of this test.

use super::{provider::Provider, *};
use crate::releases::prepare;
use flotilla_tests::{cluster::Cluster, mock::Mock};
use std::ops::{Deref, DerefMut};

pub(super) struct Site {
    registry: Registry,
    pub(super) provider: Provider,
    /// The target of replication. It begins empty.
    pub(super) target: Cluster,
    _target_proxy: Mock,
}

impl Site {
    /// Configures a single node whose server is `program`, and starts only the other servers.
    pub(super) async fn prepare(program: &Path) -> Self {
        Self::prepare_with(program, 1, |_| {}).await
    }

    /// The same for several nodes. `extend` can add to the sections of their configuration.
    pub(super) async fn prepare_with(program: &Path, nodes: usize, extend: impl FnOnce(&mut Value)) -> Self {
        let provider = Provider::start().await;
        let target = Cluster::builder().nodes(1).start().await.unwrap();
        let address = target.nodes[0].http.clone();
        let target_proxy =
            Mock::start(move |asked| replication::forward_to_target(address.clone(), asked)).await.unwrap();

        let mut cluster = prepare(Cluster::builder(), nodes);
        for node in &mut cluster.nodes {
            node.program = program.to_owned();
            node.environment = vec![
                ("HTTP_PROXY".to_owned(), target_proxy.url.clone()),
                ("HTTPS_PROXY".to_owned(), provider.proxy_url.clone()),
                ("NO_PROXY".to_owned(), "localhost".to_owned()),
            ];
        }
        let site = Self { registry: Registry { cluster }, provider, target, _target_proxy: target_proxy };
        let mut sections = json!({"adopt": {"enabled": true}, "auth": site.provider.settings(), "replication": replication::settings()});
        extend(&mut sections);
        for (section, settings) in sections.as_object().unwrap() {
            site.configure(section, settings);
        }
        site
    }
}

impl Deref for Site {
    type Target = Registry;

    fn deref(&self) -> &Registry {
        &self.registry
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Registry {
        &mut self.registry
    }
}
