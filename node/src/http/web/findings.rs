//! The overview of findings, and the report of one image with its exports.

use super::{
    Call,
    call::{Writer, show},
};
use crate::{
    auth::{Caller, Listing},
    http::{body::Body, error::Error, query::Query},
    registry::browse::{Filter, Selection},
    web::{Frame, findings},
};
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    trust::{Severity, TITLE_BYTES_MAX},
};
use http::{HeaderValue, Response, header};

impl Call<'_> {
    /// `id` is the finding or the package in the path, or empty.
    pub(super) async fn overview(
        &self,
        caller: &Caller,
        listing: &Listing,
        id: String,
        query: Query<'_>,
        selection: &Selection,
        frame: Option<&Frame>,
    ) -> Result<Writer, Error> {
        let mut filter = filter(query)?;
        if !id.is_empty() {
            filter.text = id;
        }
        let namespace = query.get("namespace").unwrap_or_default().trim().trim_end_matches('/').to_owned();
        if !namespace.is_empty() && namespace.parse::<RepositoryName>().is_err() {
            return Err(Error::Parameter("`namespace` must be the name of a folder or a repository, like prod/pay"));
        }
        let cursor = String::from_utf8_lossy(&selection.cursor).into_owned();
        let mut list = self.web.browser.overview(listing, namespace.clone(), filter.clone(), cursor).await?;
        list.next = list.next.map(hex::encode);
        Ok(show(caller, frame, list, move |frame, list| findings::overview(frame, &namespace, &filter, list)))
    }

    pub(super) async fn report(
        &self,
        caller: &Caller,
        name: &RepositoryName,
        digest: Digest,
        query: Query<'_>,
        frame: Option<&Frame>,
    ) -> Result<Writer, Error> {
        let grant = self.grant(caller, name)?;
        let filter = filter(query)?;
        let list = self.web.browser.findings(&grant, digest, filter.clone()).await?;
        let frame = match query.get("format").as_deref() {
            None => frame,
            Some("json") => None,
            Some("csv") => return Ok(Box::new(move || csv(findings::csv(&list)))),
            Some(_) => return Err(Error::Parameter("`format` must be `json` or `csv`")),
        };
        Ok(show(caller, frame, list, move |frame, list| findings::report(frame, &filter, list)))
    }
}

fn filter(query: Query<'_>) -> Result<Filter, Error> {
    let severity = |name: String| {
        Severity::named(&name).ok_or(Error::Parameter("`severity` must be unknown, low, medium, high or critical"))
    };
    let is_fixable = query.get("fixable").map_or(Ok(false), |value| value.parse());
    Ok(Filter {
        text: query.get("text").unwrap_or_default().trim().chars().take(TITLE_BYTES_MAX).collect(),
        least: query.get("severity").filter(|name| !name.is_empty()).map(severity).transpose()?,
        is_fixable: is_fixable.map_err(|_| Error::Parameter("`fixable` must be `true` or `false`"))?,
    })
}

fn csv(text: String) -> Response<Body> {
    let mut response = Response::new(Body::Full(Some(text.into())));
    response.headers_mut().extend([
        (header::CONTENT_TYPE, HeaderValue::from_static("text/csv; charset=utf-8")),
        (header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment")),
    ]);
    response
}
