//! The webhooks of namespaces. They get the events of their namespace's activity (`metadata::state::activity`).
//!
//! `words` and `harbor` describe an event, `request` checks a receiver and sends to it, and `worker` sends all events from the
//! leader. Each webhook is a cursor in the activity, and has a task of its own. `edit` changes one in place.

mod edit;
mod harbor;
mod request;
mod words;
mod worker;

pub(crate) use edit::{edited, format_of, version};
pub(crate) use request::{
    Notifier, Receiver, allowed_hosts, has_lost_secrets, has_secrets_of, payload, target, usable_url,
};
pub(crate) use words::{author, class, sentence};
pub(crate) use worker::Dispatcher;
