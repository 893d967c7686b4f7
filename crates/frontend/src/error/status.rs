//! The wire representations of a [`CallError`]: a gRPC status with google.rpc details, or an `Error` message on a
//! `Connect` stream. Both carry the same information. docs/reference/errors.md explains each reason.

use std::collections::HashMap;

use axum::http::header::{HeaderName, HeaderValue, RETRY_AFTER};
use leasehold_consensus::{InitError, RaiseLevelError, ReadError, SubmitError, TransferLeaderError};
use leasehold_proto::v1;
use leasehold_state_machine::{DenialReason, Rejection, Revision};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::CallError;
use crate::convert;

/// The `google.rpc.ErrorInfo.domain` of all errors.
const ERROR_DOMAIN: &str = "leasehold";
pub(crate) const RATE_LIMITED: &str = "RATE_LIMITED";

/// Returns the gRPC code, the reason, and the name of the field or limit.
fn status_parts(error: &CallError) -> (Code, &'static str, String) {
    let no_field = String::new;
    match error {
        CallError::InvalidField { field, .. } => (Code::InvalidArgument, "INVALID_FIELD", field.clone()),
        CallError::HoldMismatch => (Code::InvalidArgument, "INVALID_FIELD", "id".into()),
        CallError::Rejected(rejection) => rejection_parts(rejection),
        CallError::Denied(denial) => denial_parts(&denial.reason),
        CallError::NoClusterSecret => denial_parts(&DenialReason::SecretRequired),
        CallError::Submit(error) => submit_error_parts(error),
        CallError::Read(error) => read_error_parts(error),
        CallError::RaiseLevel(error) => match error {
            RaiseLevelError::Submit(error) => submit_error_parts(error),
            RaiseLevelError::Read(error) => read_error_parts(error),
            RaiseLevelError::Rejected(rejection) => rejection_parts(rejection),
            RaiseLevelError::Unreachable { .. } => (Code::FailedPrecondition, "MEMBER_SILENT", no_field()),
            RaiseLevelError::Unsupported { .. } => (Code::FailedPrecondition, "LEVEL_UNSUPPORTED", "level".into()),
            RaiseLevelError::Downgrade { .. } => (Code::FailedPrecondition, "LEVEL_LOWER", "level".into()),
        },
        CallError::TransferLeader(error) => transfer_error_parts(error),
        CallError::Init(InitError::Rejected(_)) => (Code::FailedPrecondition, "INIT_REJECTED", no_field()),
        CallError::Init(InitError::Unavailable(_)) => (Code::Unavailable, "INIT_INCOMPLETE", no_field()),
        CallError::RemoveNode(_) => (Code::FailedPrecondition, "NOT_REMOVED", no_field()),
        CallError::UnknownPrincipal(_) => (Code::NotFound, "NO_CALLER", "name".into()),
        CallError::PrincipalConflict(_) => (Code::FailedPrecondition, "CALLER_CONFLICT", no_field()),
        CallError::PlaintextPeers { .. } => (Code::FailedPrecondition, "PEERS_IN_PLAINTEXT", no_field()),
        CallError::OperatorRequired(_) => (Code::Unauthenticated, "TOKEN_NEEDED", no_field()),
        CallError::Stopping => (Code::Unavailable, "STOPPING", no_field()),
        CallError::NotReady { .. } => (Code::Unavailable, "NOT_READY", no_field()),
        // gRPC libraries never generate these two codes, and no other error of `MutexService` has them.
        CallError::LockBusy { .. } => (Code::Aborted, "LOCK_BUSY", no_field()),
        CallError::LockLost { .. } => (Code::NotFound, "LOCK_LOST", no_field()),
        CallError::LockInterrupted { .. } => (Code::Unavailable, "LOCK_INTERRUPTED", no_field()),
        CallError::Superseded { .. } => (Code::Aborted, "SUPERSEDED", no_field()),
        CallError::LeaderLostStillQueued | CallError::LeaderLostDequeued => {
            (Code::Unavailable, "WAIT_ADRIFT", no_field())
        }
        CallError::WatchLeaderLost => (Code::Unavailable, "WATCH_ADRIFT", no_field()),
        CallError::WaitTooLong => (Code::Unavailable, "WAIT_TOO_LONG", no_field()),
        CallError::DeadlineDequeued | CallError::DeadlineStillQueued => {
            (Code::DeadlineExceeded, "CALLER_DEADLINE", no_field())
        }
        CallError::SessionMismatch { .. } => (Code::InvalidArgument, "BODY_MISMATCH", "session".into()),
        CallError::RevisionCompacted { .. } => (Code::OutOfRange, "REVISION_GONE", "after".into()),
        CallError::FutureRevision { .. } => (Code::OutOfRange, "REVISION_AHEAD", "after".into()),
        CallError::WatchTooSlow { .. } => (Code::ResourceExhausted, "WATCH_TOO_SLOW", "watch_events_max".into()),
        CallError::WatchStopped => (Code::Cancelled, "WATCH_STOPPED", no_field()),
        CallError::LimitReached { limit, .. }
        | CallError::NodeFull { limit, .. }
        | CallError::ConnectionFull { limit, .. } => (Code::ResourceExhausted, "LIMIT_REACHED", (*limit).into()),
        CallError::NoMemoryToWait { .. } => (Code::ResourceExhausted, "LIMIT_REACHED", "memory-mib".into()),
        CallError::TooManyCalls { .. } => (Code::Unavailable, "BUSY", no_field()),
        CallError::RequestTooLarge { .. } => (Code::ResourceExhausted, "TOO_LARGE", "request_bytes_max".into()),
        // Clients retry `Unavailable` (HTTP 503) with backoff, but give up after `ResourceExhausted` (HTTP 429).
        CallError::RateLimited { .. } => (Code::Unavailable, RATE_LIMITED, no_field()),
        CallError::DuplicateOperation { .. } => (Code::InvalidArgument, "DUPLICATE_OPERATION", "id".into()),
        CallError::TooManyConflicts { .. } => (Code::Aborted, "MOVING", no_field()),
        CallError::UnexpectedOutcome { .. } => (Code::Internal, "INTERNAL", no_field()),
    }
}

