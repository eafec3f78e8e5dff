//! The logins that docker and podman have stored.

use super::{
    Credentials,
    credentials::{IDENTITY_TOKEN_USER, ask, call},
};
use crate::{Error, platform, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::{
    env, fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// The files with logins, in the order in which they count.
fn files() -> Vec<PathBuf> {
    let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let docker = variable("DOCKER_CONFIG").or_else(|| Some(platform::home()?.join(".docker")));
    let podman = variable("XDG_RUNTIME_DIR").map(|folder| folder.join("containers/auth.json")).or_else(|| {
        let user = platform::process_owner(Path::new("/proc/self"))?;
        // The folder may belong to root alone.
        Some(PathBuf::from(format!("/run/containers/{user}/auth.json"))).filter(|file| file.exists())
    });
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(platform::home()?.join(".config")));
    [
        variable("REGISTRY_AUTH_FILE"),
        docker.map(|folder| folder.join("config.json")),
        podman,
        config.map(|folder| folder.join("containers/auth.json")),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The host of a key, which may be a URL.
fn host_of(key: &str) -> &str {
    match key.split_once("://").map_or(key, |(_, rest)| rest.split('/').next().unwrap_or_default()) {
        "index.docker.io" => "docker.io",
        host => host,
    }
}

impl Credentials {
    /// The credentials that `docker login` or `podman login` has stored for `host`, also in a credential helper.
    /// With a repository after the host, the login for its longest namespace counts.
    ///
    /// # Errors
    /// [`Error::Helper`] if a file or a helper cannot be used.
    pub async fn stored_for(host: &str) -> Result<Self, Error> {
        for path in files() {
            let unusable = |source| Error::Helper { command: path.display().to_string(), source };
            let content = match text::read(&path, text::FILE_BYTES_MAX) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Ok(content) if content.trim().is_empty() => continue,
                content => content.map_err(|error| unusable(error.into()))?,
            };
            let file: Value = serde_json::from_str(&content).map_err(|_| unusable("the file is not JSON".into()))?;
            let find = |section: &str| {
                let logins = file[section].as_object()?;
                let mut names = std::iter::successors(Some(host), |name| Some(name.rsplit_once('/')?.0));
                // The exact key comes first: a URL beside it may be left from an old login.
                names.find_map(|name| {
                    logins.get_key_value(name).or_else(|| logins.iter().find(|(key, _)| host_of(key) == name))
                })
            };
            let login = find("auths");
            let from_helper = match (find("credHelpers"), login) {
                (Some((key, helper)), _) => ask_helper(helper, key).await?,
                // docker leaves an empty entry for each login in its general store.
                (None, Some((key, _))) => ask_helper(&file["credsStore"], key).await?,
                // Some stores need no login, like that of Amazon. A store that does not work must not stop anonymous pulls.
                (None, None) => ask_helper(&file["credsStore"], key_of(host)).await.unwrap_or_default(),
            };
            if let Some(credentials) = from_helper.or_else(|| of_entry(login?.1)) {
                return Ok(credentials);
            }
        }
        Ok(Self::Anonymous)
    }

    /// Stores a password for `host` as `docker login` does, or for other credentials removes it. Returns the file or the helper.
    ///
    /// # Errors
    /// [`Error::Helper`] if the file or the helper cannot be used. Then the file is unchanged.
    pub async fn store_for(&self, host: &str) -> Result<String, Error> {
        let path = files().into_iter().next().ok_or_else(|| Error::Helper {
            command: "config.json".to_owned(),
            source: format!("set {} or DOCKER_CONFIG", platform::HOME_VARIABLE).into(),
        })?;
        let unusable = |source| Error::Helper { command: path.display().to_string(), source };
        let content = match text::read(&path, text::FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            content => content.map_err(|error| unusable(error.into()))?,
        };
        let parsed = if content.trim().is_empty() { Some(json!({})) } else { serde_json::from_str(&content).ok() };
        let mut file = parsed.filter(Value::is_object).ok_or_else(|| unusable("the file is not JSON".into()))?;
        let helper = file["credHelpers"][host].as_str().or(file["credsStore"].as_str());
        let helper = helper.filter(|name| !name.is_empty()).map(|name| format!("docker-credential-{name}"));

        let mut logins = file["auths"].as_object().cloned().unwrap_or_default();
        logins.retain(|key, _| host_of(key) != host);
        match (self, &helper) {
            (Self::Password { username, password }, Some(helper)) => {
                call(
                    helper,
                    "store",
                    &json!({"ServerURL": host, "Username": username, "Secret": password}).to_string(),
                )
                .await?;
                logins.insert(host.to_owned(), json!({}));
            }
            (Self::Password { username, password }, None) => {
                _ = logins.insert(host.to_owned(), json!({"auth": STANDARD.encode(format!("{username}:{password}"))}))
            }
            (_, Some(helper)) => _ = call(helper, "erase", host).await?,
            (_, None) => {}
        }
        file["auths"] = logins.into();
        replace(&path, &format!("{file:#}\n")).map_err(|error| unusable(error.into()))?;
        Ok(helper.unwrap_or_else(|| path.display().to_string()))
    }
}

/// Replaces a file, or the target of a link, in one step. Only its user can read the new one.
fn replace(path: &Path, content: &str) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let folder = path.parent().unwrap_or(&path);
    fs::create_dir_all(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(content.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(())
}

/// The key under which docker stores the login for a host, which may be followed by a repository.
fn key_of(name: &str) -> &str {
    match name.split('/').next().unwrap_or_default() {
        "docker.io" => "https://index.docker.io/v1/",
        host => host,
    }
}

/// `name` is the value in docker's file, which may be absent or empty.
async fn ask_helper(name: &Value, key: &str) -> Result<Option<Credentials>, Error> {
    let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return Ok(None) };
    let found = ask(&format!("docker-credential-{name}"), key).await?;
    Ok(found.map(|found| Credentials::Password { username: found.username, password: found.secret }))
}

fn of_entry(login: &Value) -> Option<Credentials> {
    if let Some(token) = login["identitytoken"].as_str().filter(|token| !token.is_empty()) {
        return Some(Credentials::Password { username: IDENTITY_TOKEN_USER.to_owned(), password: token.to_owned() });
    }
    let pair = match login["auth"].as_str().filter(|encoded| !encoded.is_empty()) {
        Some(encoded) => String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?,
        None => {
            format!("{}:{}", login["username"].as_str().filter(|name| !name.is_empty())?, login["password"].as_str()?)
        }
    };
    let (username, password) = pair.split_once(':')?;
    Some(Credentials::Password { username: username.to_owned(), password: password.to_owned() })
}
