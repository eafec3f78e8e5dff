//! Tickets for stateless nodes: tokens that open the blocks of one blob, at members and at other stateless nodes.
//!
//! A member gives one out after it has allowed a pull. Like a signed URL of the bucket, it names no caller, so one fetch can serve
//! many clients. For the same reason all callers get the same ticket for a while: a peer then checks it once, and not once for each
//! node that asks.

use super::{
    Grant, NotVerified, Pull, Resource,
    token::own::{self, Issuer, Settings},
};
use flotilla_metadata::MetadataStore;
use flotilla_proto::oci::{Digest, RepositoryName};
use quick_cache::sync::Cache;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const SERVICE: &str = "flotilla-blocks";
/// As long as a signed URL works.
const LIFE: Duration = Duration::from_secs(15 * 60);
/// Time for which a ticket is given out again.
const REUSE: Duration = Duration::from_secs(60);
/// Number of tickets that are remembered for that.
const RECENT_MAX: usize = 4_096;

/// Issues and verifies these tickets.
pub(crate) struct BlockTickets {
    issuer: Issuer,
    recent: Cache<(RepositoryName, Digest), RecentTicket>,
}

#[derive(Clone)]
struct RecentTicket {
    ticket: String,
    issued: Instant,
}

impl BlockTickets {
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, cluster_id: &str) -> Self {
        let issuer = Issuer::new(metadata, Settings { life: LIFE, ..Settings::new(cluster_id, SERVICE) });
        Self { issuer, recent: Cache::new(RECENT_MAX) }
    }

    pub(crate) async fn issue(&self, grant: &Grant<Pull>, digest: Digest) -> Result<String, own::Error> {
        let blob = (grant.repository().clone(), digest);
        if let Some(recent) = self.recent.get(&blob).filter(|recent| recent.issued.elapsed() < REUSE) {
            return Ok(recent.ticket);
        }

        let ticket = self.issuer.issue(None, vec![resource(grant.repository(), digest)]).await?.token;
        self.recent.insert(blob, RecentTicket { ticket: ticket.clone(), issued: Instant::now() });
        Ok(ticket)
    }

    /// The permission to read the blob that the ticket is for. The caller must use it for no other content.
    pub(crate) async fn verify(
        &self,
        ticket: &str,
        repository: &RepositoryName,
        digest: Digest,
    ) -> Result<Grant<Pull>, NotVerified> {
        let claims = self.issuer.verify(ticket).await.map_err(NotVerified::of_token)?;
        if claims.access != [resource(repository, digest)] {
            return Err(NotVerified::Wrong);
        }
        Ok(Grant::new(repository.clone(), None))
    }
}

fn resource(repository: &RepositoryName, digest: Digest) -> Resource {
    Resource { kind: "blob".to_owned(), name: format!("{repository}@{digest}"), actions: vec!["pull".to_owned()] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::token::TokenError;
    use flotilla_metadata::local::LocalStore;

    #[tokio::test(start_paused = true)]
    async fn a_ticket_opens_one_blob_for_fifteen_minutes() {
        let metadata = Arc::new(LocalStore::new());
        let tickets = BlockTickets::new(metadata.clone(), "cluster");
        let [blob, other_blob] = ["a", "b"].map(|digit| format!("sha256:{}", digit.repeat(64)).parse().unwrap());
        let [app, other_app]: [RepositoryName; 2] = ["pay/app", "web/app"].map(|name| name.parse().unwrap());
        let pass = async |minutes: u64| {
            metadata.advance(Duration::from_secs(minutes * 60)).unwrap();
            tokio::time::advance(Duration::from_secs(minutes * 60)).await;
        };

        let grant = Grant::new(app.clone(), None);
        let ticket = tickets.issue(&grant, blob).await.unwrap();
        assert!(tickets.verify(&ticket, &app, other_blob).await.is_err());
        assert!(tickets.verify(&ticket, &other_app, blob).await.is_err());

        pass(14).await;
        assert!(tickets.verify(&ticket, &app, blob).await.is_ok());
        let later = tickets.issue(&grant, blob).await.unwrap();

        pass(2).await;
        assert!(matches!(tickets.verify(&ticket, &app, blob).await, Err(NotVerified::Token(TokenError::Expired))));
        assert!(tickets.verify(&later, &app, blob).await.is_ok());
    }
}
