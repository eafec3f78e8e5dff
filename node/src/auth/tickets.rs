//! Tickets: tokens in a URL that open one blob. They are for clients that read a blob without their credentials.
//!
//! A ticket is a token of the cluster for a service of its own, so it is refused as a bearer token. It names the caller that has got
//! it, and ends with that caller's secret, login or rights.

use super::{
    Access, Caller, NotVerified, Resource,
    token::{
        TOKEN_BYTES_MAX, TokenError,
        own::{self, Issuer, Settings},
    },
};
use flotilla_metadata::MetadataStore;
use flotilla_proto::oci::{Digest, RepositoryName};
use std::{sync::Arc, time::Duration};

const SERVICE: &str = "flotilla-blob";
/// A client asks for the parts of a large blob one after the other, all with one ticket.
const LIFE: Duration = Duration::from_secs(3600);
/// Kind of the resource that names the blob.
const BLOB: &str = "blob";
/// Action of that resource if the caller had a token of an external server.
const GUEST: &str = "guest";

/// Issues and verifies tickets.
pub(crate) struct Tickets(Issuer);

impl Tickets {
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, cluster_id: &str) -> Self {
        Self(Issuer::new(metadata, Settings { life: LIFE, ..Settings::new(cluster_id, SERVICE) }))
    }

    /// True if the caller has come with a ticket.
    pub(crate) fn is_holder(caller: &Caller) -> bool {
        caller.claims().is_some_and(|claims| claims.access.iter().any(|resource| resource.kind == BLOB))
    }

    /// A ticket for a caller that may pull from the repository.
    pub(crate) async fn issue(
        &self,
        access: &Access,
        caller: &Caller,
        repository: &RepositoryName,
        digest: Digest,
    ) -> Result<String, own::Error> {
        let pulls = Resource::repository(repository, &["pull"]);
        let (subject, proof) = match caller.claims() {
            Some(claims) => (claims.subject.as_deref(), claims.proof.clone()),
            None => (caller.name(), access.proof(caller, &access.policy(), std::slice::from_ref(&pulls))),
        };
        let actions = Vec::from_iter(matches!(caller, Caller::Guest(_)).then(|| GUEST.to_owned()));
        let blob = Resource { kind: BLOB.to_owned(), name: digest.to_string(), actions };
        Ok(self.0.issue_for(subject, proof, vec![blob, pulls]).await?.token)
    }

    /// The caller of a request for the blob `digest`. Its claims limit it to pulls from one repository.
    pub(crate) async fn holder(&self, access: &Access, ticket: &str, digest: Digest) -> Result<Caller, NotVerified> {
        if ticket.len() > TOKEN_BYTES_MAX {
            return Err(NotVerified::Token(TokenError::Malformed));
        }
        access.ensure_caught_up().await?;
        let claims = self.0.verify(ticket).await.map_err(NotVerified::of_token)?;
        let blob = claims.access.iter().find(|resource| resource.kind == BLOB && resource.name == digest.to_string());
        if blob.ok_or(NotVerified::Wrong)?.actions == [GUEST] {
            return Ok(Caller::Guest(Arc::new(claims)));
        }
        let caller = access.subject(&claims).await?;
        Ok(Caller::Bearer(Arc::new(claims), Box::new(caller)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_metadata::local::LocalStore;

    #[tokio::test(start_paused = true)]
    async fn a_ticket_ends_after_an_hour() {
        let metadata = Arc::new(LocalStore::new());
        let tickets = Tickets::new(metadata.clone(), "cluster");
        let access = Access::open();
        let digest: Digest = format!("sha256:{}", "a".repeat(64)).parse().unwrap();
        let ticket = tickets.issue(&access, &Caller::Anonymous, &"ml/model".parse().unwrap(), digest).await.unwrap();
        let pass = async |minutes: u64| {
            let time = Duration::from_secs(minutes * 60);
            metadata.advance(time).unwrap();
            tokio::time::advance(time).await;
        };
        pass(59).await;
        assert!(tickets.holder(&access, &ticket, digest).await.is_ok());
        pass(2).await;
        let refusal = tickets.holder(&access, &ticket, digest).await.err();
        assert!(matches!(refusal, Some(NotVerified::Token(TokenError::Expired))), "{refusal:?}");
    }
}
