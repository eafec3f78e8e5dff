//! The policy as the YAML document that operators write. The document of a namespace has some of its keys (`namespace`).

mod assigned;
mod item;
mod keep;
mod namespace;
pub(super) mod owners;
mod rates;
#[cfg(test)]
mod reference;
mod trust;

pub(super) use assigned::Assigned;
pub(crate) use item::Item;
pub(crate) use keep::{bytes, span};

use super::{
    Right,
    pattern::{Template, is_pattern},
    robots,
    rules::{ANYONE, AUTHENTICATED},
};
use flotilla_base::config::{YamlFix, read_yaml};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::access::{POLICY_BYTES_MAX, ValidationError},
    wire::metadata as wire,
};
use prost::Message as _;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

const RULES_MAX: usize = 5_000;
/// Longest name of a user or a group in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 512;
/// Largest policy in bytes, with all aliases written out.
const EXPANDED_BYTES_MAX: usize = 2 * POLICY_BYTES_MAX;
/// Longest contact in bytes. Refusals repeat it.
pub(crate) const CONTACT_BYTES_MAX: usize = 200;
/// Maximum number of mistakes that are named.
const MISTAKES_MAX: usize = 200;
/// Longest word that is checked for a typo.
const TYPO_BYTES_MAX: usize = 32;
/// Longest list of the known words in a mistake.
const ADVICE_BYTES_MAX: usize = 500;
/// The place of a mistake that belongs to no key.
const FILE: &str = "the file";
const RULE: &str = "write `- {repositories: [\"team/**\"], users: [ann], rights: [pull, push]}`";
const RIGHTS: [&str; 7] = ["pull", "push", "delete", "manage", "own", "scan", "report"];

/// A document without mistakes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Document {
    /// The version that it was made from, if it says so.
    pub(super) version: Option<u64>,
    pub(super) groups: Vec<wire::PolicyGroup>,
    pub(super) rules: Vec<wire::PolicyRule>,
    pub(super) keep: wire::KeepRules,
    pub(super) trust: wire::TrustRules,
    /// `robots.maxlife`; 0 for no limit.
    pub(super) secret_life_ms: u64,
    pub(super) rates: Vec<wire::RateRule>,
    pub(super) admins: Vec<String>,
    pub(super) auditors: Vec<String>,
    pub(super) owners: wire::OwnerLimits,
    /// The address at which users get help; may be empty.
    pub(super) contact: String,
    /// `None` for the policy.
    pub(super) namespace: Option<String>,
    pub(super) assigned: Assigned,
}

/// Collects the mistakes of a document.
#[derive(Default)]
struct Reader {
    mistakes: Vec<ValidationError>,
    /// Set if the text is not valid YAML.
    yaml_fix: Option<YamlFix>,
}

fn policy_keys() -> Vec<&'static str> {
    [&["version", "groups", "rules", "robots", "rates", "contact"], owners::KEYS, keep::KEYS, trust::KEYS].concat()
}

/// A rule in one line.
pub(super) fn line(wire::PolicyRule { repositories, users, rights, tags, except }: &wire::PolicyRule) -> String {
    let (rights, tags) = (rights.join(", "), keep::tag_fields(tags, except));
    format!("{{repositories: {}, users: {}, rights: [{rights}]{tags}}}", list(repositories), list(users))
}

/// The trust rules in a document; `None` if it has mistakes.
#[cfg(test)]
pub(crate) fn trust_rules(text: &str) -> Option<wire::TrustRules> {
    Some(Document::read(text).ok()?.trust)
}

fn gives(rule: &wire::PolicyRule, right: Right) -> bool {
    rule.rights.iter().any(|name| name == right.as_str())
}

fn list(texts: &[String]) -> String {
    format!("[{}]", texts.iter().map(|text| Value::from(text.as_str()).to_string()).collect::<Vec<_>>().join(", "))
}

/// `did you mean …?`, or else the list of what is known.
fn nearest(word: &str, known: &[&str]) -> String {
    // The cost of a distance is the product of both lengths, and a document chooses the names of its keys.
    let comparable = known.iter().filter(|known| known.len().max(word.len()) <= TYPO_BYTES_MAX);
    let distances = comparable.map(|known| (strsim::osa_distance(&word.to_lowercase(), known), known));
    if let Some((_, near)) = distances.min().filter(|(distance, _)| *distance <= 2) {
        return format!("did you mean `{near}`?");
    }

    let mut advice = format!("use {}", known.join(", "));
    if advice.len() > ADVICE_BYTES_MAX {
        advice.replace_range(advice.floor_char_boundary(ADVICE_BYTES_MAX).., "…");
    }
    advice
}

