//! Links from the web UI to the manual.

use super::{PATH, link};
use crate::ui::Frame;
use maud::{Markup, html};

/// The guide for each page of the web UI, by the start of its path. The first match counts.
const GUIDES: &[(&str, &str)] = &[
    ("-/admin/users", "users.md"),
    ("-/admin/policy", "policy.md"),
    ("-/admin/cache", "pull-through.md"),
    ("-/admin/replication", "replication.md"),
    ("-/admin/storage", "gc.md"),
    ("-/admin/collection", "gc.md"),
    ("-/admin/events", "events.md"),
    ("-/admin/ownership", "teams.md"),
    ("-/admin", "accounts.md"),
    ("-/cluster", "monitoring.md"),
    ("-/findings", "trust.md"),
    ("-/logins", "people.md"),
    ("-/namespaces", "teams.md"),
    ("-/robots", "robots.md"),
];
/// The same for the tabs of a namespace, by the end of the path.
const GUIDES_OF_TABS: &[(&str, &str)] =
    &[("/robots", "robots.md"), ("/retention", "retention.md"), ("/immutable", "retention.md"), ("/trust", "trust.md")];
const GENERAL_GUIDE: &str = "web.md";

/// A link to the guide for the current page.
pub(in crate::ui) fn help_link(frame: &Frame) -> Markup {
    html! { a.help href=(link(frame, guide_for(&frame.here))) aria-label="Help" title="Help for this page" { "?" } }
}

fn guide_for(here: &str) -> &'static str {
    let path = here.split('?').next().unwrap_or_default();
    let of_tab = GUIDES_OF_TABS.iter().find(|(end, _)| path.starts_with("-/namespaces/") && path.ends_with(end));
    let of_page = GUIDES.iter().find(|(start, _)| path.starts_with(start));
    of_tab.or(of_page).map_or(GENERAL_GUIDE, |(_, guide)| guide)
}

/// Text in which references like `docs/gc.md#anchor` are links.
pub(in crate::ui) fn with_links(frame: &Frame, text: &str) -> Markup {
    html! { @for piece in text.split_inclusive([' ', '(']) {
        @let reference = piece.trim_end_matches([' ', ')', '.', ',', ';', ':']);
        @if is_reference(reference) {
            a href=(frame.path(reference)) { (reference) } (piece[reference.len()..])
        } @else {
            (piece)
        }
    } }
}

/// Messages can quote users, so only plain names count.
fn is_reference(word: &str) -> bool {
    let (file, anchor) = word.split_once('#').unwrap_or((word, ""));
    let is_plain = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-/".contains(&byte));
    file.strip_prefix(PATH).and_then(|file| file.strip_suffix(".md")).is_some_and(is_plain) && is_plain(anchor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn references_become_links_and_other_text_stays_text() {
        let frame = Frame { prefix: "/registry".to_owned(), ..Frame::default() };
        assert_eq!(
            with_links(&frame, "see (docs/gc.md#paused). <b> docs/\"x.md docs/../a.md").into_string(),
            "see (<a href=\"/registry/ui/docs/gc.md#paused\">docs/gc.md#paused</a>). &lt;b&gt; docs/&quot;x.md docs/../a.md"
        );
    }

    #[test]
    fn each_page_has_a_guide_that_exists() {
        assert_eq!(guide_for("-/namespaces/pay/retention?preset=builds"), "retention.md");
        assert_eq!(guide_for("pay/retention"), GENERAL_GUIDE);

        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        for (_, guide) in GUIDES.iter().chain(GUIDES_OF_TABS) {
            assert!(docs.join(guide).exists(), "{guide}");
        }
    }
}
