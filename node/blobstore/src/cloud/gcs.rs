//! The client for Google Cloud Storage.

use super::{Cloud, Shared, no_retries, tokens::Tokens, transport::Transport, variable};
use crate::{Error, bucket::Base};
use flotilla_base::config;
use flotilla_client::text;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use parking_lot::Mutex;
use std::{io, path::Path, sync::Arc};

const KEY_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

impl Cloud {
    /// Creates the store for a bucket of Google. Sends no request yet.
    pub(crate) fn gcs(config: &config::Gcs, base: Base) -> Result<Self, Error> {
        Ok(Self(Arc::new(Shared {
            base,
            service: Box::new(client(config)?),
            container: None,
            redirect: Some(|url| url),
            unsigned: Mutex::default(),
            description: format!("gcs bucket {}", config.bucket),
        })))
    }
}

/// Reads the key, and sends no request.
pub(crate) fn client(config: &config::Gcs) -> Result<GoogleCloudStorage, Error> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&config.bucket)
        .with_http_connector(Transport::new(None)?)
        .with_retry(no_retries())
        // Batches belong to the JSON API.
        .with_disable_bulk_delete(true);
    if let Some(host) = variable("STORAGE_EMULATOR_HOST") {
        let scheme = if host.contains("://") { "" } else { "http://" };
        builder = builder.with_base_url(&format!("{scheme}{}", host.trim_end_matches('/')));
    }
    // The errors of the crate would repeat the key.
    let unusable = |source: &str| {
        Error::refused(format!(
            "{source}: expected the JSON key of a service account as Google gives it, with client_email, private_key_id, and a \
             private_key whose lines end with \\n"
        ))
    };
    let (source, key) = match (&config.key_file, &config.credentials.0, variable(KEY_VARIABLE)) {
        (Some(file), ..) => ("storage.gcs.keyfile", read("storage.gcs.keyfile", file)?),
        (None, Some(key), _) => ("storage.gcs.credentials", key.clone()),
        (None, None, Some(file)) => (KEY_VARIABLE, read(KEY_VARIABLE, Path::new(&file))?),
        (None, None, None) => {
            let identity = builder.clone();
            let tokens = Tokens::new(move || Ok(identity.clone().build()?.credentials().clone()));
            return builder.with_credentials(tokens).build().map_err(|_| unusable("the default credentials of gcloud"));
        }
    };
    builder.with_service_account_key(key).build().map_err(|_| unusable(source))
}

/// The error leaves out the path, which may be a key that was pasted in its place.
fn read(source: &str, file: &Path) -> Result<String, Error> {
    let unreadable = |error: io::Error| Error::refused(format!("{source}: cannot read this file: {}", error.kind()));
    text::read(file, text::FILE_BYTES_MAX).map_err(unreadable)
}
