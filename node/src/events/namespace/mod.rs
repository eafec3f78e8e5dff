//! The webhooks of namespaces. They get the events of their namespace's activity (`metadata::state::activity`).
//!
//! `words` describes an event, `request` checks a receiver and sends to it, and `worker` sends all events from the
//! leader. Each webhook is a cursor in the activity, and has a task of its own.

mod request;
mod words;
mod worker;

pub(crate) use request::{allowed_hosts, has_lost_secrets, send_test, target, usable_url};
pub(crate) use words::{author, class, sentence};
pub(crate) use worker::Dispatcher;
