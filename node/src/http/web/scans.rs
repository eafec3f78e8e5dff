//! The requests of scanners.

use super::{Call, call::json};
use crate::{
    auth::Caller,
    http::{body::Body, error::Error},
};
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    trust::REPORT_BYTES_MAX,
};
use http::Response;
use std::collections::BTreeMap;

impl Call<'_> {
    pub(super) async fn due_scan(&self, caller: &Caller) -> Result<Response<Body>, Error> {
        let scope = self.http_server.access().policy().scanned_by(caller).ok_or(Error::NoScanner)?;
        let wanted = self.json(r#"expected a body like {"database": "2026-01-31T08:00:00Z", "cursor": ""}"#).await?;
        Ok(json(&self.http_server.registry().trust().due_scan(scope, wanted).await?))
    }

    pub(super) async fn record_scan(
        &self,
        caller: &Caller,
        name: &RepositoryName,
        digest: Digest,
    ) -> Result<Response<Body>, Error> {
        let grant = self.grant(caller, name)?;
        let form = r#"expected a body like {"digest": "sha256:…", "database": "2026-01-31T08:00:00Z", "findings": []}"#;
        let report = self.json_within((REPORT_BYTES_MAX, "the result is larger than 8 MiB"), form).await?;
        let scope = self.http_server.access().policy().scanned_by(caller);
        let recorded = self.http_server.registry().trust().record_report(&grant, scope, digest, report).await?;
        Ok(json(&BTreeMap::from([("recorded", recorded)])))
    }
}
