//! The search for findings and the report of one image, with their exports.

use super::{
    Call,
    call::{Writer, show},
};
use crate::{
    auth::{Caller, Grant, Listing, Role},
    browse::{Filter, Selection},
    http::{body::Body, error::Error, query::Query},
    ui::{Frame, findings, ranking},
};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::findings::{Grouping, ROWS_MAX, SearchFindings},
    oci::{Digest, RepositoryName},
    trust::Severity,
};
use http::{HeaderValue, Response, header};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Export {
    Json,
    Csv,
}

impl Export {
    fn of(query: Query<'_>) -> Result<Option<Self>, Error> {
        match query.get("format").as_deref() {
            None => Ok(None),
            Some("json") => Ok(Some(Self::Json)),
            Some("csv") => Ok(Some(Self::Csv)),
            Some(_) => Err(Error::Parameter("`format` must be `json` or `csv`")),
        }
    }
}

impl Call<'_> {
    /// `text` is the finding or the package in the path, or empty. `listing` has the repositories that the caller may pull.
    pub(super) async fn ranking(
        &self,
        caller: &Caller,
        listing: Result<Listing, Error>,
        text: String,
        query: Query<'_>,
        selection: &Selection,
        frame: Option<&Frame>,
    ) -> Result<Writer, Error> {
        let listing = if self.sees_all_findings(caller) { Listing::of_operator() } else { listing? };
        let export = Export::of(query)?;
        let filter = filter(query)?;
        let by = query.get("by").map_or(Some(Grouping::Image), |name| Grouping::named(&name));

        let request = SearchFindings {
            text: if text.is_empty() { filter.text } else { text },
            namespace: query.get("namespace").unwrap_or_default(),
            severity: filter.least,
            fixable: filter.is_fixable,
            by: by.ok_or(Error::Parameter("`by` must be `image`, `cve` or `package`"))?,
            limit: Some(if export.is_some() { ROWS_MAX } else { selection.limit }),
            cursor: String::from_utf8_lossy(&selection.cursor).into_owned(),
        };

        let mut found = self.web.browser.rank(&listing, &request).await?;
        found.next = found.next.map(hex::encode);
        if export == Some(Export::Csv) {
            return Ok(Box::new(move || csv(flotilla_client::findings::csv(request.by, &found, clock::wall_ms()))));
        }
        let frame = frame.filter(|_| export.is_none());
        Ok(show(caller, frame, found, move |frame, found| ranking::page(frame, &request, found)))
    }

    /// Admins and auditors read all findings, as in the operations of the API.
    fn sees_all_findings(&self, caller: &Caller) -> bool {
        self.http_server.access().policy().role(caller) != Role::User
    }

    pub(super) async fn report(
        &self,
        caller: &Caller,
        name: &RepositoryName,
        digest: Digest,
        query: Query<'_>,
        frame: Option<&Frame>,
    ) -> Result<Writer, Error> {
        let grant = match self.sees_all_findings(caller) {
            true => Grant::of_operator(self.http_server.stored_name(name.clone()), None),
            false => self.grant(caller, name)?,
        };
        let filter = filter(query)?;
        let list = self.web.browser.findings(&grant, digest, filter.clone()).await?;
        let frame = match Export::of(query)? {
            None => frame,
            Some(Export::Json) => None,
            Some(Export::Csv) => return Ok(Box::new(move || csv(findings::csv(&list)))),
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
        text: query.get("text").unwrap_or_default().trim().to_owned(),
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
