//! Human-readable output.

use flotilla_client::text::visible;
use flotilla_proto::admin::{Actor, Change, Collected, Collection, Deleted, Holder, Member, Status, Verification, Why};
use std::{
    io::Write,
    process::ExitCode,
    time::{SystemTime, UNIX_EPOCH},
};

/// Failure to write to standard output.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output")]
struct Unwritten(#[source] std::io::Error);

/// Prints a line. Control characters and line breaks in it are escaped, because it may contain names and reasons of other people.
pub(crate) fn line(text: &str) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{}", visible(text)).map_err(Unwritten)?)
}

/// Prints several lines that this program has made.
pub(crate) fn page(text: &str) -> anyhow::Result<()> {
    text.lines().try_for_each(line)
}

/// Prints a line on standard error, escaped as by [`line()`].
pub(crate) fn complain(text: &str) {
    // If standard error fails, there is no other way to report it.
    let _ = writeln!(std::io::stderr(), "flotillactl: {}", visible(text));
}

/// Prints a line for each item, with `before` in front of it.
fn lines(before: &str, items: &[String]) -> anyhow::Result<()> {
    items.iter().try_for_each(|item| line(&format!("{before}{item}")))
}

/// Prints an error on standard error, and returns `code`.
pub(crate) fn failed(error: &anyhow::Error, code: ExitCode) -> ExitCode {
    // A reader like `head` has all that it wants.
    if error.downcast_ref().is_none_or(|Unwritten(cause)| cause.kind() != std::io::ErrorKind::BrokenPipe) {
        complain(&format!("{error:#}"));
    }
    code
}

/// Prints a status: first the most important problem, then the node, and the members as a table.
pub(crate) fn status(status: &Status) -> anyhow::Result<()> {
    match &status.problem {
        Some(problem) => line(&format!("problem: {problem}"))?,
        None if status.feature_level > 0 => line("healthy")?,
        // An older version, which does not look for problems.
        None => {}
    }
    lines("note: ", &status.notes)?;
    let leader = status.leader.map_or_else(|| "unknown".to_owned(), |id| format!("node {id}"));
    let id = status.node_id.map_or_else(|| "without ID".to_owned(), |id| id.to_string());
    let cluster = status.cluster_id.as_deref().unwrap_or("none yet");
    line(&format!("node {id} ({}) · {} · {}", status.name, status.role, status.readiness))?;
    line(&format!(
        "cluster {cluster} · leader {leader} · term {} · feature level {}",
        status.term, status.feature_level
    ))?;
    line(&format!(
        "log: last {} · committed {} · applied {} · purged {}",
        status.last_log, status.committed, status.applied_index, status.purged
    ))?;
    line(&format!(
        "{} repositories · {} blobs, {} bytes · {} open uploads · version {}",
        status.repositories, status.blobs, status.blob_bytes, status.sessions, status.version
    ))?;
    let me = status.members.iter().find(|member| Some(member.id) == status.node_id);
    if let Some(expiry) = me.and_then(|member| member.certificate_expiry) {
        line(&format!("certificate: {}", expires(expiry)))?;
    }
    if let Some(hash) = &status.state_hash {
        line(&format!("state at {}: sha256:{}", hash.index, hash.sha256))?;
    }
    line("")?;
    members(&status.members)
}

/// Prints the members of the cluster as a table.
pub(crate) fn members(members: &[Member]) -> anyhow::Result<()> {
    let row = |[id, role, address, answered, lag, version, level, free, certificate]: [&str; 9]| {
        let node = format!("{id:>8}  {role:<9}  {address:<24}  {answered:<10}  {lag:>6}");
        line(format!("{node}  {version:<7}  {level:>5}  {free:>4}  {certificate}").trim_end())
    };
    let certificate = if members.iter().any(|member| member.certificate_expiry.is_some()) { "CERTIFICATE" } else { "" };
    row(["ID", "ROLE", "ADDRESS", "ANSWERED", "LAG", "VERSION", "LEVEL", "FREE", certificate])?;
    for member in members {
        let seat = if member.voter { "voter" } else { "learner" };
        let answered = match member.silent_ms {
            None => "-".to_owned(),
            Some(..2_000) => "now".to_owned(),
            Some(silent) => format!("{} ago", duration(silent)),
        };
        let lag = member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let free = member.disk_free.zip(member.disk_size);
        let free = free.map_or_else(|| "-".to_owned(), |(free, size)| format!("{}%", free / (size / 100).max(1)));
        row([
            &member.id.to_string(),
            member.role.as_deref().unwrap_or(seat),
            &member.address,
            &answered,
            &lag,
            member.version.as_deref().unwrap_or("-"),
            &member.feature_level.map_or_else(|| "-".to_owned(), |level| level.to_string()),
            &free,
            &member.certificate_expiry.map(expires).unwrap_or_default(),
        ])?;
    }
    Ok(())
}

