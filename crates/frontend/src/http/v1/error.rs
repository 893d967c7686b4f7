//! Writes why a request is refused.

use axum::http::header::{ALLOW, HeaderValue, UPGRADE, WWW_AUTHENTICATE};
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use leasehold_json::RevisionText;
use serde::Serialize;
use tonic::Code;

use super::{CALLS, json};
use crate::auth::Caller;
use crate::calls::Call;
use crate::error::{CallError, status};

/// Why a request is refused. docs/reference/errors.md explains the reasons.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no such call. Available calls: {}", names())]
    UnknownCall,
    #[error("no such call on this connection. Available calls: hold, release")]
    UnknownOperation,
    #[error(
        "this is a WebSocket endpoint: send a GET request over HTTP/1.1 with `Upgrade: websocket`. A proxy must pass \
         on the Upgrade and Connection headers"
    )]
    NotWebSocket,
    #[error("use POST with a JSON object as the body (e.g. curl -d '{{}}'). See /v1/openapi.json for the fields")]
    NotPost,
    #[error(
        "query parameters are not supported: send fields as JSON in the body, and a token as `Authorization: Bearer \
         TOKEN`. If this URL contained a token, rotate it, because URLs end up in logs"
    )]
    InUrl,
    #[error("the body is not a JSON object: {0}")]
    NotJson(String),
    #[error("compressed request bodies are not supported: send the body uncompressed")]
    Encoded,
    #[error("the body exceeds the limit of {max} bytes")]
    TooLong { max: usize },
    #[error("timed out reading the body")]
    Slow,
    #[error("the body is incomplete: {0}")]
    Broken(String),
}

/// An error, as clients see it.
#[derive(Debug, Serialize)]
pub(super) struct ErrorJson {
    reason: &'static str,
    message: String,
    /// Where a watch can go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
}

fn names() -> String {
    let names: Vec<String> = CALLS.iter().map(|(name, _)| format!("/v1/{name}")).collect();
    names.join(", ")
}

impl HttpError {
    pub(super) fn reason(&self) -> &'static str {
        self.parts().1
    }

    /// The status and the reason. A client tells its caller of some statuses, and asks another node after all others:
    /// see docs/http.md.
    fn parts(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Call(error) => (status_of(error), status::reason(error)),
            // A node of a newer build may have it.
            Self::UnknownCall | Self::UnknownOperation => (StatusCode::NOT_FOUND, "UNKNOWN_CALL"),
            Self::NotWebSocket => (StatusCode::UPGRADE_REQUIRED, "NOT_WEBSOCKET"),
            Self::NotPost => (StatusCode::METHOD_NOT_ALLOWED, "NOT_POST"),
            Self::InUrl => (StatusCode::BAD_REQUEST, "IN_URL"),
            Self::NotJson(_) => (StatusCode::BAD_REQUEST, "NOT_JSON"),
            Self::Encoded => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "BODY_ENCODED"),
            Self::TooLong { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "BODY_TOO_LONG"),
            Self::Slow | Self::Broken(_) => (StatusCode::REQUEST_TIMEOUT, "BODY_BROKEN"),
        }
    }

    pub(super) fn to_json(&self) -> (StatusCode, ErrorJson) {
        let (status, reason) = self.parts();
        match self {
            Self::Call(error) => (status, ErrorJson::of(error)),
            other => (status, ErrorJson { reason, message: other.to_string(), revision: None }),
        }
    }

    /// Counts a call that failed so.
    pub(super) fn count(&self, call: Call, caller: &Caller) {
        match self {
            Self::Call(error) => call.fail(caller, error),
            other => call.end(other.reason()),
        }
    }
}