fn submit_error_parts(error: &SubmitError) -> (Code, &'static str, String) {
    let no_field = String::new;
    match error {
        SubmitError::NoLeader { .. } => (Code::Unavailable, "NO_LEADER", no_field()),
        SubmitError::NotReady { .. } => (Code::Unavailable, "NOT_READY", no_field()),
        SubmitError::Busy { .. } => (Code::Unavailable, "BUSY", no_field()),
        SubmitError::StaleDeadline => (Code::Unavailable, "BEHIND", no_field()),
        SubmitError::OutcomeUnknown => (Code::DeadlineExceeded, "FATE_UNKNOWN", no_field()),
        SubmitError::Denied(denial) => denial_parts(&denial.reason),
        SubmitError::TooLarge { .. } => (Code::ResourceExhausted, "TOO_LARGE", "entry_bytes".into()),
        SubmitError::LevelTooLow { .. } => (Code::FailedPrecondition, "LEVEL_TOO_LOW", no_field()),
        SubmitError::Stopping => (Code::Unavailable, "STOPPING", no_field()),
    }
}

fn transfer_error_parts(error: &TransferLeaderError) -> (Code, &'static str, String) {
    let reason = match error {
        TransferLeaderError::Read(error) => return read_error_parts(error),
        TransferLeaderError::UnknownNode { .. } => "MEMBER_UNKNOWN",
        TransferLeaderError::Unreachable { .. } => "MEMBER_SILENT",
        TransferLeaderError::Lagging { .. } => "MEMBER_BEHIND",
        TransferLeaderError::SingleNode | TransferLeaderError::NotVoter { .. } => "CANNOT_LEAD",
        TransferLeaderError::Failed { .. } => "NOT_TRANSFERRED",
    };
    (Code::FailedPrecondition, reason, "node".into())
}

fn read_error_parts(error: &ReadError) -> (Code, &'static str, String) {
    match error {
        ReadError::NoLeader { .. } => (Code::Unavailable, "NO_LEADER", String::new()),
        ReadError::NotReady { .. } => (Code::Unavailable, "NOT_READY", String::new()),
        ReadError::Stopping => (Code::Unavailable, "STOPPING", String::new()),
    }
}

