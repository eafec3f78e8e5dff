//! The features that a Harbor uses and that have no counterpart here, each by its name.

use super::{Report, robots::api_permissions};
use crate::harbor::settings::{Named, Settings};

/// Stands for the whole Harbor where a remark needs a name.
const SYSTEM: &str = "(system)";

/// Reports what stops working after the migration: replication and preheat rules, labels, scans on push, and robots that may use
/// Harbor's API.
pub fn note_losses(harbor: &Settings, report: &mut Report) {
    let replication = "replication rules; write new ones (docs/replication.md)";
    record_all(report, harbor.replication_rules.as_deref(), SYSTEM, "replication rules", replication);
    record_all(report, harbor.labels.as_deref(), SYSTEM, "labels", "labels");

    for project in &harbor.projects {
        let name = &project.name;
        record_all(report, project.details.labels.as_deref(), name, "labels", "labels");
        record_all(report, project.details.preheat_rules.as_deref(), name, "preheat rules", "P2P preheat rules");
        if project.switch("auto_scan") == Some(true) {
            report.loss(name, "scans on push, until you start a scanner (docs/trust.md)");
        }
    }

    let api_clients =
        "clients of Harbor's API. These robots may use it; Harbor does not record which users and scripts do";
    for robot in harbor.robots().filter(|robot| !robot.disable) {
        let permissions = api_permissions(robot);
        if !permissions.is_empty() {
            report.loss(&format!("{} ({})", robot.name, Vec::from_iter(permissions).join(", ")), api_clients);
        }
    }
}

/// `items` is `None` if they could not be read. `place` is their project.
fn record_all(report: &mut Report, items: Option<&[Named]>, place: &str, kind: &str, loss: &str) {
    let Some(items) = items else {
        return report.warn(
            place,
            &format!("this login cannot list the {kind}, which will stop working; look them up in Harbor"),
        );
    };
    for Named { name } in items {
        report.loss(&if place == SYSTEM { name.clone() } else { format!("{name} (in {place})") }, loss);
    }
}
