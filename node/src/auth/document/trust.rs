//! The keys of the policy about the images that may be pulled.

use super::{Item, Reader, keep::span, list, nearest};
use crate::trust::{
    keyless::read_root,
    signatures::{read_key, write_key},
};
use bytes::Bytes;
use flotilla_proto::{
    oci::{Algorithm, Digest},
    time,
    trust::Severity,
    wire::metadata as wire,
};
use serde_json::Value;

pub(super) const KEYS: &[&str] = &["roots", "keys", "trust", "exceptions", "blocked"];
const RULE_KEYS: [&str; 10] = [
    "repositories",
    "severity",
    "fixable",
    "newfindings",
    "unscanned",
    "uncovered",
    "endoflife",
    "signedby",
    "exempt",
    "mode",
];
const KEYLESS_KEYS: [&str; 5] = ["root", "issuer", "identity", "repository", "ref"];
const EXCEPTION_KEYS: [&str; 5] = ["repositories", "finding", "digest", "until", "reason"];
/// Maximum number of keys in the policy, and in a rule.
const KEYS_MAX: usize = 100;
const SIGNERS_MAX: usize = 10;
const RULE: &str = "write `- {repositories: [\"prod/**\"], severity: critical, fixable: true, newfindings: 72h}`";
const EXCEPTION: &str = "write `- {repositories: [prod/api], finding: CVE-2099-0001, until: 2027-03-01, reason: …}`";

const BLOCK: &str = "write `- {digest: \"sha256:…\", reason: …}`";
const KEYLESS: &str = "write `{root: sigstore, issuer: \"https://…\", identity: \"https://github.com/acme/…\"}`";
/// Longest reason of a block in bytes. Clients get it.
const REASON_BYTES_MAX: usize = 500;

