//! Sign-in at an OpenID provider: the code flow with PKCE.
//!
//! The browser keeps one random secret in a cookie. `state`, `nonce`, the verifier and the id of the login are hashes of it, so any
//! node can finish what another has begun, and nothing is stored before somebody has signed in.

mod endpoints;
mod rate_limit;

use rate_limit::RateLimit;

use super::{GROUPS_BYTES_MAX, GROUPS_MAX, Person, accounts::Answer, reveal};
use crate::auth::{
    records::hash,
    token::{TokenError, external::Identified},
    workloads::{
        claims,
        keys::{DOCUMENT_BYTES_MAX, Issuer, Keys},
        stamp,
    },
};
use anyhow::{Context as _, anyhow, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use endpoints::{endpoint, form};
use flotilla_base::config;
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::access::Password,
    wire::metadata::{self as wire, Standing},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};

/// Time limit of the requests for one sign-in, and of `userinfo` for a review.
pub(super) const LIMIT: Duration = Duration::from_secs(15);
/// Maximum number of sign-ins that wait for the provider. Anybody can invent codes.
const WAITING_MAX: usize = 64;

const REFRESH_TOKEN_BYTES_MAX: usize = 16 << 10;
const SUBJECT_BYTES_MAX: usize = 1_024;
/// Longest display name in characters.
const DISPLAY_NAME_MAX: usize = 100;
/// Claims that describe a sign-in, not the account. A refresh need not repeat them.
const SIGN_IN_CLAIMS: [&str; 3] = ["acr", "amr", "idp"];

/// A request may have reached the provider, but no answer has come back.
#[derive(Debug, thiserror::Error)]
#[error("the identity provider is not responding")]
pub(super) struct Unanswered;

/// An OpenID provider.
pub(crate) struct Provider {
    pub(super) settings: config::Oidc,
    pub(super) stamp: String,
    /// Refreshes go on without their callers, so that no new refresh token is lost.
    pub(super) refreshes: Mutex<JoinSet<()>>,
    pub(super) rate_limit: RateLimit,
    keys: Keys,
    waiting: Semaphore,
}

/// The parameters with which a browser returns from the provider.
pub(crate) struct Callback {
    /// The secret of [`Provider::begin`], from the cookie.
    pub secret: String,
    /// `state`
    pub state: String,
    /// `code`
    pub code: String,
    /// `iss` (RFC 9207)
    pub issuer: Option<String>,
    /// The URL that was given to [`Provider::begin`].
    pub url: String,
}

/// Reasons why a sign-in fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SignInError {
    /// The answer does not prove who has signed in, or that person is not allowed.
    #[error("{0}")]
    Refused(String),
    /// The provider gives the person no complete list of groups.
    #[error("the provider names more groups than fit into a token, or than {GROUPS_MAX}")]
    TooManyGroups,
    /// The provider cannot be asked.
    #[error("{0:#}")]
    Away(anyhow::Error),
}

/// Not derived: as a source, the error would be printed twice.
impl From<anyhow::Error> for SignInError {
    fn from(error: anyhow::Error) -> Self {
        Self::Away(error)
    }
}

/// An account that has signed in at the provider.
pub(super) struct Subject {
    pub(super) id: String,
    pub(super) name: Option<String>,
    /// See [`subject_stamp`].
    pub(super) stamp: String,
    /// An error if its claims do not allow a sign-in.
    pub(super) person: Result<Person, SignInError>,
}

impl SignInError {
    /// The answer about an account whose claims have this flaw.
    pub(super) fn answer(&self) -> Answer {
        let standing = if matches!(self, Self::TooManyGroups) { Standing::TooManyGroups } else { Standing::Refused };
        Answer::Ended(standing, self.to_string())
    }
}

/// The value for one purpose of a sign-in.
fn derive(secret: &str, purpose: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash(&format!("{purpose} {secret}")))
}

impl Callback {
    /// Random part of the id of the login, by which a repeated callback is refused.
    pub(in crate::auth) fn login(&self) -> Bytes {
        Bytes::copy_from_slice(&hash(&derive(&self.secret, "login"))[..16])
    }
}

impl Provider {
    pub(super) fn open(settings: &config::Oidc) -> anyhow::Result<Self> {
        settings.secret.as_ref().map(reveal).transpose()?;
        let (stamp, keys) = (stamp(&settings.source)?, Keys::open(&settings.source, "auth.oidc")?);
        Ok(Self {
            settings: settings.clone(),
            stamp,
            keys,
            refreshes: Mutex::default(),
            rate_limit: RateLimit::new(settings.interval),
            waiting: Semaphore::new(WAITING_MAX),
        })
    }

    /// Text after "Sign in with".
    pub(crate) fn title(&self) -> &str {
        &self.settings.title
    }

    pub(super) fn name(&self) -> &str {
        &self.settings.source.name
    }

    pub(super) fn life(&self, stamp: &str) -> Option<Duration> {
        (self.stamp == stamp).then_some(self.settings.life)
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.keys.failure()
    }

