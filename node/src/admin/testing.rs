//! Short calls of handlers, as an operator, for the unit tests of all features.

use super::{Admin, Error, Handler, Operator, context::Context, handlers};
use crate::{
    auth::{Access, plan::DocumentPlan},
    registry::Registry,
};
use flotilla_base::lifecycle::Lifecycle;
use flotilla_proto::{
    admin::{
        Collection, Deleted, Undeleted, Why,
        adoption::{Adoption, GetAdoption, RunAdoption},
        requests::{DeleteImage, DeleteRepository, Explain, GetTrash, SetCollection, Undelete},
        retention::{GetRetention, GetUsage, PurgeRepository, Retention, UndoRun, Undone, Usage},
    },
    wire::metadata as wire,
};
use std::sync::Arc;

pub(crate) use handlers::usage;

pub(crate) struct TestOperator(Context);

impl TestOperator {
    pub(crate) fn new(registry: Registry) -> Self {
        let admin = Admin::new(registry, Arc::new(Access::open()), None, Lifecycle::new(), None);
        Self(Context::of_operator(admin, Operator::Socket { uid: None }))
    }

    pub(crate) async fn run<O>(&self, request: impl Handler<O>) -> Result<O, Error> {
        request.run(&self.0).await
    }

    pub(crate) async fn with_trust(
        &self,
        plan: DocumentPlan,
        namespace: Option<&str>,
        document: Option<wire::Policy>,
    ) -> Result<DocumentPlan, Error> {
        handlers::trust::with_trust(&self.0, plan, namespace, document).await
    }

    pub(crate) async fn delete(&self, repository: &str, reference: &str) -> Result<(), Error> {
        self.run(DeleteImage { repository: repository.to_owned(), reference: reference.to_owned(), tags_version: None })
            .await
    }

    pub(crate) async fn undelete(&self, repository: &str, reference: &str) -> Result<Undeleted, Error> {
        self.run(Undelete { repository: repository.to_owned(), reference: reference.to_owned() }).await
    }

    pub(crate) async fn trash(&self, repository: &str) -> Result<Deleted, Error> {
        self.run(GetTrash { repository: repository.to_owned() }).await
    }

    pub(crate) async fn why(&self, repository: Option<&str>, what: &str) -> Result<Why, Error> {
        self.run(Explain { repository: repository.map(str::to_owned), what: what.to_owned() }).await
    }

    pub(crate) async fn delete_repository(&self, name: &str) -> Result<(), Error> {
        self.run(DeleteRepository { name: name.to_owned(), expected: None }).await
    }

    pub(crate) async fn purge_repository(&self, name: &str) -> Result<(), Error> {
        self.run(PurgeRepository { name: name.to_owned(), force: false }).await
    }

    pub(crate) async fn set_mode(&self, mode: &str, reason: &str) -> Result<Collection, Error> {
        self.run(SetCollection { mode: mode.to_owned(), reason: reason.to_owned(), expected_since_wall: None }).await
    }

    pub(crate) async fn retention(&self) -> Result<Retention, Error> {
        self.run(GetRetention {}).await
    }

    pub(crate) async fn undo(&self, run: u64) -> Result<Undone, Error> {
        self.run(UndoRun { run }).await
    }

    pub(crate) async fn usage(&self, path: String) -> Result<Usage, Error> {
        self.run(GetUsage { path }).await
    }

    pub(crate) async fn adoption(&self) -> Result<Adoption, Error> {
        self.run(GetAdoption { review: false }).await
    }

    pub(crate) async fn review_adoption(&self) -> Result<Adoption, Error> {
        self.run(GetAdoption { review: true }).await
    }

    pub(crate) async fn run_adoption(&self, deletes: bool) -> Result<Adoption, Error> {
        self.run(RunAdoption { deletes }).await
    }
}
