//! The table of namespaces, and an admin's form for a new one.

use super::{PATH, Tab};
use crate::ui::form_id;
use crate::ui::{
    Frame,
    admin::Section,
    frame::alert,
    words::{quota_size, size, usage_size},
};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::{
        overview::{GROWTH_DAYS, NamespaceRow, NamespaceTable, NamespaceUsage},
        ownership::CreateNamespace,
    },
    metadata::QUOTA_WARNING_PERCENT,
};
use maud::{Markup, html};

/// `creation` has the values of the form for a new namespace. It is `None` unless the reader is an admin.
pub(crate) fn page(
    frame: &Frame,
    filter: &str,
    table: &NamespaceTable,
    creation: Option<&CreateNamespace>,
    failure: Option<&str>,
) -> Markup {
    let is_admin = creation.is_some();
    let content = html! {
        div.head { div { h1 { "Namespaces" } p.facts { "Each namespace has its own members, rules, robot accounts and webhooks." } } }
        (alert(frame, failure))
        div.two[is_admin] {
            div.card {
                form.bar.filter action=(frame.path(PATH)) {
                    input type="text" name="text" value=(filter) aria-label="Filter by name" placeholder="Filter by name";
                    button.btn { "Filter" }
                }
                @if table.namespaces.is_empty() && failure.is_none() {
                    p.text { "No namespaces found whose settings you can view." }
                } @else {
                    table {
                        thead { tr {
                            th scope="col" { "Name and owners" }
                            th.num scope="col" { "Usage" }
                            th.num.wide scope="col" { (GROWTH_DAYS) "-day growth" }
                            th scope="col" { "Quota" }
                        } }
                        tbody { @for namespace in &table.namespaces { (row(frame, namespace, is_admin)) } }
                    }
                }
                @if let Some(next) = &table.next {
                    p.bar { a.btn rel="next" href=(frame.query(PATH, &[("text", filter), ("cursor", next)])) { "Next" } }
                }
            }
            @if let Some(typed) = creation { (creation_form(frame, typed)) }
        }
    };
    frame.page("Namespaces", &content)
}

fn row(frame: &Frame, NamespaceRow { usage, owners }: &NamespaceRow, is_admin: bool) -> Markup {
    let name = usage.name.as_str();
    html! { tr {
        td.name {
            a href=(frame.path(&Tab::Members.path(name))) { (name) }
            small {
                @if owners.is_empty() { "no owner" } @else { (visible(&owners.join(", "))) }
                @if is_admin { " · " a href=(frame.query(&Section::Ownership.path(), &[("namespace", name)])) aria-label={ "Manage " (name) } { "Manage" } }
            }
        }
        td.num { (usage_size(usage.used, usage.quota)) }
        td.num.wide.soft { (growth(usage)) }
        td { (quota_bar(usage)) }
    } }
}

pub(in crate::ui) fn growth(usage: &NamespaceUsage) -> Markup {
    html! { @if usage.growth < 0 { "−" } @else { "+" } (size(usage.growth.unsigned_abs())) }
}

pub(in crate::ui) fn quota_bar(usage: &NamespaceUsage) -> Markup {
    let Some((percent, quota)) = usage.percent().zip(usage.quota) else { return html! { span.soft { "none" } } };
    html! { span.quota {
        svg.meter.full[percent >= QUOTA_WARNING_PERCENT] aria-hidden="true" { rect width={ (percent.min(100)) "%" } height="6" {} }
        span { (percent) "% " span.soft { "of " (quota_size(quota)) } }
    } }
}

fn creation_form(frame: &Frame, typed: &CreateNamespace) -> Markup {
    html! {
        form.card id="create" method="post" action=(frame.path(PATH)) {
            (form_id::field())
            h2 { "New namespace" }
            div.text {
                label { "Name" input type="text" name="namespace" value=(typed.namespace) autocapitalize="none" spellcheck="false" required; }
                (owners_field(&typed.owners.join("\n")))
                label {
                    "Quota"
                    input type="text" name="quota" value=[&typed.quota];
                    small { "For example, 50GiB. Leave empty to use the policy default." }
                }
                button.btn.main { "Create" }
            }
        }
    }
}

pub(in crate::ui) fn owners_field(owners: &str) -> Markup {
    html! { label {
        "Owners"
        textarea name="owners" rows="2" autocapitalize="none" spellcheck="false" { (owners) }
        small { "One per line. For example, bob, ldap:bob or @ldap:team." }
    } }
}
