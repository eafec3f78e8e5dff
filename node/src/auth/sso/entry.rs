//! The entry of a user in the directory: its id, its name, and the attributes that disable it.

use super::{
    groups::parts,
    ldap::{Error, values},
};
use flotilla_base::config;
use flotilla_metadata::clock;
use flotilla_proto::time;
use ldap3::{SearchEntry, ldap_escape};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// Start of the id of an account. An attribute or `dn`, `=` and the value follow.
const ID_PREFIX: &str = "id/ldap:";
/// Attributes that differ between two accounts with the same name, and between two passwords of one account.
const IDENTITY: [&str; 5] = ["entryUUID", "objectGUID", "nsUniqueId", "pwdChangedTime", "pwdLastSet"];
/// Attributes that disable an account, each with a test of its value.
type Switch = (&'static str, fn(&str) -> bool);
const SWITCHES: [Switch; 8] = [
    ("userAccountControl", |flags| flags.parse().is_ok_and(|flags: i64| flags & 2 != 0)),
    ("accountExpires", |end| {
        end.parse().is_ok_and(|end: u64| end > 0 && end / 10_000 < clock::wall_ms() + MS_1601_TO_1970)
    }),
    ("nsAccountLock", |value| value.eq_ignore_ascii_case("true")),
    // Other times mean a lock after wrong passwords, which anybody can cause.
    ("pwdAccountLockedTime", |time| time.starts_with("00000101")),
    ("pwdStartTime", |start| generalized_time(start).is_some_and(|start| clock::wall_ms() < start)),
    ("pwdEndTime", |end| generalized_time(end).is_some_and(|end| end <= clock::wall_ms())),
    ("krbPrincipalExpiration", |end| generalized_time(end).is_some_and(|end| end <= clock::wall_ms())),
    ("shadowExpire", |day| day.parse().is_ok_and(|day: u64| day > 0 && day <= clock::wall_ms() / DAY_MS)),
];
const DAY_MS: u64 = 86_400_000;
const MS_1601_TO_1970: u64 = 11_644_473_600_000;
/// Longest name of a user in bytes.
pub(super) const USER_BYTES_MAX: usize = 256;

/// The entry of a user who may log in.
pub(super) struct User {
    pub(super) entry: SearchEntry,
    /// As the directory writes it.
    pub(super) name: String,
    /// A text for which `userfilter` finds the entry.
    pub(super) lookup: String,
}

/// The way to the entry with an id.
pub(super) enum Locator {
    Filter(String),
    /// For a directory that shows no ids.
    Dn(String),
}

impl Locator {
    pub(super) fn of(id: &str) -> Option<Self> {
        Some(match id.strip_prefix(ID_PREFIX)?.split_once('=')? {
            ("dn", dn) => Self::Dn(dn.to_owned()),
            ("objectGUID", guid) => {
                let escaped = guid.parse::<Uuid>().ok()?.to_bytes_le().map(|byte| format!("\\{byte:02x}"));
                Self::Filter(format!("(objectGUID={})", escaped.concat()))
            }
            (attribute, value) => Self::Filter(format!("({attribute}={})", ldap_escape(value))),
        })
    }
}

/// The attributes that a search for a user must request.
pub(super) fn attributes(settings: &config::Ldap) -> Vec<&str> {
    let mut attributes: Vec<&str> = settings.comparisons().map(|(attribute, _)| attribute).collect();
    attributes.extend(IDENTITY);
    attributes.extend(SWITCHES.map(|(name, _)| name));
    attributes.push(&settings.name_attribute);
    attributes.extend((settings.groups == config::GroupSearch::MemberOf).then_some("memberOf"));
    attributes
}

/// The values of an attribute, also those that are not text.
fn bytes<'a>(entry: &'a SearchEntry, attribute: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let binary = entry.bin_attrs.iter().filter(move |(name, _)| name.eq_ignore_ascii_case(attribute));
    binary.flat_map(|(_, values)| values).map(Vec::as_slice).chain(values(entry, attribute).map(String::as_bytes))
}

/// Reads a Generalized Time (RFC 4517) as Unix milliseconds. Fractions are ignored, and times before 1970 are 0.
fn generalized_time(text: &str) -> Option<u64> {
    let digits = format!(
        "{:0<14}",
        text.split(|letter: char| !letter.is_ascii_digit()).next().filter(|digits| digits.len() >= 10)?
    );
    if digits.as_str() < "1970" {
        return Some(0);
    }
    let zone = match text.find(['+', '-']) {
        Some(at) => format!("{}:{:0<2}", text.get(at..at + 3)?, text.get(at + 3..)?),
        None => String::new(),
    };
    let [month, day, hour, minute, second] = [4, 6, 8, 10, 12].map(|at| &digits[at..at + 2]);
    time::parse(&format!("{}-{month}-{day}T{hour}:{minute}:{second}{zone}", &digits[..4]))
}

