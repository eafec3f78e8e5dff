//! Edits of a webhook. Its record keeps its id, and so its cursor in the activity.
//!
//! Apply compares only that id, because a backup has no secrets to compare. So the proposer checks the version, and of two edits
//! that are proposed at the same moment, the later one wins.

use super::request::{has_lost_secrets, target, usable_url};
use flotilla_proto::{
    admin::{
        Refused,
        access::Password,
        namespaces::{AddWebhook, EVENTS, EditWebhook, HarborFormat, WebhookFormat},
    },
    wire::metadata as wire,
};
use sha2::{Digest as _, Sha256};

pub(crate) fn format_of(target: &wire::WebhookTarget) -> WebhookFormat {
    let harbor_format = target.harbor_format.map(|_| match target.harbor_format() {
        wire::HarborFormat::Default => HarborFormat::Default,
        wire::HarborFormat::CloudEvents => HarborFormat::CloudEvents,
    });
    WebhookFormat::of(target.chat, harbor_format)
}

/// Has one hash for each setting, so that a refusal can name those that have changed.
pub(crate) fn version(target: &wire::WebhookTarget) -> String {
    settings(target).map(|setting| setting.hash).join(".")
}

struct Setting {
    hash: String,
    /// The message for someone who knows another value. It contains no secret.
    news: String,
}

fn settings(target: &wire::WebhookTarget) -> [Setting; 4] {
    // No answer has the random id, so a reader cannot test guesses of a secret against its hash.
    let setting = |value: &[u8], news: String| {
        let hash = Sha256::new().chain_update(&target.id).chain_update(value).finalize();
        Setting { hash: hex::encode(&hash[..4]), news }
    };
    let format = format_of(target).title();
    let events = if target.events.is_empty() { "all events".to_owned() } else { target.events.join(", ") };
    let header = if target.authorization.is_empty() { "no" } else { "a new" };
    [
        setting(&target.url, format!("it has a new URL at {}", target.origin)),
        setting(&target.authorization, format!("it has {header} Authorization header")),
        setting(format.as_bytes(), format!("its payload format is now {format}")),
        setting(events.as_bytes(), format!("it now sends {events}")),
    ]
}

fn ensure_version(present: &wire::WebhookTarget, name: &str, expected: &str) -> Result<(), Refused> {
    let mut expected_hashes = expected.split('.');
    let changed = settings(present).into_iter().filter(|setting| expected_hashes.next() != Some(&setting.hash));
    let news: Vec<String> = changed.map(|setting| setting.news).collect();
    if news.is_empty() {
        return Ok(());
    }
    Err(Refused::Outdated(format!("someone else has changed the webhook {name} in the meantime: {}", news.join("; "))))
}

/// The record after an edit by `editor`. `hosts` are those that the policy allows.
pub(crate) fn edited(
    present: &wire::WebhookTarget,
    asked: EditWebhook,
    editor: String,
    hosts: &[String],
) -> Result<wire::WebhookTarget, Refused> {
    let EditWebhook { namespace, name, url, authorization, format, events, replaces } = asked;
    if let Some(expected) = &replaces {
        ensure_version(present, &name, expected)?;
    }
    if has_lost_secrets(present) {
        usable_url(present, hosts).map_err(Refused::Conflict)?;
    }

    // An empty list stands for all events, so naming them all changes nothing.
    let has_all = |events: &[String]| EVENTS.iter().all(|event| events.iter().any(|own| own == event));
    let events = events.filter(|events| !(present.events.is_empty() && has_all(events)));
    let keeps_header = authorization.is_none() && !present.authorization.is_empty();
    let format = format.unwrap_or_else(|| format_of(present));
    let stored = |secret: &[u8]| Password(String::from_utf8_lossy(secret).into_owned());
    let whole = AddWebhook {
        namespace,
        name,
        url: url.unwrap_or_else(|| stored(&present.url)),
        authorization: authorization.or_else(|| Some(stored(&present.authorization))),
        chat: format == WebhookFormat::Chat,
        format: format.harbor(),
        events: events.unwrap_or_else(|| present.events.clone()),
    };
    let mut next = target(&whole, editor, hosts).map_err(Refused::Invalid)?;

    // Otherwise an owner could read the header by sending it to a receiver of their own.
    if keeps_header && next.origin != present.origin {
        return Err(Refused::Invalid(format!(
            "the Authorization header was entered for {}: to send to another host, enter it again or remove it",
            present.origin
        )));
    }

    // A webhook that is paused because its user has left stays paused while it has that user's URL.
    if next.url == present.url {
        next.added_by.clone_from(&present.added_by);
    }
    next.id = present.id.clone();
    Ok(next)
}
