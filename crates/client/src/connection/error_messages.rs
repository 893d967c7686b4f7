//! Error messages for failures that do not originate from a node: proxies, other servers, and closed connections.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{MapOk, TryFutureExt as _};
use leasehold_platform::names::ResolveError;
use leasehold_platform::net::{Diagnosis, Dialer, EarlyFailure, is_connection_refused, is_tls_required, root_cause};
use tonic::codegen::Service;
use tonic::codegen::http::{Response, StatusCode};
use tonic::{Code, Status};

/// Reported when another kind of server is listening on the port.
pub(crate) const WRONG_PORT_MESSAGE: &str = "not a Leasehold client port: use the node's --listen address (port 7400 by default), not its peer, HTTP or Redis address";
const NODE_REQUIRES_TLS_MESSAGE: &str = "the node requires TLS: specify the cluster's secret (--secret-file, LEASEHOLD_SECRET_FILE) or CA certificate (--tls-ca, LEASEHOLD_TLS_CA)";
const PROXY_REQUIRES_TLS_MESSAGE: &str =
    "the server or a proxy requires TLS: specify the CA of its certificate (--tls-ca, LEASEHOLD_TLS_CA)";
const HTTP1_MESSAGE: &str = "an HTTP/1 server or proxy responded";
const CLOSED_MESSAGE: &str = "the node or a proxy closed the connection";
const CLOSED_EARLY_MESSAGE: &str = "the connection was closed without a response: if a proxy listens there, check that it \
                            reaches a node, and whether it requires TLS";

/// A channel that copies the HTTP status of each response into its extensions, where a gRPC caller can read it.
pub(crate) struct HttpStatusChannel<S>(pub(crate) S);

impl<S: Service<R, Response = Response<B>>, R, B> Service<R> for HttpStatusChannel<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(S::Response) -> S::Response>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: R) -> Self::Future {
        let copy: fn(Response<B>) -> Response<B> = |mut response| {
            let status = response.status();
            response.extensions_mut().insert(status);
            response
        };
        self.0.call(request).map_ok(copy)
    }
}

/// Describes a non-gRPC response that was received through [`HttpStatusChannel`].
pub(crate) fn describe_non_grpc_response<T>(response: &tonic::Response<T>) -> String {
    explain_http_status(response.extensions().get().copied().unwrap_or(StatusCode::OK)).message().to_owned()
}

/// Returns whether retrying cannot fix this problem. An HTTP error from a proxy is temporary: the proxy may have no
/// node at the moment, or be reloading its settings.
pub(crate) fn is_permanent_error(problem: &str) -> bool {
    [WRONG_PORT_MESSAGE, NODE_REQUIRES_TLS_MESSAGE, PROXY_REQUIRES_TLS_MESSAGE, HTTP1_MESSAGE]
        .iter()
        .any(|prefix| problem.starts_with(prefix))
}

/// Describes a failed call on a connection that has worked before.
pub(crate) fn describe_status(status: &Status) -> String {
    diagnose_status(status, &Diagnosis::default())
}

/// Describes a failed call on a new connection.
pub(crate) fn diagnose_status(status: &Status, diagnosis: &Diagnosis) -> String {
    match explain_status(status, diagnosis) {
        Some(explained) => explained.message().to_owned(),
        None if status.code() == Code::Unimplemented => WRONG_PORT_MESSAGE.to_owned(),
        None if status.message().is_empty() => status.code().description().to_lowercase(),
        None => status.message().to_owned(),
    }
}

/// Replaces a status that the gRPC library synthesized with one that names the cause. The new code is `Unavailable` if
/// the request had no effect, and `Unknown` if it may have been applied. Returns `None` for a status that the server
/// sent.
pub(crate) fn explain_status(status: &Status, diagnosis: &Diagnosis) -> Option<Status> {
    if is_tls_required(status) {
        return Some(Status::unavailable(NODE_REQUIRES_TLS_MESSAGE));
    }
    if let Some(http) = http_status(status) {
        return Some(explain_http_status(http));
    }
    status.source()?;
    Some(diagnosis.failure().map_or_else(|| explain_http2_failure(status), explain_early_failure))
}

