//! Daily work on the page: descriptions, new tags, rollbacks, charts, and deleting a repository.

use super::operations::Page;
use crate::{
    http::{body::Body, error::Error},
    ui::repository as pages,
};
use flotilla_proto::{
    admin::{
        repositories::{GetChart, GetDescription, PlanTag, SetDescription, TagImage},
        requests::{DeleteRepository, ListImages},
        retention::{ListDeletedRepositories, Rollback, UndeleteRepository},
    },
    browse::Repository,
    oci::{Digest, RepositoryName},
};
use http::Response;

impl Page<'_> {
    async fn repository(&self, name: &str) -> Result<Repository, Error> {
        Ok(self.ask(ListImages { repository: name.to_owned(), ..ListImages::default() }).await?.repository)
    }

    pub(super) async fn about(&self, name: &RepositoryName) -> Result<Response<Body>, Error> {
        let typed = self.is_post.then(|| self.form.get("text").unwrap_or_default().replace("\r\n", "\n"));
        let mut error = None;
        if let Some(text) = typed.clone() {
            match self
                .ask(SetDescription { repository: name.to_string(), text, replaces: self.number("version")? })
                .await
            {
                Ok(()) => return Ok(self.go_to(&format!("-/about/{name}"))),
                Err(refusal) => error = Some(refusal),
            }
        }
        let repository = self.repository(name.as_str()).await?;
        let description = self.ask(GetDescription { repository: name.to_string() }).await?;
        self.show_in_turn(error, move |frame, failure| {
            pages::about(frame, &repository, &description, typed.as_deref(), failure)
        })
        .await
    }

    pub(super) async fn delete_repository(&self, name: &str) -> Result<Response<Body>, Error> {
        let mut error = self.is_post.then_some(Error::Parameter("the name does not match the repository name"));
        if self.is_post && self.field("name") == name {
            match self.ask(DeleteRepository { name: name.to_owned() }).await {
                Ok(()) => return Ok(self.go_to(&format!("-/undelete-repository/{name}"))),
                Err(refusal) => error = Some(refusal),
            }
        }
        let repository = self.repository(name).await?;
        let runs = self.call.http_server.registry().metadata().view()?.has_running(name)?;
        self.show(error, move |frame, failure| pages::deletion(frame, &repository, runs, failure)).await
    }

    pub(super) async fn undelete_repository(&self, name: &str) -> Result<Response<Body>, Error> {
        if self.is_post {
            let mut request = UndeleteRepository::default();
            name.clone_into(&mut request.name);
            self.ask(request).await?;
            return Ok(self.go_to(name));
        }
        let request = ListDeletedRepositories { name: Some(name.to_owned()) };
        let Some(deleted) = self.ask(request).await?.into_iter().next() else { return Ok(self.go_to(name)) };
        self.show(None, move |frame, _| pages::deleted(frame, &deleted)).await
    }

    pub(super) async fn tag(&self, name: &str) -> Result<Response<Body>, Error> {
        let mut typed = pages::NewTag {
            source: name.to_owned(),
            digest: self.field("digest").parse()?,
            repository: if self.is_post { self.field("repository") } else { name.to_owned() },
            tag: self.field("tag"),
            replace: self.form.get("replace").is_some(),
            warning: None,
        };
        let mut error = None;
        if self.is_post {
            match self.set_tag(&typed).await {
                Ok(None) => return Ok(self.go_to(&format!("{}:{}", typed.repository, typed.tag))),
                Ok(warning) => typed.warning = warning,
                Err(refusal) => error = Some(refusal),
            }
        } else {
            // Like every page of a repository, the form is only for those who may see that repository.
            self.repository(name).await?;
        }
        self.show(error, move |frame, failure| pages::tag(frame, &typed, failure)).await
    }

    /// Changes nothing if there is a warning that the user has not seen, and returns that.
    async fn set_tag(&self, typed: &pages::NewTag) -> Result<Option<String>, Error> {
        // An image may begin with a host, which would be ignored.
        if typed.repository.parse::<RepositoryName>().is_err() {
            return Err(Error::Parameter("enter the repository without a host, for example prod/api"));
        }
        let from = format!("{}@{}", typed.source, typed.digest);
        let to = format!("{}:{}", typed.repository, typed.tag);
        let allow_blocked = self.field("confirmed") == to;
        if !allow_blocked && let Some(warning) = self.warning(&from, &to).await? {
            return Ok(Some(warning));
        }

        self.ask(TagImage { from, to, replace: typed.replace, allow_blocked }).await?;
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
