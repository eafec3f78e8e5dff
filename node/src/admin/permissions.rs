//! The permissions that handlers require of users, and their check.

use super::{
    Admin, Submit,
    error::{Error, Result},
    handler::Operation,
};
use crate::auth::{Caller, Delete, Policy, Pull, Push, Role};
use flotilla_base::audit::cut;
use flotilla_metadata::RequestInfo;
use flotilla_proto::{
    admin::{Refused, namespaces::namespace_of},
    oci::{ImageName, RepositoryName},
};
use std::sync::Arc;

/// A condition for the caller. Admins meet all but [`Permission::Operator`]. For a request that only reads, auditors meet all
/// but that and [`Permission::Admin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// The socket or the cluster port.
    Operator,
    /// A place in `admins`.
    Admin,
    /// A place in `auditors`.
    Audit,
    /// Any login, if the registry has users.
    Login,
    /// Access to any repository. The response has only what the caller may see.
    List,
    /// The right `manage` anywhere. The request reaches only the caller's robots.
    Manage,
    /// [`Permission::Manage`], or being a robot, which reaches only itself.
    ManageOrRobot,
    /// The right `pull` on a repository.
    Pull,
    /// The right `pull` on all repositories below a path.
    PullAll,
    /// The rights `pull` and either `push` or `delete` on a repository, because the response names images that no tag leads to.
    FormerImages,
    /// The right `push` on a repository.
    Push,
    /// The right `delete` on a repository.
    Delete,
    /// The right `own` on the namespace of a repository.
    Own,
    /// The right `own` on a namespace.
    OwnNamespace,
    /// The right `own` on the namespace of a run of retention.
    OwnRun,
}

impl Permission {
    /// The words after "this needs".
    pub(super) fn describe(self, subject: &str) -> String {
        match self {
            Self::Operator => "the socket or the cluster port of a node".to_owned(),
            Self::Admin => "a place in `admins` of the policy".to_owned(),
            Self::Audit => "a place in `admins` or `auditors` of the policy".to_owned(),
            Self::Login => "a login".to_owned(),
            Self::List => "access to a repository".to_owned(),
            Self::Manage | Self::ManageOrRobot => {
                "the permission `manage`, and a password in place of a stored login".to_owned()
            }
            Self::Pull => format!("the permission `pull` for {subject}"),
            Self::PullAll if subject.is_empty() => "the permission `pull` for all repositories".to_owned(),
            Self::PullAll => format!("the permission `pull` for all repositories in {subject}"),
            Self::FormerImages => format!("the permission `push` or `delete` for {subject}"),
            Self::Push => format!("the permission `push` for {subject}"),
            Self::Delete => format!("the permission `delete` for {subject}"),
            Self::Own | Self::OwnNamespace => format!("the permission `own` for {subject}"),
            Self::OwnRun => format!("the permission `own` for the namespace of run {subject}"),
        }
    }
}

/// A permission that the request `R` needs.
pub(crate) struct Requirement<R> {
    pub(super) permission: Permission,
    /// The fields of the request that can name the subject of the permission.
    pub(super) fields: &'static [&'static str],
    /// The value of the first of these fields that is set.
    pub(super) subject: fn(&R) -> String,
}

/// Lists the permissions of a handler, each with the fields that name its subject: `permissions![Login, Pull(repository | image)]`.
macro_rules! permissions {
    ($($permission:ident $(($($field:ident)|+))?),+) => {
        &[$($crate::admin::permissions::Requirement {
            permission: $crate::admin::permissions::Permission::$permission,
            fields: &[$($(stringify!($field)),+)?],
            subject: |_request| {
                None$($(.or($crate::admin::permissions::Subject::subject(&_request.$field)))+)?.unwrap_or_default()
            },
        }),+]
    };
}
pub(super) use permissions;

/// A field that can name the subject of a permission.
pub(super) trait Subject {
    fn subject(&self) -> Option<String>;
}

impl Subject for String {
    fn subject(&self) -> Option<String> {
        Some(self.clone())
    }
}

