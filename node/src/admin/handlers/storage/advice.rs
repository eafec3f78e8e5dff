//! The categories of the breakdown, each with the time at which its space is freed. That follows from the settings in force.

use crate::registry::Registry;
use flotilla_client::words::duration;
use flotilla_metadata::{
    self as metadata, View,
    query::{Breakdown, Purpose},
};
use flotilla_proto::{admin::storage::Category, wire::metadata as wire};

pub(super) struct Settings {
    delays: wire::GcDelays,
    is_paused: bool,
    trash_ms: u64,
    has_retention: bool,
    untagged_removal: String,
}

impl Settings {
    pub(super) fn of(registry: &Registry, view: &View) -> Result<Self, metadata::Error> {
        let (delays, gc) = view.gc()?;
        let cluster = view.cluster()?;
        Ok(Self {
            is_paused: gc.mode() != wire::GcMode::On,
            trash_ms: view.trash_period_ms()?,
            has_retention: registry.policy_rules(view)?.has_any_retention(&cluster),
            untagged_removal: untagged_removal(view)?,
            delays,
        })
    }
}

/// The time after which untagged images go to the trash, with its source. For example: `after 14 days, by the policy`.
pub(crate) fn untagged_removal(view: &View) -> Result<String, metadata::Error> {
    let delays = view.gc()?.0;
    let rules = view.policy()?.and_then(|policy| policy.keep).unwrap_or_default().retention;
    let rules: Vec<&wire::RetentionRule> = rules.iter().filter(|rule| rule.untagged_ms > 0).collect();
    let after = |ms: u64| format!("after {}", duration(ms.max(delays.grace_ms)));

    let by_default = match delays.untagged_ms {
        0 => "never".to_owned(),
        ms => format!("{}, by gc.deleteuntagged", after(ms)),
    };

    let has_namespace_rules = view.cluster()?.namespaces.is_some_and(|all| all.retention_rules > 0);
    let exception = if has_namespace_rules { ", unless their namespace sets `untagged`" } else { "" };
    let times = || rules.iter().map(|rule| rule.untagged_ms);
    let Some((shortest, longest)) = times().min().zip(times().max()) else { return Ok(by_default + exception) };
    let time =
        if shortest == longest { after(longest) } else { format!("{} to {}", after(shortest), duration(longest)) };
    let without_exclusions = rules.iter().flat_map(|rule| &rule.set).filter(|set| set.except_repositories.is_empty());
    let mut patterns = without_exclusions.flat_map(|set| &set.repositories);
    Ok(match patterns.any(|pattern| pattern == "**") {
        true => format!("{time}, by the policy{exception}"),
        false => format!("{time} where the policy has a rule with `untagged`; elsewhere {by_default}{exception}"),
    })
}

pub(super) fn categories(settings: &Settings, breakdown: &Breakdown, backup_bytes: u64) -> Vec<Category> {
    let bytes = |purpose: Purpose| breakdown.bytes.get(&purpose).copied().unwrap_or_default();
    let grace = duration(settings.delays.grace_ms);
    let delete_delay = duration(settings.delays.delete_ms);
    let unless_paused = |freed: String, sooner: &str| match settings.is_paused {
        true => [
            "Not while garbage collection is paused.".to_owned(),
            "See `flotillactl gc status` for the reason.".to_owned(),
        ],
        false => [freed, sooner.to_owned()],
    };

    let tagged = match settings.has_retention {
        true => "Moved to the trash when a user or a retention rule deletes the images.",
        false => "Moved to the trash when you delete the images. There is no retention rule.",
    };
    vec![
        category(
            "tagged",
            "Tagged images",
            bytes(Purpose::Tagged),
            [tagged.to_owned(), "Run `flotillactl delete --purge IMAGE`, which cannot be undone, or add a retention rule to the policy.".to_owned()],
        ),
        category(
            "untagged",
            "Untagged images",
            bytes(Purpose::Untagged),
            unless_paused(
                format!("Moved to the trash: {}.", settings.untagged_removal),
                "Set `untagged` in a retention rule, or run `flotillactl delete --purge REPOSITORY@DIGEST`.",
            ),
        ),
        category(
            "cache",
            "Pull-through cache",
            bytes(Purpose::Cache),
            unless_paused(
                "Evicted when not pulled for proxy.ttl, when the cache exceeds proxy.size, or when its volume is nearly full.".to_owned(),
                "Run `flotillactl proxy purge`, and then `flotillactl gc purge`.",
            ),
        ),
        category(
            "trash",
            "Trash",
            bytes(Purpose::Trash),
            unless_paused(
                format!("Deleted {} after they were moved there.", duration(settings.trash_ms)),
                "Run `flotillactl gc purge`. It first shows what you could no longer undelete.",
            ),
        ),
        category(
            "uploads",
            "Unfinished uploads",
            bytes(Purpose::Uploads),
            unless_paused(
                format!(
                    "Open uploads expire after 6 hours without a request, and layers without a manifest after {grace}."
                ),
                "Cannot be freed sooner, because a push may still need them.",
            ),
        ),
        category(
            "pending_deletion",
            "Pending deletions",
            bytes(Purpose::PendingDeletion),
            unless_paused(
                format!(
                    "Freed {delete_delay} after they were last referenced, so that running pulls and restores still work."
                ),
                "Run `flotillactl gc purge`. It leaves only the older copies of layers that were uploaded again.",
            ),
        ),
        category(
            "backups",
            "Metadata backups",
            backup_bytes,
            ["Freed when they are older than backup.window.".to_owned(), "Lower backup.window.".to_owned()],
        ),
    ]
}

fn category(name: &str, title: &str, bytes: u64, [freed, sooner]: [String; 2]) -> Category {
    let mut category = Category::default();
    name.clone_into(&mut category.name);
    title.clone_into(&mut category.title);
    category.bytes = bytes;
    category.freed = freed;
    category.sooner = sooner;
    category
}
