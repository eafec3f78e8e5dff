//! Unfinished uploads of a bucket.

use super::{Shared, error::map};
use crate::{
    Error, Key, Operation, Upload,
    bucket::{PAGE, SHORT},
};
use aws_sdk_s3::error::ProvideErrorMetadata;

/// Maximum number of pages of uploads per call. Later calls return the others, once these uploads are aborted.
const UPLOAD_PAGES: usize = 32;

impl Shared {
    /// Lists unfinished uploads. Some stores only list the uploads of one exact key (MinIO), or none at all; these stores expire
    /// uploads themselves.
    pub(super) async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>, Error> {
        let under = format!("{}{prefix}", self.base.prefix);
        let (mut uploads, mut after): (Vec<Upload>, (Option<String>, Option<String>)) = Default::default();
        for _ in 0..UPLOAD_PAGES {
            let request = self.client.list_multipart_uploads().bucket(&self.config.bucket).prefix(&under);
            let request = request.set_key_marker(after.0.clone()).set_upload_id_marker(after.1.clone());
            let request = request.max_uploads(PAGE.into()).send();
            let answer = async {
                match request.await {
                    Ok(answer) => Ok(Some(answer)),
                    Err(error) if error.code() == Some("NotImplemented") => Ok(None),
                    Err(error) => Err(map(error, "ListMultipartUploads", &under)),
                }
            };
            let answer = self.base.send(Operation::List, SHORT, answer).await.map_err(bucket_is_missing)?;
            let Some(answer) = answer else { break };
            uploads.extend(answer.uploads().iter().filter_map(|upload| {
                let key = upload.key()?.strip_prefix(&self.base.prefix).filter(|key| key.starts_with(prefix))?;
                Some(Upload { key: Key::listed(key)?, id: upload.upload_id()?.to_owned() })
            }));
            let next = (answer.next_key_marker().map(str::to_owned), answer.next_upload_id_marker().map(str::to_owned));
            // Also stop if the store announces more uploads, but returns no marker or the same one again.
            if !answer.is_truncated().unwrap_or(false) || next.0.is_none() || next == after {
                break;
            }
            after = next;
        }
        Ok(uploads)
    }

    pub(super) async fn has_no_parts(&self, upload: &Upload) -> Result<bool, Error> {
        let path = self.base.path(&upload.key);
        let request = self.client.list_parts().bucket(&self.config.bucket).key(&path).upload_id(&upload.id).send();
        let answer = async {
            match request.await {
                Ok(answer) => Ok(answer.parts().is_empty()),
                // The upload was aborted or completed meanwhile: nothing is left to abort.
                Err(error) if error.code() == Some("NoSuchUpload") => Ok(false),
                Err(error) => Err(map(error, "ListParts", &path)),
            }
        };
        self.base.send(Operation::List, SHORT, answer).await
    }

    pub(super) async fn abort(&self, upload: &Upload) -> Result<(), Error> {
        let path = self.base.path(&upload.key);
        let request = self.client.abort_multipart_upload().bucket(&self.config.bucket).key(&path);
        let request = request.upload_id(&upload.id).send();
        let answer = async {
            match request.await {
                Ok(_) => Ok(()),
                Err(error) if error.code() == Some("NoSuchUpload") => Ok(()),
                Err(error) => Err(map(error, "AbortMultipartUpload", &path)),
            }
        };
        self.base.send(Operation::Abort, SHORT, answer).await
    }
}

/// Converts `NotFound`: for a listing, it can only mean that the bucket does not exist.
pub(super) fn bucket_is_missing(error: Error) -> Error {
    match error {
        Error::NotFound { key } => Error::refused(format!("LIST {key}: the bucket does not exist")),
        other => other,
    }
}