/// Describes why a connection could not be opened.
pub(crate) fn describe_dial_error(error: &(dyn Error + 'static), diagnosis: &Diagnosis) -> String {
    if is_connection_refused(error) {
        "connection refused".to_owned()
    } else if let Some(why) = ResolveError::find(error) {
        why.to_string()
    } else if let Some(failure) = diagnosis.failure() {
        explain_early_failure(failure).message().to_owned()
    } else {
        root_cause(error)
    }
}

pub(crate) fn describe_dial_timeout(dialer: &Dialer, timeout: Duration) -> String {
    let handshake =
        if dialer.is_encrypted() { " A server that ignores the TLS handshake has the same effect" } else { "" };
    format!("connection timed out after {timeout:?}: is the host down, or is a firewall blocking the port?{handshake}")
}

/// Returns whether connecting timed out. DNS timeouts are excluded, because they have their own error message.
pub(crate) fn is_dial_timeout(error: &(dyn Error + 'static)) -> bool {
    is_caused_by(error, &[ErrorKind::TimedOut]) && ResolveError::find(error).is_none()
}

/// Returns whether the status was derived from a non-gRPC HTTP response.
pub(crate) fn has_http_status(status: &Status) -> bool {
    http_status(status).is_some()
}

/// Returns whether the status is a node's response, and not a failure of the connection or a proxy.
pub(crate) fn is_from_node(status: &Status) -> bool {
    status.source().is_none() && !has_http_status(status)
}

/// Returns whether an I/O error of one of these kinds caused `error`.
fn is_caused_by(error: &(dyn Error + 'static), kinds: &[ErrorKind]) -> bool {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| kinds.contains(&cause.kind()))
}

/// Returns the HTTP status of a non-gRPC response. tonic exposes it only in the message text.
fn http_status(status: &Status) -> Option<StatusCode> {
    let message = status.message();
    let rest = match message.strip_prefix("protocol error: received message with invalid compression flag") {
        Some(rest) => rest.split_once("response with status: ")?.1,
        None => message.strip_prefix("grpc-status header missing, mapped from HTTP status code ")?,
    };
    rest.get(..3)?.parse().ok()
}

fn explain_http_status(http: StatusCode) -> Status {
    let advice = "check that it reaches a node's --listen address, over gRPC";
    match http.as_u16() {
        401 | 403 | 407 => Status::unavailable(format!(
            "a proxy rejected the request with HTTP {http}: allow this client in the proxy's settings"
        )),
        404 => Status::unavailable(format!(
            "a proxy or web server responded with HTTP {http}: it has no node at the moment, or this is {WRONG_PORT_MESSAGE}"
        )),
        429 => Status::unavailable(format!("a proxy responded with HTTP {http}: it limits the request rate")),
        408 | 503 => Status::unavailable(format!("a proxy responded with HTTP {http}: {advice}")),
        // The proxy may have forwarded the request.
        500.. => Status::unknown(format!("a proxy responded with HTTP {http}: {advice}")),
        _ => Status::unavailable(format!("{WRONG_PORT_MESSAGE}. A web server or proxy responded with HTTP {http}")),
    }
}

fn explain_early_failure(failure: EarlyFailure) -> Status {
    match failure {
        EarlyFailure::Http1(http) => Status::unavailable(format!(
            "{HTTP1_MESSAGE} with {http:?}, but gRPC needs HTTP/2: use a node's --listen address (port 7400 by default), or \
             let the proxy forward TCP or gRPC"
        )),
        EarlyFailure::ExpectsTls => Status::unavailable(PROXY_REQUIRES_TLS_MESSAGE),
        EarlyFailure::OtherProtocol => Status::unavailable(WRONG_PORT_MESSAGE),
        EarlyFailure::Tls(why) => Status::unavailable(why),
        EarlyFailure::Closed => Status::unknown(CLOSED_EARLY_MESSAGE),
    }
}

/// Explains the failure of an HTTP/2 connection or stream. The prefixes are those of the `h2` crate's errors.
fn explain_http2_failure(status: &Status) -> Status {
    let cause = root_cause(status);
    // After a graceful GOAWAY, only requests that the server has not processed fail.
    if cause.starts_with("connection error received: not a result of an error") {
        return Status::unavailable(CLOSED_MESSAGE);
    }
    let closing = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    let message = if let Some(why) = cause.strip_prefix("stream error received: ") {
        format!("the node or a proxy reset the request ({why})")
    } else if let Some(why) = cause.strip_prefix("connection error received: ") {
        format!("{CLOSED_MESSAGE} ({why})")
    } else if is_caused_by(status, &closing) || cause.contains("closed") {
        CLOSED_MESSAGE.to_owned()
    } else {
        format!("the connection failed: {cause}")
    };
    if status.code() == Code::Unavailable { Status::unavailable(message) } else { Status::unknown(message) }
}
