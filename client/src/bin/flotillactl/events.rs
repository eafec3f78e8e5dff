//! The command `events`, for changes of the registry's content.

use crate::{Node, output};
use anyhow::Context;
use clap::Args;
use flotilla_client::admin::Error;
use flotilla_proto::admin::{Event, Gap, requests::GetEvents};
use std::time::Duration;

/// Interval at which new events are queried.
const POLL: Duration = Duration::from_secs(1);

/// Show pushes, deletions and other events, oldest first
///
/// Each event has a cursor that is valid on every node. Use `--since CURSOR` to resume after an event without missing
/// any. Requires `events.enabled` in the configuration.
#[derive(Args)]
#[command(after_help = "flotillactl events --since 1h\nflotillactl events --follow --repository 'team/**'")]
pub(crate) struct Events {
    /// Show only events after a cursor, an age (1h), or a UTC time (2026-01-31 or 2026-01-31T08:00)
    #[arg(long, value_name = "CURSOR|TIME")]
    since: Option<String>,
    /// Stream new events as they occur
    #[arg(long)]
    follow: bool,
    /// Show only events for repositories that match this pattern, such as team/**
    #[arg(long, value_name = "PATTERN")]
    repository: Option<String>,
}

/// Prints one event per line. Each has a cursor, from which a later command can continue.
pub(crate) async fn run(node: &Node, Events { mut since, follow, repository }: Events) -> anyhow::Result<()> {
    let asked = node.open()?;
    // `None` until the node has answered once.
    let mut is_up = None;
    loop {
        let request = GetEvents { since: since.clone(), repository: repository.clone(), ..Default::default() };
        let page = match asked.ask(request).await {
            Ok(page) => page,
            Err(error) if follow && is_up.is_some() && is_temporary(&error) => {
                if is_up.replace(false) == Some(true) {
                    output::complain(&format!("{}; trying again", output::describe(&error.into())));
                }
                tokio::time::sleep(POLL).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        is_up = Some(true);
        if let Some(gap) = &page.gap {
            print_gap(node, gap)?;
        }
        page.events.iter().try_for_each(|event| print(node, event))?;
        since = Some(page.cursor.to_string());
        match (page.more, follow) {
            (true, _) => {}
            (false, true) => tokio::time::sleep(POLL).await,
            (false, false) => return Ok(()),
        }
    }
}

/// True if the node may answer later, for example after its restart.
fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Port { .. } | Error::Broken(_) => true,
        Error::Refused { status, .. } => *status == 503,
        Error::Tls { .. } | Error::Answer(_) => false,
    }
}

fn print_gap(node: &Node, Gap { cursor, events }: &Gap) -> anyhow::Result<()> {
    match node.json {
        true => output::line(&serde_json::json!({ "cursor": cursor, "event": "gap", "events": events }).to_string()),
        false => output::line(&format!("{cursor}  {events} events are missing, because they were dropped")),
    }
}

fn print(node: &Node, event: &Event) -> anyhow::Result<()> {
    if node.json {
        return output::line(&serde_json::to_string(event).context("event")?);
    }
    let Event { cursor, time, event, object, repository, tag, digest, by, detail, .. } = event;
    let mut text = format!("{cursor}  {time}  {event} {object}");
    let by = if object == "cluster" || !detail.is_empty() { String::new() } else { output::actor(by) };
    for (before, part) in [(" ", repository), (":", tag), ("@", digest), (" by ", &by), (": ", detail)] {
        if !part.is_empty() {
            text += before;
            text += part;
        }
    }
    output::line(&text)
}
