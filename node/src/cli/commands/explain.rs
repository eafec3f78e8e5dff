//! Error messages with the next step.

use crate::server::listen::CannotListen;
use flotilla_raft as raft;
use rustix::io::Errno;
use std::io::{self, ErrorKind};

/// Error with all its causes, and the next step if the system's error suggests one.
pub(crate) fn explain(error: &anyhow::Error) -> String {
    let text = format!("{error:#}");
    let kind = error.chain().find_map(|cause| {
        let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        kind.or_else(|| cause.downcast_ref::<Errno>().map(|error| error.kind()))
    });
    // A Unix socket is `at` a path, and needs permissions like a file.
    let is_cluster_port = error.chain().any(|cause| matches!(cause.downcast_ref(), Some(raft::Error::Listen { .. })));
    let is_tcp_port = is_cluster_port || error.is::<CannotListen>();
    match kind.and_then(|kind| next_step(kind, is_tcp_port)) {
        Some(step) => format!("{text}: {step}"),
        None => text,
    }
}

fn next_step(kind: ErrorKind, listens: bool) -> Option<String> {
    let step = match (kind, listens) {
        (ErrorKind::AddrInUse, _) => "stop the process that uses this address (`ss -ltnp` shows it), or choose another",
        (ErrorKind::AddrNotAvailable, _) => "this machine has no such address: write `:PORT` for all that it has",
        (ErrorKind::PermissionDenied, true) => "a port below 1024 needs root or CAP_NET_BIND_SERVICE",
        (ErrorKind::PermissionDenied, false) => {
            let user = rustix::process::geteuid().as_raw();
            return Some(format!("give user {user} access (`chown -R {user} PATH`), or run as another user"));
        }
        (ErrorKind::NotFound, _) => "create it, mount it, or correct its path in the configuration",
        (ErrorKind::ReadOnlyFilesystem, _) => "mount it writable, or choose another directory",
        (ErrorKind::StorageFull | ErrorKind::QuotaExceeded, _) => "free space there, or choose another directory",
        _ => return None,
    };
    Some(step.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn an_error_of_the_system_has_path_reason_and_next_step() {
        let error = |kind: ErrorKind, context: &str| {
            explain(&Err::<(), _>(io::Error::from(kind)).context(context.to_owned()).unwrap_err())
        };
        let user = rustix::process::geteuid().as_raw().to_string();
        for (kind, context, step) in [
            (ErrorKind::PermissionDenied, "cannot create /data", user.as_str()),
            (ErrorKind::AddrInUse, "cannot listen on :5000", "ss -ltnp"),
            (ErrorKind::NotFound, "/certs/domain.crt", "mount it"),
        ] {
            let said = error(kind, context);
            assert!(said.starts_with(&format!("{context}: ")) && said.contains(step), "{said}");
        }
        let denied = || io::Error::from(ErrorKind::PermissionDenied);
        let public =
            explain(&anyhow::Error::new(denied()).context(CannotListen(":443".to_owned())).context("http.addr"));
        assert!(
            public.starts_with("http.addr: cannot listen on :443: ") && public.contains("CAP_NET_BIND_SERVICE"),
            "{public}"
        );
        let cluster = explain(&raft::Error::Listen { address: ":443".to_owned(), source: denied() }.into());
        assert!(cluster.contains("CAP_NET_BIND_SERVICE"), "{cluster}");
        let socket = explain(&Err::<(), _>(Errno::ACCESS).context("cannot listen at /run/registry.sock").unwrap_err());
        assert!(socket.contains(&format!("chown -R {user}")), "{socket}");
        assert_eq!(explain(&anyhow::anyhow!("a reason")), "a reason");
    }
}