impl Document {
    /// Reads a document, or names all its mistakes.
    pub(crate) fn read(text: &str) -> Result<Self, Vec<ValidationError>> {
        Self::read_for(None, text)
    }

    /// The same for the policy or a namespace.
    pub(super) fn read_for(namespace: Option<&str>, text: &str) -> Result<Self, Vec<ValidationError>> {
        let mut reader = Reader::default();
        let document = match namespace {
            Some(name) => reader.namespace(name, text),
            None => reader.document(text),
        };
        Self::finish(reader, document, text)
    }

    /// The same for the settings of a namespace that are parsed already.
    pub(crate) fn read_value(namespace: &str, value: Value) -> Result<Self, Vec<ValidationError>> {
        let mut reader = Reader::default();
        let document = reader.namespace_value(namespace, value);
        Self::finish(reader, document, "")
    }

    fn finish(mut reader: Reader, document: Self, text: &str) -> Result<Self, Vec<ValidationError>> {
        let sizes = document
            .rules
            .iter()
            .map(|rule| rule.encoded_len())
            .chain(document.groups.iter().map(|group| group.encoded_len()))
            .chain(document.rates.iter().map(|rate| rate.encoded_len()));
        if sizes.sum::<usize>() + document.keep.encoded_len() + document.trust.encoded_len() > EXPANDED_BYTES_MAX {
            reader.note(
                "the file",
                "with its aliases written out, it is larger than 2 MiB",
                "use groups in place of aliases",
            );
        }
        // YAML takes them for letters, so the other mistakes do not show this cause.
        let is_explained = reader.yaml_fix == Some(YamlFix::ReplaceNoBreakSpaces);
        if !reader.mistakes.is_empty() && !is_explained && text.contains('\u{a0}') {
            reader.note(FILE, "it has no-break spaces (U+00A0)", "replace them by ordinary ones");
        }
        if reader.mistakes.is_empty() { Ok(document) } else { Err(reader.mistakes) }
    }

    /// The document without the comments and the layout of its author.
    pub(crate) fn write(&self) -> String {
        let mut text = self.version.map(|version| format!("version: {version}\n")).unwrap_or_default();
        text += &self.assigned.write();
        if self.namespace.is_none() {
            text += if self.groups.is_empty() { "groups: {}\n" } else { "groups:\n" };
        }
        // Writing to a `String` cannot fail.
        for wire::PolicyGroup { name, members } in &self.groups {
            let _ = writeln!(text, "  {}: {}", Value::from(name.as_str()), list(members));
        }
        text += if self.rules.is_empty() { "rules: []\n" } else { "rules:\n" };
        let text = self.rules.iter().fold(text, |text, rule| text + "  - " + &line(rule) + "\n")
            + &keep::write(&self.keep)
            + &trust::write(&self.trust)
            + &rates::write(&self.rates)
            + &self.single_lines().map(|line| line + "\n").collect::<String>();

        // Texts are quoted as in JSON, which allows some characters that YAML refuses.
        let lines = text.lines().map(|line| flotilla_client::text::visible(line).into_owned() + "\n");
        lines.collect::<String>().replace('\u{fffe}', "\\ufffe").replace('\u{ffff}', "\\uffff")
    }

    /// The keys that take one line each.
    fn single_lines(&self) -> impl Iterator<Item = String> {
        let robots =
            (self.secret_life_ms > 0).then(|| format!("robots: {{maxlife: {}}}", keep::span(self.secret_life_ms)));
        let contact = (!self.contact.is_empty()).then(|| format!("contact: {}", Value::from(self.contact.as_str())));
        robots.into_iter().chain(contact).chain(owners::lines(self))
    }

    /// The document of a record, without its version.
    pub(super) fn of_record(record: wire::Policy) -> Self {
        let wire::Policy { groups, rules, keep, trust, secret_life_ms, rates, admins, auditors, owners, .. } = record;
        Self {
            version: None,
            groups,
            rules,
            keep: keep.unwrap_or_default(),
            trust: trust.unwrap_or_default(),
            secret_life_ms,
            rates,
            admins,
            auditors,
            owners: owners.unwrap_or_default(),
            contact: record.contact,
            namespace: None,
            assigned: Assigned::default(),
        }
    }

