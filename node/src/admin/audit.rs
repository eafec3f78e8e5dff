//! Lines of the audit log for requests of operators.

use super::{Asker, Sender};
use crate::auth::robots;
use flotilla_base::audit::cut;
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::{
        access::{ApplyPolicy, CreateRobot, DeleteRobot, EndLogins, ImportRobot, RotateRobot},
        adoption::Side,
        ask::{
            AcceptTag, Ask, DeleteImage, DeleteRepository, PromoteNode, PurgeProxy, RemoveNode, ReplaceNode,
            SetCollection, SetVoters, TransferLeader, Undelete,
        },
        ownership::OWNERS_MAX,
        replication::{Order, SiteOrder, SteerReplication, SteerSite},
        retention::{Rollback, UndoRun},
    },
    oci::{Algorithm, Digest, ImageName, Reference, RepositoryName, Selector, Tag},
};
use serde::Serialize;
use std::net::IpAddr;

/// Line of the audit log. Fields that are unknown or do not apply are absent.
#[derive(Default, Serialize)]
struct Line {
    time: String,
    event: &'static str,
    outcome: &'static str,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    auth: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<IpAddr>,
    /// `DELETE` for a deleted repository, manifest, tag or robot, otherwise `POST`.
    method: &'static str,
    #[serde(flatten)]
    change: Change,
}

/// Target of a change. Texts that do not parse are left out; the reason and the names of nodes are free text.
#[derive(Default, Serialize)]
struct Change {
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repository: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    robot: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allow: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    login: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    removes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    owners: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<String>,
}

/// Line for a request that was answered with `status`, with a line break; `None` if the request changes nothing.
pub(super) fn line(from: &Sender, ask: &Ask, status: u16) -> Option<Vec<u8>> {
    if !ask.changes() {
        return None;
    }
    let (event, change) = describe(ask);
    let outcome = match status {
        ..400 => "ok",
        400..500 => "refused",
        _ => "failed",
    };
    let time = clock::rfc3339(clock::wall_ms());
    let method = if matches!(
        ask,
        Ask::DeleteRepository(_)
            | Ask::PurgeRepository(_)
            | Ask::PurgeImage(_)
            | Ask::EmptyTrash(_)
            | Ask::PurgeSecondStore(_)
            | Ask::DeleteImage(_)
            | Ask::DeleteRobot(_)
            | Ask::RemoveUser(_)
            | Ask::DeleteNamespace(_)
    ) {
        "DELETE"
    } else {
        "POST"
    };
    let user = Some("operator".to_owned());
    let mut line = Line { time, event, outcome, status, user, method, change, ..Line::default() };
    match from {
        Sender::User(user) => {
            line.user = user.caller.name().map(|name| cut(name).to_owned());
            line.auth = user.auth;
            line.from = user.request.address.parse().ok();
        }
        Sender::Operator(Asker::Socket { uid }) => (line.auth, line.uid) = ("socket", *uid),
        Sender::Operator(Asker::Port { from, certificate }) => {
            (line.auth, line.from, line.certificate) = ("certificate", *from, Some(format!("sha256:{certificate}")));
        }
    }
    let mut text = serde_json::to_vec(&line).ok()?;
    text.push(b'\n');
    Some(text)
}

