//! The result of an operation, before it is rendered for the CLI, the API or the web UI.

use crate::auth::{
    Obstacle,
    plan::{DocumentPlan, OwnershipEffects},
};
use bytes::Bytes;
use flotilla_proto::admin::{Refused, access::Plan, ask::Request, ownership::NamespaceChange};

/// The answer to an operation. Most are JSON already. Plans stay typed, because their JSON has only lines of text.
pub(crate) enum Reply {
    Json(Bytes),
    Plan(Box<DocumentPlan>),
    Ownership(OwnershipEffects),
}

impl Reply {
    pub(crate) fn into_json(self) -> serde_json::Result<Bytes> {
        match self {
            Self::Json(json) => Ok(json),
            Self::Plan(plan) => serde_json::to_vec(&Plan::from(*plan)).map(Bytes::from),
            Self::Ownership(effects) => serde_json::to_vec(&NamespaceChange::from(effects)).map(Bytes::from),
        }
    }
}

/// Encodes the answer to a request, which must have the type that clients expect.
pub(super) fn reply<R: Request>(answer: R::Answer) -> anyhow::Result<Reply> {
    Ok(Reply::Json(serde_json::to_vec(&answer)?.into()))
}

/// True if the request is not possible in the present state, so that repeating it would not help.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    error.is::<Refused>() || error.is::<Obstacle>()
}
