//! Description of a request, as the events that it causes contain it.

use super::{connection::client::Client, origin::Origin};
use crate::{auth::Caller, webhooks::Requester};
use flotilla_base::audit::cut;
use flotilla_metadata::RequestInfo;
use flotilla_proto::metadata::REQUEST_BYTES_MAX;
use http::{HeaderName, header, request::Parts};
use prost::Message as _;

/// Id of a request. Stored in its extensions.
#[derive(Clone, Debug)]
pub(super) struct RequestId(pub(super) String);

/// The parts of a request that events have. Copies nothing.
pub(super) fn parts<'a>(head: &'a Parts, caller: &'a Caller, origin: &Origin<'a>) -> Requester<'a> {
    let text = |name: HeaderName| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    Requester {
        id: head.extensions.get::<RequestId>().map_or("", |id| &id.0),
        user: caller.name().unwrap_or_default(),
        address: head.extensions.get::<Client>().map(|client| client.0),
        method: head.method.as_str(),
        host: head.uri.authority().map_or_else(|| text(header::HOST), |authority| authority.as_str()),
        agent: text(header::USER_AGENT),
        url: [origin.scheme, origin.authority, origin.prefix],
    }
}

/// Describes a request. Long texts are cut, because the description becomes part of a log entry.
pub(super) fn describe(head: &Parts, caller: &Caller, origin: &Origin<'_>) -> RequestInfo {
    let Requester { id, address, method, host, agent, .. } = parts(head, caller, origin);
    let mut actor = caller.actor();
    actor.name.truncate(cut(&actor.name).len());
    let mut info = RequestInfo {
        actor: Some(actor),
        id: id.to_owned(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        method: cut(method).to_owned(),
        host: cut(host).to_owned(),
        url: origin.url(""),
        ..RequestInfo::default()
    };
    if info.encoded_len() > REQUEST_BYTES_MAX {
        // A part of an address would be a wrong one.
        (info.host, info.url) = Default::default();
    }
    let room = REQUEST_BYTES_MAX.saturating_sub(info.encoded_len());
    info.user_agent = agent[..agent.floor_char_boundary(room)].to_owned();
    info
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{Origins, connection::client::Connection};
    use flotilla_proto::wire::metadata::{Actor, ActorKind};
    use http::Request;

    fn described(agent: &str, caller: &Caller) -> RequestInfo {
        let request = Request::put("/v2/a/manifests/v1").header("host", "r.example:5000").header("user-agent", agent);
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        head.extensions.insert(RequestId("1f".to_owned()));
        head.extensions.insert(Client("192.0.2.7".parse().unwrap()));
        let origins = Origins::default();
        let (_, origin) = origins.of(&head.uri, &head.headers, Connection::default());
        describe(&head, caller, &origin)
    }

    #[test]
    fn a_request_is_described_with_its_sender() {
        let info = described("docker/20.10", &Caller::User("ann".into()));
        let wanted = RequestInfo {
            actor: Some(Actor { kind: ActorKind::User.into(), name: "ann".to_owned() }),
            id: "1f".to_owned(),
            address: "192.0.2.7".to_owned(),
            method: "PUT".to_owned(),
            host: "r.example:5000".to_owned(),
            url: "http://r.example:5000".to_owned(),
            user_agent: "docker/20.10".to_owned(),
            node: 0,
        };
        assert_eq!(info, wanted);
    }

    #[test]
    fn a_long_name_is_cut() {
        let info = described("", &Caller::User("x".repeat(5_000).into()));
        assert_eq!(info.actor.map(|actor| actor.name.len()), Some(256));
    }

    #[test]
    fn a_long_user_agent_is_cut() {
        let info = described(&"x".repeat(5_000), &Caller::Anonymous);
        assert!(info.user_agent.len() > 200 && info.encoded_len() <= REQUEST_BYTES_MAX + 3, "{info:?}");
    }
}