impl User {
    /// Fails if the entry is disabled, or has no name.
    pub(super) fn new(settings: &config::Ldap, entry: SearchEntry, lookup: &str) -> Result<Self, Error> {
        let name_attribute = &settings.name_attribute;
        let absent = |reason: String| Err(Error::Absent(reason));
        if let Some((name, _)) = SWITCHES.iter().find(|(name, is_off)| values(&entry, name).any(|value| is_off(value)))
        {
            return absent(format!("{} is disabled by its attribute {name}", entry.dn));
        }
        // With several values, any of them may also be the name of somebody else.
        let names: Vec<&String> = values(&entry, name_attribute).collect();
        let in_dn = parts(&entry.dn).swap_remove(0);
        let is_meant =
            |name: &&&String| names.len() == 1 || in_dn == (name_attribute.to_lowercase(), name.to_lowercase());
        let name = names.iter().find(is_meant).map(|name| (*name).clone());
        match name.filter(|name| (1..=USER_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)) {
            Some(name) => Ok(Self { entry, name, lookup: lookup.to_owned() }),
            None => absent(format!("{} has not exactly one usable {name_attribute}: see `nameattribute`", entry.dn)),
        }
    }

    /// The id of the account.
    pub(super) fn id(&self) -> String {
        let guid =
            || Some(format!("objectGUID={}", Uuid::from_slice_le(bytes(&self.entry, "objectGUID").next()?).ok()?));
        let text = |attribute| Some(format!("{attribute}={}", values(&self.entry, attribute).next()?.to_lowercase()));
        // 389 Directory Server adds `entryUUID` to entries that have had only `nsUniqueId`.
        let id = guid().or_else(|| text("nsUniqueId")).or_else(|| text("entryUUID"));
        format!("{ID_PREFIX}{}", id.unwrap_or_else(|| format!("dn={}", self.entry.dn.to_lowercase())))
    }

    pub(super) fn is_in_active_directory(&self) -> bool {
        bytes(&self.entry, "objectGUID").next().is_some()
    }

    /// See `account` in the record `Person`.
    pub(super) fn password_stamp(&self) -> String {
        let mut hasher = Sha256::new();
        IDENTITY.iter().flat_map(|attribute| bytes(&self.entry, attribute)).for_each(|value| hasher.update(value));
        hex::encode(&hasher.finalize()[..16])
    }

    /// Time of the last change of the password in Active Directory.
    pub(super) fn password_set_wall(&self) -> Option<u64> {
        (values(&self.entry, "pwdLastSet").next()?.parse::<u64>().ok()? / 10_000).checked_sub(MS_1601_TO_1970)
    }

    /// Changes of the account that the registry cannot notice, because the server does not show their attributes.
    pub(super) fn blind_spots(&self) -> Vec<&'static str> {
        let lacks = |attribute| self.is_in_active_directory() && values(&self.entry, attribute).next().is_none();
        let all = [
            (
                matches!(Locator::of(&self.id()), Some(Locator::Dn(_))),
                "a new account with the same DN (no entryUUID or objectGUID)",
            ),
            (lacks("userAccountControl"), "a disabled account (no userAccountControl)"),
            (lacks("accountExpires"), "an expired account (no accountExpires)"),
            (lacks("pwdLastSet"), "a new password (no pwdLastSet)"),
        ];
        all.into_iter().filter_map(|(is_blind, change)| is_blind.then_some(change)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_disabled_outside_of_its_time() {
        for (attribute, value, is_disabled) in [
            ("pwdEndTime", "20200101000000Z", true),
            ("pwdEndTime", "000001010000Z", true),
            ("pwdEndTime", "29990101000000.5Z", false),
            ("pwdStartTime", "2999010100Z", true),
            ("pwdStartTime", "20200101000000Z", false),
            ("krbPrincipalExpiration", "20200101000000Z", true),
            ("shadowExpire", "1", true),
            ("shadowExpire", "0", false),
            ("shadowExpire", "-1", false),
            ("shadowExpire", "99999", false),
        ] {
            let (_, disables) = SWITCHES.iter().find(|(name, _)| *name == attribute).unwrap();
            assert_eq!(disables(value), is_disabled, "{attribute}: {value}");
        }
        assert_eq!(generalized_time("197001020230+0130"), Some(25 * 3_600_000));
        assert_eq!(generalized_time("1970010200-01"), Some(25 * 3_600_000));
        assert_eq!(generalized_time("ä"), None);
    }
}
