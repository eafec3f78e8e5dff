//! An event of a namespace in words, and as the body of a request.

use crate::webhooks::{Source, envelope};
use flotilla_client::{text::visible, words::short};
use flotilla_metadata::View;
use flotilla_proto::{
    oci::Digest,
    wire::metadata::{self as wire, EventKind},
};

/// The name by which a webhook subscribes to an event.
pub(crate) fn class(event: &wire::Event) -> &'static str {
    envelope::class(event).map_or("settings", |(action, _)| action)
}

pub(crate) fn author(view: &View, event: &wire::Event) -> String {
    let actor = event.request.as_ref().and_then(|request| request.actor.clone());
    view.stamp(0, actor).author().unwrap_or_else(|| "the registry".to_owned())
}

/// The words after the author.
pub(crate) fn sentence(event: &wire::Event) -> String {
    let wire::Event { repository, tag, detail, .. } = event;
    let digest = Digest::from_bytes(&event.digest).map(|digest| digest.to_string()).unwrap_or_default();
    let digest = short(&digest);
    let image = if tag.is_empty() { format!("{repository}@{digest}") } else { format!("{repository}:{tag}") };
    match event.kind() {
        EventKind::PushManifest => format!("pushed {image} ({digest})"),
        EventKind::RollBack => format!("rolled {image} back to {digest}"),
        EventKind::DeleteManifest | EventKind::DeleteTag => format!("deleted {image}"),
        EventKind::UndeleteManifest | EventKind::UndeleteTag => format!("restored {image}"),
        EventKind::DeleteRepository => format!("deleted the repository {repository}"),
        EventKind::UndeleteRepository => format!("restored the repository {repository}"),
        EventKind::NewFinding => format!("reported new findings in {image}: {detail}"),
        EventKind::BlockImage => format!("blocked {image} by {detail}"),
        _ => detail.clone(),
    }
}

/// The JSON for a receiver.
pub(super) fn body(view: &View, namespace: &str, event: &wire::Event, is_chat: bool) -> Vec<u8> {
    if is_chat {
        let text = chat_text(&format!("{namespace}: {} {}", author(view, event), sentence(event)));
        return serde_json::json!({ "text": text }).to_string().into();
    }
    let mut event = event.clone();
    if event.kind() == EventKind::UndeleteRepository {
        event.detail = sentence(&event);
    }
    if event.repository.is_empty() {
        event.repository = format!("{namespace}/");
    }
    // The addresses of nodes are not for owners.
    let source = Source { addr: String::new(), id: String::new() };
    envelope::body_as((class(&event), &event.media_type), &event, &[], source)
}

/// Each line as code, in which chats see neither links nor mentions. Slack sees its `<…>` even there.
fn chat_text(text: &str) -> String {
    let line = |line| {
        format!("`{}`", visible(line).replace('`', "'").replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
    };
    text.lines().filter(|line| !line.trim().is_empty()).map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_mention_or_link_in_a_chat() {
        assert_eq!(super::chat_text("a` @all <!channel>\n\n[b](c)&"), "`a' @all &lt;!channel&gt;`\n`[b](c)&amp;`");
    }
}