impl Subject for Option<String> {
    fn subject(&self) -> Option<String> {
        self.clone()
    }
}

impl Subject for u64 {
    fn subject(&self) -> Option<String> {
        Some(self.to_string())
    }
}

/// The caller at the public port.
pub(crate) struct User {
    pub(crate) caller: Caller,
    pub(crate) policy: Policy,
    /// The role in which the user acts.
    pub(crate) role: Role,
    pub(crate) request: RequestInfo,
    /// The way in which the user has authenticated, for the audit log.
    pub(crate) auth: &'static str,
    /// Set if the request has sent a form of the web UI.
    pub(crate) submit: Option<Arc<Submit>>,
}

impl User {
    /// True if the user's role lets them call this operation as an operator would.
    pub(super) fn has_role_for(&self, operation: &Operation) -> bool {
        let needs = |wanted: Permission| operation.permissions.iter().any(|(permission, _)| *permission == wanted);
        !needs(Permission::Operator)
            && match self.role {
                Role::Admin => true,
                Role::Auditor => operation.is_read_only && !needs(Permission::Admin),
                Role::User => false,
            }
    }

    fn owns(&self, namespace: &str) -> bool {
        !namespace.is_empty() && self.policy.owns(&self.caller, namespace)
    }

    /// Fails with [`Error::Forbidden`] unless the rules of the policy give the user all these permissions.
    pub(super) async fn authorize(&self, admin: &Admin, permissions: &[(Permission, String)]) -> Result<()> {
        let Self { caller, policy, .. } = self;
        for (permission, subject) in permissions {
            let names = repositories(subject);
            let on_all = |has: &dyn Fn(&RepositoryName) -> bool| match names.is_empty() {
                true => Err(Refused::Invalid(
                    "expected the name of a repository or an image, like team/app or team/app:v1".to_owned(),
                )),
                false => Ok(names.iter().all(has)),
            };
            let is_met = match permission {
                Permission::Login => {
                    caller.name().is_some_and(|name| !name.is_empty()) || !admin.access.checks_credentials()
                }
                Permission::List => policy.listing(caller).is_some(),
                Permission::Manage => policy.manages(caller),
                Permission::ManageOrRobot => policy.manages(caller) || matches!(caller, Caller::Robot(_)),
                Permission::Pull => on_all(&|name| policy.grant::<Pull>(caller, name).is_ok())?,
                Permission::FormerImages => on_all(&|name| {
                    policy.grant::<Pull>(caller, name).is_ok() && policy.sees_former_images(caller, name)
                })?,
                Permission::Push => on_all(&|name| policy.grant::<Push>(caller, name).is_ok())?,
                Permission::Delete => on_all(&|name| policy.grant::<Delete>(caller, name).is_ok())?,
                Permission::PullAll => {
                    policy.listing(caller).is_some_and(|listing| match subject.trim_end_matches('/') {
                        "" => listing.everything().is_some(),
                        path => listing.scope().contains_all(&format!("{path}/")),
                    })
                }
                Permission::Own => {
                    on_all(&|name| namespace_of(name.as_str()).is_some_and(|namespace| self.owns(namespace)))?
                }
                Permission::OwnNamespace => self.owns(subject),
                Permission::OwnRun => {
                    let metadata = admin.registry.metadata();
                    metadata.catch_up().await?;
                    let view = metadata.view()?;
                    let number = subject.parse().unwrap_or(0);
                    let namespace = view.run(number)?.unwrap_or_default().namespace;
                    self.owns(&namespace) && view.is_run_of_present_namespace(number, &namespace)?
                }
                Permission::Operator | Permission::Admin | Permission::Audit => false,
            };
            if !is_met {
                return Err(Error::Forbidden(format!("this needs {}", permission.describe(cut(subject)))));
            }
        }
        Ok(())
    }
}

/// The repositories that a text can mean, as a repository and as an image.
fn repositories(subject: &str) -> Vec<RepositoryName> {
    subject.parse().ok().into_iter().chain(subject.parse().ok().map(|image: ImageName| image.repository)).collect()
}
