//! Section `stateless`.

use super::http::Host;
use crate::config::{
    ConfigError, Notice, address,
    key::{self, section},
    kind::Kind as _,
    load::Loader,
};
use serde_json::Value;
use std::{net::Ipv6Addr, path::PathBuf};

/// The top-level keys that have an effect on a stateless node.
pub(in crate::config) const OWN_SECTIONS: [&str; 7] =
    ["version", "log", "loglevel", "http", "limits", "blobcache", "stateless"];
/// Sections of members that a stateless node does not start with. An operator would rely on them, and they would do nothing.
const REFUSED_SECTIONS: [&str; 3] = ["auth", "access", "cluster"];

section! {
    /// Section `stateless`.
    #[derive(Clone, Debug)]
    pub struct Stateless {
        /// Runs this node as a [stateless node](stateless.md). Lists the URLs at which the cluster members serve
        /// clients, such as `https://members.example:5000`. A DNS name can resolve to several members.
        "stateless.members";
        /// Client-facing addresses of the stateless nodes that share cached blobs peer-to-peer, either as a list or as
        /// a single `name:port` whose DNS name resolves to all of them. Including this node is optional.
        "stateless.peers";
        /// Address that other stateless nodes use to reach this node. Required if `stateless.peers` is set.
        advertise: String = "stateless.advertise";
        /// Directory for the blob cache, whose size is set by `blobcache.disk`. It is safe to delete at any time.
        directory: PathBuf = "stateless.directory", "/var/cache/flotilla";
        /// PEM file with the CA certificates used to verify members and peers. Defaults to the system trust store.
        ca: Option<PathBuf> = "stateless.ca";
        fn(loader) {
            /// `stateless.members`
            members: Vec<Host> = loader.members();
            /// `stateless.peers`
            peers: Vec<String> = loader.peers("stateless.peers");
        }
    }
}

impl Loader {
    pub(in crate::config) fn is_stateless(&self) -> bool {
        self.get("stateless").is_some_and(Value::is_object)
    }

    pub(super) fn stateless(&self) -> Option<Stateless> {
        let mut stateless = Stateless::read(self);
        if !self.is_stateless() {
            self.has_no_effect("stateless");
            return None;
        }

        if stateless.members.is_empty() && !self.has_mistake("stateless.members") {
            let fix = "write `[https://members.example:5000]`";
            self.mistake("stateless.members", "a stateless node needs the URL of at least one member", fix);
        }

        // Kubernetes can only join the address of a pod and a port, without the brackets of IPv6.
        if let Some((host, port)) = stateless.advertise.rsplit_once(':')
            && host.parse::<Ipv6Addr>().is_ok()
        {
            stateless.advertise = format!("[{host}]:{port}");
        }
        self.check_address("stateless.advertise", &stateless.advertise);
        let is_reachable = !stateless.advertise.is_empty() && !address::is_unspecified(&stateless.advertise);
        if !stateless.peers.is_empty() && !is_reachable {
            let fix = "set it to the host:port that this node has in `stateless.peers`";
            self.mistake("stateless.advertise", "this node must know which of the peers it is", fix);
        }

        if self.get("http.tls.letsencrypt").is_some() {
            let fix = "set http.tls.certificate and http.tls.key";
            self.mistake("http.tls.letsencrypt", "only members can order certificates", fix);
        }
        for path in ["http.prefix", "http.relativeurls"] {
            if self.is_written(path) {
                self.ignored(path, "the setting of the members counts");
            }
        }
        Some(stateless)
    }

    fn members(&self) -> Vec<Host> {
        let texts: Vec<String> = self.read("stateless.members");
        let urls = texts.iter().flat_map(|text| text.split([',', ' '])).filter(|url| !url.is_empty());
        let without_path = |url: &str| {
            let host = Host::parse(&url.into()).ok()?;
            url.trim_end_matches('/').ends_with(&host.authority).then_some(host)
        };

        urls.map(without_path).collect::<Option<Vec<Host>>>().unwrap_or_else(|| {
            let fix = "write `[https://members.example:5000]`";
            self.mistake("stateless.members", "each member needs a URL with its scheme, and without a path", fix);
            Vec::new()
        })
    }
}

