//! The form that a request to the web UI has sent. It acts once (`admin::Submit`), and is kept if the session has ended.

use super::{
    Call,
    call::html,
    operations::http_error,
    target::{Target, Work},
};
use crate::{
    admin::{self, Submit},
    http::{body::Body, error::Error, query::Query},
    ui::{Frame, admin::Section, form_id, namespace, robots, sentences},
};
use http::{Response, StatusCode};
use std::sync::Arc;

/// A form with an id.
pub(super) struct SentForm {
    /// Its path after `/ui/`.
    action: String,
    fields: String,
    submit: Arc<Submit>,
}

impl SentForm {
    /// `frame` with a page to return to. Some forms are on a page that needs a query, which a `POST` does not have.
    fn returning(&self, frame: &Frame) -> Frame {
        let here = match Target::of_page(&self.action) {
            Ok(Target::Work(Work::EditRobot)) => robots::PATH,
            Ok(Target::Work(Work::Admin(Section::Ownership))) => namespace::PATH,
            _ => &frame.here,
        };
        Frame { here: here.to_owned(), ..frame.clone() }
    }
}

impl Call<'_> {
    /// Notes the body of a `POST`. Without an id, it acts each time that it is sent.
    pub(super) fn receive_form(&self, action: &str, fields: &str) {
        if Query::of_form(fields).get(form_id::FIELD).is_some_and(|id| !id.is_empty()) {
            let submit = Arc::new(Submit::new(self.http_server.registry().metadata().clone(), action, fields));
            self.sent_form.get_or_init(|| SentForm { action: action.to_owned(), fields: fields.to_owned(), submit });
        }
    }

    pub(super) fn submit(&self) -> Option<Arc<Submit>> {
        self.sent_form.get().map(|form| form.submit.clone())
    }

    /// Runs a change that is not an admin operation, unless its form was sent before. Check the caller's permission first.
    pub(super) async fn once<T, E: Into<admin::Error>>(
        &self,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        let change = async { change.await.map_err(Into::into) };
        let result = match self.submit() {
            Some(submit) => submit.once(change).await,
            None => change.await,
        };
        result.map_err(|error| http_error(error, sentences::obstacle))
    }

    /// The answer to a form that another request has sent already.
    pub(super) fn already_sent(&self, frame: &Frame) -> Option<Response<Body>> {
        let form = self.sent_form.get()?;
        // If the state cannot be read, the change itself fails and reports that.
        let is_repeated = form.submit.is_repeated().unwrap_or(false);
        is_repeated.then(|| html(StatusCode::CONFLICT, form_id::already_sent(&form.returning(frame))))
    }

    /// The answer to a form whose sender must sign in again. It holds the input until then.
    pub(super) fn keep_form(&self, frame: &Frame, reason: &str) -> Option<Response<Body>> {
        let form = self.sent_form.get()?;
        let fields: Vec<_> = Query::of_form(&form.fields).pairs().collect();
        Some(html(StatusCode::FORBIDDEN, form_id::send_again(&form.returning(frame), reason, &form.action, &fields)))
    }
}
