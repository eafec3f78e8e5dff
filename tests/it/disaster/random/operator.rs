//! An operator who does only what `status` advises. It reads the `source` of a problem, and never its text.

use super::site::Site;
use crate::disaster::{LIMIT, ctl};
use anyhow::{Context as _, Result, ensure};
use flotilla_proto::admin::{Problem, stores::BrokenImage};

/// Tries the remedy of each problem once. The cluster must solve problems from other sources by itself.
pub(super) async fn follow_advice(site: &mut Site, problems: &[Problem]) -> Result<()> {
    for problem in problems {
        match problem.source.as_str() {
            "blobs" => push_broken_images(site).await?,
            "collection" => {
                let (code, output) = ctl(site.node(), "gc resume").await;
                ensure!(code == 0, "gc resume: {output}");
            }
            _ => {}
        }
    }
    Ok(())
}

/// Looks for damage that leaves no other trace, and returns the output. What it finds must appear in `status`.
pub(super) async fn verify(site: &mut Site) -> String {
    let (code, output) = ctl(site.node(), "verify --hash").await;
    format!("verify --hash exited with {code}: {output}")
}

async fn push_broken_images(site: &mut Site) -> Result<()> {
    let output = site.node().operate(&["broken", "--json"], LIMIT).await?;
    let broken: Vec<BrokenImage> = serde_json::from_slice(&output.stdout).context("output of `broken`")?;
    ensure!(!broken.is_empty(), "`broken` lists no image");

    for BrokenImage { digest, .. } in broken {
        let image =
            site.images.keys().find(|image| image.digest() == digest).context("nobody has pushed this image")?;
        site.push(*image).await?;
    }
    Ok(())
}
