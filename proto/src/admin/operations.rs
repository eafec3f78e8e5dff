//! The rights that requests need at the public port. The table is in [`ask`](super::ask).

/// Start of the path of an operation. Its name follows.
pub const PATH: &str = "/api/v1/operations/";

/// The row of a request.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// Name of the request.
    pub name: &'static str,
    /// False if it only reads.
    pub changes: bool,
    /// All that its caller needs, each with the fields that can name its subject.
    pub needs: &'static [(Need, &'static [&'static str])],
}

impl Operation {
    /// True if the public port has it.
    pub fn is_public(&self) -> bool {
        self.needs.iter().all(|(need, _)| *need != Need::Cluster)
    }
}

/// A condition for the caller. Admins meet all but [`Need::Cluster`]. For a request that only reads, auditors meet all but that
/// and [`Need::Admin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The socket or the cluster port.
    Cluster,
    /// A place in `admins`.
    Admin,
    /// A place in `auditors`.
    Audit,
    /// Any login, if the registry has users.
    Login,
    /// Access to any repository. The response has only what the caller may see.
    List,
    /// The right `manage` anywhere. The request reaches only the caller's robots. A robot can also rotate its own secret.
    Manage,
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

impl Need {
    /// The words after "this needs".
    pub fn describe(self, subject: &str) -> String {
        match self {
            Self::Cluster => "the socket or the cluster port of a node".to_owned(),
            Self::Admin => "a place in `admins` of the policy".to_owned(),
            Self::Audit => "a place in `admins` or `auditors` of the policy".to_owned(),
            Self::Login => "a login".to_owned(),
            Self::List => "access to a repository".to_owned(),
            Self::Manage => "the permission `manage`, and a password in place of a stored login".to_owned(),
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

/// A field that can name the subject of a right.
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