fn describe(ask: &Ask) -> (&'static str, Change) {
    let repository = |name: &str| name.parse::<RepositoryName>().ok().map(|name| name.to_string());
    match ask {
        Ask::Collect(_) => ("collect", Change::default()),
        Ask::SetCollection(SetCollection { mode, reason }) => {
            let mode = ["on", "paused", "verify"].into_iter().find(|known| known == mode);
            let reason = Some(cut(reason).to_owned()).filter(|reason| !reason.is_empty());
            ("collection", Change { mode, reason, ..Change::default() })
        }
        Ask::Undelete(Undelete { repository: name, reference })
        | Ask::DeleteImage(DeleteImage { repository: name, reference }) => {
            let mut change = Change { object: Some("tag"), repository: repository(name), ..Change::default() };
            match reference.parse() {
                Ok(Reference::Tag(tag)) => change.reference = Some(tag.to_string()),
                Ok(Reference::Digest(digest)) => {
                    (change.object, change.digest) = (Some("manifest"), Some(digest.to_string()));
                }
                Err(_) => {}
            }
            match ask {
                Ask::Undelete(_) => ("undelete", change),
                _ if change.digest.is_some() => ("delete", change),
                _ => ("untag", change),
            }
        }
        Ask::DeleteRepository(DeleteRepository { name }) => {
            ("delete", Change { object: Some("repository"), repository: repository(name), ..Change::default() })
        }
        Ask::PurgeRepository(asked) => {
            ("purge", Change { object: Some("repository"), repository: repository(&asked.name), ..Change::default() })
        }
        Ask::PurgeImage(asked) => {
            let mut change = Change { object: Some("manifest"), ..Change::default() };
            change.mode = asked.everywhere.then_some("everywhere");
            change.reason = asked.reason.as_deref().map(|reason| cut(reason).to_owned());
            if let Ok(digest) = asked.image.parse::<Digest>() {
                change.digest = Some(digest.to_string());
            } else if let Ok(image) = asked.image.parse::<ImageName>() {
                change.repository = Some(image.repository.to_string());
                match image.selector {
                    Selector::Tag(tag) => change.reference = Some(tag.to_string()),
                    Selector::Digest(prefix) => change.digest = Some(prefix.to_string()),
                }
            }
            ("purge", change)
        }
        Ask::EmptyTrash(_) => ("purge", Change { object: Some("trash"), ..Change::default() }),
        Ask::PurgeSecondStore(_) => ("purge", Change { object: Some("store"), ..Change::default() }),
        Ask::UndeleteRepository(asked) => {
            let reference = asked.new_name.as_deref().and_then(repository);
            (
                "undelete",
                Change {
                    object: Some("repository"),
                    repository: repository(&asked.name),
                    reference,
                    ..Change::default()
                },
            )
        }
        Ask::ForgetSource(asked) => (
            "forget",
            Change { object: Some("source"), reference: Some(cut(&asked.name).to_owned()), ..Change::default() },
        ),
        Ask::Verify(_) => ("verify", Change::default()),
        Ask::RemoveNode(RemoveNode { node }) => ("remove", of_node(Some(node), None)),
        Ask::ReplaceNode(ReplaceNode { node, by }) => ("replace", of_node(Some(node), by.as_deref())),
        Ask::PromoteNode(PromoteNode { node }) => ("promote", of_node(Some(node), None)),
        Ask::TransferLeader(TransferLeader { to }) => ("transfer", of_node(to.as_deref(), None)),
        Ask::SetVoters(SetVoters { count }) => ("voters", Change { count: Some(*count), ..Change::default() }),
        Ask::TakeStore(_) => ("take", Change { object: Some("store"), ..Change::default() }),
        Ask::YieldStore(_) => ("yield", Change { object: Some("store"), ..Change::default() }),
        Ask::SwitchStore(_) => ("switch", Change { object: Some("store"), ..Change::default() }),
        Ask::ReplaceStore(_) => ("replace", Change { object: Some("store"), ..Change::default() }),
        Ask::RetryCertificate(_) => ("retry", Change { object: Some("certificate"), ..Change::default() }),
        Ask::UpgradeCluster(_) => ("upgrade", Change::default()),
        Ask::PurgeProxy(PurgeProxy { name }) => {
            let repository = name.as_deref().and_then(repository);
            ("purge", Change { object: Some("cache"), repository, ..Change::default() })
        }
        Ask::AcceptTag(AcceptTag { image }) => {
            let (name, tag) = image.split_once(':').unwrap_or((image, "latest"));
            let reference = tag.parse::<Tag>().ok().map(|tag| tag.to_string());
            ("accept", Change { object: Some("cache"), repository: repository(name), reference, ..Change::default() })
        }
        Ask::ApplyPolicy(ApplyPolicy { text, replaces, removes }) => {
            let (digest, version) =
                (Some(Digest::of(Algorithm::Sha256, text.as_bytes()).to_string()), Some(replaces.saturating_add(1)));
            ("apply", Change { object: Some("policy"), digest, version, removes: *removes, ..Change::default() })
        }
        Ask::Rollback(Rollback { repository: name, tag, to, .. }) => {
            let reference = tag.parse::<Tag>().ok().map(|tag| tag.to_string());
            let digest = to.parse::<Digest>().ok().map(|digest| digest.to_string());
            (
                "rollback",
                Change { object: Some("tag"), repository: repository(name), reference, digest, ..Change::default() },
            )
        }
        Ask::SteerReplication(SteerReplication { rule, order }) => {
            let mode = match order {
                Order::Pause => "pause",
                Order::Resume => "resume",
                Order::Run { overwrite: false, delete: false } => "run",
                Order::Run { overwrite: true, delete: false } => "overwrite",
                Order::Run { overwrite: false, delete: true } => "delete",
                Order::Run { overwrite: true, delete: true } => "overwrite and delete",
            };
            let rule = rule.as_deref().map(|rule| cut(rule).to_owned());
            ("replicate", Change { object: Some("replication"), mode: Some(mode), rule, ..Change::default() })
        }
        Ask::SteerSite(SteerSite { rule, order }) => {
            let mode = match order {
                SiteOrder::TakeOver => "takeover",
                SiteOrder::Force => "forced takeover",
                SiteOrder::Forget => "forget",
            };
            (
                "replicate",
                Change {
                    object: Some("replication"),
                    mode: Some(mode),
                    rule: Some(cut(rule).to_owned()),
                    ..Change::default()
                },
            )
        }
        Ask::ConfirmSite(asked) => {
            let rule = Some(cut(&asked.rule).to_owned());
            ("replicate", Change { object: Some("replication"), mode: Some("confirm"), rule, ..Change::default() })
        }
        Ask::RunAdoption(_) => ("adopt", Change { object: Some("store"), ..Change::default() }),
        Ask::CommitAdoption(asked) => {
            let reference = asked.accept.as_deref().map(|hash| cut(hash).to_owned());
            ("commit", Change { object: Some("store"), reference, ..Change::default() })
        }
        Ask::ResolveAdoption(asked) => {
            let repository = repository(&asked.repository);
            let reference = asked.tag.clone().filter(|tag| tag.parse::<Tag>().is_ok());
            let mode = Some(if asked.side == Side::There { "again" } else { "keep" });
            ("adopt", Change { object: Some("store"), repository, reference, mode, ..Change::default() })
        }
        Ask::UndoRun(UndoRun { run }) => {
            ("undo", Change { object: Some("retention"), run: Some(*run), ..Change::default() })
        }
        Ask::CreateRobot(CreateRobot { name, allow, .. }) | Ask::ImportRobot(ImportRobot { name, allow, .. }) => {
            ("create", Change { allow: robots::valid(allow), ..of_robot(name) })
        }
        Ask::RotateRobot(RotateRobot { name, .. }) => ("rotate", of_robot(name)),
        Ask::DeleteRobot(DeleteRobot { name }) => ("delete", of_robot(name)),
        Ask::EditRobot(asked) => ("edit", Change { allow: robots::valid(&asked.allow), ..of_robot(&asked.name) }),
        Ask::AddUser(asked) => ("create", of_account(&asked.name)),
        Ask::ResetPassword(asked) => ("password", of_account(&asked.name)),
        Ask::RemoveUser(asked) => {
            ("delete", Change { mode: asked.ends_secrets.then_some("secrets"), ..of_account(&asked.name) })
        }
        Ask::ImportUsers(asked) => {
            let digest = Some(Digest::of(Algorithm::Sha256, asked.htpasswd.0.as_bytes()).to_string());
            ("import", Change { object: Some("account"), digest, ..Change::default() })
        }
        Ask::BlockAccount(asked) => {
            let reason = Some(cut(&asked.reason).to_owned()).filter(|reason| !reason.is_empty());
            ("block", Change { reason, mode: asked.ends_secrets.then_some("secrets"), ..of_account(&asked.account) })
        }
        Ask::UnblockAccount(asked) => ("unblock", of_account(&asked.account)),
        Ask::ReleaseName(asked) => ("release", of_account(&asked.name)),
        Ask::EndLogins(EndLogins { which }) => {
            // Anything else may be a refresh token.
            let is_shown =
                which.contains(':') || which.bytes().all(|byte| byte.is_ascii_hexdigit()) && which.len() < 64;
            (
                "logout",
                Change { object: Some("login"), login: is_shown.then(|| cut(which).to_owned()), ..Change::default() },
            )
        }
        Ask::ApplyNamespace(asked) => (
            "apply",
            Change {
                object: Some("namespace"),
                namespace: repository(&asked.namespace),
                digest: Some(Digest::of(Algorithm::Sha256, asked.text.as_bytes()).to_string()),
                version: Some(asked.replaces.saturating_add(1)),
                removes: asked.removes,
                ..Change::default()
            },
        ),
        Ask::CreateNamespace(asked) => {
            ("create", of_namespace(&asked.namespace, &asked.owners, asked.quota.as_deref()))
        }
        Ask::TransferNamespace(asked) => (
            "transfer",
            Change {
                mode: asked.keep_team.then_some("keep team"),
                ..of_namespace(&asked.namespace, &asked.owners, None)
            },
        ),
        Ask::DeleteNamespace(asked) => ("delete", of_namespace(&asked.namespace, &[], None)),
        Ask::SetNamespaceQuota(asked) => ("quota", of_namespace(&asked.namespace, &[], Some(&asked.quota))),
        Ask::AddWebhook(asked) => ("create", of_webhook(repository(&asked.namespace), &asked.name)),
        Ask::ConfirmWebhook(asked) => ("confirm", of_webhook(repository(&asked.namespace), &asked.name)),
        Ask::DeleteWebhook(asked) => ("delete", of_webhook(repository(&asked.namespace), &asked.name)),
        Ask::TestWebhook(asked) => ("test", of_webhook(repository(&asked.namespace), &asked.name)),
        Ask::SetDescription(asked) => (
            "describe",
            Change { object: Some("repository"), repository: repository(&asked.repository), ..Change::default() },
        ),
        Ask::TagImage(asked) => {
            let source = asked.from.parse().ok().map(|image: ImageName| image.to_string());
            let mut change = Change { object: Some("tag"), source, ..Change::default() };
            if let Ok(ImageName { repository, selector: Selector::Tag(tag) }) = asked.to.parse() {
                change.repository = Some(repository.to_string());
                change.reference = Some(tag.to_string());
            }
            ("tag", change)
        }
        Ask::GetCaller(_)
        | Ask::GetStores(_)
        | Ask::ListBrokenImages(_)
        | Ask::ListNamespaces(_)
        | Ask::GetNamespace(_)
        | Ask::PlanNamespace(_)
        | Ask::GetActivity(_)
        | Ask::ListWebhooks(_)
        | Ask::GetDescription(_)
        | Ask::GetChart(_)
        | Ask::GetPolicyHistory(_)
        | Ask::ListMembers(_)
        | Ask::DescribeNamespaces(_)
        | Ask::GetOverview(_)
        | Ask::PlanTag(_)
        | Ask::GetOwnAccess(_)
        | Ask::SearchFindings(_)
        | Ask::GetPolicy(_)
        | Ask::PlanPolicy(_)
        | Ask::CheckAccess(_)
        | Ask::TestAccess(_)
        | Ask::ListRobots(_)
        | Ask::ListExpiringRobots(_)
        | Ask::ListUsers(_)
        | Ask::ListLogins(_)
        | Ask::ListAccounts(_)
        | Ask::ShowAccount(_)
        | Ask::ListAccess(_)
        | Ask::GetRetention(_)
        | Ask::GetUsage(_)
        | Ask::GetAdoption(_)
        | Ask::GetReplication(_)
        | Ask::ListDifferences(_)
        | Ask::PlanTakeover(_)
        | Ask::GetStatus(_)
        | Ask::GetCollection(_)
        | Ask::Explain(_)
        | Ask::GetTrash(_)
        | Ask::ListDeletedRepositories(_)
        | Ask::ListSources(_)
        | Ask::GetVerification(_)
        | Ask::GetBackup(_)
        | Ask::GetWorkers(_)
        | Ask::GetLoad(_)
        | Ask::GetStorage(_)
        | Ask::CheckPatterns(_)
        | Ask::GetProxy(_)
        | Ask::GetAddresses(_)
        | Ask::GetEvents(_)
        | Ask::ListRepositories(_)
        | Ask::ListImages(_)
        | Ask::Inspect(_)
        | Ask::GetAuditMarks(_) => ("read", Change::default()),
    }
}

