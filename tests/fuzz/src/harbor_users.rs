//! The exports of Harbor's users and robots, and the password hashes that `flotillactl` makes of them for a node.

use crate::{
    client_secrets::Secrets,
    harbor::settings::{Robot, User},
    node_harbor_hash::HarborHash,
};
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use regex::Regex;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA1, PBKDF2_HMAC_SHA256};
use std::{env, fs, num::NonZeroU32, process, sync::LazyLock};

const HASH_HEX: &str = "00112233445566778899aabbccddeeff";
const HASH_BASE64: &str = "ABEiM0RVZneImaq7zN3u/w";
const SALT_BYTES_MAX: usize = 64;

/// The groups are the number of iterations and the salt. The unused bits of the last Base64 digit are zero.
static HASH_GRAMMAR: LazyLock<Regex> = LazyLock::new(|| {
    let digit = "[A-Za-z0-9+/]";
    let salt = format!("(?:{digit}{{4}})*(?:{digit}[AQgw]|{digit}{{2}}[AEIMQUYcgkosw048])?");
    Regex::new(&format!(r"^\$pbkdf2(?:-sha256)?\$i=(\+?[0-9]+)\$({salt})\${digit}{{21}}[AQgw]$")).expect("a constant")
});

/// All errors about the content of an export. They have no place for a hash or a salt.
static ERRORS: LazyLock<Regex> = LazyLock::new(|| {
    let no_column = "its first line names no column `[a-z_]+`; export [a-z_, ]+ with a header";
    Regex::new(&format!("^(?:{no_column}|it has two different rows with the id [0-9]+)$")).expect("a constant")
});

/// The input is read in three ways: as an export, as a hash, and as the lines of a user's name, salt and comment.
pub fn check(data: &[u8]) {
    check_export(data);

    let Ok(text) = std::str::from_utf8(data) else { return };
    assert_eq!(HarborHash::parse(text).is_some(), is_hash(text), "{text:?}");

    if let [name, salt, comment] = Vec::from_iter(text.splitn(3, '\n'))[..] {
        check_round_trip(name, salt, comment);
        check_password(name, salt);
    }
}

#[derive(Clone, Copy)]
enum Table {
    Robots,
    Users,
}

fn read(table: Table, content: &[u8]) -> anyhow::Result<Secrets> {
    let file = env::temp_dir().join(format!("flotilla-fuzz-{}.csv", process::id()));
    fs::write(&file, content).expect("the temporary directory is writable");
    let secrets = match table {
        Table::Robots => Secrets::read(Some(&file), None),
        Table::Users => Secrets::read(None, Some(&file)),
    };
    fs::remove_file(&file).expect("the file was just written");
    secrets
}

/// No error repeats the content, and every hash that is found is valid.
fn check_export(content: &[u8]) {
    for table in [Table::Robots, Table::Users] {
        let secrets = match read(table, content) {
            Ok(secrets) => secrets,
            Err(error) => {
                assert!(ERRORS.is_match(&error.root_cause().to_string()), "{error:#}");
                continue;
            }
        };

        if let Ok(hash) = secrets.of_user(&User { user_id: 1, username: "ann".to_owned() }) {
            assert!(HarborHash::parse(&hash.0).is_some(), "a node rejects {hash:?}");
        }
        if let Ok(secret) = secrets.of_robot(&Robot { id: 1, name: "robot$ann".to_owned() }) {
            let is_hex = secret.hash.0.len() == HASH_HEX.len() && hex::decode(&secret.hash.0).is_ok();
            assert!(is_hex && is_salt(&secret.salt.0), "{secret:?}");
        }
    }
}

fn is_salt(salt: &str) -> bool {
    (1..=SALT_BYTES_MAX).contains(&salt.len())
}

fn is_hash(text: &str) -> bool {
    HASH_GRAMMAR.captures(text).is_some_and(|groups| {
        let salt_bytes = groups[2].len() * 6 / 8;
        matches!(groups[1].parse::<u64>(), Ok(1..=1_000_000)) && (1..=SALT_BYTES_MAX).contains(&salt_bytes)
    })
}

/// A user's hash is found in each format that psql or a spreadsheet saves, whatever another column contains.
fn check_round_trip(name: &str, salt: &str, comment: &str) {
    // The parser trims cells, normalizes line breaks and removes byte order marks. PostgreSQL cannot store a zero byte.
    let is_preserved = |cell: &str| cell == cell.trim() && !cell.contains(['\r', '\u{feff}', '\0']);
    if !is_preserved(name) || !is_preserved(salt) || comment.contains('\0') {
        return;
    }

    let rows = [
        ["user_id", "comment", "username", "password", "salt", "password_version"],
        ["1", comment, name, HASH_HEX, salt, "sha256"],
    ];
    let csv = |separator: char, line_end: &str| {
        rows.map(|row| row.map(|cell| quoted(cell, separator)).join(&separator.to_string()) + line_end).concat()
    };
    let mut exports = vec![csv(',', "\n").into_bytes(), format!("\u{feff}sep=;\r\n{}", csv(';', "\r\n")).into_bytes()];

    exports.push(Vec::from_iter(format!("\u{feff}{}", csv('\t', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes)));

    // psql's table has no quoting.
    if !rows[1].concat().contains(['|', '\r', '\n']) {
        let [head, row] = rows.map(|row| row.join(" | "));
        exports.push(format!(" {head}\n---+---\n {row}\n(1 row)\n").into_bytes());
    }

    let user = User { user_id: 1, username: name.to_owned() };
    let expected =
        is_salt(salt).then(|| format!("$pbkdf2-sha256$i=4096${}${HASH_BASE64}", STANDARD_NO_PAD.encode(salt)));
    for export in exports {
        let hash = read(Table::Users, &export).expect("a valid export").of_user(&user);
        assert_eq!(hash.ok().map(|hash| hash.0), expected, "{}", export.escape_ascii());
    }
}

fn quoted(cell: &str, separator: char) -> String {
    let needs_quotes = cell.contains([separator, '"', '\r', '\n']);
    if needs_quotes { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell.to_owned() }
}

/// A hash matches its own password, unless that is empty, and does not match a longer one.
fn check_password(password: &str, salt: &str) {
    // Harbor's 4,096 iterations would leave little time for fuzzing.
    const ITERATIONS: NonZeroU32 = NonZeroU32::new(2).expect("not zero");
    if !is_salt(salt) {
        return;
    }

    for (name, algorithm) in [("pbkdf2", PBKDF2_HMAC_SHA1), ("pbkdf2-sha256", PBKDF2_HMAC_SHA256)] {
        let mut derived = [0; 16];
        pbkdf2::derive(algorithm, ITERATIONS, salt.as_bytes(), password.as_bytes(), &mut derived);
        let text =
            format!("${name}$i={ITERATIONS}${}${}", STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(derived));

        let hash = HarborHash::parse(&text).expect("a valid hash");
        assert_eq!(hash.matches(password), !password.is_empty(), "{text} for {password:?}");
        assert!(!hash.matches(&format!("{password}x")), "{text} for {password:?}");
    }
}
