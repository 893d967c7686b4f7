//! Errors in Dapr's format. Each has a JSON error code, an HTTP status and a gRPC status.

use axum::http::StatusCode;
use tonic::{Code, Status};

use crate::error::{CallError, status};
use crate::options::{AppIdSource, SEPARATOR};

/// Maximum number of characters of client input to quote in an error message.
const DISPLAYED_CHARS_MAX: usize = 64;

/// An error of the Dapr API. The variants are in the order in which Dapr checks for them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DaprError {
    /// Occurs only over HTTP.
    #[error("malformed request body: {0}")]
    MalformedRequest(String),
    #[error("expiry_in_seconds must be at least 1 for store {store}")]
    ExpiryNotPositive { store: String },
    #[error("no lock store is configured on this node (set dapr.stores)")]
    NotConfigured,
    #[error("resource_id is empty for store {store}")]
    EmptyResourceId { store: String },
    #[error("lock_owner is empty for store {store}")]
    EmptyOwner { store: String },
    #[error("lock store {store} not found")]
    StoreNotFound { store: String },
    #[error("TryLock failed: {}", .0.message())]
    TryLockFailed(LockFailure),
    #[error("Unlock failed: {}", .0.message())]
    UnlockFailed(LockFailure),
}

/// The cause of a failed `TryLock` or `Unlock`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LockFailure {
    /// The resource id contains [`SEPARATOR`].
    ContainsSeparator,
    /// The store requires an app id, and the call has none.
    MissingAppId { origin: AppIdSource },
    /// Like `MissingAppId`, for the store of the setting `dapr-store`.
    AppIdNotSet,
    /// The app id cannot be used as part of a lock name.
    InvalidAppId { origin: AppIdSource, problem: String },
    /// A field exceeds a limit.
    InvalidField { field: &'static str, problem: String },
    /// The lock service returned an error.
    Call(CallError),
}

/// Quotes client input for an error message, truncating it if necessary.
pub(super) fn quote_truncated(text: &str) -> String {
    if text.chars().nth(DISPLAYED_CHARS_MAX).is_none() {
        return format!("{text:?}");
    }
    format!("{:?}…", text.chars().take(DISPLAYED_CHARS_MAX).collect::<String>())
}

impl LockFailure {
    fn message(&self) -> String {
        match self {
            Self::ContainsSeparator => {
                format!("resource_id must not contain '{SEPARATOR}', which separates the parts of a lock name")
            }
            Self::MissingAppId { origin } => {
                let hint = match origin {
                    AppIdSource::Header => "send the dapr-app-id header, or set a default in dapr.stores.app-id",
                    AppIdSource::Token => "set dapr.tokens.app-id for the token, or a default in dapr.stores.app-id",
                    AppIdSource::Listener => {
                        "set dapr.listeners.app-id for the port, or a default in dapr.stores.app-id"
                    }
                    AppIdSource::Fixed => "set dapr.stores.app-id",
                };
                format!("this call has no app-id, which the store needs to isolate applications: {hint}")
            }
            Self::AppIdNotSet => {
                "this call has no app-id, which is part of the lock name: send the dapr-app-id header, \
                 or set dapr-app-id on all nodes to the app id of the application's sidecars"
                    .to_owned()
            }
            Self::InvalidAppId { origin, problem } => format!("the app-id from the {origin} {problem}"),
            Self::InvalidField { field, problem } => format!("{field} {problem}"),
            Self::Call(CallError::InvalidField { field, problem }) => format!("{} {problem}", dapr_field_name(field)),
            Self::Call(error) => status::message(error),
        }
    }
}

/// Maps a field of `AcquireRequest` to its name in Dapr's API.
fn dapr_field_name(field: &str) -> &str {
    match field {
        "locks[0].name" | "name" => "resource_id (including the store's prefix)",
        "owner" => "lock_owner",
        "ttl_ms" => "expiry_in_seconds (in milliseconds)",
        other => other,
    }
}

impl DaprError {
    /// Returns the `errorCode` of the JSON error body.
    pub(crate) fn error_code(&self) -> &'static str {
        match self {
            Self::MalformedRequest(_)
            | Self::ExpiryNotPositive { .. }
            | Self::EmptyResourceId { .. }
            | Self::EmptyOwner { .. } => "ERR_MALFORMED_REQUEST",
            Self::NotConfigured => "ERR_LOCK_STORE_NOT_CONFIGURED",
            Self::StoreNotFound { .. } => "ERR_LOCK_STORE_NOT_FOUND",
            Self::TryLockFailed(_) => "ERR_TRY_LOCK",
            Self::UnlockFailed(_) => "ERR_UNLOCK",
        }
    }

    /// Returns the underlying lock service error, if any.
    pub(super) fn call_error(&self) -> Option<&CallError> {
        match self {
            Self::TryLockFailed(LockFailure::Call(error)) | Self::UnlockFailed(LockFailure::Call(error)) => Some(error),
            _ => None,
        }
    }

    pub(crate) fn http_status(&self) -> StatusCode {
        match self.grpc_code() {
            Code::InvalidArgument => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn grpc_code(&self) -> Code {
        match self {
            Self::MalformedRequest(_)
            | Self::ExpiryNotPositive { .. }
            | Self::EmptyResourceId { .. }
            | Self::EmptyOwner { .. }
            | Self::StoreNotFound { .. } => Code::InvalidArgument,
            Self::NotConfigured => Code::FailedPrecondition,
            Self::TryLockFailed(_) | Self::UnlockFailed(_) => {
                let denied = self.call_error().filter(|error| error.denial_reason().is_some());
                denied.map_or(Code::Internal, status::code)
            }
        }
    }

    pub(crate) fn to_grpc_status(&self) -> Status {
        Status::new(self.grpc_code(), self.to_string())
    }

    /// Returns the result label for metrics.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::TryLockFailed(LockFailure::Call(error)) | Self::UnlockFailed(LockFailure::Call(error)) => {
                status::reason(error)
            }
            Self::TryLockFailed(_) | Self::UnlockFailed(_) => "INVALID_FIELD",
            other => other.error_code(),
        }
    }
}
