//! The command `webhook`.

use crate::{Node, output, policy};
use clap::{Subcommand, ValueEnum};
use flotilla_proto::admin::{
    access::Password,
    namespaces::{
        self, AddWebhook, ConfirmWebhook, DeleteWebhook, Delivery, EVENTS, EditWebhook, HarborFormat, ListWebhooks,
        TestWebhook, WebhookFormat,
    },
};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

#[derive(Subcommand)]
pub(crate) enum Webhook {
    /// List a namespace's webhooks and their latest deliveries
    #[command(alias = "ls", after_help = "flotillactl webhook list pay")]
    List {
        /// Namespace name
        namespace: String,
    },
    /// Add a webhook; the policy must allow its destination host
    #[command(
        after_help = "flotillactl webhook add pay deploy https://ci.example.com/hook --event push\nflotillactl webhook add pay kargo https://kargo.example.com/hook --format harbor --event push\nflotillactl webhook add pay team-chat - --chat"
    )]
    Add {
        /// Namespace name
        namespace: String,
        /// Webhook name
        name: String,
        /// Destination URL, or `-` to read it from standard input
        url: String,
        /// Payload format
        #[arg(long, value_name = "FORMAT", default_value = "events")]
        format: Format,
        /// Shorthand for --format chat
        #[arg(long, conflicts_with = "format")]
        chat: bool,
        /// Send only these events; can be repeated
        #[arg(long = "event", value_name = "EVENT", value_delimiter = ',', value_parser = EVENTS)]
        events: Vec<String>,
        /// File containing the value of the Authorization header
        #[arg(long, value_name = "FILE")]
        authorization_file: Option<PathBuf>,
    },
    /// Change a webhook
    ///
    /// It keeps the settings that you leave out, and the events that it has not delivered yet.
    #[command(after_help = "flotillactl webhook edit pay deploy --event push,delete")]
    Edit {
        /// Namespace name
        namespace: String,
        /// Webhook name
        name: String,
        /// Destination URL, or `-` to read it from standard input
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        /// Payload format
        #[arg(long, value_name = "FORMAT")]
        format: Option<Format>,
        /// Send only these events; can be repeated
        #[arg(long = "event", value_name = "EVENT", value_delimiter = ',', value_parser = EVENTS)]
        events: Option<Vec<String>>,
        /// File containing the value of the Authorization header; an empty file removes the header
        #[arg(long, value_name = "FILE")]
        authorization_file: Option<PathBuf>,
    },
    /// Send a test message
    ///
    /// Exits with 1 if the receiver does not accept it.
    #[command(after_help = "flotillactl webhook test pay deploy")]
    Test {
        /// Namespace name
        namespace: String,
        /// Webhook name
        name: String,
    },
    /// Resume a webhook that is paused because the user who added it has lost their access
    ///
    /// Confirm it only if that user cannot read what the receiver gets. Otherwise, delete it.
    #[command(after_help = "flotillactl webhook confirm pay deploy")]
    Confirm {
        /// Namespace name
        namespace: String,
        /// Webhook name
        name: String,
    },
    /// Delete a webhook
    #[command(alias = "rm", after_help = "flotillactl webhook delete pay deploy")]
    Delete {
        /// Namespace name
        namespace: String,
        /// Webhook name
        name: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Notifications in the registry:2 format
    Events,
    /// Chat messages for Slack, Mattermost and compatible services
    Chat,
    /// Harbor's default format, for pushes and deletions
    Harbor,
    /// Harbor's CloudEvents format, for pushes and deletions
    #[value(name = "cloudevents")]
    CloudEvents,
}

impl From<Format> for WebhookFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Events => Self::Events,
            Format::Chat => Self::Chat,
            Format::Harbor => Self::Harbor,
            Format::CloudEvents => Self::CloudEvents,
        }
    }
}

pub(crate) async fn run(node: &Node, command: Webhook) -> anyhow::Result<ExitCode> {
    let asked = node.open()?;
    match command {
        Webhook::List { namespace } => {
            node.show(&asked.ask(ListWebhooks { namespace }).await?, |all| match all.is_empty() {
                true => output::line("there are no webhooks"),
                false => all.iter().try_for_each(describe),
            })?
        }
        Webhook::Add { namespace, name, url, format, chat, events, authorization_file } => {
            let url = read_url(url)?;
            let authorization = authorization_file.as_deref().map(policy::read).transpose()?.map(Password);
            let chat = chat || format == Format::Chat;
            let format = WebhookFormat::from(format).harbor();
            asked.ask(AddWebhook { namespace, name: name.clone(), url, authorization, chat, format, events }).await?;
            node.show(&json!({ "added": name }), |_| output::line(&format!("the webhook {name} is added")))?;
        }
        Webhook::Edit { namespace, name, url, format, events, authorization_file } => {
            let request = EditWebhook {
                namespace,
                name: name.clone(),
                url: url.map(read_url).transpose()?,
                authorization: authorization_file.as_deref().map(policy::read).transpose()?.map(Password),
                format: format.map(WebhookFormat::from),
                events,
                replaces: None,
            };
            asked.ask(request).await?;
            node.show(&json!({ "edited": name }), |_| output::line(&format!("the webhook {name} is saved")))?;
        }
        Webhook::Test { namespace, name } => {
            let delivery = asked.ask(TestWebhook { namespace, name }).await?;
            node.show(&delivery, |delivery| output::line(&outcome(delivery)))?;
            return Ok(if delivery.accepted { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Webhook::Confirm { namespace, name } => {
            asked.ask(ConfirmWebhook { namespace, name: name.clone() }).await?;
            node.show(&json!({ "confirmed": name }), |_| output::line(&format!("the webhook {name} is confirmed")))?;
        }
        Webhook::Delete { namespace, name } => {
            asked.ask(DeleteWebhook { namespace, name: name.clone() }).await?;
            node.show(&json!({ "deleted": name }), |_| output::line(&format!("the webhook {name} is deleted")))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn read_url(argument: String) -> anyhow::Result<Password> {
    Ok(Password(if argument == "-" { policy::read(Path::new("-"))? } else { argument }))
}

fn outcome(delivery: &Delivery) -> String {
    format!("{}: {}", if delivery.accepted { "delivered" } else { "failed" }, delivery.result)
}

fn describe(webhook: &namespaces::Webhook) -> anyhow::Result<()> {
    let events = if webhook.events.is_empty() { "all events".to_owned() } else { webhook.events.join(", ") };
    output::line(&format!(
        "{}  {}  {events}{}  added by {}",
        webhook.name,
        webhook.origin,
        match webhook.harbor_format {
            Some(HarborFormat::Default) => ", in Harbor's format",
            Some(HarborFormat::CloudEvents) => ", as Harbor's CloudEvents",
            None if webhook.chat => ", as chat messages",
            None => "",
        },
        webhook.added_by
    ))?;
    output::lines("  it sends nothing, because ", webhook.problem.as_slice())?;
    webhook.deliveries.iter().try_for_each(|delivery| {
        output::line(&format!("  {}  {}  {}", output::ago(delivery.at.0), delivery.event, outcome(delivery)))
    })
}
