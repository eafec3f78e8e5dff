//! The command `tag`.

use crate::{Node, images::exact, output, repository::agrees};
use anyhow::ensure;
use clap::Args;
use flotilla_client::admin;
use flotilla_proto::{
    admin::repositories::{PlanTag, TagImage},
    oci::ImageName,
};
use std::io::{self, IsTerminal as _};

/// Tag an image, or promote it to another repository
///
/// Its platforms and signatures are included. No layers are transferred.
#[derive(Args)]
#[command(after_help = "flotillactl tag team/app:v1 team/app:stable --replace\nflotillactl tag dev/app:v1 prod/app:v1")]
pub(crate) struct Arguments {
    /// Source image, by tag or digest
    image: ImageName,
    /// REPOSITORY:TAG
    target: String,
    /// Overwrite the tag if it points to a different image
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    check: BlockCheck,
}

// The confirmation before a tag is set to an image that a trust rule blocks.
#[derive(Args)]
pub(crate) struct BlockCheck {
    /// Set the tag even if a trust rule would block the image. Without this flag, a terminal asks, and a script fails
    #[arg(long, short)]
    yes: bool,
}

impl BlockCheck {
    /// Returns true if the image would be blocked, and the user has accepted that.
    pub(crate) async fn run(&self, connection: &admin::Node, from: &str, to: &str) -> anyhow::Result<bool> {
        let state = match connection.ask(PlanTag { from: from.to_owned(), to: to.to_owned() }).await {
            // The change itself has the better message.
            Err(admin::Error::Refused { status: 400..=409, .. }) => return Ok(false),
            state => state?,
        };
        let Some(warning) = state.warning_for(to) else { return Ok(false) };

        output::complain(&format!("warning: {warning}"));
        if !self.yes {
            let can_ask = io::stdin().is_terminal() && io::stderr().is_terminal();
            ensure!(can_ask, "nothing was changed: to set the tag anyway, add --yes");
            ensure!(agrees("Set the tag anyway?")?, "nothing was changed");
        }
        Ok(true)
    }
}

pub(crate) async fn run(node: &Node, Arguments { image, target, replace, check }: Arguments) -> anyhow::Result<()> {
    let to = exact(&target)?.to_string();
    let connection = node.open()?;
    let allow_blocked = check.run(&connection, &image.to_string(), &to).await?;
    let digest = connection
        .ask(TagImage { from: image.to_string(), to: to.clone(), replace, expected: None, allow_blocked })
        .await?;
    node.show(&serde_json::json!({ "image": to, "digest": digest }), |_| {
        output::line(&format!("{to} points to {}", output::short(&digest)))
    })
}