/// Returns why there is no leader, if the error includes a cause.
fn no_leader_cause(error: &CallError) -> Option<&str> {
    match error {
        CallError::Submit(SubmitError::NoLeader { reason: cause, .. })
        | CallError::Read(ReadError::NoLeader { reason: cause, .. }) => cause.as_deref(),
        _ => None,
    }
}

/// Returns the revision from which the client can resume a watch.
fn resume_revision(error: &CallError) -> Option<Revision> {
    match error {
        CallError::RevisionCompacted { oldest, .. } => Some(*oldest),
        CallError::WatchTooSlow { revision, .. } => Some(*revision),
        _ => None,
    }
}

fn rejection_parts(rejection: &Rejection) -> (Code, &'static str, String) {
    let no_field = String::new;
    match rejection {
        Rejection::NotBootstrapped => (Code::Unavailable, "NOT_FOUNDED", no_field()),
        // Same status as when the node itself rejects the call during the grace period after a restore, without
        // submitting a command.
        Rejection::GracePeriod { .. } => (Code::Unavailable, "NOT_READY", no_field()),
        Rejection::DeadlineExceeded { .. } => (Code::DeadlineExceeded, "TOO_LATE", no_field()),
        Rejection::Invalid { field, .. } => (Code::InvalidArgument, "INVALID_FIELD", field.clone()),
        Rejection::LimitReached { limit, .. } => (Code::ResourceExhausted, "LIMIT_REACHED", limit.clone()),
        Rejection::WrongToken { .. } => (Code::FailedPrecondition, "WRONG_TOKEN", "token".into()),
        Rejection::BodyMismatch => (Code::InvalidArgument, "BODY_MISMATCH", "request_id".into()),
        Rejection::BelowLowWaterMark { .. } => (Code::FailedPrecondition, "ALREADY_ANSWERED", "request_id".into()),
        Rejection::Superseded { .. } => (Code::Aborted, "SUPERSEDED", no_field()),
        Rejection::NoSession { .. } => (Code::NotFound, "NO_SESSION", "session".into()),
        Rejection::PermitLimitConflict { .. } => (Code::FailedPrecondition, "LIMIT_CONFLICT", "limit".into()),
        Rejection::MixedPermitLimits { .. } => (Code::FailedPrecondition, "LIMIT_CONFLICT", no_field()),
        Rejection::WaitCancelled { .. } => (Code::FailedPrecondition, "WAIT_CANCELLED", no_field()),
        Rejection::NotHeld { .. } => (Code::FailedPrecondition, "NOT_HELD", "replaces".into()),
        Rejection::FormatLevel { .. } => (Code::FailedPrecondition, "LEVEL_TOO_LOW", no_field()),
        Rejection::OutdatedAccessVersion { .. } => (Code::FailedPrecondition, "ACCESS_OUTDATED", "version".into()),
        Rejection::Denied(cause) => denial_parts(cause),
        // Another API gets this only for metadata that imitates that of the Redis port.
        Rejection::ClosedToRedis { .. } => (Code::InvalidArgument, "INVALID_FIELD", "metadata".into()),
    }
}

fn denial_parts(cause: &DenialReason) -> (Code, &'static str, String) {
    let (code, reason) = match cause {
        DenialReason::TokenRequired => (Code::Unauthenticated, "TOKEN_NEEDED"),
        DenialReason::UnknownToken => (Code::Unauthenticated, "TOKEN_UNKNOWN"),
        DenialReason::MissingRole { .. } | DenialReason::NotOwner | DenialReason::SecretRequired => {
            (Code::PermissionDenied, "ACCESS_DENIED")
        }
    };
    (code, reason, String::new())
}

