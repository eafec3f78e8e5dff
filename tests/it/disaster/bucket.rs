//! The mock of a bucket at Google, behind a line that can be cut.

use bytes::Bytes;
use flotilla_tests::{
    gcs::{self, Gcs},
    http::{AnyBody, full},
    mock::{Asked, Mock, Reply, header},
    relay::Relay,
};
use futures_util::{StreamExt as _, stream};
use http::{Method, header::CONTENT_LENGTH};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::{collections::BTreeMap, future::ready, sync::Arc};

type Fault = Box<dyn Fn(&Asked) -> Option<Reply> + Send>;

/// Damage to one object. An unreadable one is still listed and answers HEAD, and a new write of its key cures it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Vanishes,
    /// A GET gets status 500, as from SeaweedFS.
    ReadFails,
    /// A GET ends in the middle of the object, as from Garage.
    ReadBreaksOff,
}

/// The unreadable objects by name.
type Unreadable = BTreeMap<String, Damage>;

/// The content of a bucket at one moment.
pub(super) struct Snapshot {
    objects: BTreeMap<String, Bytes>,
    unreadable: Unreadable,
}

pub(super) struct Bucket {
    pub(super) content: Gcs,
    pub(super) server: Mock,
    pub(super) way: Relay,
    fault: Arc<Mutex<Fault>>,
    unreadable: Arc<Mutex<Unreadable>>,
}

impl Bucket {
    pub(super) async fn start() -> Self {
        let content = Gcs::default();
        let fault: Arc<Mutex<Fault>> = Arc::new(Mutex::new(Box::new(|_| None)));
        let unreadable = Arc::<Mutex<Unreadable>>::default();
        let answer = {
            let content = content.clone();
            let fault = fault.clone();
            let unreadable = unreadable.clone();
            move |asked: Asked| ready(fault.lock()(&asked).unwrap_or_else(|| respond(&content, &unreadable, &asked)))
        };

        let server = Mock::start(answer).await.unwrap();
        Self { content, way: Relay::start(&server.address).await.unwrap(), server, fault, unreadable }
    }

    pub(super) fn driver(&self) -> Value {
        json!({"gcs": {"bucket": gcs::BUCKET, "credentials": Gcs::key(&self.way.listen)}})
    }

    /// All mocks have a bucket of the same name, so two stores of a cluster need different roots.
    pub(super) fn driver_with_root(&self, root: &str) -> Value {
        let mut driver = self.driver();
        driver["gcs"]["rootdirectory"] = root.into();
        driver
    }

    /// Lets `fault` answer in place of the bucket, if it wants to.
    pub(super) fn set_fault(&self, fault: impl Fn(&Asked) -> Option<Reply> + Send + 'static) {
        *self.fault.lock() = Box::new(fault);
    }

    /// Answers some requests with status 403 and this error code.
    pub(super) fn refuse(&self, code: &'static str, is_refused: impl Fn(&Asked) -> bool + Send + 'static) {
        self.set_fault(move |asked| is_refused(asked).then(|| gcs::error(403, code).map(full)));
    }

    pub(super) fn has_object_of(&self, length: u64) -> bool {
        self.content.objects().iter().any(|(name, found)| *found == length && !name.contains("backup/"))
    }

    pub(super) fn damage(&self, name: &str, damage: Damage) {
        match damage {
            Damage::Vanishes => _ = self.content.remove(|found| found == name),
            Damage::ReadFails | Damage::ReadBreaksOff => _ = self.unreadable.lock().insert(name.to_owned(), damage),
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let unreadable = self.unreadable.lock();
        Snapshot { objects: self.content.contents(), unreadable: unreadable.clone() }
    }

    pub(super) fn roll_back(&self, snapshot: &Snapshot) {
        // Requests take this lock too, so none sees half of the rollback.
        let mut unreadable = self.unreadable.lock();
        unreadable.clone_from(&snapshot.unreadable);

        self.content.remove(|_| true);
        for (name, content) in &snapshot.objects {
            self.content.put(name, content);
        }
    }
}

fn respond(content: &Gcs, unreadable: &Mutex<Unreadable>, asked: &Asked) -> Reply {
    let path = percent_decode_str(asked.uri().path()).decode_utf8_lossy();
    let name = path.strip_prefix(&format!("/{}/", gcs::BUCKET)).unwrap_or_default();

    let mut unreadable = unreadable.lock();
    let mut response = content.answer(asked);
    if !response.status().is_success() || asked.method() == Method::HEAD {
        return response.map(full);
    }
    if asked.method() != Method::GET {
        unreadable.remove(name);
        return response.map(full);
    }

    match unreadable.get(name) {
        Some(Damage::ReadFails) => gcs::error(500, "InternalError").map(full),
        Some(Damage::ReadBreaksOff) => {
            let middle = content.objects().get(name).map_or(0, |length| *length as usize / 2);
            let readable = middle.saturating_sub(first_byte(asked));
            let length = response.body().len();
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
            response.map(|body| cut_body(body.slice(..readable.min(length))))
        }
        Some(Damage::Vanishes) | None => response.map(full),
    }
}

/// The offset at which the range of a request starts.
fn first_byte(asked: &Asked) -> usize {
    let range = header(asked, "range").strip_prefix("bytes=").and_then(|range| range.split_once('-'));
    range.and_then(|(first, _)| first.parse().ok()).unwrap_or(0)
}

/// A body that may be shorter than its `Content-Length`. The server then closes the connection.
fn cut_body(bytes: Bytes) -> AnyBody {
    // Without this pause, the server would close it before it has sent anything.
    let flush = stream::once(tokio::task::yield_now()).filter_map(|()| ready(None));
    AnyBody::new(StreamBody::new(stream::iter([Ok(Frame::data(bytes))]).chain(flush)))
}
