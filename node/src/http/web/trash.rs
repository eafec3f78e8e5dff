//! The forms that delete and restore tags and images.

use super::{
    Call,
    call::{Outcome, html},
    see_other,
    target::Change,
    ui::AUTH,
};
use crate::{
    auth::Caller,
    http::{body::Body, error::Error, query::Query},
    registry,
    ui::{Frame, forms},
};
use flotilla_proto::oci::{Reference, RepositoryName};
use http::{Response, StatusCode};

impl Call<'_> {
    pub(super) async fn change_as_page(
        &self,
        caller: &Caller,
        change: Change,
        name: &RepositoryName,
        form: Query<'_>,
        frame: &Frame,
    ) -> Result<Response<Body>, Error> {
        // The references are in the field of a row's button, in the field that the question's answer names, or in the checkboxes.
        let field = form.get("only").map(|_| "only".to_owned()).or(form.get("what"));
        let references = form.all(field.as_deref().unwrap_or("reference")).collect();
        let deletes_images = field.as_deref() == Some("image");
        let tags_versions = if deletes_images { form.all("tags_version").collect() } else { Vec::new() };
        let outcomes = self.change(caller, change, name, (references, tags_versions), AUTH).await?;

        let (title, next) = match change {
            Change::Delete => ("Some items could not be deleted", format!("-/deleted/{name}")),
            Change::Undelete => ("Some items could not be restored", name.to_string()),
        };
        let failed = Vec::from_iter(outcomes.iter().filter_map(|it| Some((&*it.reference, it.error.as_ref()?.status))));
        let Some(&(_, status)) = failed.first() else { return Ok(see_other(&frame.path(&next))) };

        if deletes_images && failed.iter().all(|(_, status)| *status == StatusCode::PRECONDITION_FAILED) {
            let fields = failed.iter().map(|(image, _)| ("reference", *image)).chain([("again", "1")]);
            return Ok(see_other(&frame.query(&format!("-/deletion/{name}"), &Vec::from_iter(fields))));
        }
        let line = |Outcome { reference, error }: &Outcome| {
            format!("{reference}: {}", error.as_ref().map_or("done", |failure| &failure.message))
        };
        Ok(html(status, forms::failure(frame, title, &Vec::from_iter(outcomes.iter().map(line)), name.as_str())))
    }

    /// The page for a repository, tag or image that was not found, if it is in the trash and the reader may restore it.
    pub(super) fn offer_to_restore(
        &self,
        error: &Error,
        name: &RepositoryName,
        frame: &Frame,
    ) -> Option<Response<Body>> {
        if !frame.deletes || self.head.method == http::Method::POST {
            return None;
        }
        let view = self.http_server.registry().metadata().view().ok()?;
        let page = match error {
            Error::Registry(registry::Error::NameUnknown(_)) => {
                view.trashed_repositories(Some(name), 1).ok()?.pop()?;
                forms::in_trash(
                    frame,
                    &format!("The repository {name}"),
                    &format!("-/undelete-repository/{name}"),
                    None,
                    "",
                )
            }
            Error::Registry(registry::Error::ManifestUnknown(reference)) => {
                view.removed(name, reference).ok()?.filter(|removed| !removed.with_repository)?;
                let (what, selected) = match reference {
                    Reference::Tag(tag) => {
                        let digest = view.deleted_tag(view.repository(name).ok()??.id, tag).ok()??;
                        (format!("The tag {name}:{tag}"), format!("{tag}@{digest}"))
                    }
                    Reference::Digest(digest) => (format!("This image of {name}"), digest.to_string()),
                };
                forms::in_trash(frame, &what, &format!("-/undelete/{name}"), Some(&selected), name.as_str())
            }
            _ => return None,
        };
        Some(html(StatusCode::NOT_FOUND, page))
    }
}
