//! The lines of the audit log for admin operations. Each handler describes its own event.

use super::context::{Operator, Sender};
use flotilla_base::audit::cut;
use flotilla_metadata::clock;
use flotilla_proto::oci::{Algorithm, Digest, RepositoryName, Tag};
use serde::Serialize;
use std::{net::IpAddr, str::FromStr};

/// A change and its target. `docs/audit.md` says which event has which fields.
///
/// A name that does not parse is left out, and free text goes through [`text`].
#[derive(Default, Serialize)]
pub(crate) struct AuditEvent {
    #[serde(skip)]
    pub(super) name: &'static str,
    /// Its line has the method `DELETE` in place of `POST`.
    #[serde(skip)]
    pub(super) is_deletion: bool,
    /// It leaves no line.
    #[serde(skip)]
    pub(super) is_dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) object: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) repository: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reference: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) digest: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mode: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) robot: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) allow: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) login: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) removes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) run: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) owners: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) quota: Option<String>,
}

impl AuditEvent {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, ..Self::default() }
    }

    /// The event of a `verb` like `delete`, about a kind of `object` like `tag`.
    pub(super) fn about(object: &'static str, verb: &'static str) -> Self {
        Self { object: Some(object), ..Self::new(verb) }
    }

    pub(super) fn deletion(self) -> Self {
        Self { is_deletion: true, ..self }
    }

    pub(super) fn dry_run(self, is_dry_run: bool) -> Self {
        Self { is_dry_run, ..self }
    }

    pub(super) fn repository(self, name: &str) -> Self {
        Self { repository: valid::<RepositoryName>(name), ..self }
    }

    pub(super) fn tag(self, tag: &str) -> Self {
        Self { reference: valid::<Tag>(tag), ..self }
    }

    pub(super) fn mode(self, mode: impl Into<Option<&'static str>>) -> Self {
        Self { mode: mode.into(), ..self }
    }

    /// Names a document by its hash.
    pub(super) fn document(self, text: &str) -> Self {
        Self { digest: Some(Digest::of(Algorithm::Sha256, text.as_bytes()).to_string()), ..self }
    }
}

/// The value of a field with free text, cut to its maximum length.
pub(super) fn text(text: &str) -> Option<String> {
    Some(cut(text).to_owned())
}

/// The value of a field that is left out unless it is a valid `T`.
pub(super) fn valid<T: FromStr + ToString>(text: &str) -> Option<String> {
    text.parse::<T>().ok().map(|value| value.to_string())
}

/// Line of the audit log. Fields that are unknown or do not apply are absent.
#[derive(Serialize)]
struct Line<'a> {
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
    method: &'static str,
    #[serde(flatten)]
    target: &'a AuditEvent,
}

/// The line for an event that was answered with `status`, with its line break.
pub(super) fn line(sender: &Sender, event: &AuditEvent, status: u16) -> Option<Vec<u8>> {
    let mut line = Line {
        time: clock::rfc3339(clock::wall_ms()),
        event: event.name,
        outcome: match status {
            ..400 => "ok",
            400..500 => "refused",
            _ => "failed",
        },
        status,
        user: Some("operator".to_owned()),
        auth: "socket",
        uid: None,
        certificate: None,
        from: None,
        method: if event.is_deletion { "DELETE" } else { "POST" },
        target: event,
    };
    match sender {
        Sender::User(user) => {
            line.user = user.caller.name().and_then(text);
            line.auth = user.auth;
            line.from = user.request.address.parse().ok();
        }
        Sender::Operator(Operator::Socket { uid }) => line.uid = *uid,
        Sender::Operator(Operator::Port { from, certificate }) => {
            line.auth = "certificate";
            line.from = *from;
            line.certificate = Some(format!("sha256:{certificate}"));
        }
    }
    let mut json = serde_json::to_vec(&line).ok()?;
    json.push(b'\n');
    Some(json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::Invocation;
    use bytes::Bytes;
    use flotilla_proto::admin::{
        Collect, Verify,
        requests::{
            AdminRequest, DeleteRepository, GetStatus, ReplaceNode, SetCollection, SetVoters, TransferLeader, Undelete,
        },
    };

    fn shown(from: &Operator, request: impl Into<AdminRequest>, status: u16) -> Option<serde_json::Value> {
        let event = Invocation::<Bytes>::from(request.into()).event?;
        let line = line(&Sender::Operator(from.clone()), &event, status)?;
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
        let socket = Operator::Socket { uid: Some(7) };
        let pause =
            SetCollection { mode: "paused".to_owned(), reason: "moving it".to_owned(), expected_since_wall: None };
        let wanted = serde_json::json!({
            "event": "collection", "outcome": "ok", "status": 200, "user": "operator", "auth": "socket", "uid": 7,
            "method": "POST", "mode": "paused", "reason": "moving it",
        });
        assert_eq!(shown(&socket, pause, 200).unwrap(), wanted);
        let port = Operator::Port { from: "192.0.2.7".parse().ok(), certificate: "ab".to_owned() };
        let wanted = serde_json::json!({
            "event": "delete", "outcome": "refused", "status": 409, "user": "operator", "auth": "certificate",
            "from": "192.0.2.7", "certificate": "sha256:ab", "object": "repository", "repository": "team/app",
            "method": "DELETE",
        });
        assert_eq!(
            shown(&port, DeleteRepository { name: "team/app".to_owned(), expected: None }, 409).unwrap(),
            wanted
        );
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
        let socket = Operator::Socket { uid: None };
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
        let socket = Operator::Socket { uid: None };
        let line = shown(&socket, undelete("NO", "\"\n:"), 409).unwrap();
        assert!(line.get("repository").is_none() && line.get("digest").is_none(), "{line}");
        let line = shown(
            &socket,
            SetCollection { mode: "x".to_owned(), reason: "y".repeat(500), expected_since_wall: None },
            409,
        )
        .unwrap();
        assert_eq!(line["reason"].as_str().map(str::len), Some(256));
        assert!(line.get("mode").is_none());
    }
}