fn of_namespace(name: &str, owners: &[String], quota: Option<&str>) -> Change {
    Change {
        object: Some("namespace"),
        namespace: Some(cut(name).to_owned()),
        owners: owners.iter().take(OWNERS_MAX).map(|owner| cut(owner).to_owned()).collect(),
        quota: quota.map(|quota| cut(quota).to_owned()),
        ..Change::default()
    }
}

fn of_webhook(namespace: Option<String>, name: &str) -> Change {
    let reference = name.parse::<Tag>().ok().map(|name| name.to_string());
    Change { object: Some("webhook"), namespace, reference, ..Change::default() }
}

fn of_account(name: &str) -> Change {
    // A secret may have been pasted in place of the name.
    let account = (!name.starts_with("flotilla_")).then(|| cut(name).to_owned());
    Change { object: Some("account"), account, ..Change::default() }
}

fn of_robot(name: &str) -> Change {
    Change { object: Some("robot"), robot: robots::is_any_name(name).then(|| name.to_owned()), ..Change::default() }
}

fn of_node(node: Option<&str>, by: Option<&str>) -> Change {
    let text = |text: &str| cut(text).to_owned();
    Change { object: Some("node"), node: node.map(text), by: by.map(text), ..Change::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_proto::admin::{Collect, Verify, ask::GetStatus};

    fn shown(from: &Asker, ask: impl Into<Ask>, status: u16) -> Option<serde_json::Value> {
        let line = line(&Sender::Operator(from.clone()), &ask.into(), status)?;
        assert_eq!(line.last(), Some(&b'\n'));
        let mut line: serde_json::Value = serde_json::from_slice(&line).unwrap();
        assert!(line.as_object_mut().unwrap().remove("time").is_some());
        Some(line)
    }

    fn undelete(repository: &str, reference: &str) -> Undelete {
        Undelete { repository: repository.to_owned(), reference: reference.to_owned() }
    }

    #[test]
    fn changes_leave_a_line_with_who_made_them_and_questions_none() {
        let socket = Asker::Socket { uid: Some(7) };
        let pause = SetCollection { mode: "paused".to_owned(), reason: "moving it".to_owned() };
        let wanted = serde_json::json!({
            "event": "collection", "outcome": "ok", "status": 200, "user": "operator", "auth": "socket", "uid": 7,
            "method": "POST", "mode": "paused", "reason": "moving it",
        });
        assert_eq!(shown(&socket, pause, 200).unwrap(), wanted);
        let port = Asker::Port { from: "192.0.2.7".parse().ok(), certificate: "ab".to_owned() };
        let wanted = serde_json::json!({
            "event": "delete", "outcome": "refused", "status": 409, "user": "operator", "auth": "certificate",
            "from": "192.0.2.7", "certificate": "sha256:ab", "object": "repository", "repository": "team/app",
            "method": "DELETE",
        });
        assert_eq!(shown(&port, DeleteRepository { name: "team/app".to_owned() }, 409).unwrap(), wanted);
        let line = shown(&socket, undelete("a", "v1"), 503).unwrap();
        assert_eq!(
            (&line["outcome"], &line["object"], &line["reference"]),
            (&"failed".into(), &"tag".into(), &"v1".into())
        );
        assert!(shown(&socket, Collect::default(), 200).is_some() && shown(&socket, Verify::default(), 200).is_some());
        assert!(shown(&socket, Collect { dry_run: true, ..Collect::default() }, 200).is_none());
        assert!(shown(&socket, GetStatus::default(), 200).is_none());
    }

    #[test]
    fn changes_of_the_members_name_the_nodes() {
        let socket = Asker::Socket { uid: None };
        let replace = ReplaceNode { node: "2".to_owned(), by: Some("10.0.0.4:5001".to_owned()) };
        let wanted = serde_json::json!({
            "event": "replace", "outcome": "ok", "status": 200, "user": "operator", "auth": "socket", "object": "node",
            "node": "2", "by": "10.0.0.4:5001", "method": "POST",
        });
        assert_eq!(shown(&socket, replace, 200).unwrap(), wanted);
        let line = shown(&socket, TransferLeader { to: None }, 503).unwrap();
        assert_eq!((&line["event"], line.get("node")), (&"transfer".into(), None));
        let line = shown(&socket, SetVoters { count: 5 }, 200).unwrap();
        assert_eq!((&line["event"], &line["count"]), (&"voters".into(), &5.into()));
    }

    #[test]
    fn texts_without_a_grammar_are_left_out_and_reasons_are_cut() {
        let socket = Asker::Socket { uid: None };
        let line = shown(&socket, undelete("NO", "\"\n:"), 409).unwrap();
        assert!(line.get("repository").is_none() && line.get("digest").is_none(), "{line}");
        let line = shown(&socket, SetCollection { mode: "x".to_owned(), reason: "y".repeat(500) }, 409).unwrap();
        assert_eq!(line["reason"].as_str().map(str::len), Some(256));
        assert!(line.get("mode").is_none());
    }
}
