//! Explains the failures that do not originate from a node: proxies, other servers, and closed connections.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use leasehold_platform::names::ResolveError;
use leasehold_platform::net::{Diagnosis, Dialer, EarlyFailure, is_connection_refused, is_tls_required, root_cause};
use tonic::codegen::http::StatusCode;
use tonic::{Code, Status};

use crate::connection::endpoint_error::EndpointError;
use crate::connection::grpc_channel::ChannelError;

/// Reported when another kind of server is listening on the port.
pub(crate) const WRONG_PORT_MESSAGE: &str = "not a Leasehold client port: use the node's --listen address (port 7400 by default), not its peer, HTTP or Redis address";
const NODE_REQUIRES_TLS_MESSAGE: &str = "the node requires TLS: specify the cluster's secret (--secret-file, LEASEHOLD_SECRET_FILE) or CA certificate (--tls-ca, LEASEHOLD_TLS_CA)";
const PROXY_REQUIRES_TLS_MESSAGE: &str =
    "the server or a proxy requires TLS: specify the CA of its certificate (--tls-ca, LEASEHOLD_TLS_CA)";
const CLOSED_MESSAGE: &str = "the node or a proxy closed the connection";
const CLOSED_EARLY_MESSAGE: &str = "the connection was closed without a response: if a proxy listens there, check that it \
                            reaches a node, and whether it requires TLS";

/// Describes a failed call on a connection that has worked before.
pub(crate) fn describe_status(status: &Status) -> String {
    diagnose_status(status, &Diagnosis::default()).message
}

/// Explains a failed `Connect` or `Status` call. Every node supports these two, and they have no effect themselves.
pub(crate) fn diagnose_status(status: &Status, diagnosis: &Diagnosis) -> EndpointError {
    match explain_status(status, diagnosis) {
        Some(explained) => explained,
        None if status.code() == Code::Unimplemented => EndpointError::misconfigured(WRONG_PORT_MESSAGE),
        None if status.message().is_empty() => EndpointError::unavailable(status.code().description().to_lowercase()),
        None => EndpointError::unavailable(status.message()),
    }
}

/// Explains a status that the gRPC library synthesized. Returns `None` for a status that the server sent.
pub(crate) fn explain_status(status: &Status, diagnosis: &Diagnosis) -> Option<EndpointError> {
    if is_from_node(status) {
        return None;
    }
    if is_tls_required(status) {
        return Some(EndpointError::misconfigured(NODE_REQUIRES_TLS_MESSAGE));
    }
    if let Some(ChannelError::NotGrpc(http)) = find_cause::<ChannelError>(status) {
        return Some(explain_http_status(*http));
    }
    Some(diagnosis.failure().map_or_else(|| explain_http2_failure(status), explain_early_failure))
}

