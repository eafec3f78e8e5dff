//! Unix socket for operators in the data directory (mode 0600). It serves `POST /` with a JSON request over HTTP/1.

use super::Operator;
use bytes::Bytes;
use flotilla_base::lifecycle::Lifecycle;
use flotilla_proto::oci::ErrorCode;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{convert::Infallible, fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};
use tokio::{
    net::{UnixListener, UnixStream},
    sync::Semaphore,
    time::sleep,
};
use tracing::{debug, warn};

/// Maximum number of open connections.
const CONNECTIONS_MAX: usize = 64;
/// Largest request in bytes, as at the cluster port. The largest policy fits, also with its escapes.
const REQUEST_MAX: usize = 4 << 20;

/// Binds the socket, for this user only. Replaces an existing socket: its process has ended, because this one holds the lock on
/// the data directory.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves the socket until the hard stop. `answer` returns an HTTP status and JSON.
pub(crate) async fn serve<F, A>(listener: UnixListener, lifecycle: Lifecycle, answer: F)
where
    F: Fn(Operator, Bytes) -> A + Clone + Send + Sync + 'static,
    A: Future<Output = (u16, Bytes)> + Send + 'static,
{
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let stopping = lifecycle.stopping().clone();
    let accept = async {
        loop {
            let permit = connections.clone().acquire_owned().await.expect("the semaphore is never closed");
            match listener.accept().await {
                Ok((stream, _)) => {
                    let (answer, draining) = (answer.clone(), lifecycle.draining().clone());
                    lifecycle.spawn(async move {
                        // Ends when the node drains: operators' connections must not delay a soft stop.
                        draining.run_until_cancelled(connection(stream, answer)).await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    warn!(%error, "failed to accept an operator's connection");
                    sleep(Duration::from_millis(50)).await;
                }
            }
        }
    };
    stopping.run_until_cancelled(accept).await;
}

async fn connection<F, A>(stream: UnixStream, answer: F)
where
    F: Fn(Operator, Bytes) -> A,
    A: Future<Output = (u16, Bytes)>,
{
    let uid = stream.peer_cred().ok().map(|peer| peer.uid());
    let service = service_fn(|request: Request<Incoming>| async {
        let (status, json) = match Limited::new(request.into_body(), REQUEST_MAX).collect().await {
            Ok(body) => answer(Operator::Socket { uid }, body.to_bytes()).await,
            Err(error) => super::dispatch::error_response(
                StatusCode::BAD_REQUEST,
                ErrorCode::Invalid,
                &format!("failed to read the request: {error}"),
            ),
        };
        let mut response = Response::new(Full::new(json));
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
        Ok::<_, Infallible>(response)
    });
    let served = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await;
    if let Err(error) = served {
        debug!(%error, "an operator's connection ended early");
    }
}
