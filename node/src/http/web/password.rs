//! Lets a local user change their own password, in the web UI and in the API. The request carries the current password instead of a
//! login, because an initial password gives no login.

use super::{
    Call,
    call::{Failure, html, json},
    ui::AUTH,
};
use crate::{
    auth::{self, Caller, NotVerified, local_users::ChangeError},
    http::{
        audit::Act,
        body::Body,
        error::{self, Error},
        query::Query,
    },
    ui::{Frame, password},
};
use flotilla_proto::admin::Refused;
use flotilla_proto::admin::{access::Password, users::ChangePassword};
use http::{Response, StatusCode};

impl Call<'_> {
    pub(super) async fn password_as_json(&self) -> Result<Response<Body>, Error> {
        let request =
            self.json(r#"expected a body like {"name": "ann", "password": "…", "new_password": "…"}"#).await?;
        self.change_password(request, None).await?;
        Ok(json(&serde_json::json!({})))
    }

    /// Shows the form. After a `POST`, it signs the user in with the new password, or says what was wrong.
    pub(super) async fn password_as_page(&self, frame: &Frame, form: Query<'_>, is_post: bool) -> Response<Body> {
        let [name, current, new, repeated] =
            ["user", "password", "new_password", "repeated"].map(|field| form.get(field).unwrap_or_default());
        let show = |status: StatusCode, failure: Option<&str>| html(status, password::form(frame, &name, failure));
        if !is_post {
            return show(StatusCode::OK, None);
        }
        if new != repeated {
            return show(StatusCode::BAD_REQUEST, Some("The new passwords do not match."));
        }

        let mut request = ChangePassword::default();
        request.name.clone_from(&name);
        request.password = Password(current);
        request.new_password = Password(new.clone());
        match self.change_password(request, AUTH).await {
            Ok(()) => self.sign_in_with(frame, &name, &new).await,
            Err(Error::NotVerified(NotVerified::Wrong)) => show(
                StatusCode::FORBIDDEN,
                Some("The username or current password is incorrect, or this is not a local user."),
            ),
            Err(error) => {
                let Failure { status, message, .. } = Failure::of(&error);
                let status = if status == StatusCode::UNAUTHORIZED { StatusCode::FORBIDDEN } else { status };
                show(status, Some(&format!("The password was not changed: {message}.")))
            }
        }
    }

    async fn change_password(&self, request: ChangePassword, auth: Option<&'static str>) -> Result<(), Error> {
        let access = self.http_server.access();
        let disabled =
            || auth::Error::Refused(Refused::Disabled("local users are not enabled on this registry".to_owned()));
        let users = access.local_users().ok_or_else(disabled)?;

        let name = request.name.clone();
        let result = match users.plan_password_change(request, self.http_server.client(self.head)).await {
            Ok(change) => self.once(users.apply(change)).await,
            Err(ChangeError::NotVerified(error)) => Err(error.into()),
            Err(ChangeError::Refused(error)) => Err(error.into()),
        };
        match &result {
            Ok(()) => self.who.is(&Caller::User(name.into())),
            Err(_) => self.who.claims_to_be(access.known_user(name).await),
        }

        let status = result.as_ref().map_or_else(|error| error::classify(error).0, |()| StatusCode::OK);
        self.audit(Act { event: "password", status, repository: None, reference: None, auth }).await;
        result
    }
}