/// Prints the state of garbage collection.
pub(crate) fn collection(collection: &Collection) -> anyhow::Result<()> {
    mode(collection)?;
    let delays = collection.delays;
    let untagged = if delays.untagged_ms == 0 { "off".to_owned() } else { duration(delays.untagged_ms) };
    line(&format!(
        "delays: grace {} · promise {} · delete {} · sweep {} · untagged {untagged}",
        duration(delays.grace_ms),
        duration(delays.promise_ms),
        duration(delays.delete_ms),
        duration(delays.sweep_ms)
    ))?;
    line(&format!("breaker: {} of {} bytes in 24 hours", collection.day_bytes, collection.day_bytes_max))?;
    line(&format!("suspect blobs: {}", collection.suspects))?;
    line("")?;
    line(&format!("{:<16} {:>9} {:>9}  LATE", "QUEUE", "WAITING", "DUE"))?;
    for queue in &collection.queues {
        let late = queue.oldest_due_ms.map_or_else(|| "-".to_owned(), duration);
        let more = if queue.more { "+" } else { "" };
        line(&format!("{:<16} {:>9} {:>9}  {late}", queue.name, format!("{}{more}", queue.waiting), queue.due))?;
    }
    Ok(())
}

/// Prints the mode of garbage collection.
pub(crate) fn mode(collection: &Collection) -> anyhow::Result<()> {
    let by = if collection.breaker { "by the breaker, " } else { "" };
    match collection.mode.as_str() {
        "on" => line("garbage collection is on"),
        "verify" => line(&format!("garbage collection is in mode verify: {}", collection.reason)),
        mode => line(&format!("garbage collection is {mode}: {by}{}", collection.reason)),
    }
}

/// Prints the result of a collection or a dry run.
pub(crate) fn collected(collected: &Collected, dry_run: bool) -> anyhow::Result<()> {
    lines("manifest ", &collected.manifests)?;
    lines("blob ", &collected.blobs)?;
    let verb = if dry_run { "would be collected" } else { "collected" };
    line(&format!(
        "{} manifests, {} links and {} blobs ({} bytes) {verb}; {} blobs stay",
        collected.manifests.len(),
        collected.links,
        collected.blobs.len(),
        collected.bytes,
        collected.marked
    ))?;
    let verb = if dry_run { "would be deleted" } else { "are being deleted" };
    line(&format!(
        "objects of {} dead segment lists ({} bytes) {verb} from the store",
        collected.lists, collected.list_bytes
    ))?;
    if let Some(reason) = &collected.breaker {
        line(&format!(
            "garbage collection has paused itself: {reason}; if these deletes are intended, run `flotillactl gc resume`"
        ))?;
    }
    match collected.more {
        true => line("more garbage is due than shown here"),
        false => Ok(()),
    }
}

/// Prints everything that keeps a digest or an object.
pub(crate) fn why(why: &Why) -> anyhow::Result<()> {
    if let Some(object) = &why.object {
        let age = object.age_ms.map(|age| format!(", for {}", duration(age))).unwrap_or_default();
        let left = match (object.state.as_str(), object.left_ms) {
            (_, None) => String::new(),
            (_, Some(0)) => ", due now".to_owned(),
            (_, Some(left)) => format!(", due in {}", duration(left)),
        };
        let list = object.list.as_ref().map(|list| format!(" (segment list {list})")).unwrap_or_default();
        return line(&format!("{}: {}{age}{left}{list}", why.asked, object.state));
    }
    match &why.blob {
        Some(blob) => {
            let suspect = if blob.suspect { ", suspect: missing or damaged, push it again" } else { "" };
            line(&format!(
                "{}: a blob of {} bytes, linked by {}{suspect}",
                why.asked,
                blob.size,
                counted(blob.links, "repository", "repositories")
            ))?;
            lines("  object ", &blob.objects)?;
        }
        None if why.places.is_empty() && why.condemned.is_empty() => {
            line(&format!("{}: not found", why.asked))?;
        }
        None => line(&format!("{}: no blob", why.asked))?,
    }
    for gone in &why.condemned {
        let left = match gone.left_ms {
            0 => "can be deleted now".to_owned(),
            left => format!("can be deleted in {}", duration(left)),
        };
        let (bytes, age) = (gone.bytes, duration(gone.age_ms));
        line(&format!("  was a blob of {bytes} bytes; condemned for {age}, its objects {left}"))?;
        lines("    object ", &gone.objects)?;
    }
    if why.paused && !(why.condemned.is_empty() && why.places.is_empty()) {
        line("  garbage collection is not on: nothing is deleted until it resumes (`flotillactl gc status`)")?;
    }
    for held in &why.places {
        place(held, why.paused)?;
    }
    match why.more {
        true => line("the list is incomplete"),
        false => Ok(()),
    }
}

