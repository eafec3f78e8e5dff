//! Decides whose image a name means: one of this registry, or one of an upstream. The configuration decides, with one exception:
//! a plain name that already has pushed images stays local, so that a stranger's image never takes their place.
//!
//! Each image of an upstream has one repository here, which begins with the name of the upstream: `docker.io/library/nginx`. Clients
//! also ask for it as `library/nginx`, if plain names belong to this upstream, or as `library/nginx?ns=docker.io`.

use super::guard::is_localhost;
use crate::{
    auth::{Cache, Grant, matches},
    registry::Upstreams,
};
use flotilla_base::config;
use flotilla_metadata::{self as metadata, MetadataStore, View};
use flotilla_proto::{metadata::WORK_MAX, oci::RepositoryName, wire::metadata as wire};
use http::uri::Authority;
use parking_lot::RwLock;
use std::{net::IpAddr, sync::Arc};

/// Name of Docker Hub. Its official images have the prefix `library/`, which people omit.
const DOCKER_HUB: &str = "docker.io";
/// Maximum number of repositories that [`Names::hidden`] returns.
const HIDDEN_MAX: usize = 10;

/// Owner of a name.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    /// A repository of this registry.
    Here,
    /// An image of an upstream.
    Upstream(Image),
    /// The client asks for a registry that is not configured.
    Unknown,
}

/// An image of an upstream.
#[derive(Clone)]
pub(crate) struct Image {
    /// Position of the upstream in the configuration.
    pub(super) upstream: usize,
    /// Its name at the upstream.
    pub(super) remote: RepositoryName,
    /// Permission for the repository that caches it.
    pub(super) grant: Grant<Cache>,
    /// True if the client did not name the upstream.
    is_plain: bool,
}

impl Image {
    /// Repository that caches the image. The policy decides by this name.
    pub(crate) fn repository(&self) -> &RepositoryName {
        self.grant.repository()
    }

    /// Name for responses. It means the same image in all later requests.
    pub(crate) fn name(&self) -> &RepositoryName {
        if self.is_plain { &self.remote } else { self.repository() }
    }
}

impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Image({})", self.repository())
    }
}

/// The configured names. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Names {
    configured: Arc<Inner>,
    /// Knows the pushed repositories, if they count.
    metadata: Option<Arc<dyn MetadataStore>>,
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.configured.fmt(f)
    }
}

#[derive(Debug)]
struct Inner {
    /// Name of each upstream, and the first part of its repositories.
    upstreams: Vec<(String, String)>,
    /// For each upstream, the host of its URL as images name it.
    hosts: Vec<String>,
    /// The upstream to which plain names belong.
    default: Option<usize>,
    /// Patterns of plain names that are local nevertheless.
    local: Vec<String>,
    /// Further hosts of this registry.
    aliases: Vec<String>,
}

impl Upstreams for Names {
    fn cached_as(&self, name: &RepositoryName) -> Option<RepositoryName> {
        match self.find(name, None) {
            Place::Upstream(image) => Some(image.repository().clone()),
            Place::Here | Place::Unknown => None,
        }
    }
}

/// The names of the section `proxy` that is in force, if there is one.
#[derive(Debug, Default)]
pub(crate) struct CurrentNames(RwLock<Option<Names>>);

impl CurrentNames {
    pub(crate) fn set(&self, config: Option<&config::Proxy>) {
        *self.0.write() = config.map(Names::new);
    }
}

impl Upstreams for CurrentNames {
    fn cached_as(&self, name: &RepositoryName) -> Option<RepositoryName> {
        self.0.read().as_ref()?.cached_as(name)
    }

    fn is_empty(&self) -> bool {
        self.0.read().is_none()
    }
}

impl Names {
    /// Names as configured.
    pub(crate) fn new(config: &config::Proxy) -> Self {
        let names = config.upstreams.iter().map(|upstream| upstream.name.clone());
        // A repository name cannot contain the colon before a port.
        let upstreams = names.map(|name| (name.clone(), name.replace(':', "_"))).collect();
        let configured = Arc::new(Inner {
            upstreams,
            hosts: config.upstreams.iter().map(|upstream| image_host(&upstream.host()).to_owned()).collect(),
            default: config.default,
            local: config.local.clone(),
            aliases: config.aliases.clone(),
        });
        Self { configured, metadata: None }
    }

    /// Keeps the plain names of pushed repositories local.
    pub(super) fn keeping_pushed(self, metadata: Arc<dyn MetadataStore>) -> Self {
        Self { metadata: Some(metadata), ..self }
    }

