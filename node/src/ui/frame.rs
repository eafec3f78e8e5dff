//! Parts that all pages share.

use super::{
    admin, assets, manual, overview,
    words::{count, duration, short},
};
use crate::trust::report::is_link;
use flotilla_proto::{
    browse::{Client, Named},
    metadata::QUOTA_WARNING_PERCENT,
};
use maud::{DOCTYPE, Markup, PreEscaped, Render, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{sync::Arc, time::Duration};

/// The reader of a page, and the address under which it is read.
#[derive(Clone, Default)]
pub(crate) struct Frame {
    /// Start of all paths, without a slash at its end.
    pub prefix: String,
    /// Host and port that clients use.
    pub host: String,
    /// Path and query of this page after `/ui/`, to return to after signing in.
    pub here: String,
    /// Text in the search field.
    pub search: String,
    /// The user who is signed in.
    pub user: Option<Arc<str>>,
    /// True if there are users.
    pub has_users: bool,
    /// True if the reader may see the cluster.
    pub observes: bool,
    /// True if the reader may create robots.
    pub manages: bool,
    /// True if the reader can see and begin logins.
    pub has_logins: bool,
    /// True if the reader may see the settings of any namespace.
    pub has_namespaces: bool,
    /// The namespace of this page, if the reader may see its settings.
    pub settings_of: Option<String>,
    /// True if the reader can push to the repository of this page now.
    pub pushes: bool,
    /// On a list of repositories, a name in its folder to which the reader can push.
    pub push_example: Option<String>,
    /// True if the reader may list the untagged and deleted images of the repository of this page.
    pub sees_former_images: bool,
    /// True if `/api/v1` is on.
    pub has_api: bool,
    /// True if the reader can delete in the repository of this page now.
    pub deletes: bool,
    /// Reason why a reader with this right cannot.
    pub obstacle: Option<&'static str>,
    /// Age of the content, if the cluster has no leader.
    pub stale: Option<Duration>,
    /// The contact for the namespace of this page.
    pub namespace_contact: Option<String>,
    /// The contact for the whole registry.
    pub registry_contact: Option<String>,
    /// Number of the cluster's problems; `None` unless the reader is an admin or an auditor.
    pub problems: Option<usize>,
}

impl Frame {
    /// Path of a page.
    pub(crate) fn path(&self, page: &str) -> String {
        // The manual has the short path of a namespace named `docs`.
        let page = if page == manual::PATH { "-/repositories/docs" } else { page };
        format!("{}/ui/{page}", self.prefix)
    }

    /// Path of a page with a query. Empty values are left out.
    pub(crate) fn query(&self, page: &str, values: &[(&str, &str)]) -> String {
        let mut path = self.path(page);
        for (number, (name, value)) in values.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
            let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
            path += &format!("{}{name}={value}", if number == 0 { '?' } else { '&' });
        }
        path
    }

    /// Path of the page to sign in, which leads back to this one.
    pub(crate) fn sign_in(&self) -> String {
        self.query("-/sign-in", &[("next", &self.here)])
    }

    pub(super) fn page(&self, title: &str, content: &Markup) -> Markup {
        let body = html! {
            (self.header())
            main id="content" {
                @if let Some(age) = self.stale {
                    p.note.warn {
                        "The cluster has no leader. This page shows data from "
                        (duration(age.as_secs() * 1_000)) " ago. Pushes, deletes and restores are unavailable."
                    }
                }
                (content)
            }
            footer {
                span { (self.host) }
                a href={ (self.prefix) "/ui/" (manual::PATH) } { "Manual" }
                @if self.has_api { a href={ (self.prefix) "/api/v1/openapi.json" } { "API" } }
                @if let Some(obstacle) = self.obstacle { span { (obstacle) } }
                (self.contacts())
                span { "Flotilla" }
            }
        };
        self.document(title, &body)
    }

    /// The HTML document around the body of a page.
    pub(super) fn document(&self, title: &str, body: &Markup) -> Markup {
        let [style, script, icon] = assets::ALL.each_ref().map(|asset| self.path(&format!("-/files/{}", asset.name)));
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (title) " · Flotilla" }
                    link rel="stylesheet" href=(style);
                    link rel="icon" href=(icon);
                    script src=(script) {}
                }
                body {
                    (PreEscaped(include_str!("assets/symbols.svg")))
                    (body)
                    div id="said" role="status" {}
                }
            }
        }
    }

    pub(super) fn contacts(&self) -> Markup {
        html! {
            @if let Some(contact) = &self.namespace_contact { span.contact { "Namespace contact: " (contact_link(contact)) } }
            @if let Some(contact) = &self.registry_contact { span.contact { "Registry contact: " (contact_link(contact)) } }
        }
    }

    pub(super) fn brand(&self) -> Markup {
        html! { a.brand href=(self.path("")) aria-label="Flotilla" { svg aria-hidden="true" { use href="#fleet" {} } span { "Flotilla" } } }
    }

    fn header(&self) -> Markup {
        let is_cluster = self.here.starts_with("-/cluster");
        let is_robots = self.here.starts_with(super::robots::PATH);
        let is_findings = self.here.starts_with(super::findings::PATH);
        let is_namespaces = self.here.starts_with(super::namespace::PATH);
        let is_logins = self.here.starts_with(super::logins::PATH);
        let is_overview = self.here.starts_with(overview::PATH);
        let is_elsewhere = [admin::PATH, super::own_access::PATH].iter().any(|path| self.here.starts_with(path));
        let is_repositories =
            ![is_cluster, is_robots, is_findings, is_namespaces, is_logins, is_overview, is_elsewhere].contains(&true);
        html! {
            header {
                a.btn.main.skip href="#content" { "Skip to content" }
                @if let Some(problems @ 1..) = self.problems {
                    a.sign.bad href=(self.path(overview::PATH)) { "The cluster has " (count(problems as u64, "problem")) }
                }
                div {
                    (self.brand())
                    nav.tabs aria-label="Main" {
                        @if self.has_namespaces { (tab("Overview", &self.path(overview::PATH), is_overview)) }
                        (tab("Repositories", &self.path(self.list_page()), is_repositories))
                        @if self.has_namespaces { (tab("Namespaces", &self.path(super::namespace::PATH), is_namespaces)) }
                        (tab("Vulnerabilities", &self.path(super::findings::PATH), is_findings))
                        @if self.has_logins { (tab("Logins", &self.path(super::logins::PATH), is_logins)) }
                        @if self.manages { (tab("Robots", &self.path(super::robots::PATH), is_robots)) }
                        @if self.observes { (tab("Cluster", &self.path("-/cluster"), is_cluster)) }
                        @if self.problems.is_some() { (tab("Admin", &self.path(admin::PATH), self.here.starts_with(admin::PATH))) }
                    }
                    form.find role="search" action=(self.path("")) data-results="main" {
                        svg.i aria-hidden="true" { use href="#search" {} }
                        input type="search" name="q" value=(self.search) aria-label="Search repositories"
                            placeholder="Search" title="Search by name, name:tag or digest" aria-keyshortcuts="/" autocomplete="off";
                    }
                    (manual::help_link(self))
                    @if let Some(user) = &self.user {
                        form.me method="post" action=(self.path("-/sign-out")) {
                            a href=(self.path(super::own_access::PATH)) title="Your groups and permissions" { b { (user) } }
                            button.btn { "Sign out" }
                        }
                    } @else if self.has_users {
                        a.btn.me href=(self.sign_in()) { "Sign in" }
                    }
                }
            }
        }
    }

    /// The list of all repositories. It is the first page, unless the reader may be an admin, whose first page is the overview.
    pub(super) fn list_page(&self) -> &'static str {
        if self.observes && self.has_namespaces { "-/repositories" } else { "" }
    }

    /// Link to the settings of this page's namespace.
    pub(super) fn settings_button(&self) -> Markup {
        html! { @if let Some(name) = &self.settings_of { a.btn href=(self.path(&format!("{}/{name}", super::namespace::PATH))) { "Settings for " (name) } } }
    }

    /// Links to the folders of a name, and with `is_below` to its repository.
    pub(super) fn crumbs(&self, name: &str, is_below: bool) -> Markup {
        let ends = name.match_indices('/').map(|(at, _)| at + 1).chain(is_below.then_some(name.len()));
        html! {
            nav.crumbs aria-label="Breadcrumb" {
                a href=(self.path(self.list_page())) { "Repositories" }
                @for path in ends.map(|end| &name[..end]) {
                    " / " a href=(self.path(path)) { (path.trim_end_matches('/').rsplit('/').next().unwrap_or(path)) }
                }
            }
        }
    }

    /// Link to an image, by its tag if it has one.
    pub(super) fn link(&self, repository: &str, Named { digest, tag }: &Named) -> Markup {
        html! { a href={ (self.path(repository)) (suffix(tag.as_deref(), digest)) } { (label(tag.as_deref(), digest)) } }
    }

    /// Command that fetches content with this client. `suffix` is `:tag` or `@digest`.
    pub(super) fn pull(&self, client: Client, repository: &str, suffix: &str) -> String {
        let name = format!("{}/{repository}", self.host);
        let folder = repository.rsplit('/').next().unwrap_or(repository);
        match (client, suffix.strip_prefix(':')) {
            (Client::Docker, _) => format!("docker pull {name}{suffix}"),
            (Client::DockerModel, _) => format!("docker model pull {name}{suffix}"),
            // Helm writes the plus of a version as an underscore.
            (Client::Helm, Some(tag)) => format!("helm pull oci://{name} --version {}", tag.replace('_', "+")),
            (Client::Helm, None) => format!("helm pull oci://{name}{suffix}"),
            (Client::Modctl, Some(_)) => {
                format!("modctl pull {name}{suffix} && modctl extract {name}{suffix} --output {folder}")
            }
            // Ollama takes only HOST/NAMESPACE/MODEL. It would look for a shorter name in its own registry.
            (Client::Ollama, Some(_)) if repository.matches('/').count() == 1 => format!("ollama pull {name}{suffix}"),
            (Client::Oras, _) => format!("oras pull {name}{suffix}"),
            (Client::Modctl | Client::Ollama | Client::OrasCopy, _) => {
                format!("oras copy --to-oci-layout {name}{suffix} {folder}")
            }
        }
    }
}

