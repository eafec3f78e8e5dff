//! The settings of upstreams and replication rules, the dry run of a rule, and what is managed from Git.

use super::{AdminPage, Section};
use crate::ui::{
    namespace::Tab,
    sentences,
    words::{count, duration, number, sentence, size},
};
use flotilla_base::config::ReplicationRule;
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::{
        remotes::{Remote, RemoteKind},
        replication::ReplicationPlan,
    },
    wire::metadata::ManagedSettings,
};
use maud::{Markup, html};

/// Number of copies that the page of a dry run names.
const COPIES_MAX: usize = 500;

/// The output of `ListRemotes`. Its JSON has only the list.
pub(crate) struct Remotes {
    pub(crate) all: Vec<Remote>,
    /// The rules in force, including those of the configuration file. They contain credentials, which no page may show.
    pub(crate) rules: Vec<ReplicationRule>,
    pub(crate) managed: ManagedSettings,
}

impl From<Remotes> for Vec<Remote> {
    fn from(remotes: Remotes) -> Self {
        remotes.all
    }
}

impl Remotes {
    /// The place where an upstream or a rule is defined.
    pub(super) fn source(&self, kind: RemoteKind, name: &str) -> Markup {
        let is_stored = |remote: &Remote| remote.settings.is_some();
        let entries = Vec::from_iter(self.all.iter().filter(|remote| remote.kind == kind && remote.name == name));

        // The file wins if a name is in both places. The state does not record whether an apply has written an entry.
        html! {
            @if entries.is_empty() {
                "not configured on this node"
            } @else if !entries.into_iter().all(is_stored) {
                "configuration file"
            } @else if self.managed.source.is_empty() {
                "API"
            } @else {
                "API or Git (managed in " (visible(&self.managed.source)) ")"
            }
        }
    }

    /// The selection of a rule, and the place where it is defined.
    pub(super) fn rule_settings(&self, name: &str) -> Markup {
        html! { dl {
            dt { "Source" } dd { (self.source(RemoteKind::Replication, name)) }
            @if let Some(rule) = self.rule(name) {
                dt { "Repositories" } dd { (codes(&rule.repositories)) }
                @if !rule.local_prefix.is_empty() { dt { "Local prefix" } dd { code { (rule.local_prefix) } } }
                @if !rule.prefix.is_empty() { dt { "Remote prefix" } dd { code { (rule.prefix) } } }
                dt { "Tags" } dd {
                    (codes(&rule.tags))
                    @if !rule.except.is_empty() { " except " (codes(&rule.except)) }
                    @if let Some(newest) = rule.newest { "; of the versions, only the newest " (newest) }
                    @if rule.untagged { "; also untagged images" }
                }
                @if !rule.platforms.is_empty() { dt { "Platforms" } dd { (codes(&rule.platforms)) } }
                dt { "Differing tags" } dd { @if rule.overwrite { "overwritten" } @else { "reported" } }
                dt { "Deletions" } dd { @if rule.deletes { "replicated" } @else { "not replicated" } }
                @if let Some(interval) = rule.interval { dt { "Full sync" } dd { "every " (duration(interval.as_secs() * 1_000)) } }
                @if let Some(rate) = rule.rate { dt { "Bandwidth limit" } dd { (size(rate)) "/s" } }
            }
        } }
    }

    fn rule(&self, name: &str) -> Option<&ReplicationRule> {
        self.rules.iter().find(|rule| rule.remote.name == name)
    }
}

impl AdminPage<'_> {
    /// Empty for a failover rule, which has no dry run.
    pub(super) fn dry_run_link(&self, remotes: &Remotes, name: &str) -> Markup {
        html! { @if remotes.rule(name).is_some_and(|rule| !rule.failover) {
            a.btn href=(self.link(&[("plan", name)])) aria-label={ "Dry run: " (name) } { "Dry run" }
        } }
    }

    pub(crate) fn replication_plan(&self, rule: &str, plan: &ReplicationPlan) -> Markup {
        let shown = &plan.copies[..plan.copies.len().min(COPIES_MAX)];
        let hidden = plan.images.saturating_sub(shown.len() as u64);
        let content = html! {
            @for warning in &plan.warnings { p.note.warn { (sentences::message(self.frame, &sentence(warning))) } }
            section.card {
                h2 { "Would copy " (count(plan.images, "image")) " (" (size(plan.bytes)) ")" }
                ul.plain {
                    @for copy in shown { li { span { (visible(&copy.name)) } span.num { (size(copy.bytes)) } } }
                    @if hidden > 0 { li.soft { span {
                        (number(hidden)) " more are not shown. For a longer list, run "
                        code { "flotillactl replication plan " (rule) } "."
                    } } }
                    li.soft { "The target already has " (count(plan.present, "image")) ". Sizes exclude layers that it has." }
                }
            }
            div.buttons { a.btn href=(self.link(&[])) { "Back to replication" } }
        };
        self.write(&format!("Dry run of {rule}"), "What this rule would copy now. Nothing was changed.", &content)
    }

    pub(crate) fn git(&self, remotes: &Remotes) -> Markup {
        let ManagedSettings { source, namespaces } = &remotes.managed;
        let link = |section: Section, text: &str| html! { a href=(self.frame.path(&section.path())) { (text) } };
        let stored = |kind: RemoteKind, section: Section| {
            let entries = remotes.all.iter().filter(|remote| remote.kind == kind && remote.settings.is_some());
            links(entries.map(|remote| link(section, &remote.name)).collect())
        };
        let namespace = |name: &String| html! { a href=(self.frame.path(&Tab::Members.path(name))) { (name) } };

        let content = html! {
            @if source.is_empty() {
                p.card.text { span {
                    "No settings are marked as managed from Git. To start, see "
                    a href=(self.frame.path("docs/gitops.md")) { "Manage the registry from Git" } "."
                } }
            } @else {
                section.card {
                    h2 { "Managed in " (visible(source)) }
                    dl {
                        dt { "Policy" } dd { (link(Section::Policy, "Active policy")) }
                        dt { "Namespaces" } dd { (links(namespaces.iter().map(namespace).collect())) }
                        dt { "Upstreams" } dd { (stored(RemoteKind::Upstream, Section::Cache)) }
                        dt { "Replication rules" } dd { (stored(RemoteKind::Replication, Section::Replication)) }
                    }
                    p.bar.soft { span {
                        "The next apply discards changes made here or through the API. Upstreams and rules that were added through "
                        "the API are listed too. To see how the registry differs from the files, run "
                        code { "flotillactl config plan" } "."
                    } }
                }
            }
        };
        self.write("Git", "Settings that are applied from a directory of configuration files.", &content)
    }
}

fn codes(items: &[impl ToString]) -> Markup {
    html! { @for (position, item) in items.iter().enumerate() { @if position > 0 { ", " } code { (item.to_string()) } } }
}

fn links(links: Vec<Markup>) -> Markup {
    html! { @if links.is_empty() { "none" } @else { span.links { @for link in links { (link) } } } }
}
