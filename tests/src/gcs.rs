//! A mock of the XML API of one bucket of Google Cloud Storage. It checks tokens, signed URLs and
//! checksums, the size of parts, and the limit of one write a second to a name. The unit tests of the node use this file, too.

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use http::{Request, Response};
use jsonwebtoken::{Algorithm, EncodingKey};
use md5::Md5;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Write as _,
    sync::Arc,
    time::{Duration, Instant},
};

/// Name of the bucket.
pub const BUCKET: &str = "the-images";
/// An access token that is accepted, beside those that the service account signs.
pub const TOKEN: &str = "token-of-the-machine";
const PRIVATE_KEY: &str = include_str!("../../node/src/http/tests/rsa.pem");
const PART_MIN: usize = 5 << 20;

type Query = BTreeMap<String, String>;

/// The bucket. Clones share it.
#[derive(Clone, Default)]
pub struct Gcs(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    written: HashMap<String, Instant>,
    /// The parts of each upload, by its ID.
    uploads: HashMap<String, BTreeMap<u16, Bytes>>,
    begun: u64,
    tokens: HashSet<String>,
}

impl Gcs {
    /// The key of a service account. It also tells the client the address of the mock.
    pub fn key(address: &str) -> serde_json::Value {
        serde_json::json!({
            "type": "service_account", "client_email": "registry@project.invalid", "private_key_id": "1",
            "private_key": PRIVATE_KEY, "gcs_base_url": format!("http://{address}"),
        })
    }

    /// Writes an object without the registry's knowledge.
    pub fn put(&self, name: &str, content: &[u8]) {
        self.0.lock().objects.insert(name.to_owned(), Bytes::copy_from_slice(content));
    }

    /// Removes objects by their names, without the registry's knowledge. Returns their number.
    pub fn remove(&self, is_removed: impl Fn(&str) -> bool) -> usize {
        let objects = &mut self.0.lock().objects;
        let before = objects.len();
        objects.retain(|name, _| !is_removed(name));
        before - objects.len()
    }

    /// The names of all objects, with their lengths.
    pub fn objects(&self) -> BTreeMap<String, u64> {
        self.0.lock().objects.iter().map(|(name, content)| (name.clone(), content.len() as u64)).collect()
    }

    /// All objects by name.
    pub fn contents(&self) -> BTreeMap<String, Bytes> {
        self.0.lock().objects.clone()
    }

    /// Number of uploads that are neither completed nor aborted.
    pub fn uploads(&self) -> usize {
        self.0.lock().uploads.len()
    }

    /// The response to a request.
    pub fn answer(&self, asked: &Request<Bytes>) -> Response<Bytes> {
        let query =
            url::form_urlencoded::parse(asked.uri().query().unwrap_or_default().as_bytes()).into_owned().collect();
        let path = percent_decode_str(&asked.uri().path()[1..]).decode_utf8_lossy();
        let ((bucket, name), mut state) = (path.split_once('/').unwrap_or((&path, "")), self.0.lock());
        let sum = header(asked, "content-md5");
        match asked.method().as_str() {
            _ if !state.is_allowed(asked) && !is_signed(asked, &query) => error(403, "AccessDenied"),
            _ if bucket != BUCKET => error(404, "NoSuchBucket"),
            "PUT" | "POST" if header(asked, "content-length").is_empty() => error(411, "MissingContentLength"),
            "PUT" if !sum.is_empty() && sum != BASE64_STANDARD.encode(Md5::digest(asked.body())) => {
                error(400, "BadDigest")
            }
            _ if query.contains_key("uploadId") => state.upload(asked, name, &query),
            "GET" if name.is_empty() => state.list(&query),
            "GET" | "HEAD" => {
                state.objects.get(name).map_or_else(|| error(404, "NoSuchKey"), |content| read(asked, content))
            }
            "PUT" => state.write(name, asked.body().clone()).unwrap_or_else(|| stored(asked.body(), "")),
            "POST" if query.contains_key("uploads") => state.begin(),
            "DELETE" => state.objects.remove(name).map_or_else(|| error(404, "NoSuchKey"), |_| reply(204, &[], "")),
            _ => error(501, "NotImplemented"),
        }
    }
}

impl State {
    fn is_allowed(&mut self, asked: &Request<Bytes>) -> bool {
        let token = header(asked, "authorization").strip_prefix("Bearer ").unwrap_or_default();
        let is_valid = || token.rsplit_once('.').is_some_and(|(claims, signature)| sign(claims) == signature);
        token == TOKEN || self.tokens.contains(token) || is_valid() && self.tokens.insert(token.to_owned())
    }

    /// Returns the refusal, if there is one.
    fn write(&mut self, name: &str, content: Bytes) -> Option<Response<Bytes>> {
        if self.written.get(name).is_some_and(|last| last.elapsed() < Duration::from_secs(1)) {
            return Some(error(429, "SlowDown"));
        }
        self.written.insert(name.to_owned(), Instant::now());
        self.objects.insert(name.to_owned(), content);
        None
    }

    fn begin(&mut self) -> Response<Bytes> {
        self.begun += 1;
        let id = format!("upload+{}/=", self.begun);
        self.uploads.insert(id.clone(), BTreeMap::new());
        reply(
            200,
            &[],
            format!("<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"),
        )
    }

