//! The command `tag`.

use crate::{Node, images::exact, output};
use clap::Args;
use flotilla_proto::{admin::repositories::TagImage, oci::ImageName};

/// Give an image another tag, or promote it to another repository
///
/// Its platforms and signatures go with it, and no layer is transferred.
#[derive(Args)]
#[command(after_help = "flotillactl tag team/app:v1 team/app:stable --replace\nflotillactl tag dev/app:v1 prod/app:v1")]
pub(crate) struct Arguments {
    /// The image, by tag or digest
    image: ImageName,
    /// REPOSITORY:TAG
    target: String,
    /// Move the tag if it points to another image
    #[arg(long)]
    replace: bool,
}

pub(crate) async fn run(node: &Node, Arguments { image, target, replace }: Arguments) -> anyhow::Result<()> {
    let to = exact(&target)?.to_string();
    let digest = node.open()?.ask(TagImage { from: image.to_string(), to: to.clone(), replace }).await?;
    node.show(&serde_json::json!({ "image": to, "digest": digest }), |_| {
        output::line(&format!("{to} points to {}", output::short(&digest)))
    })
}