    /// The same for a namespace, with its owners and its quota.
    pub(crate) fn of_namespace(name: &str, record: wire::Policy) -> Self {
        let assigned = Assigned::of(&record);
        Self { namespace: Some(name.to_owned()), assigned, ..Self::of_record(record) }
    }

    /// The record of this document as `version`. Its text is `written` with that version, unless its layout does not allow that.
    /// The owners and the quota of a namespace are left out: the caller stores them in `assignment`.
    pub(super) fn record(self, written: &str, version: u64) -> wire::Policy {
        let this = Self { version: Some(version), assigned: Assigned::default(), ..self };
        let written = if this.namespace.is_some() { &assigned::remove_from(written) } else { written };
        let lines = written.lines().filter(|line| !line.starts_with("version:") && line.trim_end() != "---");
        let text = lines.fold(format!("version: {version}\n"), |text, line| text + line + "\n");
        let text = if Self::read_for(this.namespace.as_deref(), &text).is_ok_and(|read| read == this) {
            text
        } else {
            this.write()
        };
        wire::Policy {
            version,
            text,
            groups: this.groups,
            rules: this.rules,
            keep: Some(this.keep),
            secret_life_ms: this.secret_life_ms,
            rates: this.rates,
            admins: this.admins,
            auditors: this.auditors,
            contact: this.contact,
            owners: Some(this.owners).filter(|owners| owners.encoded_len() > 0),
            trust: Some(this.trust).filter(|trust| trust.encoded_len() > 0),
            ..Default::default()
        }
    }

    /// The text of a stored document for its readers. The author's text is left out if a terminal could hide a part of it, as
    /// it does with a line that a carriage return overwrites.
    pub(super) fn shown_text(&self, stored: String) -> String {
        let is_plain = |part: &str| visible(part) == part;
        match stored.split_once('\n').filter(|_| stored.split(['\n', '\t']).all(is_plain)) {
            Some((version, rest)) => format!("{version}\n{}{rest}", self.assigned.write()),
            None => self.write(),
        }
    }

    /// Members of groups, rules and settings, each under its one-line form. Their order has no effect.
    pub(super) fn items(&self) -> BTreeMap<String, Item> {
        let members = |group: &wire::PolicyGroup| -> Vec<String> {
            group.members.iter().map(|member| format!("group {}: {member}", group.name)).collect()
        };
        let rates = (1..).zip(&self.rates).map(|(number, rule)| format!("rate {number} {}", rates::line(rule)));
        let others = self.groups.iter().flat_map(members).chain(self.single_lines()).chain(rates);
        let others = others.chain(self.assigned.items()).map(Item::Other);

        let rules = self.rules.iter().cloned().map(Item::Rule);
        let all = rules.chain(keep::items(&self.keep)).chain(trust::items(&self.trust)).chain(others);
        all.map(|item| (item.to_string(), item)).collect()
    }
}

impl Reader {
    fn note(&mut self, place: &str, problem: impl Into<String>, fix: impl Into<String>) {
        if self.mistakes.len() < MISTAKES_MAX {
            self.mistakes.push(ValidationError { place: place.to_owned(), problem: problem.into(), fix: fix.into() });
        }
    }

    fn yaml(&mut self, text: &str) -> Option<Value> {
        let note = |(problem, fix): (String, YamlFix)| {
            let advice = match fix {
                YamlFix::QuoteValues => "correct the YAML; values with `@`, `*` or `{` need quotes",
                other => other.advice(),
            };
            self.yaml_fix = Some(fix);
            self.note(FILE, problem, advice);
        };
        read_yaml(text).map_err(note).ok()
    }

    fn document(&mut self, text: &str) -> Document {
        if text.len() > POLICY_BYTES_MAX {
            self.note(FILE, "it is larger than 1 MiB", "use groups, and parts like `{team}`");
            return Document::default();
        }
        self.yaml(text).map(|value| self.sections(&value)).unwrap_or_default()
    }

