//! The secrets of robots. Harbor keeps their hashes in its database and never shows them in the API.

use super::{State, text};
use ring::pbkdf2;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::num::NonZeroU32;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");
const COLUMNS: &str = "id,name,description,project_id,expiresat,disabled,creation_time,update_time,visible,\
    secret,salt,duration,creator_ref,creator_type";

/// The secret of the robot with this login name, such as `robot$team-00+deploy`.
pub fn secret_of(name: &str) -> String {
    derive("secret", name)
}

impl State {
    /// The output of `\copy robot to … csv header` in psql, with the hashes of [`secret_of`].
    pub fn robots_csv(&self) -> String {
        let prefix = self.configurations["robot_name_prefix"]["value"].as_str().unwrap_or("robot$");

        let mut csv = format!("{COLUMNS}\n");
        csv.extend(self.robots.iter().map(|robot| row(robot, 0, prefix)));
        for project in &self.projects {
            csv.extend(project.robots.iter().map(|robot| row(robot, project.id(), prefix)));
        }
        csv
    }
}

fn row(robot: &Value, project_id: u64, prefix: &str) -> String {
    let name = text(&robot["name"]);
    let salt = derive("salt", name);

    // Harbor hashes the characters of the salt without decoding them.
    let mut hash = [0; 16];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt.as_bytes(), secret_of(name).as_bytes(), &mut hash);

    let number = |field: &str| robot[field].as_i64().unwrap_or_default().to_string();
    let time = |field: &str| text(&robot[field]).replace('T', " ").replace(".000", "").replace('Z', "");
    let disabled = if robot["disable"] == true { "t" } else { "f" };
    let visible = "t";
    let fields = [
        number("id"),
        quote(name.strip_prefix(prefix).unwrap_or(name)),
        quote(text(&robot["description"])),
        project_id.to_string(),
        number("expires_at"),
        disabled.to_owned(),
        time("creation_time"),
        time("update_time"),
        visible.to_owned(),
        hex::encode(hash),
        salt,
        number("duration"),
        number("creator_ref"),
        quote(text(&robot["creator_type"])),
    ];
    fields.join(",") + "\n"
}

/// PostgreSQL also quotes an empty string, to distinguish it from NULL.
fn quote(field: &str) -> String {
    if field.is_empty() || field.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", field.replace('"', "\"\""))
    } else {
        field.to_owned()
    }
}

/// 32 characters, with the upper case letter, lower case letter and digit that Harbor demands of a secret.
fn derive(purpose: &str, name: &str) -> String {
    let hash = hex::encode(Sha256::digest(format!("{purpose} {name}")));
    format!("Hz7{}", &hash[..29])
}