fn place(place: &Holder, paused: bool) -> anyhow::Result<()> {
    line(&format!("{}{}", place.repository, if place.deleted { " (deleted, is being removed)" } else { "" }))?;
    if let Some(link) = &place.link {
        match link.lease_ms {
            Some(0) => line("  blob: no manifest references it; its lease is over, it may be collected")?,
            Some(left) => line(&format!("  blob: no manifest references it; held by a lease for {}", duration(left)))?,
            None => line(&format!("  blob: referenced by {}", counted(link.references, "manifest", "manifests")))?,
        }
        lines("    manifest ", &link.manifests)?;
    }
    if let Some(manifest) = &place.manifest {
        line(&format!("  manifest: {}, pushed {}", manifest.media_type, change(&manifest.pushed)))?;
        for holder in &manifest.tags {
            line(&format!("    held by tag {}, set {}", holder.tag, change(&holder.set)))?;
        }
        for parent in &manifest.parents {
            line(&format!("    held by index {parent}, if that index is held"))?;
        }
        if let Some(subject) = &manifest.subject {
            let there = if manifest.subject_there {
                "held by its subject, if that subject is held:"
            } else {
                "its subject does not exist:"
            };
            line(&format!("    {there} {subject}"))?;
        }
        for referrer in &manifest.referrers {
            line(&format!("    referrer {referrer} (does not hold it)"))?;
        }
        if let Some(left) = manifest.review_ms {
            line(&format!("    lost its index or subject; checked for deletion in {}", duration(left)))?;
        }
        if let Some(age) = manifest.untagged_ms {
            let left = manifest
                .untagged_left_ms
                .map_or_else(|| "kept".to_owned(), |left| format!("checked for deletion in {}", duration(left)));
            line(&format!("    without a tag for {}; {left}", duration(age)))?;
        }
        if let Some(age) = manifest.unused_ms {
            line(&format!("    cached from an upstream; last pulled {} ago", duration(age)))?;
        }
    }
    if let Some(trash) = &place.trash {
        let until = match trash.left_ms {
            0 if paused => "while garbage collection is not on".to_owned(),
            left => format!("for {}", duration(left)),
        };
        line(&format!("  manifest in the trash: can be undeleted {until}"))?;
        line(&format!("    deleted {}", change(&trash.deletion)))?;
        lines("    with tag ", &trash.tags)?;
    }
    Ok(())
}

/// Prints everything that can be undeleted, in the notation that `undelete` accepts.
pub(crate) fn trash(repository: &str, deleted: &Deleted) -> anyhow::Result<()> {
    let left = |ms: u64| match ms {
        0 => "while garbage collection is not on".to_owned(),
        ms => format!("for {}", duration(ms)),
    };
    for manifest in &deleted.manifests {
        let tags = match manifest.trash.tags.is_empty() {
            true => String::new(),
            false => format!(", with tags {}", manifest.trash.tags.join(", ")),
        };
        line(&format!("{repository}@{}  {}{tags}", manifest.digest, left(manifest.trash.left_ms)))?;
    }
    for tag in &deleted.tags {
        line(&format!("{repository}:{}  {}, to {}", tag.tag, left(tag.left_ms), tag.digest))?;
    }
    match deleted.more {
        true => line("the list is incomplete"),
        false if deleted.manifests.is_empty() && deleted.tags.is_empty() => line("nothing can be undeleted"),
        false => Ok(()),
    }
}

/// Prints the result of a verification.
pub(crate) fn verification(seen: &Verification) -> anyhow::Result<()> {
    lines("", &seen.differences)?;
    if let Some(error) = &seen.error {
        line(&format!("the verification ended early: {error}"))?;
    }
    if seen.new_checksums > 0 {
        line(&format!("{} got new checksums", counted(seen.new_checksums, "blob", "blobs")))?;
    }
    if seen.suspects > 0 {
        line("the content of suspect blobs is missing or damaged: push the images again")?;
    }
    line(&format!(
        "{} differences; {} blobs ({} suspect), {} bytes read, {} objects in the store",
        seen.differences_all, seen.blobs, seen.suspects, seen.bytes, seen.keys
    ))
}

/// Formats the person or component that made a change.
pub(crate) fn actor(Actor { kind, name }: &Actor) -> String {
    match kind.as_str() {
        "user" => name.clone(),
        "anonymous" => "an anonymous client".to_owned(),
        "operator" => format!("an operator ({name})"),
        "collection" => "garbage collection".to_owned(),
        "cache" => "the pull-through cache".to_owned(),
        _ => "an unknown client".to_owned(),
    }
}

fn change(Change { by, time }: &Change) -> String {
    format!("{time} by {}", actor(by))
}

/// Formats a number with its noun.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Formats the expiry of a certificate, which is given in Unix seconds.
fn expires(expiry: u64) -> String {
    #[expect(clippy::disallowed_methods, reason = "certificates contain wall time")]
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    match expiry.checked_sub(now.as_secs()) {
        Some(left) => format!("expires in {} days", left / 86_400),
        None => "has expired".to_owned(),
    }
}

/// Formats milliseconds as a duration.
pub(crate) fn duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0 => format!("{ms}ms"),
        1..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        _ => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
    }
}
