//! The operations of `/api/v1`.

use super::Error;
use crate::Registry;
use bytes::Bytes;
use flotilla_proto::admin::requests::{AdminRequest, OPERATIONS_PATH};
use flotilla_proto::oci::ErrorCode;
use http::{Method, StatusCode, header};
use serde_json::Value;

/// The public port of a registry.
#[derive(Clone, Debug)]
pub struct Api(Registry);

impl Api {
    /// Sends requests through `registry`. Give it a password by [`Registry::authorized`]: operations have no challenge.
    pub fn new(registry: Registry) -> Self {
        Self(registry)
    }

    pub(super) async fn ask(&self, name: &str, request: &AdminRequest) -> Result<(u16, Bytes), Error> {
        let mut json = serde_json::to_value(request).map_err(|error| Error::Answer(error.into()))?;
        if let Some(fields) = json.as_object_mut() {
            fields.remove("ask");
        }
        let path = format!("{OPERATIONS_PATH}{name}");
        let headers = [(header::CONTENT_TYPE, "application/json")];
        let answer =
            self.0.raw(Method::POST, &path, &headers, Bytes::from(json.to_string())).await.map_err(Error::Broken)?;
        let is_about_name =
            || serde_json::from_slice(&answer.body).is_ok_and(|body: Value| body["errors"][0]["code"] != "UNSUPPORTED");
        if answer.status == StatusCode::NOT_FOUND && !is_about_name() {
            let text =
                "this registry lacks the operation: it is not a Flotilla, or an older one, or api.enabled is false, or a proxy does not pass /api/v1/"
                    .to_owned();
            return Err(Error::Refused {
                status: StatusCode::NOT_IMPLEMENTED.as_u16(),
                code: ErrorCode::Unsupported.to_string(),
                text,
            });
        }
        Ok((answer.status.as_u16(), answer.body))
    }
}