    fn is_pushed(&self, name: &RepositoryName) -> bool {
        // If the state cannot be read, the request fails later.
        let found = self.metadata.as_ref().and_then(|metadata| metadata.view().ok()?.repository(name).ok()?);
        found.is_some_and(|repository| repository.manifests > 0 && !repository.cached)
    }

    /// Finds the owner of `name`. `ns` is the registry that the client names besides, as containerd does.
    pub(crate) fn find(&self, name: &RepositoryName, ns: Option<&str>) -> Place {
        if let Some(place) = ns.and_then(|ns| self.find_in_registry(name, &ns.to_ascii_lowercase())) {
            return place;
        }
        if let Some((at, rest)) = self.split_upstream(name) {
            return self.image(at, rest, false);
        }
        match self.configured.default {
            Some(at) if !self.is_local(name) && !self.is_pushed(name) => self.image(at, name.as_str(), true),
            _ => Place::Here,
        }
    }

    /// The owner of a name in the registry `ns`; `None` if the name alone decides.
    ///
    /// A mirror setting with a path puts that path before the name, and still sends `ns`. But the registry may have an image of
    /// the longer name, too, and nothing here must take its place.
    fn find_in_registry(&self, name: &RepositoryName, ns: &str) -> Option<Place> {
        let Inner { upstreams, default, aliases, hosts, .. } = &*self.configured;
        let named = |wanted: &str| upstreams.iter().position(|(name, _)| name == wanted);
        let registry = image_host(ns);
        let is_hub = registry == DOCKER_HUB;
        let by_path = self.split_upstream(name);

        // docker asks a mirror for the same images, without `ns`.
        let mirror_of_hub = if is_hub { named(DOCKER_HUB).or(*default) } else { None };
        let Some(upstream) = named(ns).or(mirror_of_hub) else {
            let is_alias = |alias: &String| alias.trim_end_matches(":443") == ns.trim_end_matches(":443");
            let is_this_registry = aliases.iter().any(is_alias) || is_loopback(ns);
            let is_known = is_this_registry || by_path.is_some() || self.is_local(name);
            return (!is_known).then_some(Place::Unknown);
        };

        // Names at Docker Hub have two parts.
        let has_three_parts = name.as_str().matches('/').count() >= 2;
        let has_mirror_path = match by_path {
            Some((in_path, _)) => in_path == upstream || hosts[in_path] == registry || is_hub && has_three_parts,
            None => has_three_parts && self.is_local(name) && (is_hub || self.is_pushed(name)),
        };
        (!has_mirror_path).then(|| self.image(upstream, name.as_str(), false))
    }

