//! The names under which a mirror serves the images of other registries.

use crate::endpoint::is_host;
use flotilla_proto::oci::RepositoryName;
use std::str::FromStr;

/// `FROM=TO`: an image whose full name begins with `from` has `to` in its place here.
#[derive(Clone)]
pub(super) struct Mirror {
    from: String,
    to: String,
}

impl FromStr for Mirror {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let form = "write a registry, and the path of its images here, like quay.io=mirror/quay";
        let (from, to) = text.split_once('=').ok_or(form)?;
        let [from, to] = [from, to].map(|part| part.trim().trim_end_matches('/').to_owned());

        let is_name =
            is_host(from.split('/').next().unwrap_or_default()) && !from.contains("://") && !from.contains('*');
        if is_name && to.parse::<RepositoryName>().is_ok() { Ok(Self { from, to }) } else { Err(form) }
    }
}

impl Mirror {
    fn rename(&self, full_reference: &str) -> Option<String> {
        let rest = full_reference.strip_prefix(&self.from)?;
        // After a host, a colon begins a port. After a repository, it begins the tag.
        let ends_there =
            rest.starts_with('/') || self.from.contains('/') && (rest.is_empty() || rest.starts_with([':', '@']));
        ends_there.then(|| format!("{}{rest}", self.to))
    }
}

/// A reference with the host and the `library/` that docker lets people leave out.
fn in_full(reference: &str) -> String {
    let path = match reference.split_once('/') {
        Some(("docker.io" | "index.docker.io" | "registry-1.docker.io", path)) => path,
        Some((first, _)) if is_host(first) => return reference.to_owned(),
        _ => reference,
    };
    if path.contains('/') { format!("docker.io/{path}") } else { format!("docker.io/library/{path}") }
}

/// The names of a reference at all mirrors that apply to it.
pub(super) fn names_at(mirrors: &[Mirror], reference: &str) -> Vec<String> {
    let full = in_full(reference);
    mirrors.iter().filter_map(|mirror| mirror.rename(&full)).collect()
}

/// True if the reported references also have a mirror's name for this one.
pub(super) fn is_original(mirrors: &[Mirror], reference: &str, reported: &[String]) -> bool {
    names_at(mirrors, reference).iter().any(|name| reported.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_renames_whole_parts_of_a_name() {
        let mirrors =
            ["docker.io=hub", "quay.io/cilium/=net", "k8s.io/pause=base/pause"].map(|text| text.parse().unwrap());
        for (written, expected) in [
            ("nginx:1.27", "hub/library/nginx:1.27"),
            ("index.docker.io/grafana/loki", "hub/grafana/loki"),
            ("quay.io/cilium/agent:v1", "net/agent:v1"),
            ("quay.io/cilium-ci/agent:v1", ""),
            ("k8s.io/pause:3", "base/pause:3"),
            ("docker.io:5000/app", ""),
        ] {
            assert_eq!(names_at(&mirrors, written).concat(), expected);
        }
        for wrong in ["quay.io", "quay=a", "https://quay.io=a", "quay.io/*=a", "quay.io=A"] {
            assert!(wrong.parse::<Mirror>().is_err(), "{wrong}");
        }
    }
}
