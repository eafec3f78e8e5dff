//! Identity tokens with the claims that GitHub Actions and GitLab document. The unit tests of the server use this, too.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, crypto};
use rcgen::KeyPair;
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;

/// Issuer of GitHub Actions.
pub const GITHUB: &str = "https://token.actions.githubusercontent.com";
/// Issuer of gitlab.com.
pub const GITLAB: &str = "https://gitlab.com";
/// Audience of all tokens.
pub const AUDIENCE: &str = "registry.example.com";
const RSA: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../node/src/auth/token/external/tests/rsa.pem"));

/// A key of an issuer.
pub struct Signer {
    id: String,
    algorithm: Algorithm,
    key: EncodingKey,
    public: Value,
}

impl Signer {
    /// Always the same RSA key, the kind that both issuers use.
    pub fn rsa(id: &str) -> Self {
        let pair = KeyPair::from_pkcs8_pem_and_sign_algo(RSA, &rcgen::PKCS_RSA_SHA256).expect("a key");
        // In DER, the modulus is followed by the exponent 65537, which takes five bytes.
        let der = pair.public_key_raw();
        let public = json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode(&der[9..der.len() - 5]), "e": "AQAB"});
        let key = EncodingKey::from_rsa_pem(RSA.as_bytes()).expect("a key");
        Self { id: id.to_owned(), algorithm: Algorithm::RS256, key, public }
    }

    /// A new key.
    pub fn fresh(id: &str) -> Self {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let [x, y] = [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(&pair.public_key_raw()[range]));
        let (key, public) =
            (EncodingKey::from_ec_der(pair.serialized_der()), json!({"kty": "EC", "crv": "P-256", "x": x, "y": y}));
        Self { id: id.to_owned(), algorithm: Algorithm::ES256, key, public }
    }

    /// Its public key.
    pub fn jwk(&self) -> Value {
        with(self.public.clone(), &json!({"kid": self.id, "use": "sig", "alg": self.algorithm}))
    }

    /// A token with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({}), claims)
    }

    /// The same, with further or other fields in the header.
    pub fn sign_with(&self, fields: &Value, claims: &Value) -> String {
        let header = with(json!({"typ": "JWT", "alg": self.algorithm, "kid": self.id, "x5t": "dGh1bWI"}), fields);
        self.sign_parts(&header, claims)
    }

    /// A token that does not name its key.
    pub fn sign_without_id(&self, claims: &Value) -> String {
        self.sign_parts(&json!({"alg": self.algorithm}), claims)
    }

    fn sign_parts(&self, header: &Value, claims: &Value) -> String {
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{message}.{}", crypto::sign(message.as_bytes(), &self.key, self.algorithm).expect("a signature"))
    }
}

/// An object with further or other fields.
pub fn with(mut object: Value, fields: &Value) -> Value {
    fields.as_object().into_iter().flatten().for_each(|(name, value)| object[name] = value.clone());
    object
}

/// The time in Unix seconds.
pub fn now() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
}

/// Claims of a job of `acme/PROJECT` on a branch.
pub fn github(project: &str, branch: &str) -> Value {
    json!({
        "iss": GITHUB, "aud": AUDIENCE, "iat": now(), "nbf": now() - 300, "exp": now() + 300, "jti": "example-id",
        "sub": format!("repo:acme/{project}:ref:refs/heads/{branch}"), "ref": format!("refs/heads/{branch}"), "ref_type": "branch",
        "repository": format!("acme/{project}"), "repository_id": "74", "repository_owner": "acme", "repository_owner_id": "1234",
        "actor": "octocat", "event_name": "push", "run_id": "10", "head_ref": "", "runner_environment": "github-hosted",
    })
}

/// The same for GitLab.
pub fn gitlab(project: &str, branch: &str) -> Value {
    json!({
        "iss": GITLAB, "aud": AUDIENCE, "iat": now(), "nbf": now() - 5, "exp": now() + 300, "jti": "example-id",
        "sub": format!("project_path:acme/{project}:ref_type:branch:ref:{branch}"), "ref": branch, "ref_type": "branch",
        "ref_path": format!("refs/heads/{branch}"), "ref_protected": "true", "project_path": format!("acme/{project}"),
        "project_id": "20", "namespace_id": "72", "namespace_path": "acme", "job_id": "302", "runner_id": 1, "user_identities": [],
    })
}
