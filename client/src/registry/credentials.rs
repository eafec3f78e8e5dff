use crate::{Error, platform};
use serde::Deserialize;
use std::{fmt, process::Stdio, time::Duration};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

/// Longest run of a credential helper. Some of them ask a cloud provider.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);

/// The answer of a helper that has no login for a host.
const NOT_FOUND: &str = "credentials not found";
/// In place of a user, this marks the password as an identity token, which is a refresh token of OAuth2.
pub(super) const IDENTITY_TOKEN_USER: &str = "<token>";

/// Credentials for a registry.
#[derive(Clone)]
pub enum Credentials {
    /// None: pulls of public images.
    Anonymous,
    /// A user and a password, also for the token server that the registry names.
    Password {
        /// Name of the user.
        username: String,
        /// The password.
        password: String,
    },
    /// A credential helper of Docker, such as `docker-credential-ecr-login`.
    Helper {
        /// Name or path of the program.
        command: String,
        /// Time for which its output is used. Without it, the program runs again only after the password was rejected.
        lifetime: Option<Duration>,
    },
}

impl fmt::Debug for Credentials {
    /// Does not contain the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => write!(f, "Anonymous"),
            Self::Password { username, .. } => write!(f, "Password({username:?})"),
            Self::Helper { command, .. } => write!(f, "Helper({command:?})"),
        }
    }
}

/// Output of a credential helper.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Secret {
    pub(super) username: String,
    pub(super) secret: String,
}

/// Asks a credential helper for the password for `host`; `None` if it has none.
pub(super) async fn ask(command: &str, host: &str) -> Result<Option<Secret>, Error> {
    let output = match call(command, "get", host).await {
        Err(Error::Helper { source, .. }) if source.to_string().contains(NOT_FOUND) => return Ok(None),
        output => output?,
    };
    // The error of the parser could contain the password.
    let source = "its output is not JSON with 'Username' and 'Secret'".into();
    let found: Secret =
        serde_json::from_slice(&output).map_err(|_| Error::Helper { command: command.to_owned(), source })?;
    Ok((!found.secret.is_empty()).then_some(found))
}

/// Runs a credential helper, and returns its output.
pub(super) async fn call(command: &str, verb: &str, text: &str) -> Result<Vec<u8>, Error> {
    let result = timeout(HELPER_TIMEOUT, run(command, verb, text)).await.unwrap_or_else(|late| Err(late.into()));
    result.map_err(|source| Error::Helper { command: command.to_owned(), source })
}

async fn run(command: &str, verb: &str, text: &str) -> Result<Vec<u8>, Box<dyn std::error::Error + Send + Sync>> {
    let mut process = Command::new(platform::helper_program(command));
    process.arg(verb).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut process = process.spawn()?;
    if let Some(mut input) = process.stdin.take() {
        // A helper that does not read its input can still succeed.
        let _ = input.write_all(text.as_bytes()).await;
    }
    let output = process.wait_with_output().await?;
    if !output.status.success() {
        // Helpers print errors to the standard output.
        let text: String = String::from_utf8_lossy(&output.stdout).trim().chars().take(200).collect();
        return Err(format!("{}: {text}", output.status).into());
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[tokio::test]
    async fn a_credential_helper_gets_the_host_and_prints_the_password() {
        let program = std::env::temp_dir().join(format!("flotilla-helper-{}", std::process::id()));
        let script = "#!/bin/sh\nread -r host\n[ \"$1 $host\" = 'get registry.example' ] || { echo 'not found'; exit 1; }\n\
                      echo '{\"ServerURL\":\"registry.example\",\"Username\":\"ann\",\"Secret\":\"a:b\"}'\n";
        fs::write(&program, script).expect("written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("executable");
        let command = program.to_str().expect("text");
        let secret = ask(command, "registry.example").await.expect("it runs").expect("found");
        assert_eq!((secret.username.as_str(), secret.secret.as_str()), ("ann", "a:b"));
        let error = ask(command, "other.example").await.err().expect("refused");
        let cause = std::error::Error::source(&error).map(ToString::to_string);
        assert_eq!(cause.as_deref(), Some("exit status: 1: not found"));
        fs::remove_file(&program).expect("removed");
        assert!(matches!(ask(command, "registry.example").await, Err(Error::Helper { .. })));
    }
}