/// Removes the sections that only members use from the configuration of a stateless node, and reports them. Most are only worth a
/// notice, because the default file of the image has `storage`.
pub(in crate::config) fn remove_sections_of_members(
    tree: &mut Value,
    notices: &mut Vec<Notice>,
    mistakes: &mut Vec<ConfigError>,
) {
    let is_stateless = tree.get("stateless").is_some_and(Value::is_object);
    let Some(sections) = tree.as_object_mut().filter(|_| is_stateless) else { return };
    let is_of_members =
        |name: &str| !OWN_SECTIONS.contains(&name) && key::all().any(|key| key::first(key.path) == name);

    sections.retain(|name, _| {
        if REFUSED_SECTIONS.contains(&name.as_str()) {
            let problem = "a stateless node cannot use this section: the members decide each request".to_owned();
            let fix = "remove it, or remove `stateless` if this node is a member".to_owned();
            mistakes.push(ConfigError { key: name.clone(), value: None, problem, fix });
        } else if is_of_members(name) {
            notices.push(Notice::ignored(name, "on a stateless node, the settings of the members count"));
        }
        !is_of_members(name)
    });
}

#[cfg(test)]
mod tests {
    use crate::config::{from_yaml, inspect_yaml};

    const MEMBERS: &str = "stateless:\n  members: [https://members.example:5000]\n";

    #[test]
    fn a_stateless_node_needs_no_store_and_shows_only_its_own_settings() {
        let variables = [("REGISTRY_STATELESS_MEMBERS".to_owned(), "http://a:5000, https://b/".to_owned())];
        let inspected = inspect_yaml("storage: {s3: {bucket: b}}", variables).unwrap();

        let config = &inspected.loaded.config;
        let members = &config.stateless.as_ref().unwrap().members;
        let members: Vec<_> = members.iter().map(|host| (host.scheme, host.authority.as_str())).collect();
        assert_eq!(members, [("http", "a:5000"), ("https", "b")]);
        assert_eq!(config.data_dir.to_str(), Some("/var/cache/flotilla"));

        let page = inspected.to_string();
        assert!(page.contains("storage is ignored") && !page.contains("gc:") && !page.contains("bucket"), "{page}");
        assert!(!inspect_yaml("storage: filesystem", []).unwrap().to_string().contains("stateless"));
    }

    #[test]
    fn an_address_of_ipv6_needs_no_brackets() {
        let config = from_yaml(&format!("{MEMBERS}  advertise: 'fd00::7:5000'"), []).unwrap().config;
        assert_eq!(config.stateless.unwrap().advertise, "[fd00::7]:5000");
    }

    #[test]
    fn settings_that_cannot_work_are_mistakes() {
        for (text, key) in [
            ("stateless: {directory: /x}".to_owned(), "stateless.members"),
            ("stateless: {members: ['members.example:5000']}".to_owned(), "stateless.members"),
            ("stateless: {members: ['https://members.example/v2']}".to_owned(), "stateless.members"),
            (format!("{MEMBERS}  peers: ['rack:5000']"), "stateless.advertise"),
            (format!("{MEMBERS}  peers: ['rack:5000']\n  advertise: ':5000'"), "stateless.advertise"),
            (format!("{MEMBERS}  peers: [rack]\n  advertise: 'a:5000'"), "stateless.peers"),
            (format!("{MEMBERS}  peer: ['rack:5000']"), "stateless.peer"),
            (format!("{MEMBERS}auth: {{htpasswd: {{path: /x}}}}"), "auth"),
            (format!("{MEMBERS}cluster: {{name: x}}"), "cluster"),
        ] {
            let mistakes = from_yaml(&text, []).unwrap_err().0;
            assert_eq!(mistakes.iter().map(|mistake| mistake.key.as_str()).collect::<Vec<_>>(), [key], "{text}");
        }
    }
}
