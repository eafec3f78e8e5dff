//! The trust rules for every request that gets the body of a manifest.

use super::{HttpServer, Origin, error::Error, headers};
use crate::{
    auth::{Caller, Grant, Pull},
    registry::Objection,
};
use flotilla_proto::{oci::Digest, trust::Outcome};
use http::HeaderValue;

impl HttpServer {
    /// Fails if a rule keeps the manifest from the caller. Returns the header `Warning` if one would.
    pub(super) async fn admit(
        &self,
        (caller, origin): (&Caller, &Origin<'_>),
        grant: &Grant<Pull>,
        (digest, body): (Digest, &[u8]),
    ) -> Result<Option<HeaderValue>, Error> {
        let (policy, name) = (self.access().policy(), grant.repository());
        if policy.scans(caller, name) {
            return Ok(None);
        }
        let is_exempt = |names: &[String]| policy.is_among(caller, names);
        let Some(Objection { ruling, refuses }) =
            self.registry().trust().objection(grant, (digest, body), &is_exempt).await?
        else {
            return Ok(None);
        };

        let (result, verb) = match ruling.outcome {
            _ if refuses => ("blocked", "blocks this image"),
            Outcome::Blocks => ("exempt", "blocks this image for others"),
            Outcome::Warns | Outcome::Passes => ("warned", "would block this image"),
        };
        self.metrics().objected(result);
        let has_page = self.setup().web.as_ref().is_some_and(|web| web.ui.is_enabled());
        let page = has_page.then(|| format!("; see {}", origin.url(&format!("/ui/{name}@{digest}"))));
        let sentence = format!("{} {verb}: {}{}", ruling.source(), ruling.reason, page.unwrap_or_default());
        if refuses {
            return Err(Error::Untrusted(sentence));
        }
        Ok(Some(headers::value(format!("299 - \"{}\"", headers::plain_text(&sentence)))))
    }
}
