//! What each operation declares, and the list of all operations.

use super::{
    Submit,
    audit::AuditEvent,
    context::Context,
    error::Result,
    permissions::{Permission, Requirement},
};
use bytes::Bytes;
use flotilla_proto::admin::requests::{AdminRequest, Request};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::sync::{Arc, LazyLock};

/// The permissions, the audit event and the work of one operation. It is implemented for the type of the request.
///
/// `Output` is usually the type of the JSON response. A handler returns a richer type if the web UI needs more than the JSON has.
pub(crate) trait Handler<Output = <Self as Request>::Answer>: Request + Send + Sized + 'static {
    /// All that a user needs. Write it with `permissions!`.
    const PERMISSIONS: &[Requirement<Self>];
    const EFFECT: Effect<Self>;
    /// True if the response has a secret. The user's account is then checked at its source first.
    const RETURNS_SECRET: bool = false;
    /// False if users also get an answer while the cluster has no leader.
    const NEEDS_LEADER: bool = true;

    /// Does the work. The permissions are checked already.
    fn run(self, context: &Context) -> impl Future<Output = Result<Output>> + Send;
}

pub(crate) enum Effect<R> {
    /// Auditors may call it, unless it needs an admin or an operator. It leaves no line in the audit log.
    Reads,
    /// A run of the handler leaves this event in the audit log, also if it fails, unless the event is that of a dry run.
    Changes(fn(&R) -> AuditEvent),
}

/// What the handler of an operation declares, without its types.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    /// True if the public port has it.
    pub(crate) is_public: bool,
    pub(crate) returns_secret: bool,
    pub(crate) needs_leader: bool,
    pub(super) is_read_only: bool,
    /// Each permission with the fields of the request that can name its subject.
    pub(super) permissions: Vec<(Permission, &'static [&'static str])>,
}

impl Operation {
    /// The argument only names the type of the request.
    fn of<R: Handler<O>, O>(_: fn(R) -> AdminRequest) -> Self {
        Self {
            name: R::NAME,
            is_public: R::IS_PUBLIC,
            returns_secret: R::RETURNS_SECRET,
            needs_leader: R::NEEDS_LEADER,
            is_read_only: matches!(R::EFFECT, Effect::Reads),
            permissions: R::PERMISSIONS.iter().map(|required| (required.permission, required.fields)).collect(),
        }
    }

    /// A sentence for the OpenAPI document.
    pub(crate) fn describe_permissions(&self) -> String {
        let describe =
            |(permission, fields): &(Permission, &[&str])| permission.describe(&format!("`{}`", fields.join("` or `")));
        format!("Needs {}.", Vec::from_iter(self.permissions.iter().map(describe)).join(", and "))
    }
}

/// The work of a handler, which has not begun yet.
pub(super) type Work<T> = Box<dyn FnOnce(Context) -> BoxFuture<'static, Result<T>> + Send>;

/// One request with its handler. It yields a `T`.
pub(crate) struct Invocation<T> {
    pub(crate) operation: Operation,
    /// Each permission with its subject, such as the name of a repository.
    pub(super) permissions: Vec<(Permission, String)>,
    /// `None` if this request changes nothing.
    pub(super) event: Option<AuditEvent>,
    pub(super) work: Work<T>,
}

impl<T: Send + 'static> Invocation<T> {
    pub(crate) fn of<R: Handler<T>>(request: R) -> Self {
        let subject_of = |required: &Requirement<R>| (required.permission, (required.subject)(&request));
        let event = match R::EFFECT {
            Effect::Reads => None,
            Effect::Changes(describe) => Some(describe(&request)).filter(|event| !event.is_dry_run),
        };
        Self {
            operation: Operation::of(R::into),
            permissions: R::PERMISSIONS.iter().map(subject_of).collect(),
            event,
            work: Box::new(|context| async move { request.run(&context).await }.boxed()),
        }
    }

    /// False for a read, and for a dry run.
    pub(crate) fn changes(&self) -> bool {
        self.event.is_some()
    }

    /// Lets a change run only for the first submit of its form.
    pub(super) fn once_for(self, submit: Option<Arc<Submit>>) -> Self {
        let Some(submit) = submit.filter(|_| self.changes()) else { return self };
        let work = self.work;
        Self { work: Box::new(|context| async move { submit.once(work(context)).await }.boxed()), ..self }
    }

    /// Passes the output through `convert`.
    pub(super) fn and_then<U: 'static>(self, convert: impl FnOnce(T) -> Result<U> + Send + 'static) -> Invocation<U> {
        let Self { operation, permissions, event, work } = self;
        let work: Work<U> = Box::new(|context| work(context).map(|result| result.and_then(convert)).boxed());
        Invocation { operation, permissions, event, work }
    }
}

fn with_json_response<R: Handler<O>, O: Into<R::Answer> + Send + 'static>(request: R) -> Invocation<Bytes> {
    Invocation::of(request)
        .and_then(|output| Ok(serde_json::to_vec(&output.into()).map_err(anyhow::Error::new)?.into()))
}

/// Connects each row of the table of requests to its handler. A row without a handler does not compile.
macro_rules! declare_operations {
    ($($subject:ident { $($request:ident => $answer:ty $(, $port:ident)?;)* })*) => {
        pub(crate) static OPERATIONS: LazyLock<Vec<Operation>> =
            LazyLock::new(|| vec![$($(Operation::of(AdminRequest::$request),)*)*]);

        /// An invocation that yields the JSON of the response.
        impl From<AdminRequest> for Invocation<Bytes> {
            fn from(request: AdminRequest) -> Self {
                match request {
                    $($(AdminRequest::$request(request) => with_json_response(request),)*)*
                }
            }
        }
    };
}

flotilla_proto::with_admin_requests!(declare_operations);

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients know only the table, and refuse to send the other requests to the public port.
    #[test]
    fn the_table_marks_exactly_the_operations_that_need_an_operator() {
        for operation in OPERATIONS.iter() {
            let needs_operator =
                operation.permissions.iter().any(|(permission, _)| *permission == Permission::Operator);
            assert_eq!(operation.is_public, !needs_operator, "{}", operation.name);
        }
    }
}
