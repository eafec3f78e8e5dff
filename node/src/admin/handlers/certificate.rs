//! The certificate from Let's Encrypt.

use super::prelude::*;
use crate::acme;
use flotilla_proto::admin::{Decided, certificate::RetryCertificate};

impl Handler for RetryCertificate {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("certificate", "retry"));

    async fn run(self, context: &Context) -> Result<Decided> {
        Ok(Decided { message: acme::retry_now(&*context.services()?.raft).await? })
    }
}
