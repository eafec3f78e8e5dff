//! Requests that arrive at the public port. `User::authorize` checks the row of each in the table of requests. After that, a
//! caller without a role acts with the permissions that the policy gives it, as in `/v2/`.

use super::{Operators, Place, Reply, RobotAuthority, Sender, is_refusal};
use crate::{
    auth::{Caller, Delete, Obstacle, Policy, Pull, Push, Role},
    registry::Error,
};
use flotilla_base::limits::Class;
use flotilla_metadata::{self as metadata, MetadataStore as _, RequestInfo};
use flotilla_proto::{
    admin::{
        ask::Ask,
        namespaces::namespace_of,
        operations::{Need, Operation},
    },
    oci::{ImageName, RepositoryName},
};
use std::sync::Arc;

/// The sender of a request at the public port.
pub(crate) struct User {
    pub(crate) caller: Caller,
    pub(crate) policy: Policy,
    pub(crate) request: RequestInfo,
    /// For the audit log.
    pub(crate) auth: &'static str,
}

/// Puts an obstacle into words, with the next step for the CLI or for a form.
pub(crate) type ExplainObstacle = fn(&Obstacle) -> String;

/// The repositories that a text can mean, as a repository and as an image.
fn repositories(subject: &str) -> Vec<RepositoryName> {
    subject.parse().ok().into_iter().chain(subject.parse().ok().map(|image: ImageName| image.repository)).collect()
}

impl User {
    /// True if its role lets it make this request as an operator would.
    pub(super) fn has_role_for(&self, operation: Operation) -> bool {
        operation.is_public()
            && match self.policy.role(&self.caller) {
                Role::Admin => true,
                Role::Auditor => !operation.changes && operation.needs.iter().all(|(need, _)| *need != Need::Admin),
                Role::User => false,
            }
    }

    pub(super) fn owns(&self, namespace: &str) -> bool {
        !namespace.is_empty() && self.policy.owns(&self.caller, namespace)
    }

    /// Fails with [`Error::Forbidden`] if the caller lacks something.
    async fn authorize(&self, operators: &Operators, ask: &Ask) -> Result<(), Error> {
        let Self { caller, policy, .. } = self;
        for (need, subject) in ask.needs() {
            let names = repositories(&subject);
            let on_all = |has: &dyn Fn(&RepositoryName) -> bool| match names.is_empty() {
                true => {
                    Err(Error::Invalid("expected the name of a repository or an image, like team/app or team/app:v1"))
                }
                false => Ok(names.iter().all(has)),
            };
            let is_met = match need {
                Need::Login => {
                    caller.name().is_some_and(|name| !name.is_empty()) || !operators.access.checks_credentials()
                }
                Need::List => policy.listing(caller).is_some(),
                Need::Manage => RobotAuthority::of(policy, caller, ask).is_some(),
                Need::Pull => on_all(&|name| policy.grant::<Pull>(caller, name).is_ok())?,
                Need::FormerImages => on_all(&|name| {
                    policy.grant::<Pull>(caller, name).is_ok() && policy.sees_former_images(caller, name)
                })?,
                Need::Push => on_all(&|name| policy.grant::<Push>(caller, name).is_ok())?,
                Need::Delete => on_all(&|name| policy.grant::<Delete>(caller, name).is_ok())?,
                Need::PullAll => policy.listing(caller).is_some_and(|listing| match subject.trim_end_matches('/') {
                    "" => listing.everything().is_some(),
                    path => listing.scope().contains_all(&format!("{path}/")),
                }),
                Need::Own => on_all(&|name| namespace_of(name.as_str()).is_some_and(|namespace| self.owns(namespace)))?,
                Need::OwnNamespace => self.owns(&subject),
                Need::OwnRun => {
                    operators.raft.catch_up().await.map_err(|error| typed(error, Obstacle::to_string))?;
                    let view = operators.raft.view()?;
                    let number = subject.parse().unwrap_or(0);
                    let namespace = view.run(number)?.unwrap_or_default().namespace;
                    self.owns(&namespace) && view.is_run_of_present_namespace(number, &namespace)?
                }
                // `Cluster`, `Admin` and `Audit`
                _ => false,
            };
            if !is_met {
                return Err(Error::Forbidden(format!(
                    "this needs {}",
                    need.describe(flotilla_base::audit::cut(&subject))
                )));
            }
        }
        Ok(())
    }
}

impl Operators {
    /// Answers a request at the public port. [`Error::Forbidden`] means that the caller lacks a right.
    pub(crate) async fn answer_user(
        self: &Arc<Self>,
        user: User,
        ask: Ask,
        explain: ExplainObstacle,
    ) -> Result<Reply, Error> {
        let has_role = user.has_role_for(ask.operation());
        if !has_role {
            user.authorize(self, &ask).await?;
        }
        let place: Place = if has_role {
            Box::new(self.places.clone().try_acquire_owned().map_err(|_| Error::Busy)?)
        } else {
            let caller = user.caller.name().unwrap_or_default().into();
            Box::new(self.places_of_users.try_take(&caller, Class::List, 1).ok_or(Error::Busy)?)
        };
        let subject = ask
            .needs()
            .into_iter()
            .find(|(need, _)| matches!(need, Need::Pull | Need::FormerImages | Need::Push | Need::Delete));
        let must_exist = subject
            .filter(|_| !matches!(ask, Ask::UndeleteRepository(_)))
            .and_then(|(_, text)| repositories(&text).pop());
        let reply = self.clone().execute(Sender::User(Arc::new(user)), ask, place).await;
        match (reply.map_err(|error| typed(error, explain)), must_exist) {
            // The advice for operators names other repositories.
            (Err(Error::Conflict(_)), Some(name)) if !has_role && self.raft.view()?.repository(&name)?.is_none() => {
                Err(Error::NameUnknown(name))
            }
            (result, _) => result,
        }
    }
}

fn typed(error: anyhow::Error, explain: ExplainObstacle) -> Error {
    // As released, operations answer every refusal with 409.
    if is_refusal(&error) {
        let causes = error.chain().map(|cause| cause.downcast_ref().map_or_else(|| cause.to_string(), explain));
        return Error::Conflict(causes.collect::<Vec<String>>().join(": "));
    }
    let known = error.downcast::<Error>().or_else(|error| error.downcast::<metadata::Error>().map(Error::from));
    known.unwrap_or_else(|error| Error::Internal(format!("{error:#}")))
}
