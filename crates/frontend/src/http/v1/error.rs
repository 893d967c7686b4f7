//! Error responses of the HTTP API.

use std::num::NonZeroU64;

use axum::http::header::{ALLOW, HeaderValue, UPGRADE, WWW_AUTHENTICATE};
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use leasehold_json::RevisionText;
use leasehold_proto::v1;
use serde::Serialize;
use tonic::Code;

use super::{ENDPOINTS, json_response};
use crate::auth::ClientContext;
use crate::calls::context::CallTimer;
use crate::error::{CallError, status};

/// An error of the HTTP API. The reasons are documented in docs/reference/errors.md.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no such call. Available calls: {}", endpoint_list())]
    UnknownEndpoint,
    #[error("no such call on this connection. Available calls: hold, await-loss, release, ping")]
    UnknownOperation,
    #[error(
        "this is a WebSocket endpoint: send a GET request over HTTP/1.1 with `Upgrade: websocket`. A proxy must pass \
         on the Upgrade and Connection headers"
    )]
    NotWebSocket,
    #[error("use POST with a JSON object as the body (e.g. curl -d '{{}}'). See /v1/openapi.json for the fields")]
    MethodNotAllowed,
    #[error(
        "query parameters are not supported: send fields as JSON in the body, and a token as `Authorization: Bearer \
         TOKEN`. If this URL contained a token, rotate it, because URLs end up in logs"
    )]
    QueryNotSupported,
    #[error("the body is not a JSON object: {0}")]
    InvalidJson(String),
    #[error(
        "a string has half of a UTF-16 surrogate pair, at line {line} column {column}: send valid Unicode. Cutting a \
         string inside an emoji can cause this"
    )]
    LoneSurrogate { line: usize, column: usize },
    #[error("compressed request bodies are not supported: send the body uncompressed")]
    CompressedBody,
    #[error("the body exceeds the limit of {max} bytes")]
    BodyTooLarge { max: usize },
    #[error("timed out reading the body")]
    BodyTimeout,
    #[error("the body is incomplete: {0}")]
    IncompleteBody(String),
}

/// The JSON body of an error response.
#[derive(Debug, Serialize)]
pub(super) struct ErrorJson {
    reason: &'static str,
    message: String,
    /// The revision from which a watch can resume.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<NonZeroU64>,
}

fn endpoint_list() -> String {
    let names: Vec<String> = ENDPOINTS.iter().map(|(name, _)| format!("/v1/{name}")).collect();
    names.join(", ")
}

impl HttpError {
    pub(super) fn reason(&self) -> &'static str {
        self.status_and_reason().1
    }

    /// Returns the HTTP status and the error reason. The status determines whether a client reports the error or
    /// retries on another node (see docs/http.md).
    fn status_and_reason(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Call(error) => (http_status_for(error), status::reason(error)),
            // A node with a newer build may support the call.
            Self::UnknownEndpoint | Self::UnknownOperation => (StatusCode::NOT_FOUND, "UNKNOWN_CALL"),
            Self::NotWebSocket => (StatusCode::UPGRADE_REQUIRED, "NOT_WEBSOCKET"),
            Self::MethodNotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "NOT_POST"),
            Self::QueryNotSupported => (StatusCode::BAD_REQUEST, "IN_URL"),
            Self::InvalidJson(_) | Self::LoneSurrogate { .. } => (StatusCode::BAD_REQUEST, "NOT_JSON"),
            Self::CompressedBody => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "BODY_ENCODED"),
            Self::BodyTooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "BODY_TOO_LONG"),
            Self::BodyTimeout | Self::IncompleteBody(_) => (StatusCode::REQUEST_TIMEOUT, "BODY_BROKEN"),
        }
    }

    pub(super) fn to_json(&self) -> (StatusCode, ErrorJson) {
        let (status, reason) = self.status_and_reason();
        match self {
            Self::Call(error) => (status, ErrorJson::from_error(error)),
            other => (status, ErrorJson { reason, message: other.to_string(), revision: None, retry_after_ms: None }),
        }
    }

    /// Records a call that failed with this error.
    pub(super) fn record_failure(&self, call: CallTimer, client: &ClientContext) {
        match self {
            Self::Call(error) => call.fail(client, error),
            other => call.finish_with_label(other.reason()),
        }
    }
}