    pub(super) async fn watch(&self) {
        self.keys.follow().await;
    }

    /// Reads the provider's documents now. Returns the URL at which people sign in.
    pub(super) async fn check(&self) -> anyhow::Result<String> {
        endpoint(&*self.keys.check().await?, "authorization_endpoint")
    }

    /// The `state` of the sign-in with this secret.
    pub(crate) fn state(secret: &str) -> String {
        derive(secret, "state")
    }

    /// Begins a sign-in that returns to `callback`. Returns the URL for the browser, and the secret that it must keep.
    pub(crate) async fn begin(&self, callback: &str) -> Result<(String, String), SignInError> {
        let url = endpoint(&*self.keys.issuer().await?, "authorization_endpoint")?;
        let secret = hex::encode(rand::random::<[u8; 32]>());
        let others = self.settings.scopes.iter().flat_map(|scope| scope.split_whitespace());
        let scopes: Vec<&str> = ["openid"].into_iter().chain(others.filter(|scope| *scope != "openid")).collect();
        let mut query = form(&[
            ("response_type", "code"),
            ("client_id", &self.settings.source.audience),
            ("redirect_uri", callback),
            ("scope", &scopes.join(" ")),
            ("state", &Self::state(&secret)),
            ("nonce", &derive(&secret, "nonce")),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(hash(&derive(&secret, "verifier")))),
            ("code_challenge_method", "S256"),
        ]);
        for (name, value) in &self.settings.parameters {
            query = format!("{query}&{}", form(&[(name, value)]));
        }
        Ok((format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' }), secret))
    }

    /// Fails unless the answer proves who has signed in.
    pub(super) async fn identify(&self, callback: &Callback) -> Result<Subject, SignInError> {
        let source = &self.settings.source;
        if callback.state != Self::state(&callback.secret)
            || callback.issuer.as_ref().is_some_and(|it| *it != source.issuer)
        {
            return Err(SignInError::Refused("`state` or `iss` belongs to another sign-in".to_owned()));
        }
        let _place = self.waiting.try_acquire().context("too many sign-ins are waiting for the provider")?;

        timeout(LIMIT, self.redeem(callback)).await.context(Unanswered)?
    }

    async fn redeem(&self, callback: &Callback) -> Result<Subject, SignInError> {
        let issuer = self.keys.issuer().await?;
        let verifier = derive(&callback.secret, "verifier");
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", &callback.code),
            ("redirect_uri", &callback.url),
            ("code_verifier", &verifier),
        ];
        let tokens = self.exchange(&issuer, &grant).await?;
        let mut claims = self.verify(tokens["id_token"].as_str().unwrap_or_default()).await?;
        if claims["nonce"] != derive(&callback.secret, "nonce") {
            return Err(SignInError::Refused("the identity token has a wrong `nonce`".to_owned()));
        }
        self.complete(&issuer, &tokens, &mut claims).await?;
        let source = &self.settings.source;
        let person =
            self.person(source, &claims).map(|person| Person { refresh_token: self.refresh_token(&tokens), ..person });
        Ok(Subject { id: self.id(&claims), name: claims::name(source, &claims), stamp: subject_stamp(&claims), person })
    }

