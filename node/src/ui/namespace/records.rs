//! The parts of a namespace's pages that are not in its document: all members, robots, removals, webhooks and the activity.

use super::{Page, WebhookForm};
use crate::{
    auth::{document::Item, plan::Change},
    ui::{
        confirmation,
        robots::{self, RobotForm},
        sentences,
        words::{ago, count, sentence, until},
    },
};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::{
        access::Robot,
        accounts::{AccessEntry, AccessList},
        namespaces::{Activity, EVENTS, GetActivity, HarborFormat, Webhook},
        retention::{DeletedRepository, Retention},
    },
    browse::with_display_name,
};
use maud::{Markup, html};

/// Number of entries in the list of members.
const MEMBERS_MAX: usize = 500;

impl Page<'_> {
    pub(super) fn robots(&self, all: &[Robot]) -> Markup {
        let namespace = self.settings.namespace.as_str();
        html! {
            div.two[self.frame.manages] {
                ul.card.plain {
                    @for robot in all { (robots::row(self.frame, robot, Some(namespace))) }
                    @if all.is_empty() { li { "This namespace has no robot accounts yet." } }
                }
                @if self.frame.manages { (RobotForm::within(namespace).write(self.frame, &[format!("{namespace}/**")])) }
            }
        }
    }

    pub(super) fn removed(&self, retention: &Retention, deleted: &[DeletedRepository]) -> Markup {
        html! {
            @if retention.waits.is_some() { p.note.warn { "Retention is currently on hold. Ask an operator for details." } }
            section.card { h2 { "Recent deletions" } ul.plain {
                @for run in retention.runs.iter().rev() { li {
                    @let number = run.run.to_string();
                    div {
                        b { "Run " (number) } ": " (count(run.tags, "tag")) " and " (count(run.images, "image"))
                        small {
                            "started " (ago(run.began))
                            @if run.undone { "; undone" } @else if let Some(end) = run.until { "; restorable for " (until(end)) }
                        }
                    }
                    @if run.until.is_some() { (self.button("Undo", &number, &[("action", "undo"), ("run", &number)])) }
                } }
                @for repository in deleted { li { div {
                    "Repository " a href=(self.frame.path(&format!("-/undelete-repository/{}", repository.name))) { (repository.name) }
                    small { "deleted " (ago(repository.deleted)) "; restorable for " (until(repository.until)) }
                } } }
                @if retention.runs.is_empty() && deleted.is_empty() { li.soft { "No recent deletions." } }
            } }
        }
    }

    pub(super) fn webhooks(&self, all: &[Webhook], form: &WebhookForm) -> Markup {
        let hosts = &self.settings.limits.webhooks;
        html! {
            div.two {
                div.stack {
                    @for webhook in all { (self.webhook(webhook)) }
                    @if all.is_empty() { p.card.text { "This namespace has no webhooks yet." } }
                }
                @if hosts.is_empty() {
                    p.card.text { "The registry policy does not allow any webhook hosts. Ask an operator to add hosts to " code { "owners.webhooks" } "." }
                } @else if self.edits {
                    (form.write(&self.path(), hosts, all))
                }
            }
        }
    }

    fn webhook(&self, webhook: &Webhook) -> Markup {
        let name = &webhook.name;
        html! {
            section.card { h2 { (name) } ul.plain {
                li {
                    div {
                        (webhook.origin) ", added by " (visible(&webhook.added_by))
                        small {
                            @match webhook.harbor_format {
                                Some(HarborFormat::Default) => "Harbor events: ",
                                Some(HarborFormat::CloudEvents) => "Harbor CloudEvents: ",
                                None if webhook.chat => "Chat messages: ",
                                None => "Events: ",
                            }
                            @if webhook.events.is_empty() { "all" } @else { (webhook.events.join(", ")) }
                        }
                    }
                    @if self.edits && !self.settings.limits.webhooks.is_empty() {
                        a.btn href={ (self.path()) "?edit=" (name) "#webhook" } aria-label={ "Edit: " (name) } { "Edit" }
                    }
                    @if webhook.paused { (self.button("Confirm", name, &[("action", "confirm-webhook"), ("name", name)])) }
                    (self.button("Test", name, &[("action", "test-webhook"), ("name", name)]))
                    (self.form_with(
                        &[("action", "delete-webhook"), ("name", name)],
                        &confirmation::button("Delete", &format!("Delete the webhook {name}?"), "Its URL cannot be recovered."),
                    ))
                }
                @if let Some(problem) = &webhook.problem { li.bad { span { "This webhook is inactive because " (sentences::message(self.frame, problem)) "." } } }
                @for delivery in &webhook.deliveries { li {
                    div { (visible(&delivery.event)) small { (ago(delivery.at)) ": " (delivery.result) } }
                    @if delivery.accepted { span.tag.good { "delivered" } } @else { span.tag.bad { "failed" } }
                } }
                @if webhook.deliveries.is_empty() { li.soft { "No deliveries yet." } }
            } }
        }
    }

    pub(super) fn members(&self, members: &AccessList) -> Markup {
        let shown = &members.entries[..members.entries.len().min(MEMBERS_MAX)];
        html! {
            section.card { h2 { "Effective permissions" } ul.plain {
                @for entry in shown { li { div {
                    b { (visible(&with_display_name(&entry.who, entry.display_name.as_deref()))) }
                    @for right in &entry.rights { " " span.tag { (right) } }
                    small { (origin(entry)) }
                } } }
                @if members.count > shown.len() as u64 { li.soft { "and " (members.count - shown.len() as u64) " more" } }
                @for note in &members.notes { li.soft { span { (sentences::message(self.frame, &sentence(note))) } } }
            } }
        }
    }

    pub(super) fn activity(&self, filter: &GetActivity, activity: &Activity) -> Markup {
        html! {
            div.card {
                form.bar.filter action=(self.path()) {
                    input type="text" name="text" value=(filter.text) aria-label="Filter activity" placeholder="User, repository or tag";
                    select.btn name="event" aria-label="Event type" {
                        option value="" { "All events" }
                        @for event in EVENTS { option selected[filter.event == event] { (event) } }
                    }
                    button.btn { "Filter" }
                }
                ul.plain {
                    @for entry in &activity.entries { li {
                        @let mut lines = entry.text.lines();
                        div {
                            b { (visible(&entry.by)) } " " (visible(lines.next().unwrap_or_default()))
                            @for line in lines { small { (stored_change(line)) } }
                        }
                        span.soft { (ago(entry.at)) }
                    } }
                    @if activity.entries.is_empty() { li { "No events found." } }
                }
            }
            @if let Some(next) = activity.next.map(|next| next.to_string()) {
                @let query = [("text", filter.text.as_str()), ("event", &filter.event), ("cursor", &next)];
                div.buttons { a.btn rel="next" href=(self.frame.query(&self.tab.path(&filter.namespace), &query)) { "Older" } }
            }
        }
    }
}