    fn upload(&mut self, asked: &Request<Bytes>, name: &str, query: &Query) -> Response<Bytes> {
        let id = &query["uploadId"];
        let Some(parts) = self.uploads.get_mut(id) else { return error(404, "NoSuchUpload") };
        if let Some(number) = query.get("partNumber") {
            let Ok(number @ 1..=10_000) = number.parse() else { return error(400, "InvalidArgument") };
            parts.insert(number, asked.body().clone());
            return stored(asked.body(), "");
        }
        if asked.method() == "DELETE" {
            self.uploads.remove(id);
            return reply(204, &[], "");
        }
        let list = String::from_utf8_lossy(asked.body()).into_owned();
        let named = list.split("<Part>").skip(1).map(|part| {
            let content = parts.get(&part.split_once("<PartNumber>")?.1.split_once('<')?.0.parse().ok()?)?;
            part.contains(&tag(content)).then_some(&content[..])
        });
        let Some(named) = named.collect::<Option<Vec<&[u8]>>>() else { return error(400, "InvalidPart") };
        if named.iter().rev().skip(1).any(|part| part.len() < PART_MIN) {
            return error(400, "EntityTooSmall");
        }
        let content = named.concat().into();
        self.write(name, content).unwrap_or_else(|| {
            self.uploads.remove(id);
            stored(b"", "<CompleteMultipartUploadResult><ETag>parts</ETag></CompleteMultipartUploadResult>")
        })
    }

    fn list(&self, query: &Query) -> Response<Bytes> {
        let text = |name: &str| query.get(name).map_or("", String::as_str);
        let after = text("continuation-token").strip_prefix("after ").unwrap_or(text("start-after"));
        let mut found =
            self.objects.iter().filter(|(name, _)| name.starts_with(text("prefix")) && name.as_str() > after);
        let (mut page, mut last) = (String::new(), "");
        for (name, content) in found.by_ref().take(text("max-keys").parse().unwrap_or(1_000).min(1_000)) {
            let time = "<LastModified>2025-01-01T00:00:00.000Z</LastModified>";
            _ = write!(page, "<Contents><Key>{name}</Key>{time}<Size>{}</Size></Contents>", content.len());
            last = name;
        }
        let end = match found.next() {
            Some(_) => format!("<NextContinuationToken>after {last}</NextContinuationToken><IsTruncated>true"),
            None => "<IsTruncated>false".to_owned(),
        };
        let start =
            "<?xml version='1.0' encoding='UTF-8'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>";
        reply(200, &[], format!("{start}{end}</IsTruncated>{page}</ListBucketResult>"))
    }
}

fn read(asked: &Request<Bytes>, content: &Bytes) -> Response<Bytes> {
    let mut headers = vec![("etag", "\"1\""), ("last-modified", "Wed, 01 Jan 2025 00:00:00 GMT")];
    let range = header(asked, "range").strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    let Some((Ok(first), last)) = range.map(|(first, last)| (first.parse::<usize>(), last.parse::<usize>())) else {
        return reply(200, &headers, content.clone());
    };
    if first >= content.len() {
        return error(416, "InvalidRange");
    }
    let last = last.unwrap_or(usize::MAX).min(content.len() - 1);
    let range = format!("bytes {first}-{last}/{}", content.len());
    headers.push(("content-range", &range));
    reply(206, &headers, content.slice(first..=last))
}

/// Checks a signed URL of version 4 as Google's own host would, but not its time.
fn is_signed(asked: &Request<Bytes>, query: &Query) -> bool {
    let (Some(given), Some(time)) = (query.get("X-Goog-Signature"), query.get("X-Goog-Date")) else { return false };
    let mut pairs: Vec<&str> = asked.uri().query().unwrap_or_default().split('&').collect();
    pairs.retain(|pair| !pair.starts_with("X-Goog-Signature"));
    pairs.sort_unstable();
    let (method, path, pairs) = (asked.method(), asked.uri().path(), pairs.join("&"));
    let hash =
        Sha256::digest(format!("{method}\n{path}\n{pairs}\nhost:storage.googleapis.com\n\nhost\nUNSIGNED-PAYLOAD"));
    let text = format!("GOOG4-RSA-SHA256\n{time}\n{time:.8}/auto/storage/goog4_request\n{}", hex::encode(hash));
    hex::decode(given).is_ok_and(|given| BASE64_URL_SAFE_NO_PAD.encode(given) == sign(&text))
}

fn sign(text: &str) -> String {
    let key = EncodingKey::from_rsa_pem(PRIVATE_KEY.as_bytes()).expect("a key");
    jsonwebtoken::crypto::sign(text.as_bytes(), &key, Algorithm::RS256).expect("a signature")
}

fn header<'a>(asked: &'a Request<Bytes>, name: &str) -> &'a str {
    asked.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn tag(content: &[u8]) -> String {
    format!("\"{}\"", hex::encode(Md5::digest(content)))
}

fn stored(content: &[u8], body: &'static str) -> Response<Bytes> {
    reply(200, &[("etag", &tag(content))], body)
}

/// A response with an error in the format that Google and Azure share.
pub fn error(status: u16, code: &str) -> Response<Bytes> {
    reply(status, &[], format!("<?xml version='1.0'?><Error><Code>{code}</Code><Message>No.</Message></Error>"))
}

/// A response.
///
/// # Panics
/// If the status or a header is invalid.
pub fn reply(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Response<Bytes> {
    let response = headers.iter().fold(Response::builder(), |response, (name, value)| response.header(*name, *value));
    response.status(status).body(body.into()).expect("a valid response")
}
