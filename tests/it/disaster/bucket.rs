//! The mock of a bucket at Google, behind a line that can be cut.

use flotilla_tests::{
    gcs::{self, Gcs},
    http::full,
    mock::{Asked, Mock, Reply},
    relay::Relay,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{future::ready, sync::Arc};

type Fault = Box<dyn Fn(&Asked) -> Option<Reply> + Send>;

pub(super) struct Bucket {
    pub(super) content: Gcs,
    pub(super) server: Mock,
    pub(super) way: Relay,
    fault: Arc<Mutex<Fault>>,
}

impl Bucket {
    pub(super) async fn start() -> Self {
        let content = Gcs::default();
        let fault: Arc<Mutex<Fault>> = Arc::new(Mutex::new(Box::new(|_| None)));
        let answer = {
            let content = content.clone();
            let fault = fault.clone();
            move |asked: Asked| ready(fault.lock()(&asked).unwrap_or_else(|| content.answer(&asked).map(full)))
        };

        let server = Mock::start(answer).await.unwrap();
        Self { content, way: Relay::start(&server.address).await.unwrap(), server, fault }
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
}
