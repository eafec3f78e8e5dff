//! Daily work on the page: descriptions, new tags, rollbacks, charts, and deleting a repository.

use super::operations::Page;
use crate::{
    http::{body::Body, error::Error},
    ui::repository as pages,
};
use flotilla_proto::{
    admin::{
        Refused,
        repositories::{Description, GetChart, GetDescription, PlanTag, RepositoryContent, SetDescription, TagImage},
        requests::{DeleteRepository, Inspect, ListImages},
        retention::{DeletedRepository, ListDeletedRepositories, Rollback, UndeleteRepository},
    },
    browse::{Repository, Time},
    oci::{Digest, RepositoryName},
};
use http::Response;

impl Page<'_> {
    async fn repository(&self, name: &str) -> Result<Repository, Error> {
        Ok(self.ask(ListImages { repository: name.to_owned(), ..ListImages::default() }).await?.repository)
    }

    pub(super) async fn about(&self, name: &RepositoryName) -> Result<Response<Body>, Error> {
        let mut draft = None;
        let mut error = None;
        if self.is_post {
            let text = self.form.get("text").unwrap_or_default().replace("\r\n", "\n");
            let version = self.number("version")?;
            match self.ask(SetDescription { repository: name.to_string(), text: text.clone(), replaces: version }).await
            {
                Ok(()) => return Ok(self.go_to(&format!("-/about/{name}"))),
                Err(refusal) => error = Some(refusal),
            }
            draft = Some(Description { version, text });
        }

        let (repository, description) = match self.read_about(name).await {
            Err(unknown @ Error::Operation(Refused::NoRepository(_))) => {
                return self.offer_restore(name.as_str(), unknown).await;
            }
            found => found?,
        };

        // The draft may replace a newer description only after the user was told about that.
        if let (Some(draft), Some(Error::Operation(Refused::Outdated(_)))) = (&mut draft, &error) {
            draft.version = description.version;
        }
        self.show_in_turn(error, move |frame, failure| {
            pages::about(frame, &repository, &description, draft.as_ref(), failure)
        })
        .await
    }

    async fn read_about(&self, name: &RepositoryName) -> Result<(Repository, Description), Error> {
        // Operations need a leader. Without one, this tab shows the last known state, as the other tabs do.
        if self.frame.stale.is_some() {
            return Ok(self.call.web.browser.about(&self.call.grant(self.caller, name)?).await?);
        }
        let repository = self.repository(name.as_str()).await?;
        Ok((repository, self.ask(GetDescription { repository: name.to_string() }).await?))
    }

    /// Fails with `unknown`, unless the trash has the repository and the caller may restore it.
    async fn offer_restore(&self, name: &str, unknown: Error) -> Result<Response<Body>, Error> {
        let may_restore = self.frame.deletes || self.is_admin();
        let deleted = if may_restore { self.deleted_repository(name).await? } else { None };
        match deleted {
            Some(deleted) => self.show(Some(unknown), move |frame, _| pages::deleted(frame, &deleted, None)).await,
            None => Err(unknown),
        }
    }

    async fn deleted_repository(&self, name: &str) -> Result<Option<DeletedRepository>, Error> {
        Ok(self.ask(ListDeletedRepositories { name: Some(name.to_owned()) }).await?.into_iter().next())
    }

    pub(super) async fn delete_repository(&self, name: &str) -> Result<Response<Body>, Error> {
        let typed_name = if self.is_post { self.field("name") } else { String::new() };
        let shown = self.shown_content();
        let mut error = self.is_post.then_some(Error::Parameter("the name does not match the repository name"));
        if typed_name == name {
            match self.ask(DeleteRepository { name: name.to_owned(), expected: shown }).await {
                Ok(()) => return Ok(self.go_to(&format!("-/undelete-repository/{name}"))),
                Err(refusal) => error = Some(refusal),
            }
        }

        let question = pages::DeletionQuestion {
            repository: self.repository(name).await?,
            runs: self.call.http_server.registry().metadata().view()?.has_running(name)?,
            shown_before: shown,
            typed_name,
        };
        self.show(error, move |frame, failure| pages::deletion(frame, &question, failure)).await
    }

    /// The content that the question about a deletion has shown.
    fn shown_content(&self) -> Option<RepositoryContent> {
        let number = |field| self.number(field).ok();
        Some(RepositoryContent { tags: number("tags")?, size: number("size")?, pushed: Time(number("pushed")?) })
    }

    pub(super) async fn undelete_repository(&self, name: &str) -> Result<Response<Body>, Error> {
        let mut error = None;
        if self.is_post {
            match self.ask(UndeleteRepository { name: name.to_owned(), ..UndeleteRepository::default() }).await {
                Ok(()) => return Ok(self.go_to(name)),
                Err(denied @ Error::Operation(Refused::Denied(_))) => return Err(denied),
                Err(refusal) => error = Some(refusal),
            }
        }

        match (self.deleted_repository(name).await?, error) {
            (Some(deleted), error) => {
                self.show(error, move |frame, failure| pages::deleted(frame, &deleted, failure)).await
            }
            (None, Some(error)) => Err(error),
            (None, None) => Ok(self.go_to(name)),
        }
    }

    pub(super) async fn tag(&self, name: &str) -> Result<Response<Body>, Error> {
        let mut typed = pages::NewTag {
            source: name.to_owned(),
            digest: self.field("digest").parse()?,
            repository: if self.is_post { self.field("repository") } else { name.to_owned() },
            tag: self.field("tag"),
            replace: self.form.get("replace").is_some(),
            warning: None,
            present: None,
        };
        if !self.is_post {
            // Like every page of a repository, the form is only for those who may see that repository.
            self.repository(name).await?;
            return self.show(None, move |frame, _| pages::tag(frame, &typed, None)).await;
        }

        let error = match self.set_tag(&typed).await {
            Ok(None) => return Ok(self.go_to(&typed.target())),
            Ok(warning) => {
                typed.warning = warning;
                None
            }
            Err(refusal) => Some(refusal),
        };

        let asks_to_confirm =
            matches!(error, None | Some(Error::Operation(Refused::AlreadyExists(_) | Refused::Outdated(_))));
        typed.present = if asks_to_confirm {
            let image = self.ask(Inspect { image: typed.target(), platform: None }).await;
            image.ok().map(|image| image.digest).filter(|digest| *digest != typed.digest.to_string())
        } else {
            self.shown_digest(&typed.target())
        };
        self.show(error, move |frame, failure| pages::tag(frame, &typed, failure)).await
    }

    /// The image that the form has shown at `target`. `None` if the user has entered another target since.
    fn shown_digest(&self, target: &str) -> Option<String> {
        let shown = self.field("present");
        let (shown_target, digest) = shown.split_once('@')?;
        (shown_target == target).then(|| digest.to_owned())
    }

    /// Changes nothing if there is a warning that the user has not seen, and returns that.
    async fn set_tag(&self, typed: &pages::NewTag) -> Result<Option<String>, Error> {
        if let Some(mistake) = typed.mistake(&self.frame.host) {
            return Err(Refused::Invalid(mistake).into());
        }

        let from = format!("{}@{}", typed.source, typed.digest);
        let to = typed.target();
        let allow_blocked = self.field("confirmed") == to;
        if !allow_blocked && let Some(warning) = self.warning(&from, &to).await? {
            return Ok(Some(warning));
        }

        let expected = if typed.replace { self.shown_digest(&to) } else { None };
        self.ask(TagImage { from, to, replace: typed.replace, expected, allow_blocked }).await?;
        Ok(None)
    }

    async fn warning(&self, from: &str, to: &str) -> Result<Option<String>, Error> {
        Ok(self.ask(PlanTag { from: from.to_owned(), to: to.to_owned() }).await?.warning_for(to))
    }

    pub(super) async fn rollback(&self, name: &str) -> Result<Response<Body>, Error> {
        let [from, to] = ["from", "to"].map(|field| self.field(field).parse::<Digest>());
        let request = Rollback {
            repository: name.to_owned(),
            tag: self.field("tag"),
            from: from?.to_string(),
            to: to?.to_string(),
        };
        if !self.is_post {
            let warning = self.warning(&format!("{name}@{}", request.to), &format!("{name}:{}", request.tag)).await?;
            return self.show(None, move |frame, _| pages::rollback(frame, &request, warning.as_deref())).await;
        }
        self.ask(request.clone()).await?;
        Ok(self.go_to(&format!("{name}:{}", request.tag)))
    }

    pub(super) async fn chart(&self, name: &str, digest: Digest) -> Result<Response<Body>, Error> {
        let chart = self.ask(GetChart { image: format!("{name}@{digest}") }).await?;
        let name = name.to_owned();
        self.show_in_turn(None, move |frame, _| pages::chart(frame, &name, &digest.to_string(), &chart)).await
    }
}