    /// The upstream with whose name a name begins, and the rest of it.
    fn split_upstream<'a>(&self, name: &'a RepositoryName) -> Option<(usize, &'a str)> {
        let (first, rest) = name.as_str().split_once('/')?;
        Some((self.configured.upstreams.iter().position(|(_, prefix)| prefix == first)?, rest))
    }

    fn is_local(&self, name: &RepositoryName) -> bool {
        self.configured.local.iter().any(|pattern| matches(pattern, name.as_str()))
    }

    fn image(&self, upstream: usize, remote: &str, is_plain: bool) -> Place {
        let (name, prefix) = &self.configured.upstreams[upstream];
        let is_hub = name == DOCKER_HUB || self.configured.hosts[upstream] == DOCKER_HUB;
        let library = if is_hub && !remote.contains('/') { "library/" } else { "" };
        let remote = format!("{library}{remote}");
        // Too long with the prefix, or `docker.io` alone.
        let (Ok(repository), Ok(remote)) = (format!("{prefix}/{remote}").parse(), remote.parse()) else {
            return Place::Unknown;
        };
        Place::Upstream(Image { upstream, remote, grant: Grant::of_upstream(repository), is_plain })
    }

    /// Repository that caches an image; `None` if the name does not belong to an upstream.
    pub(crate) fn canonical(&self, name: &str) -> Option<RepositoryName> {
        self.cached_as(&name.parse().ok()?)
    }

    /// Calls `each` for every repository that caches an image of an upstream, given by its position in the configuration.
    pub(super) fn each_cached(
        &self,
        view: &View,
        upstream: usize,
        mut each: impl FnMut(wire::Repository),
    ) -> Result<(), metadata::Error> {
        let (prefix, mut last) = (self.prefix(upstream), None::<String>);
        loop {
            let page = view.repository_records(&prefix, last.as_deref(), WORK_MAX)?;
            let Some(end) = page.last() else { return Ok(()) };
            last = Some(end.name.clone());
            page.into_iter().filter(|repository| repository.cached).for_each(&mut each);
        }
    }

    /// Start of the names of the repositories that cache an upstream.
    pub(super) fn prefix(&self, upstream: usize) -> String {
        format!("{}/", self.configured.upstreams[upstream].1)
    }

    /// Size of all cached images.
    pub(super) fn cached_bytes(&self, view: &View) -> Result<u64, metadata::Error> {
        let mut bytes = 0_u64;
        for upstream in 0..self.configured.upstreams.len() {
            self.each_cached(view, upstream, |repository| bytes = bytes.saturating_add(repository.bytes))?;
        }
        Ok(bytes)
    }

    /// Some of the wanted repositories with pushed images whose names the configuration gives to an upstream.
    pub(crate) fn hidden(&self, view: &View, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>, metadata::Error> {
        let configured = Self { metadata: None, ..self.clone() };
        let (mut hidden, mut last) = (Vec::new(), None::<String>);
        loop {
            let page = view.repository_records("", last.as_deref(), WORK_MAX)?;
            last = page.last().map(|repository| repository.name.clone());
            for repository in page.into_iter().filter(|repository| repository.manifests > 0 && !repository.cached) {
                let place = repository.name.parse::<RepositoryName>().map(|name| configured.find(&name, None));
                if matches!(place, Ok(Place::Upstream(_) | Place::Unknown)) && is_wanted(&repository.name) {
                    hidden.push(repository.name);
                }
            }
            if last.is_none() || hidden.len() >= HIDDEN_MAX {
                return Ok(hidden);
            }
        }
    }
}

/// A host as the names of images have it.
fn image_host(host: &str) -> &str {
    if config::DOCKER_HUB.contains(&host) { DOCKER_HUB } else { host }
}