    fn sections(&mut self, value: &Value) -> Document {
        let fields = value.as_object().cloned().unwrap_or_default();
        self.known_keys(FILE, &fields, &policy_keys());
        let version = fields.get("version").map(Value::as_u64);
        if version == Some(None) {
            self.note("version", "expected a number", "keep what `flotillactl policy get` printed, or remove the line");
        }
        let groups = match &value["groups"] {
            Value::Null => Vec::new(),
            Value::Object(groups) => groups.iter().map(|(name, members)| self.group(name, members)).collect(),
            _ => {
                self.note("groups", "expected a map", "write `groups: {release: [ann, bob]}`");
                Vec::new()
            }
        };
        // A file that was cut off must not lock everybody out.
        let rules = value["rules"].as_array().filter(|rules| rules.len() <= RULES_MAX);
        if rules.is_none() {
            let fix = format!(
                "{RULE} below `rules:`, or `rules: []` to deny everything; `flotillactl policy get` shows the present ones"
            );
            self.note("rules", format!("expected a list of at most {RULES_MAX} rules"), fix);
        }
        let rules =
            (1..).zip(rules.into_iter().flatten()).map(|(number, rule)| self.rule(&format!("rule {number}"), rule));
        Document {
            version: version.flatten(),
            groups,
            rules: rules.collect(),
            keep: self.keep(value),
            trust: self.trust(value),
            rates: self.rates(value),
            admins: self.role("admins", value),
            auditors: self.role("auditors", value),
            owners: self.owner_limits(&value["owners"]),
            namespace: None,
            assigned: Assigned::default(),
            contact: self.contact(value),
            secret_life_ms: self.secret_life(&value["robots"]),
        }
    }

    fn contact(&mut self, document: &Value) -> String {
        let Some(value) = document.get("contact") else { return String::new() };
        let text = value.as_str().map(str::trim).filter(|text| text.len() <= CONTACT_BYTES_MAX);
        let line = text.filter(|text| flotilla_client::text::visible(text) == *text);
        if line.is_none() {
            // Without quotes, `#platform` is a comment.
            let fix = "write it in quotes, like `contact: \"#platform or platform@example.com\"`";
            self.note("contact", format!("expected one line of at most {CONTACT_BYTES_MAX} bytes"), fix);
        }
        line.unwrap_or_default().to_owned()
    }

    fn secret_life(&mut self, robots: &Value) -> u64 {
        match robots {
            Value::Null => {}
            Value::Object(fields) => self.known_keys("robots", fields, &["maxlife"]),
            _ => self.note("robots", "expected a map", "write `robots: {maxlife: 90d}`"),
        }
        self.span("robots", robots, "maxlife").unwrap_or(0).min(robots::LIFE_MS_MAX)
    }

    fn known_keys(&mut self, place: &str, fields: &Map<String, Value>, known: &[&str]) {
        for key in fields.keys().filter(|key| !known.contains(&key.as_str())) {
            self.note(place, format!("unknown key `{key}`"), nearest(key, known));
        }
    }

    /// A text or a list of texts.
    fn texts(&mut self, place: &str, value: &Value) -> Vec<String> {
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter();
        let text = |item: &Value| {
            let text = item.as_str().filter(|text| (1..=NAME_BYTES_MAX).contains(&text.len()));
            let text = text.filter(|text| text.trim() == *text && !text.contains(char::is_control));
            if text.is_none() {
                let shown: String = item.to_string().chars().take(60).collect();
                let fix = format!("write it in quotes, with 1 to {NAME_BYTES_MAX} bytes and no space at its ends");
                self.note(place, format!("{shown} is not a valid name"), fix);
            }
            text.map(str::to_owned)
        };
        items.filter(|_| !value.is_null()).filter_map(text).collect()
    }

    fn group(&mut self, name: &str, members: &Value) -> wire::PolicyGroup {
        let place = &format!("group {name}");
        let is_odd = |letter: char| ":{}*".contains(letter) || letter.is_control();
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.starts_with(['@', '$']) || name.contains(is_odd) {
            let fix = "write a plain name like `release`; only rules write `@` before it, and `:` belongs to the sources in `auth`";
            self.note(place, "this cannot be the name of a group", fix);
        }
        let members = self.texts(place, members);
        for member in &members {
            if member == "@" || member.starts_with('$') || member.contains(['{', '}']) {
                self.note(
                    place,
                    format!("`{member}` is not a user or a group"),
                    "list users by name, and groups like `@ldap:team-pay`",
                );
            }
            self.plain_name(place, member);
        }
        wire::PolicyGroup { name: name.to_owned(), members }
    }