/// Returns the error message, which is the same for all APIs.
pub(crate) fn message(error: &CallError) -> String {
    match error {
        CallError::Rejected(Rejection::DeadlineExceeded { .. }) => format!("{error}; nothing was done"),
        CallError::Rejected(Rejection::LimitReached { limit, .. })
            if matches!(limit.as_str(), "leases_max" | "locks_per_lease_max" | "waiters_per_lock_max") =>
        {
            format!("{error}: retry later, or raise it with `leasehold limits set {}=N`", limit.replace('_', "-"))
        }
        CallError::Rejected(Rejection::LimitReached { limit, .. })
            if limit.starts_with("tracked_") || limit.starts_with("delegated_") =>
        {
            format!("{error}: remove a pattern with `leasehold untrack` (`leasehold tracked -A` lists them)")
        }
        other => other.to_string(),
    }
}

pub(crate) fn code(error: &CallError) -> Code {
    status_parts(error).0
}

/// Returns the reason used in `google.rpc.ErrorInfo`.
pub(crate) fn reason(error: &CallError) -> &'static str {
    status_parts(error).1
}

/// Returns the `Retry-After` header for a rate limit. Other errors get none: the header counts whole seconds, and
/// another node can usually respond much sooner.
pub(crate) fn retry_after_header(error: &CallError) -> Option<(HeaderName, HeaderValue)> {
    let CallError::RateLimited { retry_after, .. } = error else { return None };
    Some((RETRY_AFTER, HeaderValue::from(retry_after.as_secs_f64().ceil() as u64)))
}

/// Converts an error to the status of a unary call.
pub(crate) fn to_status(error: &CallError) -> Status {
    let (code, reason, field) = status_parts(error);
    let message = message(error);
    let mut details = ErrorDetails::new();
    let mut metadata = HashMap::new();
    if !field.is_empty() {
        let key = if code == Code::ResourceExhausted { "limit" } else { "field" };
        metadata.insert(key.to_owned(), field.clone());
    }
    if let Some(revision) = resume_revision(error) {
        metadata.insert("revision_index".to_owned(), revision.index.to_string());
        metadata.insert("revision_ordinal".to_owned(), revision.ordinal.to_string());
    }
    metadata.extend(no_leader_cause(error).map(|cause| ("cause".to_owned(), cause.to_owned())));
    details.set_error_info(reason, ERROR_DOMAIN, metadata);
    if code == Code::InvalidArgument {
        details.add_bad_request_violation(field, message.clone());
    }
    if let Some(delay) = error.retry_after() {
        details.set_retry_info(Some(delay));
    }
    Status::with_error_details(code, message, details)
}

