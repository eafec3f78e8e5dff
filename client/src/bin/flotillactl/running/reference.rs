//! References to images, as container engines write them.

use anyhow::{anyhow, ensure};
use flotilla_client::transfer::Name;
use http::uri::Authority;

/// Longest reference in bytes: a host, a repository, a tag and a digest.
const BYTES_MAX: usize = 1_024;

/// Checks a reference, and returns it without the scheme that an engine may put before it.
pub(super) fn parse(text: &str) -> anyhow::Result<&str> {
    let text = text.trim();
    let text = ["docker-pullable://", "docker://"].iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
    ensure!(text.len() <= BYTES_MAX, "it is longer than {BYTES_MAX} bytes");
    ensure!(!text.contains(char::is_whitespace), "write one reference on each line, without other columns");
    ensure!(!is_image_id(text), "an image ID names no repository; write REPOSITORY@DIGEST");
    // Beside a digest, `Name` does not check the tag.
    for part in [text, without_digest(text)] {
        let name: Name = part.parse().map_err(|problem: String| anyhow!(problem))?;
        ensure!(name.host.is_none_or(|host| host.parse::<Authority>().is_ok()), "its host is not valid");
    }
    Ok(text)
}

/// Host and repository of a reference.
pub(super) fn repository(reference: &str) -> &str {
    let tagged = without_digest(reference);
    tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(tagged, |(repository, _)| repository)
}

fn without_digest(reference: &str) -> &str {
    reference.split_once('@').map_or(reference, |(tagged, _)| tagged)
}

/// `docker ps` shows such an ID after the tag of a container has moved. It would pass as the name of a repository.
fn is_image_id(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    [12, 64].contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}