fn http_status_for(error: &CallError) -> StatusCode {
    match (status::code(error), error) {
        // These limits are per node, so another node may accept the request.
        (_, CallError::LimitReached { .. } | CallError::ConnectionFull { .. } | CallError::NoMemoryToWait { .. }) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        // Another node may already have applied the new format level.
        (Code::FailedPrecondition, _) if status::reason(error) == "LEVEL_TOO_LOW" => StatusCode::SERVICE_UNAVAILABLE,
        (Code::Aborted, CallError::TooManyConflicts { .. }) => StatusCode::SERVICE_UNAVAILABLE,
        (_, CallError::LockLost { .. }) => StatusCode::GONE,
        (Code::InvalidArgument, _) => StatusCode::BAD_REQUEST,
        (Code::Unauthenticated, _) => StatusCode::UNAUTHORIZED,
        (Code::PermissionDenied, _) => StatusCode::FORBIDDEN,
        (Code::FailedPrecondition | Code::Aborted | Code::NotFound, _) => StatusCode::CONFLICT,
        (Code::ResourceExhausted, _) => StatusCode::TOO_MANY_REQUESTS,
        // Another node may retain more history.
        (Code::OutOfRange, _) => StatusCode::GONE,
        (Code::DeadlineExceeded, _) => StatusCode::GATEWAY_TIMEOUT,
        (Code::Internal, _) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// The final event of a stream that failed after it started.
#[derive(Debug, Serialize)]
pub(super) struct StreamEndJson {
    r#type: &'static str,
    #[serde(flatten)]
    error: ErrorJson,
}

impl StreamEndJson {
    pub(super) fn from_error(error: &CallError) -> Self {
        Self { r#type: "ended", error: ErrorJson::from_error(error) }
    }
}

impl ErrorJson {
    fn from_error(error: &CallError) -> Self {
        let v1::Error { message, revision, retry_after_ms, .. } = status::to_stream_error(error);
        let revision = revision.map(|revision| RevisionText(revision).to_string());
        Self { reason: status::reason(error), message, revision, retry_after_ms: NonZeroU64::new(retry_after_ms) }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let (status, body) = self.to_json();
        let header: Option<(HeaderName, HeaderValue)> = match status {
            StatusCode::METHOD_NOT_ALLOWED => Some((ALLOW, HeaderValue::from_static("POST"))),
            StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            StatusCode::UPGRADE_REQUIRED => Some((UPGRADE, HeaderValue::from_static("websocket"))),
            _ => None,
        };
        let mut response = json_response(status, &body);
        response.headers_mut().extend(header);
        if let Self::Call(error) = &self {
            response.headers_mut().extend(status::retry_after_header(error));
        }
        response
    }
}

/// Builds the response for a request that fails before routing.
pub(crate) fn call_error_response(error: CallError) -> Response {
    HttpError::Call(error).into_response()
}

/// Builds a 403 response for a request that is rejected before routing. The body is JSON under `/v1/`, and plain text
/// elsewhere.
pub(crate) fn forbidden_response(path: &str, reason: &'static str, message: &str) -> Response {
    let status = StatusCode::FORBIDDEN;
    if path.starts_with("/v1/") {
        json_response(status, &ErrorJson { reason, message: message.to_owned(), revision: None, retry_after_ms: None })
    } else {
        (status, format!("{message}\n")).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_reason_is_documented() {
        let page = include_str!("../../../../../docs/reference/errors.md");
        let errors = [
            HttpError::UnknownEndpoint,
            HttpError::NotWebSocket,
            HttpError::MethodNotAllowed,
            HttpError::QueryNotSupported,
            HttpError::InvalidJson(String::new()),
            HttpError::CompressedBody,
            HttpError::BodyTooLarge { max: 0 },
            HttpError::BodyTimeout,
        ];
        for reason in errors.iter().map(HttpError::reason).chain(["FOREIGN_PAGE", "ONLY_TLS"]) {
            assert!(page.contains(&format!("`{reason}`")), "docs/reference/errors.md is missing {reason}");
        }
    }

    /// Clients give up after 400, 401, 403, 405, 409, 413, 415 and 429, and retry on another node after any other error
    /// status.
    #[test]
    fn http_status_distinguishes_retryable_errors() {
        use leasehold_consensus::SubmitError;
        use leasehold_state_machine::{DenialReason, Rejection};
        for (error, status) in [
            (CallError::invalid("a", "b"), 400),
            (CallError::Rejected(Rejection::Denied(DenialReason::TokenRequired)), 401),
            (CallError::Rejected(Rejection::Denied(DenialReason::NotOwner)), 403),
            (CallError::Rejected(Rejection::BodyMismatch), 400),
            (CallError::Rejected(Rejection::LimitReached { limit: "leases_max".into(), max: 1 }), 429),
            (CallError::Rejected(Rejection::PermitLimitConflict { name: "a".into(), limit: 2, requested: 3 }), 409),
            (CallError::LimitReached { limit: "waits_max", max: 1 }, 503),
            (CallError::Rejected(Rejection::FormatLevel { required: 4, current: 3 }), 503),
            (CallError::Submit(SubmitError::LevelTooLow { needed: 4, level: 3 }), 503),
            (CallError::Submit(SubmitError::OutcomeUnknown), 504),
            (CallError::Stopping, 503),
        ] {
            assert_eq!(http_status_for(&error).as_u16(), status, "{error}");
        }
    }
}