/// A line of an entry in the activity.
fn stored_change(line: &str) -> Markup {
    Change::from_line(line).map_or_else(|| html! { (visible(line)) }, |change| sentences::change(&change))
}

/// The source of somebody's rights.
/// The rules of the policy that open repositories of the namespace to everybody, or to every account. Owners cannot change them.
pub(super) fn opened_by_policy(members: &AccessList) -> Markup {
    let is_open_by_policy =
        |entry: &&AccessEntry| entry.who.starts_with('$') && entry.number.is_some() && entry.namespace.is_none();
    let entries: Vec<&AccessEntry> = members.entries.iter().filter(is_open_by_policy).collect();
    html! { @if !entries.is_empty() {
        section.card { h2 { "Pull access granted by the registry policy" } ul.plain {
            @for entry in entries { li { div { (origin(entry)) } } }
        } }
    } }
}

fn origin(entry: &AccessEntry) -> Markup {
    html! {
        @match (entry.number, &entry.namespace) {
            (None, None) => { "Robot account permissions: " (entry.rule) }
            (None, Some(_)) => "Assigned as owner by an admin",
            (Some(_), namespace) => {
                @if namespace.is_some() { "Namespace settings: " } @else { "Registry policy: " }
                (sentences::item(&Item::from_line(&format!("rule {}", entry.rule))))
            }
        }
        @if let Some(group) = &entry.group { " (through @" (visible(group)) ")" }
    }
}
