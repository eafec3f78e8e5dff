//! What a handler gets: the node, and the sender of the request with its rights.

use super::{
    Admin, Services,
    error::{Error, Result},
    names,
    permissions::User,
};
use crate::{
    auth::{Access, AccessManagement, Grant, Kind, Listing},
    browse::Browser,
    proxy::Proxy,
    registry::Registry,
};
use flotilla_base::config::Config;
use flotilla_metadata::{self as metadata, MetadataStore, RequestInfo, Terms, View};
use flotilla_proto::{
    admin::Refused,
    browse::Stamp,
    metadata::changes::Change,
    oci::{Digest, ImageName, RepositoryName, Selector},
    wire::metadata::{Actor, ActorKind},
};
use std::{net::IpAddr, sync::Arc};

/// A caller who may do everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    /// Through the socket of the data directory.
    Socket {
        /// User id of the process.
        uid: Option<u32>,
    },
    /// Through the cluster port.
    Port {
        /// Address of the client.
        from: Option<IpAddr>,
        /// The sha256 of its certificate, hexadecimal.
        certificate: String,
    },
}

impl Operator {
    /// Description of the request for the events that it causes.
    fn request(&self) -> RequestInfo {
        let (name, address) = match self {
            Self::Socket { uid } => (uid.map(|uid| format!("uid {uid}")), None),
            Self::Port { from, certificate } => (Some(format!("sha256:{certificate}")), *from),
        };
        let actor = Actor { kind: ActorKind::Operator.into(), name: name.unwrap_or_default() };
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        RequestInfo { actor: Some(actor), address, ..RequestInfo::default() }
    }
}

#[derive(Clone)]
pub(super) enum Sender {
    Operator(Operator),
    User(Arc<User>),
}

#[derive(Clone)]
pub(crate) struct Context {
    pub(super) admin: Arc<Admin>,
    pub(super) sender: Sender,
    /// True for a user whose role does not cover the operation.
    pub(super) is_restricted: bool,
    /// True if a REST route has called the handler.
    pub(super) is_from_route: bool,
}

impl Context {
    pub(super) fn of_operator(admin: Arc<Admin>, operator: Operator) -> Self {
        Self { admin, sender: Sender::Operator(operator), is_restricted: false, is_from_route: false }
    }

    /// The sender, if it has only the rights that the rules of the policy give it.
    pub(super) fn restricted_user(&self) -> Option<&User> {
        match &self.sender {
            Sender::User(user) if self.is_restricted => Some(user),
            Sender::User(_) | Sender::Operator(_) => None,
        }
    }

    /// Describes the request for the events that it causes.
    pub(super) fn request(&self) -> RequestInfo {
        match &self.sender {
            Sender::Operator(operator) => operator.request(),
            Sender::User(user) => user.request.clone(),
        }
    }

    pub(super) fn actor(&self) -> Option<Actor> {
        self.request().actor
    }

    /// The sender in a sentence.
    pub(super) fn who(&self) -> String {
        Stamp::new(0, self.actor()).by.unwrap_or_else(|| "an operator".to_owned())
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.admin.registry
    }

    pub(super) fn metadata(&self) -> &Arc<dyn MetadataStore> {
        self.admin.registry.metadata()
    }

    pub(super) fn access(&self) -> &Access {
        &self.admin.access
    }

    pub(super) fn management(&self) -> Result<AccessManagement<'_>> {
        self.access().management().ok_or_else(Error::no_metadata)
    }

    pub(super) fn services(&self) -> Result<&Services> {
        self.admin.services()
    }

    pub(super) fn browser(&self) -> &Browser {
        if self.is_restricted { &self.admin.restricted_browser } else { &self.admin.unrestricted_browser }
    }

    pub(super) fn proxy(&self) -> Result<Proxy> {
        let absent = "the configuration of this node has no upstreams: add one to `proxy.upstreams`";
        self.admin.proxy.read().clone().ok_or_else(|| Error::Refused(Refused::Disabled(absent.to_owned())))
    }

    /// The configuration as this node has last read it from its file.
    pub(super) fn node_config(&self) -> Result<Config> {
        self.admin.node_config.read().clone().ok_or_else(Error::no_metadata)
    }

    /// The state with every acknowledged change.
    pub(super) async fn view(&self) -> Result<View> {
        self.metadata().catch_up().await?;
        Ok(self.metadata().view()?)
    }

    /// Proposes a change in the name of the sender.
    pub(super) async fn change<C: Change>(&self, change: C) -> Result<C::Outcome, metadata::Error> {
        self.metadata().change_with(change, Terms::by(Some(&self.request()))).await
    }

    /// The repositories that the sender may see in a list.
    pub(super) fn listing(&self) -> Result<Listing> {
        let Some(user) = self.restricted_user() else { return Ok(Listing::of_operator()) };
        user.policy.listing(&user.caller).ok_or_else(|| Error::Forbidden("the caller may list nothing".to_owned()))
    }

    /// The sender's permission for a repository, which need not exist.
    pub(super) fn grant<K: Kind>(&self, name: RepositoryName) -> Result<Grant<K>> {
        let Some(user) = self.restricted_user() else { return Ok(Grant::of_operator(name, Some(self.request()))) };
        let grant = user
            .policy
            .grant(&user.caller, &name)
            .map_err(|denied| Error::Refused(Refused::Denied(denied.to_string())))?;
        Ok(grant.for_request(user.request.clone()))
    }

    /// The sender's permission for a repository that must exist.
    pub(super) async fn grant_for_existing<K: Kind>(&self, repository: &str) -> Result<Grant<K>> {
        let name = names::repository_name(repository)?;
        names::repository(&self.view().await?, &name)?;
        self.grant(name)
    }

    pub(super) fn sees_former_images(&self, name: &RepositoryName) -> bool {
        self.restricted_user().is_none_or(|user| user.policy.sees_former_images(&user.caller, name))
    }

    /// The digest of an image that must exist. A few digits can be guessed, so they only find images that the sender may find.
    pub(super) async fn resolve(&self, image: &ImageName) -> Result<Digest> {
        let view = self.view().await?;
        match &image.selector {
            Selector::Digest(prefix) if prefix.whole().is_none() && !self.sees_former_images(&image.repository) => {
                names::reachable_image(&view, image, prefix)
            }
            _ => names::image(&view, image),
        }
    }
}
