//! The export of Harbor's table `robot`, as psql or a spreadsheet has saved it. No message repeats its content.

use super::folder::SaltedHash;
use anyhow::{Context as _, ensure};
use flotilla_client::{harbor::settings::Robot, text};
use flotilla_proto::admin::access::Password;
use std::{collections::HashMap, path::Path};

const FILE_BYTES_MAX: u64 = 64 << 20;
const HASH_DIGITS: usize = 32;

/// By the id of the robot.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Secrets(HashMap<u64, Row>);

#[derive(Debug, PartialEq, Eq)]
struct Row {
    /// Without Harbor's prefix.
    name: String,
    secret: SaltedHash,
}

impl Secrets {
    /// The error is a remark for the report.
    pub(super) fn of(&self, robot: &Robot) -> Result<SaltedHash, &'static str> {
        // In the export of another Harbor, the id belongs to another robot.
        let row = self.0.get(&robot.id).filter(|row| !row.name.is_empty() && robot.name.ends_with(&row.name));
        let secret = &row.ok_or("Attention: robots are left out, because --secrets has no row for them")?.secret;

        let is_hash =
            secret.hash.0.len() == HASH_DIGITS && secret.hash.0.bytes().all(|digit| digit.is_ascii_hexdigit());
        if !is_hash || secret.salt.0.is_empty() {
            return Err(
                "Attention: robots are left out, because their row has no valid hash or salt; a spreadsheet may have made a number of it",
            );
        }
        Ok(secret.clone())
    }
}

pub(super) fn read(file: &Path) -> anyhow::Result<Secrets> {
    let read = || parse(&text::read(file, FILE_BYTES_MAX)?);
    read().with_context(|| format!("cannot read {}", file.display()))
}

fn parse(content: &str) -> anyhow::Result<Secrets> {
    // Excel can name the separator in a line of its own.
    let is_before_head = |line: &&str| line.trim().is_empty() || line.starts_with("sep=");
    let content: String = content.split_inclusive('\n').skip_while(is_before_head).collect();
    let separator = content.bytes().find(|byte| b",;\t|".contains(byte)).unwrap_or(b',');
    // With bars, it is psql's table, which has no quoting.
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .quoting(separator != b'|')
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(content.as_bytes());

    let head = reader.headers()?.clone();
    let column = |title: &str| {
        let position = head.iter().position(|other| other.eq_ignore_ascii_case(title));
        position.with_context(|| {
            format!("its first line names no column `{title}`; export id, name, secret and salt with a header")
        })
    };
    let columns = [column("id")?, column("name")?, column("secret")?, column("salt")?];

    let mut rows = HashMap::new();
    for record in reader.records() {
        let record = record?;
        let [id, name, hash, salt] = columns.map(|position| record.get(position).unwrap_or_default().to_owned());
        // Spreadsheets add empty rows, and psql adds a ruler and the number of rows.
        let Ok(id) = id.trim_end_matches(".0").parse::<u64>() else { continue };

        let row = Row { name, secret: SaltedHash { hash: Password(hash), salt: Password(salt) } };
        ensure!(rows.get(&id).is_none_or(|earlier| *earlier == row), "it has two different rows with the id {id}");
        rows.insert(id, row);
    }
    Ok(Secrets(rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "00112233445566778899aabbccddeeff";

    fn secret_in(bytes: &[u8]) -> Result<SaltedHash, &'static str> {
        let robot = Robot { id: 7, name: "robot$pay+ci".to_owned(), ..Robot::default() };
        parse(&text::decode(bytes)).unwrap().of(&robot)
    }

    #[test]
    fn the_table_is_read_as_programs_save_it() {
        let expected = Ok(SaltedHash { hash: Password(HASH.to_owned()), salt: Password("Na".to_owned()) });
        for saved in [
            "id,name,description,secret,salt\n7,pay+ci,\"a, \"\"b\"\"\n8,c\",HASH,Na\n",
            "\u{feff}sep=;\r\nID;Name;Salt;Secret\r\n7.0;pay+ci;Na;HASH\r\n;;;\r\n",
            "\"id\"\t\"name\"\t\"secret\"\t\"salt\"\r7\t\"pay+ci\"\tHASH\tNa",
            " id |  name  | secret | salt \n----+---+---+---\n  7 | pay+ci | HASH | Na\n(1 row)\n\n",
        ] {
            let saved = saved.replace("HASH", HASH);
            assert_eq!(secret_in(saved.as_bytes()), expected, "{saved}");
            let with_mark = format!("\u{feff}{}", saved.trim_start_matches('\u{feff}'));
            assert_eq!(secret_in(&Vec::from_iter(with_mark.encode_utf16().flat_map(u16::to_le_bytes))), expected);
        }
    }

    #[test]
    fn a_wrong_table_gives_no_secret() {
        assert!(secret_in(b"id,name,secret,salt\n7,pay+ci,1.2E+31,Na").unwrap_err().contains("spreadsheet"));
        assert!(
            secret_in(format!("id,name,secret,salt\n7,web+ci,{HASH},Na").as_bytes()).unwrap_err().contains("no row")
        );

        let error = parse(&format!("7,pay+ci,{HASH},Na")).unwrap_err().to_string();
        assert!(error.contains("no column `id`") && !error.contains(HASH), "{error}");
    }
}