/// Explains why a connection could not be opened.
pub(crate) fn explain_dial_error(error: &(dyn Error + 'static), diagnosis: &Diagnosis) -> EndpointError {
    if is_connection_refused(error) {
        return EndpointError::unavailable("connection refused");
    }
    if let Some(why) = ResolveError::find(error) {
        return EndpointError::unavailable(why.to_string());
    }
    match diagnosis.failure() {
        // No request has been sent yet, so the outcome is known.
        Some(EarlyFailure::Closed) => EndpointError::unavailable(CLOSED_EARLY_MESSAGE),
        Some(failure) => explain_early_failure(failure),
        None => EndpointError::unavailable(root_cause(error)),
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

/// Returns whether the status of a call on a `GrpcChannel` is a node's response, and not a failure of the connection or
/// a proxy.
pub(crate) fn is_from_node(status: &Status) -> bool {
    status.source().is_none()
}

/// Returns whether an I/O error of one of these kinds caused `error`.
fn is_caused_by(error: &(dyn Error + 'static), kinds: &[ErrorKind]) -> bool {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| kinds.contains(&cause.kind()))
}

/// Returns the first error of the type `E` in the source chain of `status`.
fn find_cause<E: Error + 'static>(status: &Status) -> Option<&E> {
    let mut causes = std::iter::successors(status.source(), |error| (*error).source());
    causes.find_map(|cause| cause.downcast_ref::<E>())
}

/// An error that is typical of a proxy is temporary: the proxy may have no node at the moment, or be reloading its
/// settings.
fn explain_http_status(http: StatusCode) -> EndpointError {
    let advice = "check that it reaches a node's --listen address, over gRPC";
    match http.as_u16() {
        401 | 403 | 407 => EndpointError::unavailable(format!(
            "a proxy rejected the request with HTTP {http}: allow this client in the proxy's settings"
        )),
        404 => EndpointError::unavailable(format!(
            "a proxy or web server responded with HTTP {http}: it has no node at the moment, or this is {WRONG_PORT_MESSAGE}"
        )),
        429 => EndpointError::unavailable(format!("a proxy responded with HTTP {http}: it limits the request rate")),
        408 | 503 => EndpointError::unavailable(format!("a proxy responded with HTTP {http}: {advice}")),
        // The proxy may have forwarded the request.
        500.. => EndpointError::interrupted(format!("a proxy responded with HTTP {http}: {advice}")),
        _ => EndpointError::misconfigured(format!(
            "{WRONG_PORT_MESSAGE}. A web server or proxy responded with HTTP {http}"
        )),
    }
}

fn explain_early_failure(failure: EarlyFailure) -> EndpointError {
    match failure {
        EarlyFailure::Http1(http) => EndpointError::misconfigured(format!(
            "an HTTP/1 server or proxy responded with {http:?}, but gRPC needs HTTP/2: use a node's --listen address (port \
             7400 by default), or let the proxy forward TCP or gRPC"
        )),
        EarlyFailure::ExpectsTls => EndpointError::misconfigured(PROXY_REQUIRES_TLS_MESSAGE),
        EarlyFailure::OtherProtocol => EndpointError::misconfigured(WRONG_PORT_MESSAGE),
        EarlyFailure::Tls(why) => EndpointError::unavailable(why),
        EarlyFailure::Closed => EndpointError::interrupted(CLOSED_EARLY_MESSAGE),
    }
}

/// Explains the failure of an HTTP/2 connection or stream.
fn explain_http2_failure(status: &Status) -> EndpointError {
    let message = match find_cause::<h2::Error>(status).filter(|error| error.is_remote()) {
        // After a graceful GOAWAY, only requests that the server has not processed fail.
        Some(error) if error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR) => {
            return EndpointError::unavailable(CLOSED_MESSAGE);
        }
        Some(error) if error.is_go_away() => format!("{CLOSED_MESSAGE} ({})", describe_remote_error(error)),
        Some(error) => format!("the node or a proxy reset the request ({})", describe_remote_error(error)),
        None if is_closed(status) => CLOSED_MESSAGE.to_owned(),
        None => format!("the connection failed: {}", root_cause(status)),
    };
    if status.code() == Code::Unavailable {
        EndpointError::unavailable(message)
    } else {
        EndpointError::interrupted(message)
    }
}

/// Shortens the message of `h2`, which is its only way to show the debug data of a GOAWAY frame.
fn describe_remote_error(error: &h2::Error) -> String {
    let message = error.to_string();
    message.trim_start_matches("connection error received: ").trim_start_matches("stream error received: ").to_owned()
}

fn is_closed(status: &Status) -> bool {
    let closing = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    // hyper cancels the requests that are still queued when their connection closes.
    let is_abandoned = find_cause::<hyper::Error>(status).is_some_and(|error| error.is_canceled() || error.is_closed());
    is_abandoned || is_caused_by(status, &closing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::endpoint_error::EndpointErrorKind;

    fn explained_kind(status: &Status) -> Option<EndpointErrorKind> {
        explain_status(status, &Diagnosis::default()).map(|error| error.kind)
    }

    #[test]
    fn http_status_determines_whether_a_retry_can_help_and_the_outcome_is_known() {
        for (http, kind) in [
            (StatusCode::OK, EndpointErrorKind::Misconfigured),
            (StatusCode::NOT_FOUND, EndpointErrorKind::Unavailable),
            (StatusCode::SERVICE_UNAVAILABLE, EndpointErrorKind::Unavailable),
            (StatusCode::BAD_GATEWAY, EndpointErrorKind::Interrupted),
        ] {
            let status = Status::from_error(Box::new(ChannelError::NotGrpc(http)));
            assert_eq!(explained_kind(&status), Some(kind), "{http}");
        }
    }

    /// A node's message can quote the error that it got from a peer.
    #[test]
    fn message_of_a_node_is_not_interpreted() {
        for quoted in ["this port takes only TLS", "grpc-status header missing, mapped from HTTP status code 502"] {
            assert_eq!(explained_kind(&Status::unavailable(quoted)), None, "{quoted}");
        }
    }
}
