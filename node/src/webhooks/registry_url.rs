//! The registry's own address in events. Receivers build the name of an image from it.

use super::start::own_address;
use flotilla_base::config::Config;
use flotilla_proto::wire::metadata as wire;

#[derive(Clone, Debug, Default)]
pub(crate) struct RegistryUrl {
    /// From `http.host`.
    configured: Option<String>,
    /// The last resort: the host name of this machine, with the public port.
    of_machine: String,
}

impl RegistryUrl {
    pub(crate) fn new(config: &Config) -> Self {
        let host = config.http.host.as_ref();
        let scheme = if config.http.tls.is_some() { "https" } else { "http" };
        Self {
            configured: host.map(|host| format!("{}://{}{}", host.scheme, host.authority, host.path)),
            of_machine: format!("{scheme}://{}", own_address(config)),
        }
    }

    /// Gives an event a host, unless it has the one from its client's request.
    pub(super) fn complete(&self, mut event: wire::Event) -> wire::Event {
        let request = event.request.get_or_insert_default();
        if request.host.is_empty() {
            let recorded = Some(&request.url).filter(|url| !url.is_empty());
            let url = self.configured.as_ref().or(recorded).unwrap_or(&self.of_machine).clone();
            // The parts are the scheme, an empty one, the host and the path.
            url.split('/').nth(2).unwrap_or_default().clone_into(&mut request.host);
            request.url = url;
        }
        event
    }
}