/// Text after the name of a repository that selects an image.
pub(super) fn suffix(tag: Option<&str>, digest: &str) -> String {
    tag.map_or_else(|| format!("@{digest}"), |tag| format!(":{tag}"))
}

pub(super) fn label<'a>(tag: Option<&'a str>, digest: &'a str) -> &'a str {
    tag.unwrap_or_else(|| short(digest))
}

pub(super) fn tab(text: impl Render, path: &str, is_current: bool) -> Markup {
    html! { a href=(path) aria-current=[is_current.then_some("page")] { (text) } }
}

/// A contact, as a link if it is a URL.
pub(super) fn contact_link(contact: &str) -> Markup {
    html! { @if is_link(contact) { a href=(contact) rel="noreferrer nofollow" { (contact) } } @else { (contact) } }
}

/// The reason why a form had no effect.
pub(super) fn alert(frame: &Frame, failure: Option<&str>) -> Markup {
    html! { @if let Some(failure) = failure { p.note.bad role="alert" { "The change failed: " (super::sentences::message(frame, failure)) "." } } }
}

/// The warning about a quota that is nearly used up.
pub(super) fn quota_warning(used: u64, quota: Option<u64>) -> Markup {
    let percent = quota.map_or(0, |quota| used.saturating_mul(100) / quota.max(1));
    html! {
        @if percent >= QUOTA_WARNING_PERCENT {
            p.note.warn { (percent) "% of the quota is used. Pushes that exceed it are rejected. Delete images or add a retention rule." }
        }
    }
}

/// Only visible if the script runs.
pub(super) fn copy_button(text: &str) -> Markup {
    html! { button.icon type="button" data-copy=(text) aria-label="Copy to clipboard" { svg.i { use href="#copy" {} } } }
}

pub(super) fn command(text: &str) -> Markup {
    html! { div.copy { code { (text) } (copy_button(text)) } }
}
