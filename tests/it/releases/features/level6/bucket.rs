//! A mock bucket whose objects are saved with the golden data.

use super::*;
use flotilla_tests::{
    cluster::Storage,
    gcs::{self, Gcs},
    http::{Client, full},
    mock::Mock,
};
use std::future::ready;

/// A JSON map from object names to hex-encoded content.
const OBJECTS_FILE: &str = "objects.json";

pub(super) struct Bucket {
    content: Gcs,
    server: Mock,
}

impl Bucket {
    pub(super) async fn start() -> Self {
        let content = Gcs::default();
        let served = content.clone();
        let server = Mock::start(move |request| ready(served.answer(&request).map(full))).await.unwrap();
        Self { content, server }
    }

    pub(super) fn storage(&self) -> Storage {
        Storage::Other(format!("gcs: {{bucket: {}, credentials: {}}}", gcs::BUCKET, Gcs::key(&self.server.address)))
    }

    pub(super) fn client(&self) -> Client {
        Client::new([self.server.address.clone()])
    }

    pub(super) fn save(&self, folder: &Path) {
        let objects: BTreeMap<String, String> =
            self.content.contents().into_iter().map(|(name, bytes)| (name, hex::encode(bytes))).collect();
        fs::write(folder.join(OBJECTS_FILE), serde_json::to_vec(&objects).unwrap()).unwrap();
    }

    pub(super) fn load(&self, folder: &Path) {
        let json = fs::read(folder.join(OBJECTS_FILE)).unwrap();
        let objects: BTreeMap<String, String> = serde_json::from_slice(&json).unwrap();
        for (name, encoded) in objects {
            self.content.put(&name, &hex::decode(encoded).unwrap());
        }
    }
}