/// True for a host, which may have a port, that means the client's own machine.
fn is_loopback(authority: &str) -> bool {
    let is_here = |host: &str| is_localhost(host) || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    authority.parse().is_ok_and(|authority: Authority| is_here(authority.host().trim_matches(['[', ']'])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_metadata::{Command, local::LocalStore};

    fn names(text: &str) -> Names {
        let text = format!("storage: {{filesystem: }}\nproxy: {text}");
        Names::new(&config::from_yaml(&text, []).unwrap().config.proxy.unwrap())
    }

    /// Repository that caches an image, and its name at the upstream; `here` and `unknown` for other places.
    fn find(names: &Names, name: &str, ns: Option<&str>) -> String {
        match names.find(&name.parse().unwrap(), ns) {
            Place::Here => "here".to_owned(),
            Place::Unknown => "unknown".to_owned(),
            Place::Upstream(image) => format!("{} {}", image.repository(), image.remote),
        }
    }

    #[test]
    fn an_image_has_one_repository_however_it_is_asked_for() {
        let upstreams = "upstreams: [{name: ghcr.io, remoteurl: 'https://g'}, {name: 'h:5000', remoteurl: 'http://h'}]";
        let hub = format!("{{remoteurl: 'https://registry-1.docker.io', local: [team/**, tools], {upstreams}}}");
        let (hub, plain) = (names(&hub), names(&format!("{{{upstreams}}}")));
        let nginx = "docker.io/library/nginx library/nginx";
        for (name, ns, with_default, without) in [
            ("library/nginx", None, nginx, "here"),
            ("nginx", None, nginx, "here"),
            ("docker.io/nginx", None, nginx, "here"),
            ("docker.io/library/nginx", None, nginx, "here"),
            ("library/nginx", Some("docker.io"), nginx, "unknown"),
            ("docker.io", None, "docker.io/library/docker.io library/docker.io", "here"),
            ("team/app", None, "here", "here"),
            ("team", None, "docker.io/library/team library/team", "here"),
            ("tools", None, "here", "here"),
            ("team/app", Some("docker.io"), "docker.io/team/app team/app", "unknown"),
            ("ghcr.io/org/app", None, "ghcr.io/org/app org/app", "ghcr.io/org/app org/app"),
            ("org/app", Some("ghcr.io"), "ghcr.io/org/app org/app", "ghcr.io/org/app org/app"),
            ("ghcr.io/org/app", Some("ghcr.io"), "ghcr.io/org/app org/app", "ghcr.io/org/app org/app"),
            ("a", Some("h:5000"), "h_5000/a a", "h_5000/a a"),
            ("h_5000/a", None, "h_5000/a a", "h_5000/a a"),
            ("a", Some("h_5000"), "unknown", "unknown"),
            ("a", Some("evil.example"), "unknown", "unknown"),
            ("a", Some(""), "unknown", "unknown"),
        ] {
            assert_eq!(find(&hub, name, ns), with_default, "{name} {ns:?}");
            assert_eq!(find(&plain, name, ns), without, "{name} {ns:?} without remoteurl");
        }
        assert_eq!(find(&hub, &"a".repeat(250), None), "unknown");
    }

    #[test]
    fn containerd_may_name_the_hub_for_its_mirror_and_this_registry_by_other_names() {
        let mirror = names("{remoteurl: 'HTTPS://Mirror.test/', local: [team/**], aliases: ['Kind-Registry:5000']}");
        for ns in ["docker.io", "registry-1.docker.io", "mirror.test"] {
            assert_eq!(find(&mirror, "library/a", Some(ns)), "mirror.test/library/a library/a", "{ns}");
        }
        for ns in ["localhost:5001", "k3d-a.localhost", "127.0.0.1:1", "[::1]:1", "kind-registry:5000"] {
            assert_eq!(find(&mirror, "team/app", Some(ns)), "here", "{ns}");
            assert_eq!(find(&mirror, "other/app", Some(ns)), "mirror.test/other/app other/app", "{ns}");
        }
        for ns in ["ghcr.io", "kind-registry", "localhost.example"] {
            assert_eq!(find(&mirror, "other/app", Some(ns)), "unknown", "{ns}");
        }
        let both = names("{remoteurl: 'http://localhost:1', upstreams: [{name: docker.io, remoteurl: 'https://h'}]}");
        assert_eq!(find(&both, "a/b", Some("docker.io")), "docker.io/a/b a/b");
        assert_eq!(find(&both, "a/b", Some("localhost:1")), "localhost_1/a/b a/b");
    }

    #[test]
    fn a_mirror_setting_may_put_a_path_before_the_name() {
        let projects = "[{name: dockerhub, remoteurl: 'https://registry-1.docker.io'}, {name: quay, remoteurl: 'https://quay.io'}]";
        let names =
            names(&format!("{{remoteurl: 'https://index.docker.io', local: [vendor/**], upstreams: {projects}}}"));
        for (name, ns, expected) in [
            ("vendor/library/tool", Some("docker.io"), "here"),
            ("vendor/pause", Some("registry.k8s.io"), "here"),
            ("vendor/tool", Some("docker.io"), "docker.io/vendor/tool vendor/tool"),
            ("dockerhub/library/app", Some("docker.io"), "dockerhub/library/app library/app"),
            ("dockerhub/app", None, "dockerhub/library/app library/app"),
            ("quay/org/app", Some("quay.io"), "quay/org/app org/app"),
            ("quay/app", Some("docker.io"), "docker.io/quay/app quay/app"),
        ] {
            assert_eq!(find(&names, name, ns), expected, "{name} {ns:?}");
        }
    }

    #[test]
    fn pushed_images_that_a_configuration_would_hide_are_found() {
        let store = LocalStore::new();
        let put = |name: &str, n: u8| wire::PutManifest {
            repository: name.to_owned(),
            digest: [[1].as_slice(), &[n; 32]].concat().into(),
            new_repository_id: vec![n; 16].into(),
            ..Default::default()
        };
        for (n, name) in (1..).zip(["team/app", "library/mine", "ghcr.io/org/app"]) {
            store.apply(Command::PutManifest(put(name, n))).unwrap();
        }
        let cached = wire::CacheManifest { manifest: Some(put("docker.io/library/nginx", 9)) };
        store.apply(Command::CacheManifest(cached)).unwrap();
        let view = store.view().unwrap();
        let hub = "remoteurl: 'https://registry-1.docker.io'";
        assert_eq!(
            names(&format!("{{{hub}, local: [team/**, ghcr.io/**]}}")).hidden(&view, |_| true).unwrap(),
            ["library/mine"]
        );
        let ghcr = "{upstreams: [{name: ghcr.io, remoteurl: 'https://ghcr.io'}]}";
        assert_eq!(names(ghcr).hidden(&view, |_| true).unwrap(), ["ghcr.io/org/app"]);
    }
}
