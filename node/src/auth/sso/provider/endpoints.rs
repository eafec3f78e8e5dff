//! Requests to the provider's endpoints for tokens and for claims.
//!
//! Claims that are missing from the ID token, including `email_verified`, are read from `userinfo`. If that returns 401
//! or 403, only the token counts. If a refresh returns no ID token, claims that `userinfo` omits keep their previous
//! values.

use super::{Provider, SignInError, Unanswered, reveal};
use crate::auth::workloads::{
    claims,
    keys::{DOCUMENT_BYTES_MAX, Issuer},
};
use anyhow::{Context as _, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flotilla_base::config;
use flotilla_client::http::Body;
use http::{Request, StatusCode, header, request::Builder};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tracing::debug;
use url::form_urlencoded::{Serializer, byte_serialize};

/// An answer of the provider.
struct Reply {
    url: String,
    status: StatusCode,
    json: Value,
}

impl Provider {
    /// Exchanges a code or a refresh token. Fails with [`SignInError::Refused`] only if the provider calls it invalid.
    pub(super) async fn exchange(&self, issuer: &Issuer, grant: &[(&str, &str)]) -> Result<Value, SignInError> {
        let id = &self.settings.source.audience;
        let secret = self.settings.secret.clone();
        let secret = spawn_blocking(move || secret.as_ref().map(reveal).transpose())
            .await
            .context("cannot read the secret")??;
        let mut fields = grant.to_vec();
        let mut request = Request::post(endpoint(issuer, "token_endpoint")?)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let methods = claims::values(&issuer.document, "token_endpoint_auth_methods_supported");
        match &secret {
            Some(secret) if methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic") => {
                let [id, secret] = [id, secret].map(|text| byte_serialize(text.as_bytes()).collect::<String>());
                request = request
                    .header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))));
            }
            Some(secret) => fields.extend([("client_id", id.as_str()), ("client_secret", secret)]),
            None => fields.push(("client_id", id)),
        }

        let reply = self.send(issuer, request, form(&fields)).await.map_err(|error| match error.downcast_ref() {
            Some(flotilla_client::Error::Exchange { .. }) => error.context(Unanswered),
            _ => error,
        })?;
        let secrets = fields.iter().filter(|(name, _)| ["refresh_token", "client_secret"].contains(name));
        let said = reply.describe(secrets.map(|(_, value)| *value));
        if matches!(reply.status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT) {
            return Err(anyhow!(said).context(Unanswered).into());
        }

        let description = reply.json["error_description"].as_str().unwrap_or_default();
        let is_refused = match reply.json["error"].as_str() {
            None if reply.is_success() => return Ok(reply.json),
            Some("invalid_grant" | "interaction_required") => true,
            // Dex answers so for a revoked refresh token.
            Some("invalid_request") => description.starts_with("Refresh token") || is_refusal_of_zitadel(description),
            _ => false,
        };
        Err(if is_refused && !reply.status.is_server_error() {
            SignInError::Refused(said)
        } else {
            anyhow!(said).into()
        })
    }

    /// The claims at `userinfo`; `None` if it is not to be asked, or refuses the access token, as that of AD FS can.
    pub(super) async fn userinfo(&self, issuer: &Issuer, tokens: &Value) -> anyhow::Result<Option<Value>> {
        if !self.settings.asks_userinfo || !issuer.document["userinfo_endpoint"].is_string() {
            return Ok(None);
        }
        let token = tokens["access_token"].as_str().unwrap_or_default();
        let request = Request::get(endpoint(issuer, "userinfo_endpoint")?)
            .header(header::AUTHORIZATION, format!("Bearer {token}"));
        let reply = self.send(issuer, request, String::new()).await?;
        if matches!(reply.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            debug!("only the identity token counts: {}", reply.describe([token]));
            return Ok(None);
        }
        ensure!(reply.is_success(), reply.describe([token]));
        Ok(Some(reply.json))
    }

    async fn send(&self, issuer: &Issuer, request: Builder, body: String) -> anyhow::Result<Reply> {
        let request = request.header(header::ACCEPT, "application/json").header(header::USER_AGENT, "flotilla");
        let request = request.body(Body::from(Bytes::from(body))).context("the provider has sent an unusable token")?;
        let url = request.uri().to_string();
        let answer = async { issuer.client.send(request).await?.read(DOCUMENT_BYTES_MAX).await };
        let answer = answer.await.with_context(|| url.clone())?;
        self.rate_limit.note(&answer);
        Ok(Reply { url, status: answer.status, json: serde_json::from_slice(&answer.body).unwrap_or_default() })
    }
}

impl Reply {
    fn is_success(&self) -> bool {
        self.status.is_success() && self.json.is_object() && !self.json["error"].is_string()
    }

    /// A text for the log. Some providers repeat the secrets of the request in their errors.
    fn describe<'a>(&self, secrets: impl IntoIterator<Item = &'a str>) -> String {
        let parts = [&self.json["error"], &self.json["error_description"]].into_iter().filter(|part| !part.is_null());
        let said: String = parts.map(|part| format!(": {part}")).collect();
        let said = secrets
            .into_iter()
            .filter(|secret| !secret.is_empty())
            .fold(said, |said, secret| said.replace(secret, "***"));
        format!("{} answers {}{said:.400}", self.url, self.status)
    }
}

/// ZITADEL has one code for all errors. Those about itself or about this client say nothing about the user.
fn is_refusal_of_zitadel(description: &str) -> bool {
    let subject = description.strip_prefix("Errors.").and_then(|rest| rest.split('.').next());
    subject.is_some_and(|subject| !["Internal", "Instance", "Project", "App"].contains(&subject))
}

pub(super) fn endpoint(issuer: &Issuer, name: &str) -> anyhow::Result<String> {
    let url = issuer.document[name].as_str().unwrap_or_default();
    ensure!(config::is_safe_url(url), "the provider names no `{name}` with https");
    Ok(url.to_owned())
}

pub(super) fn form(fields: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(fields).finish()
}