pub(super) fn rule_line(rule: &wire::TrustRule) -> String {
    let names = |key: &str, names: &[String]| (!names.is_empty()).then(|| format!("{key}: {}", list(names)));
    let fields = [
        names("repositories", &rule.repositories),
        rule.severity.map(|severity| format!("severity: {}", Severity::numbered(severity as usize))),
        rule.fixable.then(|| "fixable: true".to_owned()),
        (rule.new_findings_ms > 0).then(|| format!("newfindings: {}", span(rule.new_findings_ms))),
        rule.allows_unscanned.then(|| "unscanned: allow".to_owned()),
        rule.blocks_uncovered.then(|| "uncovered: block".to_owned()),
        rule.blocks_end_of_life.then(|| "endoflife: block".to_owned()),
        names("signedby", &rule.signed_by),
        names("exempt", &rule.exempt),
        rule.warns.then(|| "mode: warn".to_owned()),
    ];
    format!("{{{}}}", fields.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

fn quoted(text: &str) -> Value {
    Value::from(text)
}

fn digest_field(bytes: &[u8]) -> Option<String> {
    Digest::from_bytes(bytes).map(|digest| format!("digest: \"{digest}\""))
}

fn key_line(key: &wire::SigningKey) -> String {
    match &key.keyless {
        Some(wire::KeylessSigner { root, issuer, identity, source_repository, source_ref }) => {
            let fields = KEYLESS_KEYS.into_iter().zip([root, issuer, identity, source_repository, source_ref]);
            let set =
                fields.filter(|(_, value)| !value.is_empty()).map(|(key, value)| format!("{key}: {}", quoted(value)));
            format!("{}: {{{}}}", quoted(&key.name), set.collect::<Vec<_>>().join(", "))
        }
        None => format!("{}: {}", quoted(&key.name), quoted(&write_key(&key.der))),
    }
}

pub(super) fn exception_line(exception: &wire::TrustException) -> String {
    let subject = digest_field(&exception.digest).unwrap_or_else(|| format!("finding: {}", quoted(&exception.finding)));
    let until = time::rfc3339(exception.until_wall);
    format!(
        "{{repositories: {}, {subject}, until: \"{until}\", reason: {}}}",
        list(&exception.repositories),
        quoted(&exception.reason)
    )
}

pub(super) fn block_line(block: &wire::BlockedDigest) -> String {
    format!("{{{}, reason: {}}}", digest_field(&block.digest).unwrap_or_default(), quoted(&block.reason))
}

/// These keys as YAML.
pub(super) fn write(trust: &wire::TrustRules) -> String {
    let root =
        |root: &wire::TrustedRoot| format!("{}: {}", quoted(&root.name), quoted(&String::from_utf8_lossy(&root.json)));
    // Each key with the start of its items, and the items.
    let all: [(&str, &str, Vec<String>); 5] = [
        ("roots", "", trust.roots.iter().map(root).collect()),
        ("keys", "", trust.keys.iter().map(key_line).collect()),
        ("trust", "- ", trust.rules.iter().map(rule_line).collect()),
        ("exceptions", "- ", trust.exceptions.iter().map(exception_line).collect()),
        ("blocked", "- ", trust.blocked.iter().map(block_line).collect()),
    ];
    let section = |(key, start, items): (&str, &str, Vec<String>)| {
        format!("{key}:\n  {start}{}\n", items.join(&format!("\n  {start}")))
    };
    all.into_iter().filter(|(.., items)| !items.is_empty()).map(section).collect()
}

pub(super) fn items(trust: &wire::TrustRules) -> impl Iterator<Item = Item> {
    // A root is too long for a line, so its digest stands for it.
    let root = |root: &wire::TrustedRoot| {
        format!("roots {}: \"{}\"", quoted(&root.name), Digest::of(Algorithm::Sha256, &root.json))
    };
    let keys = trust.keys.iter().map(|key| format!("keys {}", key_line(key)));
    let signers = trust.roots.iter().map(root).chain(keys).map(Item::Other);

    let rules = trust.rules.iter().cloned().map(Item::Trust);
    let exceptions = trust.exceptions.iter().cloned().map(Item::Exception);
    signers.chain(rules).chain(exceptions).chain(trust.blocked.iter().cloned().map(Item::Blocked))
}

impl Reader {
    pub(super) fn trust(&mut self, document: &Value) -> wire::TrustRules {
        let written = document["keys"].as_object().filter(|keys| keys.len() <= KEYS_MAX);
        if written.is_none() && !document["keys"].is_null() {
            let fix = "write `keys:`, and below it `release: |` with the lines of cosign.pub";
            self.note("keys", format!("expected a map of at most {KEYS_MAX} names and public keys"), fix);
        }
        let roots = self.roots(&document["roots"]);
        let key = |(name, value): (&String, &Value)| {
            if value.is_object() { self.keyless(name, value, &roots) } else { self.key(name, value) }
        };
        let keys: Vec<_> = written.into_iter().flatten().map(key).collect();
        let rules = self.items(document, ("trust", "trust rule"), &RULE_KEYS, RULE, Self::trust_rule);
        let known: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
        for (number, rule) in (1..).zip(&rules) {
            let room = super::MISTAKES_MAX.saturating_sub(self.mistakes.len());
            for name in rule.signed_by.iter().filter(|name| !known.contains(&name.as_str())).take(room) {
                let fix = if known.is_empty() { "add it to `keys`".to_owned() } else { nearest(name, &known) };
                self.note(&format!("trust rule {number}"), format!("`keys` has no `{name}`"), fix);
            }
        }
        let exceptions = self.items(document, ("exceptions", "exception"), &EXCEPTION_KEYS, EXCEPTION, Self::exception);
        let blocked = self.items(document, ("blocked", "blocked digest"), &["digest", "reason"], BLOCK, Self::block);
        wire::TrustRules { keys, rules, exceptions, roots, blocked }
    }

    fn roots(&mut self, roots: &Value) -> Vec<wire::TrustedRoot> {
        let fix = "write `roots:`, and below it `sigstore: |` with the lines of trusted_root.json";
        let written = roots.as_object().filter(|roots| roots.len() <= SIGNERS_MAX);
        if written.is_none() && !roots.is_null() {
            self.note("roots", format!("expected a map of at most {SIGNERS_MAX} names and trusted roots"), fix);
        }
        let root = |(name, value): (&String, &Value)| {
            // Without `|`, YAML reads the file as a map.
            let json = read_root(&value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            let json = json.map_err(|problem| self.note(&format!("root {name:.24}"), format!("{problem:.200}"), fix));
            wire::TrustedRoot { name: name.clone(), json: json.unwrap_or_default().into() }
        };
        written.into_iter().flatten().map(root).collect()
    }

    fn keyless(&mut self, name: &str, signer: &Value, roots: &[wire::TrustedRoot]) -> wire::SigningKey {
        let place = &format!("key {name:.24}");
        signer.as_object().into_iter().for_each(|fields| self.known_keys(place, fields, &KEYLESS_KEYS));
        let [root, issuer, identity] =
            ["root", "issuer", "identity"].map(|key| self.required_text(place, signer, key, KEYLESS));
        if !root.is_empty() && !roots.iter().any(|known| known.name == root) {
            self.note(place, format!("`roots` has no `{root:.24}`"), "add it to `roots`");
        }
        if issuer.contains('*') {
            self.note(place, "`issuer` cannot be a pattern", "write the whole URL");
        }
        if identity.starts_with('^') || identity.ends_with('$') || identity.contains('\\') {
            self.note(
                place,
                "`identity` looks like a regular expression",
                "use `*` for any text without a slash, and `**` for any text",
            );
        } else if identity.contains('*') && !identity.contains(char::is_alphanumeric) {
            self.note(place, "`identity` accepts every user of the issuer", KEYLESS);
        }
        let source_repository = self.source_pattern(place, signer, "repository", "https://github.com/acme/pay");
        let source_ref = self.source_pattern(place, signer, "ref", "refs/heads/main");
        wire::SigningKey {
            name: name.to_owned(),
            der: Bytes::new(),
            keyless: Some(wire::KeylessSigner { root, issuer, identity, source_repository, source_ref }),
        }
    }

    /// An optional pattern. A short form like `acme/pay` or `main` would match no certificate, so it must begin like the example.
    fn source_pattern(&mut self, place: &str, signer: &Value, key: &str, example: &str) -> String {
        let Some(value) = signer.get(key) else { return String::new() };
        let pattern = value.as_str().unwrap_or_default().trim();
        if pattern.split('/').next() != example.split('/').next() {
            self.note(place, format!("`{key}` is not written in full"), format!("write it like `{key}: {example}`"));
        }
        pattern.to_owned()
    }

    fn required_text(&mut self, place: &str, item: &Value, key: &str, example: &str) -> String {
        let text = item[key].as_str().map(str::trim).unwrap_or_default();
        if text.is_empty() {
            self.note(place, format!("`{key}` is missing, or is not one text"), example);
        }
        text.to_owned()
    }

    fn digest(&mut self, place: &str, item: &Value) -> Bytes {
        let digest = item["digest"].as_str().and_then(|text| text.trim().parse::<Digest>().ok());
        if digest.is_none() {
            self.note(
                place,
                "`digest` is missing, or is not a whole digest",
                "write `sha256:` and all 64 digits, without a name; flotillactl inspect shows them",
            );
        }
        digest.map(|digest| digest.to_bytes().into()).unwrap_or_default()
    }

    pub(super) fn block(&mut self, place: &str, block: &Value) -> wire::BlockedDigest {
        let reason = self.required_text(place, block, "reason", BLOCK);
        if reason.len() > REASON_BYTES_MAX {
            self.note(place, format!("`reason` has more than {REASON_BYTES_MAX} bytes"), "shorten it");
        }
        wire::BlockedDigest { digest: self.digest(place, block), reason }
    }

    /// No message repeats the text, which may be a private key.
    fn key(&mut self, name: &str, pem: &Value) -> wire::SigningKey {
        let der = pem.as_str().and_then(read_key);
        if der.is_none() {
            let fix = "paste cosign.pub, from `-----BEGIN PUBLIC KEY-----` to its end; never the private key";
            let name: String = name.chars().take(24).collect();
            self.note(
                &format!("key {name}"),
                "expected one public key: ECDSA P-256 or P-384, or RSA of 2,048 bits or more",
                fix,
            );
        }
        wire::SigningKey { name: name.to_owned(), der: der.unwrap_or_default().into(), keyless: None }
    }

    /// Position of the value of `key` among `words`, if the key is there.
    pub(super) fn choice(&mut self, place: &str, rule: &Value, key: &str, words: &[&str]) -> Option<usize> {
        let value = rule.get(key)?;
        let word = value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase);
        let position = words.iter().position(|known| *known == word);
        if position.is_none() {
            self.note(place, format!("`{key}` has an unknown value"), nearest(&word, words));
        }
        position
    }

    pub(super) fn trust_rule(&mut self, place: &str, rule: &Value) -> wire::TrustRule {
        let severity = self.choice(place, rule, "severity", &Severity::ALL.map(Severity::as_str));
        let read = wire::TrustRule {
            repositories: self.repositories(place, rule),
            severity: severity.map(|number| Severity::numbered(number) as u32),
            fixable: self.choice(place, rule, "fixable", &["false", "true"]) == Some(1),
            new_findings_ms: self.span(place, rule, "newfindings").unwrap_or(0),
            allows_unscanned: self.choice(place, rule, "unscanned", &["block", "allow"]) == Some(1),
            blocks_uncovered: self.choice(place, rule, "uncovered", &["allow", "block"]) == Some(1),
            blocks_end_of_life: self.choice(place, rule, "endoflife", &["allow", "block"]) == Some(1),
            signed_by: self.texts(place, &rule["signedby"]),
            exempt: self.callers(place, &rule["exempt"]),
            warns: self.choice(place, rule, "mode", &["block", "warn"]) == Some(1),
        };
        let has = |key: &str| rule.get(key).is_some();
        if !has("severity") && !has("signedby") {
            self.note(place, "it asks for nothing", "add `severity` or `signedby`");
        }
        for key in ["fixable", "newfindings", "unscanned", "uncovered", "endoflife"]
            .into_iter()
            .filter(|key| has(key) && !has("severity"))
        {
            self.note(place, format!("`{key}` has no effect without `severity`"), "add `severity`, or remove it");
        }
        if has("signedby") && !(1..=SIGNERS_MAX).contains(&read.signed_by.len()) {
            self.note(
                place,
                format!("`signedby` needs 1 to {SIGNERS_MAX} names of `keys`"),
                "list the keys that may sign, like `release`",
            );
        }
        if has("signedby") && read.exempt.is_empty() {
            let fix = "add the account that signs to `exempt`, like `robot:ci`";
            self.note(place, "nobody could sign an image, because cosign must read it first", fix);
        }
        read
    }

    pub(super) fn exception(&mut self, place: &str, exception: &Value) -> wire::TrustException {
        let has_digest = exception.get("digest").is_some();
        if has_digest && exception.get("finding").is_some() {
            self.note(place, "it has both `finding` and `digest`", "remove one: a digest passes with all its findings");
        }
        let digest = if has_digest { self.digest(place, exception) } else { Bytes::new() };
        let finding =
            if has_digest { String::new() } else { self.required_text(place, exception, "finding", EXCEPTION) };
        let reason = self.required_text(place, exception, "reason", EXCEPTION);
        if finding.contains([' ', ',', '*']) {
            self.note(place, "`finding` is not a single id", "give each finding its own exception");
        }
        let until_wall = exception["until"].as_str().and_then(time::parse);
        if until_wall.is_none() {
            self.note(
                place,
                "an exception must end, and `until` is not a valid day or time",
                "write a day or a time in UTC, like `until: 2027-03-01`",
            );
        }
        let repositories = self.repositories(place, exception);
        wire::TrustException { repositories, finding, until_wall: until_wall.unwrap_or(0), reason, digest }
    }
}
