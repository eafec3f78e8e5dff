//! Methods of earlier releases. New code does not use them.

use crate::{Error, MetadataStore, RequestInfo, Terms};
use flotilla_proto::metadata::changes::Change;
use tokio::time::Instant;

#[doc(hidden)]
impl dyn MetadataStore {
    /// Like `change`, with a deadline.
    pub async fn change_by<C: Change>(&self, change: C, deadline: Instant) -> Result<C::Outcome, Error> {
        self.change_for(None, change, deadline).await
    }

    /// Like `change_by`, for the request that leads to the change. It is only stored while events are on.
    pub async fn change_for<C: Change>(
        &self,
        request: Option<&RequestInfo>,
        change: C,
        deadline: Instant,
    ) -> Result<C::Outcome, Error> {
        self.change_with(change, Terms { deadline, request, keeps_actor: false }).await
    }

    /// Like `change_for`, but the actor is also stored while events are off.
    pub async fn change_as<C: Change>(
        &self,
        request: &RequestInfo,
        change: C,
        deadline: Instant,
    ) -> Result<C::Outcome, Error> {
        self.change_with(change, Terms { deadline, request: Some(request), keeps_actor: true }).await
    }
}