    /// New tokens for a refresh token. Fails with [`SignInError::Refused`] if the provider has ended it.
    pub(super) async fn refresh(&self, token: &str, limit: Duration) -> Result<Value, SignInError> {
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token)];
        timeout(limit, async { self.exchange(&*self.keys.issuer().await?, &grant).await }).await.context(Unanswered)?
    }

    /// The refresh token among the provider's tokens, if it is to be kept.
    pub(super) fn refresh_token(&self, tokens: &Value) -> Option<Password> {
        let token = tokens["refresh_token"].as_str()?;
        (self.settings.refreshes && (1..=REFRESH_TOKEN_BYTES_MAX).contains(&token.len()))
            .then(|| Password(token.to_owned()))
    }

    /// The meaning of the tokens of a refresh for the account `id`. They need not include an identity token.
    pub(super) async fn review(&self, id: &str, known: &wire::Person, tokens: &Value) -> anyhow::Result<Answer> {
        let mut claims = match tokens["id_token"].as_str() {
            Some(token) => self.verify(token).await?,
            None => json!({}),
        };
        timeout(LIMIT, self.complete(&*self.keys.issuer().await?, tokens, &mut claims)).await.context(Unanswered)??;
        ensure!(claims.get("sub").is_none() || self.id(&claims) == id, "the refresh describes another user");
        let mut source = self.settings.source.clone();
        if claims.get("sub").is_none() || claims::name(&source, &claims).is_none() {
            return Ok(Answer::Confirmed);
        }
        source.claims.retain(|claim, _| !SIGN_IN_CLAIMS.contains(&claim.as_str()));

        // Some claims are only in identity tokens. Without one, a missing claim says nothing.
        let is_unknown = |claim: &str| !tokens["id_token"].is_string() && claims::find(&claims, claim).is_none();
        source.claims.retain(|claim, _| !is_unknown(claim));
        let mut person = match self.person(&source, &claims) {
            Ok(person) => person,
            Err(error) => return Ok(error.answer()),
        };
        if source.groups.iter().flat_map(|template| &template.slots).all(|slot| is_unknown(&slot.claim)) {
            person.groups.clone_from(&known.groups);
        }
        if is_unknown(&self.settings.display_claim) {
            person.display_name.clone_from(&known.display_name);
        }
        Ok(Answer::Accepted(Box::new(person)))
    }

    fn id(&self, claims: &Value) -> String {
        format!("id/oidc:{}#{}", self.settings.source.issuer, claims::values(claims, "sub").concat())
    }

    fn is_named_by_email(&self) -> bool {
        self.settings.source.user.slots.iter().any(|slot| slot.claim == "email")
    }

    /// Fails if somebody with these claims may not sign in.
    fn person(&self, source: &config::WorkloadSource, claims: &Value) -> Result<Person, SignInError> {
        self.check_overage(claims)?;
        let (name, mut groups) = claims::identify(source, claims).map_err(SignInError::Refused)?;
        if self.is_named_by_email() && claims::values(claims, "email_verified") == ["false"] {
            return Err(SignInError::Refused(format!("the provider has not verified the address of {name}")));
        }
        groups.sort();
        groups.dedup();
        if groups.len() > GROUPS_MAX || groups.iter().map(String::len).sum::<usize>() > GROUPS_BYTES_MAX {
            return Err(SignInError::TooManyGroups);
        }

        let shown = claims::values(claims, &self.settings.display_claim).join(" ");
        // Other characters could hide or reorder the text around the name.
        let is_plain = |letter: &char| letter.is_alphanumeric() || letter.is_ascii_graphic() || " ’".contains(*letter);
        Ok(Person {
            name,
            groups,
            key: self.id(claims),
            display_name: shown.chars().filter(is_plain).take(DISPLAY_NAME_MAX).collect(),
            password_stamp: subject_stamp(claims),
            source: self.stamp.clone(),
            ..Person::default()
        })
    }

    /// Adds the claims of `userinfo` if some are missing. Some providers put those of the scopes only there.
    async fn complete(&self, issuer: &Issuer, tokens: &Value, claims: &mut Value) -> Result<(), SignInError> {
        let source = &self.settings.source;
        let slots = source.groups.iter().chain([&source.user]).flat_map(|template| &template.slots);
        let wanted = slots.map(|slot| &slot.claim).chain(source.claims.keys()).map(String::as_str);
        if wanted
            .chain(self.is_named_by_email().then_some("email_verified"))
            .all(|claim| claims::find(claims, claim).is_some())
        {
            return Ok(());
        }
        let Some(more) = self.userinfo(issuer, tokens).await? else { return Ok(()) };
        if claims.get("sub").is_some_and(|subject| *subject != more["sub"]) {
            return Err(SignInError::Refused("`userinfo` describes another user".to_owned()));
        }
        for (name, value) in more.as_object().into_iter().flatten() {
            if claims.get(name).is_none() {
                claims[name] = value.clone();
            }
        }
        Ok(())
    }

    /// Entra leaves the groups out if there are too many, and says so in other claims.
    fn check_overage(&self, claims: &Value) -> Result<(), SignInError> {
        let mut slots = self.settings.source.groups.iter().flat_map(|template| &template.slots);
        let is_elsewhere = slots.any(|slot| {
            claims["_claim_names"].get(&slot.claim).is_some()
                || slot.claim == "groups" && claims::values(claims, "hasgroups") == ["true"]
        });
        if is_elsewhere { Err(SignInError::TooManyGroups) } else { Ok(()) }
    }

    async fn verify(&self, token: &str) -> Result<Value, SignInError> {
        let (source, refused) = (&self.settings.source, |error: TokenError| match error {
            TokenError::Unavailable => SignInError::Away(anyhow!("the keys of the provider cannot be read")),
            error => SignInError::Refused(format!("the identity token was rejected: {error}")),
        });
        let token = Identified::read_up_to(token, DOCUMENT_BYTES_MAX).map_err(refused)?;
        let claims = self.keys.verify(&token).await.map_err(refused)?;
        claims::check_validity(source, claims, clock::wall_ms()).map_err(SignInError::Refused)?;
        let flaws = [
            (!token.is_from(&source.issuer), "iss"),
            (claims.get("azp").is_some_and(|party| *party != source.audience), "azp"),
            (
                !matches!(&claims::values(claims, "sub")[..], [sub] if sub.len() <= SUBJECT_BYTES_MAX && !sub.contains(char::is_control)),
                "sub",
            ),
        ];
        match flaws.into_iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, claim)) => Err(SignInError::Refused(format!("the identity token has a wrong `{claim}`"))),
            None => Ok(claims.clone()),
        }
    }
}

/// The value by which records without an id know the account.
fn subject_stamp(claims: &Value) -> String {
    hex::encode(&hash(&claims["sub"].to_string())[..16])
}
