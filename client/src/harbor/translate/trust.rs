//! Harbor's "prevent vulnerable images from running", with its allowlists.

use super::Report;
use crate::harbor::settings::{Project, Settings};
use flotilla_proto::time;
use serde::Serialize;

const DAY_MS: u64 = 24 * 3_600_000;
/// More would not leave room in the document of a namespace.
const EXCEPTIONS_MAX: usize = 250;

#[derive(Debug, Serialize)]
pub(super) struct Rule {
    repositories: Vec<String>,
    severity: &'static str,
}

#[derive(Debug, Serialize)]
pub(super) struct Exception {
    repositories: Vec<String>,
    finding: String,
    until: String,
    reason: &'static str,
}

pub(super) fn rules(project: &Project, report: &mut Report) -> Vec<Rule> {
    let prevents_vulnerable = project.switch("prevent_vul") == Some(true);
    if prevents_vulnerable || project.requires_signatures() {
        report.warn(
            &project.name,
            "Harbor answers 412 to the copy of vulnerable or unsigned images; turn that setting off there after this run",
        );
    }
    if !prevents_vulnerable {
        return Vec::new();
    }

    report.note(
        &project.name,
        "Attention: scan results are not copied, so these projects serve no image until `flotillactl scan` has seen it",
    );
    // With any other value, every finding blocks.
    let threshold = project.metadata.get("severity").map(|severity| severity.to_lowercase());
    let severity = ["low", "medium", "high", "critical"].into_iter().find(|known| threshold.as_deref() == Some(known));
    vec![Rule { repositories: vec![project.everything()], severity: severity.unwrap_or("unknown") }]
}

pub(super) fn exceptions(harbor: &Settings, project: &Project, now: u64, report: &mut Report) -> Vec<Exception> {
    // Harbor uses one of the two lists, and never both.
    let has_own_list = project.switch("reuse_sys_cve_allowlist") == Some(false);
    let list = if has_own_list { &project.cve_allowlist } else { &harbor.allowlist };

    let end = list.expires_at.map(|seconds| u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000));
    if list.items.is_empty() || end.is_some_and(|end| end <= now) {
        return Vec::new();
    }
    let until = time::rfc3339(end.unwrap_or_else(|| {
        report.note(&project.name, "An exception must end, so a CVE allowlist without an end lasts a year");
        (now / DAY_MS + 365) * DAY_MS
    }));

    let is_id = |text: &&str| {
        !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_:.".contains(letter))
    };
    let ids = list.items.iter().filter_map(|item| item["cve_id"].as_str()).filter(is_id).take(EXCEPTIONS_MAX);
    let exception = |id: &str| Exception {
        repositories: vec![project.everything()],
        finding: id.to_owned(),
        until: until.clone(),
        reason: "allowlist of Harbor",
    };
    let exceptions: Vec<Exception> = ids.map(exception).collect();
    if exceptions.len() < list.items.len() {
        report.note(
            &project.name,
            format!("Only the first {EXCEPTIONS_MAX} well-formed ids of a CVE allowlist are kept"),
        );
    }
    exceptions
}
