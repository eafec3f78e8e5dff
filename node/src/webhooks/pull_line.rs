//! A pull as a line of its queue: fields with a length of two bytes before each, in base64. The request only copies what it has;
//! the sender makes an event of it.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_base::audit::cut;
use flotilla_metadata::clock;
use flotilla_proto::{
    oci::{Digest, Reference, RepositoryName},
    wire::metadata::{self as wire, EventKind},
};
use std::net::IpAddr;

/// A pulled manifest or blob.
pub(crate) struct Pulled<'a> {
    /// Name of the repository.
    pub repository: &'a RepositoryName,
    /// Digest of the content.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// Media type and reference of a manifest; `None` for a blob.
    pub manifest: Option<(&'a str, &'a Reference)>,
}

/// A request and its sender. Unknown texts are empty.
#[derive(Default)]
pub(crate) struct Requester<'a> {
    /// Its id.
    pub id: &'a str,
    /// Name of the user.
    pub user: &'a str,
    /// Address of the client.
    pub address: Option<IpAddr>,
    /// HTTP method.
    pub method: &'a str,
    /// Header `Host`.
    pub host: &'a str,
    /// Header `User-Agent`.
    pub agent: &'a str,
    /// Scheme, authority and prefix of the registry's URLs.
    pub url: [&'a str; 3],
}

/// The line of a pull that happens now, with its newline.
pub(super) fn write(content: &Pulled<'_>, requester: &Requester<'_>) -> Vec<u8> {
    let (media_type, tag) = match content.manifest {
        Some((media_type, Reference::Tag(tag))) => (media_type, tag.as_str()),
        Some((media_type, Reference::Digest(_))) => (media_type, ""),
        None => ("", ""),
    };
    let Requester { id, user, address, method, host, agent, url: [scheme, authority, prefix] } = *requester;
    let address = address.map(|address| match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    });
    let numbers: [&[u8]; 5] = [
        &rand::random::<u128>().to_be_bytes(),
        &clock::wall_ms().to_be_bytes(),
        &content.size.to_be_bytes(),
        &content.digest.to_bytes(),
        address.as_ref().map_or(&[], |octets| octets),
    ];
    let texts = [
        content.repository.as_str(),
        media_type,
        tag,
        id,
        cut(user),
        method,
        cut(host),
        cut(agent),
        scheme,
        authority,
        prefix,
    ];
    let mut record = Vec::with_capacity(512);
    for field in numbers.into_iter().chain(texts.map(str::as_bytes)) {
        let length = u16::try_from(field.len()).unwrap_or(0);
        record.extend_from_slice(&length.to_be_bytes());
        record.extend_from_slice(&field[..length.into()]);
    }
    let mut line = vec![b'\n'; record.len().div_ceil(3) * 4 + 1];
    STANDARD.encode_slice(record, &mut line).expect("the line has room");
    line
}

/// The event of a line; `None` if the line is incomplete.
pub(super) fn read(line: &[u8]) -> Option<wire::Event> {
    let record = STANDARD.decode(line).ok()?;
    let (mut rest, mut fields) = (record.as_slice(), [&[][..]; 16]);
    for field in &mut fields {
        let (length, after) = rest.split_first_chunk()?;
        (*field, rest) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
    }
    let [random, at_wall, size, digest, address, texts @ ..] = fields;
    let [repository, media_type, tag, id, name, method, host, user_agent, scheme, authority, prefix] =
        texts.map(|text| String::from_utf8_lossy(text).into_owned());
    let address = <[u8; 16]>::try_from(address).map(|octets| IpAddr::from(octets).to_canonical().to_string());
    let (address, url) = (address.unwrap_or_default(), format!("{scheme}://{authority}{prefix}"));
    let actor = Some(wire::Actor { name, ..wire::Actor::default() });
    Some(wire::Event {
        id: uuid::Builder::from_random_bytes(random.try_into().ok()?).as_uuid().as_bytes().to_vec().into(),
        kind: if media_type.is_empty() { EventKind::PullBlob } else { EventKind::PullManifest }.into(),
        at_wall: u64::from_be_bytes(at_wall.try_into().ok()?),
        repository,
        digest: digest.to_vec().into(),
        media_type,
        size: u64::from_be_bytes(size.try_into().ok()?),
        tag,
        request: Some(wire::RequestInfo { actor, id, address, method, host, url, user_agent, node: 0 }),
        ..wire::Event::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_is_an_event() {
        let content = Pulled {
            repository: &"a".parse().unwrap(),
            digest: Digest::from_bytes(&[1; 33]).unwrap(),
            size: 7,
            manifest: None,
        };
        let (address, url) = ("192.0.2.7".parse().ok(), ["https", "r.example", "/in"]);
        let mut line = write(&content, &Requester { user: "a\nb", address, url, ..Requester::default() });
        assert_eq!(line.pop(), Some(b'\n'));
        assert!((0..line.len()).all(|end| line[end] != b'\n' && read(&line[..end]).is_none()));
        let request = read(&line).unwrap().request.unwrap();
        assert_eq!(
            [request.actor.unwrap().name, request.address, request.url],
            ["a\nb", "192.0.2.7", "https://r.example/in"]
        );
    }
}
