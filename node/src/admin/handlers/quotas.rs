//! Keeps an undo or an undelete within the quotas. Operators may exceed a quota, so their requests come with no needs.

use super::prelude::*;
use flotilla_metadata::{Command, Outcome, state::paths};
use flotilla_proto::{
    metadata::changes::{Change, Guarded, Row},
    wire::metadata::{self as wire, forbidden::Reason, restore_within_quotas::Restore},
};
use std::{collections::BTreeMap, marker::PhantomData};

/// A `RestoreWithinQuotas` around the command `C`, with the outcomes of that command.
struct WithinQuotas<C>(wire::RestoreWithinQuotas, PhantomData<C>);

impl<C: Change> Change for WithinQuotas<C> {
    const ROW: Row = wire::RestoreWithinQuotas::ROW;
    type Outcome = Result<C::Outcome, wire::Forbidden>;

    fn into_command(self) -> Command {
        self.0.into_command()
    }

    fn outcome(outcome: Outcome) -> Result<Self::Outcome, Outcome> {
        Guarded::<C>::outcome(outcome)
    }
}

/// The room that each quota needs if these repositories grow by these bytes. All of them are within `path`.
pub(super) fn quota_needs(context: &Context, path: &str, growth: &[(String, u64)]) -> Result<Vec<wire::QuotaNeed>> {
    let mut added_by_path: BTreeMap<&str, u64> = BTreeMap::new();
    for (repository, bytes) in growth.iter().filter(|(_, bytes)| *bytes > 0) {
        for above in paths(repository) {
            *added_by_path.entry(above).or_default() += bytes;
        }
    }

    let rules = context.registry().rules(&context.metadata().view()?, path)?;
    let need = |(namespace, needed): (&str, u64)| {
        Some(wire::QuotaNeed { namespace: namespace.to_owned(), limit: rules.quota(namespace)?, needed })
    };
    Ok(added_by_path.into_iter().filter_map(need).collect())
}

/// Proposes `change`, unless a quota lacks the room that it `needs`. `as_restore` is the variant for this command.
pub(super) async fn change_within_quotas<C: Change>(
    context: &Context,
    needs: Vec<wire::QuotaNeed>,
    change: C,
    as_restore: fn(C) -> Restore,
) -> Result<C::Outcome> {
    let view = context.metadata().view()?;
    for need in &needs {
        if view.usage(&need.namespace)?.bytes.saturating_add(need.needed) > need.limit {
            return Err(no_room(&need.namespace));
        }
    }
    drop(view);

    if needs.is_empty() {
        return Ok(context.change(change).await?);
    }

    // A push may take the room before this command is applied.
    let command = wire::RestoreWithinQuotas { needs, restore: Some(as_restore(change)) };
    match context.change(WithinQuotas::<C>(command, PhantomData)).await? {
        Ok(outcome) => Ok(outcome),
        Err(wire::Forbidden { reason: Some(Reason::Quota(exceeded)) }) => Err(no_room(&exceeded.namespace)),
        Err(forbidden) => Err(anyhow::anyhow!("unexpected refusal: {forbidden:?}").into()),
    }
}

fn no_room(namespace: &str) -> Error {
    Error::Refused(Refused::OverQuota(format!(
        "the quota of {namespace} would be exceeded: delete images, or ask an operator"
    )))
}
