//! The way from a request to its handler: the check of the permissions, the limit of concurrent requests, and the audit log.
//!
//! A [`User`] arrives authenticated. `http::web::operations` has also waited for the newest policy by then.

use super::{
    Admin, audit,
    context::{Context, Operator, Sender},
    error::{Error, Result},
    handler::{Invocation, Operation},
    permissions::{Permission, User},
};
use bytes::Bytes;
use flotilla_base::limits::Class;
use flotilla_metadata::{self as metadata, backup::fail_if_missing};
use flotilla_proto::{
    admin::{Refused, requests::AdminRequest},
    oci::ErrorCode,
};
use flotilla_raft as raft;
use http::StatusCode;
use std::sync::Arc;
use tokio::{runtime::Handle, task::spawn_blocking};

/// Counts a request toward its limit until it is dropped.
type Permit = Box<dyn Send>;

impl Admin {
    /// Answers an operator's request with an HTTP status and JSON.
    pub(crate) async fn answer(self: Arc<Self>, operator: Operator, json: Bytes) -> (u16, Bytes) {
        let request: AdminRequest = match serde_json::from_slice(&json) {
            Ok(request) => request,
            Err(error) => return unparsed(&json, &error),
        };
        match execute(Context::of_operator(self, operator), request.into()).await {
            Ok(json) => (StatusCode::OK.as_u16(), json),
            Err(error) => {
                let (status, code) = classify(&error);
                error_response(status, code, &error.describe())
            }
        }
    }

    /// Runs an operation for a user, if the user has its permissions.
    pub(crate) async fn call<T: Send + 'static>(self: &Arc<Self>, user: User, invocation: Invocation<T>) -> Result<T> {
        let invocation = invocation.once_for(user.submit.clone());
        let context = self.admit(user, &invocation.operation, &invocation.permissions).await?;
        let is_restricted = context.is_restricted;
        execute(context, invocation).await.map_err(|error| match error {
            Error::NoRepository { name, .. } if is_restricted => Error::NoRepository { name, advice: None },
            error => error,
        })
    }

    /// Runs an operation within a request to a REST route, if the user has its permissions. That request has passed the limits of
    /// HTTP already. The route must write the audit line, which has its own status and the ID of the request.
    pub(crate) async fn call_from_route<T: Send + 'static>(
        self: &Arc<Self>,
        user: User,
        invocation: Invocation<T>,
    ) -> Result<T> {
        let invocation = invocation.once_for(user.submit.clone());
        let context = self.admit(user, &invocation.operation, &invocation.permissions).await?;
        (invocation.work)(Context { is_from_route: true, ..context }).await
    }

    async fn admit(
        self: &Arc<Self>,
        user: User,
        operation: &Operation,
        permissions: &[(Permission, String)],
    ) -> Result<Context> {
        let is_restricted = !user.has_role_for(operation);
        if is_restricted {
            user.authorize(self, permissions).await?;
        }
        Ok(Context { admin: self.clone(), sender: Sender::User(Arc::new(user)), is_restricted, is_from_route: false })
    }
}

/// Runs a handler in a task of its own, and writes its audit line. The task continues if the client disconnects, so that every
/// change gets its line, and ends when the node drains.
async fn execute<T: Send + 'static>(context: Context, invocation: Invocation<T>) -> Result<T> {
    let permit = take_permit(&context).ok_or(Error::Busy)?;
    let admin = context.admin.clone();
    let is_from_user = matches!(context.sender, Sender::User(_));

    let Invocation { event, work, .. } = invocation;
    let task = Box::pin(async move {
        let Context { admin, sender, .. } = context.clone();
        let result = admin.lifecycle.draining().run_until_cancelled(fail_if_missing(work(context))).await;
        let result = result.unwrap_or(Err(metadata::Error::Stopping.into()));

        // The log records a change that is in effect as a success, although its sender learns that the backup lacks it.
        let status = result
            .as_ref()
            .err()
            .filter(|error| !error.is_in_effect())
            .map_or(StatusCode::OK, |error| classify(error).0);
        if let Some(log) = &admin.audit
            && let Some(line) = event.and_then(|event| audit::line(&sender, &event, status.as_u16()))
        {
            log.write(line).await;
        }
        drop(permit);

        // A retry would not help, so this is no temporary failure.
        result.map_err(|error| if error.is_in_effect() { Refused::Conflict(error.to_string()).into() } else { error })
    });

    let running = {
        let _inside = admin.runtime.enter();
        admin.lifecycle.spawn(async move {
            if is_from_user {
                // A user's document can take long to read and compare. It must not hold a thread that serves pulls.
                spawn_blocking(|| Handle::current().block_on(task)).await?
            } else {
                task.await
            }
        })
    };
    running.await?
}

fn take_permit(context: &Context) -> Option<Permit> {
    let Some(user) = context.restricted_user() else {
        return Some(Box::new(context.admin.unrestricted_requests.clone().try_acquire_owned().ok()?));
    };
    let name = user.caller.name().unwrap_or_default().into();
    Some(Box::new(context.admin.restricted_requests.try_take(&name, Class::List, 1)?))
}

/// The status and the code for operators, and for the audit log.
fn classify(error: &Error) -> (StatusCode, ErrorCode) {
    match error.refusal().map(|refusal| refusal.status_and_code()) {
        Some((status, code)) => (StatusCode::from_u16(status).unwrap_or(StatusCode::CONFLICT), code),
        None if matches!(error, Error::Panicked(_)) => (StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Unknown),
        None => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable),
    }
}

/// Answer to a request that is invalid, or that this version does not know.
fn unparsed(json: &[u8], error: &serde_json::Error) -> (u16, Bytes) {
    let name =
        serde_json::from_slice::<serde_json::Value>(json).ok().and_then(|json| Some(json["ask"].as_str()?.to_owned()));
    match name.filter(|name| !AdminRequest::NAMES.contains(&name.as_str())) {
        Some(name) => error_response(
            StatusCode::NOT_IMPLEMENTED,
            ErrorCode::Unsupported,
            &format!("this node does not know {name:?} yet: upgrade it first"),
        ),
        None => error_response(StatusCode::BAD_REQUEST, ErrorCode::Invalid, &format!("invalid request: {error}")),
    }
}

pub(super) fn error_response(status: StatusCode, code: ErrorCode, reason: &str) -> (u16, Bytes) {
    (status.as_u16(), serde_json::json!({ "error": reason, "code": code.as_str() }).to_string().into())
}

/// Answers requests from the cluster port. Holds `admin` weakly, because it owns the Raft store that serves the port.
pub(crate) fn at_port(admin: &Arc<Admin>) -> raft::Answerer {
    let admin = Arc::downgrade(admin);
    Arc::new(move |raft::Call { json, from, certificate }| {
        let admin = admin.upgrade();
        Box::pin(async move {
            match admin {
                Some(admin) => admin.answer(Operator::Port { from, certificate }, json).await,
                None => error_response(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable, "the node is stopping"),
            }
        })
    })
}
