//! The reports of running images.

use super::{Call, call::json};
use crate::{
    auth::{Caller, Right},
    http::{body::Body, error::Error},
    registry,
    retention::running::RunningImages,
};
use flotilla_proto::admin::running::{REPORT_BYTES_MAX, is_source_name};
use http::Response;

impl Call<'_> {
    pub(super) async fn report_running(&self, caller: &Caller, source: &str) -> Result<Response<Body>, Error> {
        let by = caller.name().ok_or(Error::Unauthenticated)?;
        let refusal =
            "reporting running images requires the `report` permission and password authentication, not a token";
        let scope = self.http_server.access().policy().scope_of(caller, Right::Report);
        let scope = scope.ok_or_else(|| registry::Error::Forbidden(refusal.to_owned()))?;
        if !is_source_name(source) {
            return Err(Error::Parameter("a source name must be at most 63 lowercase letters, digits or `._-`"));
        }
        let form = r#"expected a body like {"images": ["team/app:v1", "team/app@sha256:…"]}"#;
        let report = self.json_within((REPORT_BYTES_MAX, "the report is larger than 8 MiB"), form).await?;
        Ok(json(&RunningImages::of(self.http_server.registry()).report(source, by, scope, report).await?))
    }
}
