//! The pages of a namespace. A form changes one item of its document, which is then planned and applied like a file.

use super::{call::html, operations::Page};
use crate::{
    auth::{self, Role},
    http::{body::Body, error::Error, v2::endpoint::PathError},
    ui::namespace::{self as pages, Content, Form, RenameForm, Tab, WebhookForm},
};
use flotilla_proto::admin::Refused;
use flotilla_proto::admin::{
    access::ListRobots,
    namespaces::{
        ApplyNamespace, ConfirmWebhook, DeleteWebhook, GetActivity, GetNamespace, ListWebhooks, PlanNamespace,
        TestWebhook, namespace_of,
    },
    overview::ListMembers,
    retention::{GetRetention, ListDeletedRepositories, UndoRun},
};
use http::{Response, StatusCode};

impl Page<'_> {
    pub(super) async fn namespace(&self, name: &str, tab: &str) -> Result<Response<Body>, Error> {
        if tab == RenameForm::PAGE {
            return self.rename_namespace(name).await;
        }

        let tab = Tab::named(tab).ok_or(PathError::NotFound)?;
        // A `GET` has these fields when it returns from a preview.
        let form = Form::read(|field| self.field(field));
        let mut error = None;
        if self.is_post {
            match self.change(name, tab, &form).await {
                Ok(preview) => return Ok(preview.unwrap_or_else(|| self.go_to(&tab.path(name)))),
                Err(refusal) => error = Some(refusal),
            }
        }
        let settings = self.ask(GetNamespace { namespace: name.to_owned() }).await?;
        let policy = self.call.http_server.access().policy();
        let role = policy.role(self.caller);
        let is_admin = role == Role::Admin;
        // Admins and auditors can open any name. Other readers get here only if the policy gives them this one.
        if settings.exists == Some(false) && role != Role::User && !self.is_post {
            return Ok(html(StatusCode::NOT_FOUND, pages::missing(self.frame, &settings, is_admin)));
        }

        let form = if form.get("action").is_empty() {
            Form::of_preset(&self.field("preset"))
                .unwrap_or_else(|| Form::editing(&settings.document, &self.field("edit"), &self.field("at")))
        } else {
            form.into_draft(&settings.document, settings.version)
        };
        let mut content = self.content(name, tab).await?;
        // This refusal names the difference, so the user may now overwrite it.
        if let Content::Webhooks(all, draft) = &mut content
            && matches!(error, Some(Error::Operation(Refused::Outdated(_))))
        {
            draft.rebase(all);
        }

        let edits = is_admin || policy.owns(self.caller, name);
        self.show(error, move |frame, failure| {
            pages::Page { frame, settings: &settings, tab, form: &form, edits, is_admin }.write(&content, failure)
        })
        .await
    }

    async fn rename_namespace(&self, name: &str) -> Result<Response<Body>, Error> {
        let form = RenameForm::read(name, |field| self.field(field));
        if !self.is_post {
            let settings = self.ask(GetNamespace { namespace: name.to_owned() }).await?;
            if !self.is_admin() {
                return Err(Refused::Denied("only an admin can rename a namespace".to_owned()).into());
            }
            if settings.exists == Some(false) {
                return Ok(html(StatusCode::NOT_FOUND, pages::missing(self.frame, &settings, true)));
            }
            return self.show(None, move |frame, _| form.page(frame, None)).await;
        }

        // A rename whose preview is outdated gets a new one.
        let mut outdated = None;
        if let Some(request) = form.confirmed() {
            match self.ask(request).await {
                Ok(_) => return Ok(self.go_to(&Tab::Members.path(&form.to))),
                Err(error @ Error::Operation(Refused::Outdated(_))) => outdated = Some(error),
                Err(error) => return self.show(Some(error), move |frame, failure| form.page(frame, failure)).await,
            }
        }
        match self.ask(form.dry_run()).await {
            Ok(effects) => self.show(outdated, move |frame, failure| form.preview(frame, &effects, failure)).await,
            Err(error) => self.show(Some(error), move |frame, failure| form.page(frame, failure)).await,
        }
    }

    /// What a tab shows beside the document.
    async fn content(&self, name: &str, tab: Tab) -> Result<Content, Error> {
        let namespace = name.to_owned();
        Ok(match tab {
            Tab::Members => Content::Members(self.ask(ListMembers { namespace }).await?),
            Tab::Visibility => Content::OpenedByPolicy(self.ask(ListMembers { namespace }).await?),
            Tab::Immutable | Tab::Trust => Content::Nothing,
            Tab::Robots => {
                let mut robots = self.ask(ListRobots {}).await?.robots;
                robots.retain(|robot| robot.allow.iter().any(|entry| namespace_of(entry) == Some(name)));
                Content::Robots(robots)
            }
            Tab::Retention => {
                let mut retention = self.ask(GetRetention {}).await?;
                retention.runs.retain(|run| run.namespace.as_deref() == Some(name));
                let mut deleted = self.ask(ListDeletedRepositories::default()).await?;
                deleted.retain(|repository| namespace_of(&repository.name) == Some(name));
                Content::Removed(retention, deleted)
            }
            Tab::Webhooks => {
                let all = self.ask(ListWebhooks { namespace }).await?;
                let edited = all.iter().find(|webhook| webhook.name == self.field("edit"));
                let form = edited.map_or_else(|| self.webhook_form(), WebhookForm::editing);
                Content::Webhooks(all, form)
            }
            Tab::Activity => {
                let cursor = self.number("cursor").ok();
                let filter = GetActivity { namespace, event: self.field("event"), text: self.field("text"), cursor };
                Content::Activity(filter.clone(), self.ask(filter).await?)
            }
        })
    }

    /// The form for a webhook as it was sent, or else a blank one.
    fn webhook_form(&self) -> WebhookForm {
        if self.is_post && [WebhookForm::ADD, WebhookForm::EDIT].contains(&self.field("action").as_str()) {
            WebhookForm::read(|field| self.field(field), self.form.all("event").collect())
        } else {
            WebhookForm::default()
        }
    }

    /// Makes the change that a form asks for, or returns a preview of it.
    async fn change(&self, namespace: &str, tab: Tab, form: &Form) -> Result<Option<Response<Body>>, Error> {
        let namespace = namespace.to_owned();
        let name = self.field("name");
        match form.get("action") {
            WebhookForm::ADD => self.ask(self.webhook_form().addition(namespace).map_err(Error::Parameter)?).await?,
            WebhookForm::EDIT => self.ask(self.webhook_form().edit(namespace).map_err(Error::Parameter)?).await?,
            "confirm-webhook" => self.ask(ConfirmWebhook { namespace, name }).await?,
            "delete-webhook" => self.ask(DeleteWebhook { namespace, name }).await?,
            "test-webhook" => _ = self.ask(TestWebhook { namespace, name }).await?,
            "undo" => _ = self.ask(UndoRun { run: self.number("run")? }).await?,
            _ => return self.edit(namespace, tab, form).await,
        }
        Ok(None)
    }

    async fn edit(&self, namespace: String, tab: Tab, form: &Form) -> Result<Option<Response<Body>>, Error> {
        let settings = self.ask(GetNamespace { namespace: namespace.clone() }).await?;
        let replaces = self.number("version")?;
        let late = || {
            auth::Error::Refused(Refused::Outdated(
                "someone else has changed these settings; review them and submit the form again".to_owned(),
            ))
        };
        if settings.version != replaces {
            return Err(late().into());
        }
        let text = form.apply(&namespace, settings.document).map_err(Refused::Invalid)?.to_string();
        if self.form.get("confirmed").is_none() {
            let mut plan = self
                .ask(PlanNamespace { namespace: namespace.clone(), text: text.clone(), ..Default::default() })
                .await?;
            if plan.version != replaces {
                return Err(late().into());
            }
            if let Some(mistake) = plan.mistakes.first() {
                return Err(auth::Error::Refused(Refused::Invalid(form.explain(mistake))).into());
            }
            if form.needs_preview(&mut plan) {
                let form = form.clone();
                return self
                    .show(None, move |frame, _| pages::preview(frame, &tab.path(&namespace), &form, &plan))
                    .await
                    .map(Some);
            }
        }
        self.ask(ApplyNamespace { namespace, text, replaces, removes: self.number("removes").ok() }).await?;
        Ok(None)
    }
}