fn status_of(error: &CallError) -> StatusCode {
    match (status::code(error), error) {
        // Other nodes have bounds of their own.
        (_, CallError::LimitReached { .. } | CallError::ConnectionFull { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        // So has a node that knows the new level already.
        (Code::FailedPrecondition, _) if status::reason(error) == "LEVEL_TOO_LOW" => StatusCode::SERVICE_UNAVAILABLE,
        (Code::Aborted, CallError::Moving { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        (Code::InvalidArgument, _) => StatusCode::BAD_REQUEST,
        (Code::Unauthenticated, _) => StatusCode::UNAUTHORIZED,
        (Code::PermissionDenied, _) => StatusCode::FORBIDDEN,
        (Code::FailedPrecondition | Code::Aborted | Code::NotFound, _) => StatusCode::CONFLICT,
        (Code::ResourceExhausted, _) => StatusCode::TOO_MANY_REQUESTS,
        // Another node may remember more.
        (Code::OutOfRange, _) => StatusCode::GONE,
        (Code::DeadlineExceeded, _) => StatusCode::GATEWAY_TIMEOUT,
        (Code::Internal, _) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// A failed call, as a stream that has begun tells of it.
#[derive(Debug, Serialize)]
pub(super) struct EndedJson {
    r#type: &'static str,
    #[serde(flatten)]
    error: ErrorJson,
}

impl EndedJson {
    pub(super) fn of(error: &CallError) -> Self {
        Self { r#type: "ended", error: ErrorJson::of(error) }
    }
}

impl ErrorJson {
    fn of(error: &CallError) -> Self {
        let revision = status::answer(error).revision.map(|revision| RevisionText(revision).to_string());
        Self { reason: status::reason(error), message: status::message(error), revision }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let (status, told) = self.to_json();
        let header: Option<(HeaderName, HeaderValue)> = match status {
            StatusCode::METHOD_NOT_ALLOWED => Some((ALLOW, HeaderValue::from_static("POST"))),
            StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            StatusCode::UPGRADE_REQUIRED => Some((UPGRADE, HeaderValue::from_static("websocket"))),
            _ => None,
        };
        let mut response = json(status, &told);
        response.headers_mut().extend(header);
        response
    }
}

/// The refusal of a request that did not get as far as a route. Under `/v1/` it is JSON.
pub(crate) fn refusal(path: &str, reason: &'static str, why: &str) -> Response {
    let status = StatusCode::FORBIDDEN;
    if path.starts_with("/v1/") {
        json(status, &ErrorJson { reason, message: why.to_owned(), revision: None })
    } else {
        (status, format!("{why}\n")).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_explained() {
        let page = include_str!("../../../../../docs/reference/errors.md");
        let own = [
            HttpError::UnknownCall,
            HttpError::NotWebSocket,
            HttpError::NotPost,
            HttpError::InUrl,
            HttpError::NotJson(String::new()),
            HttpError::Encoded,
            HttpError::TooLong { max: 0 },
            HttpError::Slow,
        ];
        for reason in own.iter().map(HttpError::reason).chain(["FOREIGN_PAGE", "ONLY_TLS"]) {
            assert!(page.contains(&format!("`{reason}`")), "docs/reference/errors.md says nothing of {reason}");
        }
    }

    /// A client gives up after 400, 401, 403, 405, 409, 413, 415 and 429, and asks another node after all others.
    #[test]
    fn the_status_says_whether_another_node_may_help() {
        use leasehold_consensus::SubmitError;
        use leasehold_state_machine::{Denied, Refusal};
        for (error, status) in [
            (CallError::invalid("a", "b"), 400),
            (CallError::Refused(Refusal::Denied(Denied::Unnamed)), 401),
            (CallError::Refused(Refusal::Denied(Denied::NotOwner)), 403),
            (CallError::Refused(Refusal::BodyMismatch), 400),
            (CallError::Refused(Refusal::LimitReached { limit: "leases_max".into(), max: 1 }), 429),
            (CallError::Refused(Refusal::LimitConflict { name: "a".into(), limit: 2, asked: 3 }), 409),
            (CallError::LimitReached { limit: "waits_max", max: 1 }, 503),
            (CallError::Refused(Refusal::Level { needed: 4, level: 3 }), 503),
            (CallError::Submit(SubmitError::Level { needed: 4, level: 3 }), 503),
            (CallError::Submit(SubmitError::FateUnknown), 504),
            (CallError::Stopping, 503),
        ] {
            assert_eq!(status_of(&error).as_u16(), status, "{error}");
        }
    }
}
