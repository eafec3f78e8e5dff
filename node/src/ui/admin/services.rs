//! The cache, replication, garbage collection and the search of events.

use super::{AdminPage, Remotes, Section};
use crate::ui::{
    cluster, confirmation, sentences,
    words::{ago, count, duration, number, sentence, short, size},
};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::{CacheStatus, Collection, Event, remotes::RemoteKind, replication::Replication},
    browse::Time,
    time,
};
use maud::{Markup, html};

/// The form of the search, and its result.
#[derive(Default)]
pub(crate) struct EventSearch {
    pub(crate) since: String,
    pub(crate) repository: String,
    pub(crate) text: String,
    pub(crate) events: Vec<Event>,
    /// The cursor at which the search has stopped, if there are older events.
    pub(crate) next: Option<u64>,
    /// Number of events in this period that are no longer stored.
    pub(crate) dropped: u64,
}

impl AdminPage<'_> {
    /// The error says why there is no cache.
    pub(crate) fn cache(&self, status: &Result<CacheStatus, String>, remotes: &Remotes) -> Markup {
        let about = "Pull-through cache of images from upstream registries.";
        let status = match status {
            Ok(status) => status,
            Err(reason) => {
                return self.write(
                    "Cache",
                    about,
                    &html! { div.card.text { p { (sentences::message(self.frame, &sentence(reason))) } } },
                );
            }
        };
        let purge = html! {
            h2 { "Purge cache" }
            div.text {
                label {
                    "Upstream or image"
                    input type="text" name="name" value=(self.typed("name")) placeholder="docker.io/library/alpine" spellcheck="false" required;
                    small { "Purged images are fetched from the upstream again on the next pull." }
                }
                (confirmation::button("Purge", "Purge {name} from the cache?", "The next pull will fail if the upstream is down."))
            }
        };
        let content = html! {
            div.two[self.edits] {
                section.card { h2 { "Upstreams" } ul.plain {
                    @for upstream in &status.upstreams { li {
                        div {
                            b { (upstream.name) } " " span.soft { (upstream.url) }
                            small {
                                (count(upstream.repositories, "repository")) ", " (size(upstream.bytes))
                                @if let Some(pulls) = upstream.remaining { "; rate limit: " (count(pulls, "pull")) " remaining" }
                                @if let Some(ms) = upstream.paused_ms { "; paused for " (duration(ms)) }
                            }
                            small { "Source: " (remotes.source(RemoteKind::Upstream, &upstream.name)) }
                            @if let Some(problem) = &upstream.problem { small { (visible(problem)) } }
                            @for alternative in &upstream.alternatives {
                                small { "Alternative " (alternative.url) ": " (visible(alternative.problem.as_deref().unwrap_or("reachable"))) }
                            }
                        }
                        @if upstream.problem.is_some() { span.tag.bad { "failing" } }
                    } }
                    li.soft {
                        "This node: " (number(status.hits)) " hits and " (number(status.misses)) " misses."
                        @if let Some(limit) = status.size { " Cache size limit: " (size(limit)) "." }
                    }
                } }
                (self.form("card", &[], &purge))
            }
        };
        self.write("Cache", about, &content)
    }

    pub(crate) fn replication(&self, Replication { rules, sites }: &Replication, remotes: &Remotes) -> Markup {
        let buttons = |is_paused: bool| {
            let actions: &[(&str, &str)] =
                if is_paused { &[("resume", "Resume")] } else { &[("pause", "Pause"), ("run", "Sync now")] };
            html! { @for (action, text) in actions { button.btn name="action" value=(action) { (text) } } }
        };
        let content = html! {
            @for rule in rules {
                @let controls = html! { (self.dry_run_link(remotes, &rule.name)) (buttons(rule.paused)) };
                @let form = self.form("buttons", &[("rule", &rule.name)], &controls);
                (cluster::replication(rule, &html! { (remotes.rule_settings(&rule.name)) (form) }))
            }
            @for site in sites { (cluster::site(site)) }
            @if rules.is_empty() && sites.is_empty() {
                div.card.text { p { "No replication rules are configured. Add rules under " code { "replication.rules" } " in the configuration file, through the API, or from Git." } }
            }
        };
        self.write("Replication", "Replicate images to and from other registries.", &content)
    }

    pub(crate) fn collection(&self, collection: &Collection) -> Markup {
        let is_on = collection.mode == "on";
        let change = html! {
            h2 { @if is_on { "Pause" } @else { "Resume" } }
            div.text {
                @if is_on {
                    label { "Reason" input type="text" name="reason" value=(self.typed("reason")) required; small { "This also pauses retention." } }
                    button.btn name="mode" value="paused" { "Pause" }
                } @else {
                    input type="hidden" name="mode" value="on";
                    input type="hidden" name="since" value=(collection.since_wall);
                    (confirmation::button(
                        "Resume",
                        "Resume garbage collection?",
                        "All data that is due for deletion will be permanently deleted. Check why it was paused first.",
                    ))
                }
            }
        };
        let content = html! {
            @if !is_on { p.note.warn { "Stopped " (ago(Time(collection.since_wall))) ": " (sentences::message(self.frame, &collection.reason)) } }
            div.two[self.edits] {
                section.card { h2 { "Status " span.tag.good[is_on].warn[!is_on] { (collection.mode) } } p.text { span {
                    a href=(self.frame.path(&Section::Storage.path())) { "Storage" }
                    " shows the data that is pending deletion and when its space will be reclaimed."
                } } }
                (self.form("card", &[], &change))
            }
        };
        self.write(
            "Garbage collection",
            "Garbage collection runs automatically, without blocking pushes or pulls.",
            &content,
        )
    }

    pub(crate) fn events(&self, search: &EventSearch) -> Markup {
        let fields = [
            ("since", &search.since, "Since (1h, 2027-01-31)"),
            ("repository", &search.repository, "Repositories (pay/**)"),
            ("text", &search.text, "User, tag, digest or type"),
        ];
        let content = html! {
            @if search.dropped > 0 { p.note.warn { "No longer stored: " (count(search.dropped, "event")) " in this time range." } }
            div.card {
                form.bar.filter action=(self.link(&[])) {
                    @for (name, value, hint) in fields { input type="text" name=(name) value=(value) aria-label=(hint) placeholder=(hint); }
                    button.btn { "Search" }
                }
                ul.plain {
                    @for event in &search.events { (event_row(event)) }
                    @if search.events.is_empty() && search.next.is_none() && self.failure.is_none() { li { "No events found." } }
                }
                @if let Some(next) = search.next.map(|cursor| cursor.to_string()) {
                    @let query = [("before", next.as_str()), ("since", &search.since), ("repository", &search.repository), ("text", &search.text)];
                    p.bar { a.btn rel="next" href=(self.link(&query)) { "Older" } }
                }
            }
        };
        self.write(
            "Events",
            "Image and repository events, newest first. For logins and denied requests, see the audit log.",
            &content,
        )
    }
}

fn event_row(event: &Event) -> Markup {
    let author = if event.by.name.is_empty() { &event.by.kind } else { &event.by.name };
    html! { li {
        div {
            span.tag { (event.event) } " " (event.repository) @if !event.tag.is_empty() { ":" (event.tag) }
            " " code.soft { (short(&event.digest)) }
            small {
                (visible(&event.detail))
                @if event.by.kind != "unknown" { " by " (visible(author)) }
                @if !event.from.is_empty() { " from " (visible(&event.from)) }
            }
        }
        @if let Some(at) = time::parse(&event.time) { span.soft { (ago(Time(at))) } }
    } }
}
