use flotilla_base::config::Config;
use flotilla_raft::offline::{self, Damage};

/// `flotilla repair`: reports damage in the data directory of a stopped node. `accept` removes the damaged part of the log.
///
/// # Errors
/// If the data directory is in use, or cannot be read or written.
pub(crate) async fn repair(config: &Config, accept: bool) -> anyhow::Result<String> {
    let Damage { log, state, kept } = offline::repair(config, accept).await?;
    let mut page = match (log, accept) {
        (None, false) => "The log has no damage.\n".to_owned(),
        (None, true) => "The log has no damage; nothing was removed.\n".to_owned(),
        (Some(loss), false) => format!(
            "{} is damaged at byte {}. The {} bytes from there on cannot be used. To remove them, run this \
             again with --accept-loss; the changes in them are lost.\n",
            loss.path.display(),
            loss.at,
            loss.bytes
        ),
        (Some(loss), true) => {
            format!("{} was cut at byte {}: {} bytes are lost.\n", loss.path.display(), loss.at, loss.bytes)
        }
    };
    if let Some(kept) = kept {
        page += &format!("The files as they were are in {}. Delete it when you no longer need them.\n", kept.display());
    }
    if let Some(reason) = state {
        page += &format!(
            "{} is damaged ({reason}). If the log has every entry since the first, the node rebuilds it at the next start. \
             Otherwise replace it with a copy of the same directory of another stopped node of this cluster.\n",
            config.data_dir.join("state").display()
        );
    }
    Ok(page)
}
