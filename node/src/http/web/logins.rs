//! A person's own logins, on the page and in the API.

use super::{
    Call,
    call::{html, json},
    see_other,
};
use crate::{
    auth::{Caller, Person, StoredLogins},
    http::{
        audit::Act,
        body::Body,
        error::{self, Error},
    },
    ui::{Frame, logins},
};
use flotilla_proto::admin::access::Logins;
use http::{Response, StatusCode};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Chosen {
    id: String,
}

impl Call<'_> {
    pub(super) async fn logins_as_json(&self, caller: &Caller) -> Result<Response<Body>, Error> {
        let (all, person) = self.person(caller)?;
        Ok(json(&all.list_own(person).await?))
    }

    pub(super) async fn end_login_as_json(&self, caller: &Caller) -> Result<Response<Body>, Error> {
        self.person(caller)?;
        let Chosen { id } = self.json(r#"expected a body like {"id": "…"}"#).await?;
        Ok(json(&self.end_login(caller, &id, None).await?))
    }

    pub(super) async fn logins_as_page(&self, caller: &Caller, frame: &Frame) -> Result<Response<Body>, Error> {
        let (all, person) = self.person(caller)?;
        Ok(html(StatusCode::OK, logins::page(frame, &all.list_own(person).await?, person.groups(), caller.login())))
    }

    /// Begins a login for a client or for the API, and shows the command that uses it.
    pub(super) async fn new_login_as_page(
        &self,
        caller: &Caller,
        is_for_api: bool,
        frame: &Frame,
    ) -> Result<Response<Body>, Error> {
        let caller = self.http_server.access().afresh(caller).await?;
        let (all, person) = self.person(&caller)?;
        let begun = if is_for_api {
            self.once(all.begin_for_api(person)).await
        } else {
            self.once(all.begin_for_client(person)).await
        };
        self.who.has_login(begun.as_ref().ok().map(|begun| begun.id.as_str()));
        self.audit_login("login", begun.as_ref().err(), Some("page")).await;
        let begun = begun?;
        if is_for_api {
            return Ok(html(StatusCode::OK, logins::api_secret(frame, &begun.secret, begun.life)));
        }
        Ok(html(StatusCode::OK, logins::secret(frame, person.name(), &begun.secret, begun.life)))
    }

    pub(super) async fn end_login_as_page(
        &self,
        caller: &Caller,
        id: &str,
        frame: &Frame,
    ) -> Result<Response<Body>, Error> {
        self.end_login(caller, id, Some("page")).await?;
        Ok(see_other(&frame.path(logins::PATH)))
    }

    /// Ends a login of the caller, and writes that to the audit log.
    pub(super) async fn end_login(
        &self,
        caller: &Caller,
        id: &str,
        auth: Option<&'static str>,
    ) -> Result<Logins, Error> {
        let (all, person) = self.person(caller)?;
        let ended = self.once(all.end_own(person, id)).await;
        self.who.has_login(ended.is_ok().then_some(id));
        self.audit_login("logout", ended.as_ref().err(), auth).await;
        ended
    }

    async fn audit_login(&self, event: &'static str, error: Option<&Error>, auth: Option<&'static str>) {
        let status = error.map_or(StatusCode::OK, |error| error::classify(error).0);
        self.audit(Act { event, status, repository: None, reference: None, auth }).await;
    }

    fn person<'c>(&self, caller: &'c Caller) -> Result<(&StoredLogins, &'c Person), Error> {
        match (self.http_server.access().logins(), caller) {
            (Some(all), Caller::Person(person)) => Ok((all, person)),
            _ => Err(Error::NoPerson),
        }
    }
}