/// Converts an error to the result of an operation on a `Connect` stream.
pub(crate) fn to_stream_error(error: &CallError) -> v1::Error {
    let (code, reason, field) = status_parts(error);
    v1::Error {
        code: code.into(),
        message: message(error),
        reason: reason.to_owned(),
        field,
        retry_after_ms: error.retry_after().map_or(0, |delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
        revision: resume_revision(error).map(convert::revision),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_state_machine::{FencingToken, LeaseId, LogTime};

    use super::*;

    #[test]
    fn no_leader_maps_to_unavailable_with_cause_and_retry_delay() {
        let cause = Some("no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)".into());
        let error = CallError::Submit(SubmitError::NoLeader { retry_after: Duration::from_millis(250), reason: cause });
        let status = to_status(&error);
        assert_eq!(status.code(), Code::Unavailable);
        let info = status.get_details_error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("NO_LEADER", "leasehold"));
        assert_eq!(info.metadata["cause"], "no majority: 1 of 3 nodes is reachable (unreachable: 2, 3)");
        assert_eq!(status.get_details_retry_info().unwrap().retry_delay, Some(Duration::from_millis(250)));
        let stream_error = to_stream_error(&error);
        assert_eq!(
            (stream_error.code, stream_error.reason.as_str(), stream_error.retry_after_ms),
            (14, "NO_LEADER", 250)
        );
        let expected = "no leader: no majority: 1 of 3 nodes is reachable (unreachable: 2, 3); nothing was done";
        assert_eq!((status.message(), stream_error.message.as_str()), (expected, expected));
    }

    #[test]
    fn unknown_outcome_message_warns_command_may_be_applied() {
        let status = to_status(&CallError::Submit(SubmitError::OutcomeUnknown));
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(status.message().contains("may have been applied"), "{}", status.message());
        assert_eq!(status.get_details_error_info().unwrap().reason, "FATE_UNKNOWN");
    }

    #[test]
    fn too_late_reports_no_effect_and_is_not_retryable() {
        let error = CallError::Rejected(Rejection::DeadlineExceeded { not_after: LogTime(1), now: LogTime(2) });
        let status = to_status(&error);
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(status.message().contains("nothing was done"), "{}", status.message());
        assert!(!error.is_retryable());
    }

    #[test]
    fn invalid_field_is_named_in_status_and_stream_error() {
        let error = CallError::invalid("locks[0].name", "is empty");
        let status = to_status(&error);
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(status.get_details_bad_request().unwrap().field_violations[0].field, "locks[0].name");
        assert_eq!(to_stream_error(&error).field, "locks[0].name");
    }

    #[test]
    fn state_machine_rejections_map_to_grpc_codes() {
        let code = |rejection: Rejection| status_parts(&CallError::Rejected(rejection)).0;
        assert_eq!(code(Rejection::WrongToken { token: FencingToken(1), name: "a".into() }), Code::FailedPrecondition);
        assert_eq!(code(Rejection::LimitReached { limit: "leases_max".into(), max: 1 }), Code::ResourceExhausted);
        let remedy = message(&CallError::Rejected(Rejection::LimitReached { limit: "leases_max".into(), max: 1 }));
        assert!(remedy.ends_with("`leasehold limits set leases-max=N`"), "{remedy}");
        assert_eq!(code(Rejection::BodyMismatch), Code::InvalidArgument);
        assert_eq!(code(Rejection::Superseded { attempt: 1, latest_attempt: 2 }), Code::Aborted);
        assert_eq!(code(Rejection::NotBootstrapped), Code::Unavailable);
        assert_eq!(code(Rejection::NoSession { session: LeaseId(1), reason: None }), Code::NotFound);
        assert_eq!(
            code(Rejection::PermitLimitConflict { name: "a".into(), limit: 2, requested: 3 }),
            Code::FailedPrecondition
        );
        assert_eq!(code(Rejection::FormatLevel { required: 2, current: 1 }), Code::FailedPrecondition);
    }

    #[test]
    fn watch_errors_include_resume_revision() {
        let at = |index| Revision { index, ordinal: 4 };
        let compacted = CallError::RevisionCompacted { revision: at(3), oldest: at(9) };
        let status = to_status(&compacted);
        assert_eq!(status.code(), Code::OutOfRange);
        assert!(status.message().contains("9.4"), "{}", status.message());
        let metadata = status.get_details_error_info().unwrap().metadata;
        assert_eq!((metadata["revision_index"].as_str(), metadata["revision_ordinal"].as_str()), ("9", "4"));
        assert_eq!(to_stream_error(&compacted).revision, Some(v1::Revision { index: 9, ordinal: 4 }));
        let slow = CallError::WatchTooSlow { revision: at(3), oldest: at(9) };
        assert_eq!(to_stream_error(&slow).revision, Some(v1::Revision { index: 3, ordinal: 4 }));
        assert_eq!((status_parts(&slow).0, status_parts(&slow).1), (Code::ResourceExhausted, "WATCH_TOO_SLOW"));
    }

    #[test]
    fn every_reason_is_documented() {
        let page = include_str!("../../../../docs/reference/errors.md");
        let source = include_str!("status.rs").split("#[cfg(test)]").next().unwrap();
        let is_reason = |word: &&str| word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        let reasons: Vec<&str> = source.split('"').skip(1).step_by(2).filter(is_reason).collect();
        assert!(reasons.len() > 30, "{reasons:?}");
        for reason in reasons {
            assert!(page.contains(&format!("`{reason}`")), "docs/reference/errors.md is missing {reason}");
        }
    }

    #[test]
    fn level_error_includes_required_and_current_level() {
        let error = CallError::Submit(SubmitError::LevelTooLow { needed: 2, level: 1 });
        let status = to_status(&error);
        assert_eq!(status.get_details_error_info().unwrap().reason, "LEVEL_TOO_LOW");
        assert!(
            status.message().contains("level 2") && status.message().contains("at level 1"),
            "{}",
            status.message()
        );
        assert!(!error.is_retryable());
    }
}
