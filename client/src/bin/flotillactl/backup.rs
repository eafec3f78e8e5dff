//! `flotillactl backup`: the archive of the metadata in the blob store.

use crate::{Node, output};
use clap::Subcommand;
use flotilla_proto::admin::{Backup as Archive, Moment, requests::GetBackup};

#[derive(Subcommand)]
pub(crate) enum Backup {
    /// Show the time ranges available for point-in-time restore, and any gaps between them
    #[command(after_help = "flotillactl backup status")]
    Status,
}

pub(crate) async fn run(node: &Node, command: Backup) -> anyhow::Result<()> {
    match command {
        Backup::Status => node.show(&node.open()?.ask(GetBackup {}).await?, status),
    }
}

fn status(archive: &Archive) -> anyhow::Result<()> {
    let Archive { prefix, spans, snapshot, snapshot_bytes, now_wall, blobs_from_wall } = archive;
    let at = |moment: Moment| {
        let age = output::duration(now_wall.saturating_sub(moment.wall));
        format!("{age} ago (index {})", moment.index)
    };
    let (Some(last), Some(snapshot)) = (spans.last(), snapshot) else {
        return output::line(&format!("{prefix} has no snapshot: nothing can be restored; check backup.enabled"));
    };
    output::line(&format!("archive in {prefix}"))?;
    output::line(&format!("last change: {}", at(last.to)))?;
    output::line(&format!("last snapshot: {}, {}", at(*snapshot), output::size(*snapshot_bytes)))?;
    for span in spans {
        output::line(&format!("can be restored: from {} to {}", at(span.from), at(span.to)))?;
    }
    if spans[0].from.wall < *blobs_from_wall {
        let kept = output::duration(now_wall.saturating_sub(*blobs_from_wall));
        output::line(&format!("images of moments before the last {kept} may lack blobs"))?;
    }
    match spans.len() {
        1 => Ok(()),
        _ => {
            output::line("between these times, the blob store was not available for too long, or objects were deleted")
        }
    }
}