    fn plain_name(&mut self, place: &str, name: &str) {
        if name.starts_with(robots::PREFIX) {
            self.note(place, format!("`{name}` is a robot"), "remove it: a robot has only the rights of its own list");
        } else if name.contains('*') {
            let fix = "write a part like `{any}` for one part of a name, `/**` at its end in a rule, or `$authenticated` for all people";
            self.note(place, format!("`{name}` has a star"), fix);
        }
    }

    fn rule(&mut self, place: &str, rule: &Value) -> wire::PolicyRule {
        const KEYS: [&str; 3] = ["repositories", "users", "rights"];
        let Some(fields) = rule.as_object() else {
            self.note(place, "expected a map", RULE);
            return wire::PolicyRule::default();
        };
        self.known_keys(place, fields, &[&KEYS[..], &["tags", "except"]].concat());
        let [repositories, users, rights] = KEYS.map(|key| {
            if rule[key].is_null() || rule[key].as_array().is_some_and(Vec::is_empty) {
                self.note(place, format!("`{key}` is missing"), RULE);
            }
            self.texts(place, &rule[key])
        });
        let mut needed = BTreeSet::new();
        for text in &repositories {
            match Template::parse(text).filter(|template| is_pattern(&template.with_all("x"))) {
                Some(template) => needed.extend(template.names().map(str::to_owned)),
                None => self.note(
                    place,
                    format!("`{text}` is not a valid repository pattern"),
                    "use lower-case letters, digits, `._-/`, `*`, `**` and parts like `{team}`; no host, tag or `/` at the ends",
                ),
            }
        }
        users.iter().for_each(|user| self.user(place, user, &needed));
        for right in rights.iter().filter(|right| Right::named(right).is_none()) {
            self.note(place, format!("unknown right `{right}`"), nearest(right, &RIGHTS));
        }
        if users.iter().any(|user| user == ANYONE) && rights.iter().any(|right| right == Right::Manage.as_str()) {
            self.note(place, "anonymous clients cannot create robots", "give `manage` to users or groups");
        }
        let scans = rights.iter().any(|right| right == Right::Scan.as_str());
        if scans && users.iter().any(|user| user.starts_with('$')) {
            self.note(place, "who has `scan` decides what is blocked", "give it to a robot, or to users by name");
        }
        let reports = rights.iter().any(|right| right == Right::Report.as_str());
        if reports && users.iter().any(|user| user == ANYONE) {
            self.note(place, "anonymous clients cannot report running images", "give `report` to a robot, or to users");
        }
        let is_limited = fields.contains_key("tags") || fields.contains_key("except");
        let (tags, except) = if is_limited { self.tags(place, rule) } else { Default::default() };
        let limits = |right: &String| matches!(Right::named(right), Some(Right::Push | Right::Delete));
        if is_limited
            && (!rights.iter().any(limits)
                || scans
                || reports
                || rights.iter().any(|right| right == Right::Manage.as_str()))
        {
            self.note(
                place,
                "`tags` only limits `push` and `delete`",
                "give `pull`, `manage`, `scan` and `report` by a rule without `tags`",
            );
        }
        let rule = wire::PolicyRule { repositories, users, rights, tags, except };
        if gives(&rule, Right::Own) {
            self.ownership(place, &rule);
        }
        rule
    }

    /// `needed` are the parts that the repositories of the rule have.
    fn user(&mut self, place: &str, user: &str, needed: &BTreeSet<String>) {
        self.plain_name(place, user.strip_suffix("/**").unwrap_or(user));
        if user.starts_with('$') && ![ANYONE, AUTHENTICATED].contains(&user) {
            return self.note(place, format!("`{user}` is unknown"), nearest(user, &[ANYONE, AUTHENTICATED]));
        }
        let Some(template) = Template::parse(user).filter(|_| user != "@") else {
            return self.note(
                place,
                format!("`{user}` is not a valid name"),
                "write a user, `@group`, or parts like `@team-{team}`",
            );
        };
        if !template.is_unambiguous() {
            self.note(place, format!("a name could fit `{user}` in several ways"), "put `/` or `:` between two parts");
        }
        for part in needed.iter().filter(|part| !template.names().any(|name| name == *part)) {
            let fix = format!("use {{{part}}} on both sides, or give `{user}` a rule of its own, with `*`");
            self.note(place, format!("the repositories have {{{part}}}, but `{user}` does not"), fix);
        }
    }
}
