//! The reports of running images.

use super::{Call, call::json};
use crate::{
    auth::{Caller, Right},
    http::{body::Body, error::Error},
    registry,
    running::RunningImages,
};
use flotilla_proto::admin::running::{REPORT_BYTES_MAX, is_source_name};
use http::Response;

impl Call<'_> {
    pub(super) async fn report_running(&self, caller: &Caller, source: &str) -> Result<Response<Body>, Error> {
        let by = caller.name().ok_or(Error::Unauthenticated)?;
        let refusal =
            "only callers with the right `report` may report running images, with their password and not with a token";
        let scope = self.front.access().policy().scope_of(caller, Right::Report);
        let scope = scope.ok_or_else(|| registry::Error::Forbidden(refusal.to_owned()))?;
        if !is_source_name(source) {
            return Err(Error::Parameter("the name of a source has up to 63 lower-case letters, digits and `._-`"));
        }
        let form = r#"expected a body like {"images": ["team/app:v1", "team/app@sha256:…"]}"#;
        let report = self.json_within((REPORT_BYTES_MAX, "the report is larger than 8 MiB"), form).await?;
        Ok(json(&RunningImages::of(self.front.registry()).report(source, by, scope, report).await?))
    }
}
