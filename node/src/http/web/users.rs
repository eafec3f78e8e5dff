//! Requests for the admins' page of local users. Each form is one operation, which checks the caller's role and is audited.

use super::{admin::INCOMPLETE, operations::Page};
use crate::{
    http::{body::Body, error::Error},
    ui::admin::{AdminPage, Section},
};
use flotilla_proto::admin::Refused;
use flotilla_proto::admin::{
    accounts::{BlockAccount, UnblockAccount},
    users::{AddUser, ListUsers, RemoveUser, ResetPassword},
};
use http::Response;

impl Page<'_> {
    pub(super) async fn users(&self) -> Result<Response<Body>, Error> {
        let mut error = None;
        if self.is_post {
            match self.change_user(self.field("name")).await {
                Ok(response) => return Ok(response),
                Err(refusal) => error = Some(refusal),
            }
        }

        // A refused removal is asked again, so that it keeps the choice about robot secrets.
        let name = self.field("name");
        let was_confirmed_removal = self.is_post && self.field("action") == "remove" && self.is_ticked("confirmed");
        if was_confirmed_removal && let Ok(details) = self.account_details(&name).await {
            let write = move |page: &AdminPage<'_>| page.confirm_user_change(&name, Some(&details));
            return self.show_section(Section::Users, error, write).await;
        }

        let users = match self.ask(ListUsers::default()).await {
            Err(Error::Operation(Refused::Disabled(not_enabled))) => Err(not_enabled),
            users => Ok(users?),
        };
        let filter = self.field("text");
        self.show_section(Section::Users, error, move |page| page.users(&filter, &users)).await
    }

    async fn change_user(&self, name: String) -> Result<Response<Body>, Error> {
        let action = self.field("action");
        let locks_out = matches!(action.as_str(), "disable" | "remove");
        if locks_out && self.is_own_account(&name).await {
            return Err(Error::Parameter("you cannot disable or remove your own account; ask another admin"));
        }
        let needs_confirmation = matches!(action.as_str(), "reset" | "remove") && !self.is_ticked("confirmed");
        if needs_confirmation {
            self.ask(ListUsers::default()).await?;
            let to_remove = if action == "remove" { Some(self.account_details(&name).await?) } else { None };
            return self
                .show_section(Section::Users, None, move |page| page.confirm_user_change(&name, to_remove.as_ref()))
                .await;
        }

        let credentials = match action.as_str() {
            "add" => {
                let request = AddUser { name, force: self.is_ticked("force"), ..Default::default() };
                self.ask(request).await?
            }
            "reset" => {
                let request = ResetPassword { name, ..Default::default() };
                self.ask(request).await?
            }
            "remove" => {
                let mut request = RemoveUser::default();
                request.name.clone_from(&name);
                request.ends_secrets = self.is_ticked("ends_secrets");
                self.ask(request).await?;

                // That page shows what the user has left behind.
                return Ok(super::see_other(&self.frame.query(&Section::Accounts.path(), &[("account", &name)])));
            }
            "disable" => {
                let request = BlockAccount { account: name, ..Default::default() };
                self.ask(request).await?;
                return Ok(self.go_to(&Section::Users.path()));
            }
            "enable" => {
                let request = UnblockAccount { account: name };
                self.ask(request).await?;
                return Ok(self.go_to(&Section::Users.path()));
            }
            _ => return Err(INCOMPLETE),
        };
        self.show_section(Section::Users, None, move |page| page.initial_password(&credentials)).await
    }
}
