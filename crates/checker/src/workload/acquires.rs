//! Combines all sends of one acquire (the first request, retries and duplicates) into a single outcome.

use std::sync::Arc;

use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer};

use super::wire_recorder::{failure_response, mode_from_proto, qualified_lock_name};
use crate::clock::Moment;
use crate::history::{Acquire, Api, Call, Record, RequestId, Response};

/// The error reason returned by a node that is shutting down.
const REASON_STOPPING: &str = "STOPPING";
/// The default lease TTL, as specified in the .proto file.
const TTL_MS_DEFAULT: u64 = 30_000;

#[derive(Clone, Copy)]
pub(super) struct SentAcquire<'a> {
    pub(super) request: &'a v1::AcquireRequest,
    pub(super) sent_at: Moment,
    pub(super) response: Option<&'a (Moment, Answer)>,
}

/// The outcome of one send for one of its locks.
struct SendOutcome {
    attempt: u32,
    completed_at: Option<Moment>,
    response: Response,
}

/// Returns one record per lock of an acquire. `sends` must be in send order.
pub(super) fn to_records(worker: u32, sends: &[SentAcquire<'_>]) -> Vec<Record> {
    let Some(SentAcquire { request, sent_at, .. }) = sends.first().copied() else { return Vec::new() };
    let record = |lock: &v1::LockRequest| {
        let outcomes = sends.iter().map(|send| send_outcome(send, &lock.name)).collect();
        let (finished_at, response) = combine_outcomes(outcomes);
        Record {
            worker,
            api: Api::LockService,
            lock: qualified_lock_name(&request.namespace, &lock.name),
            invoked_at: sent_at,
            first_sent_at: Some(sent_at),
            completed_at: finished_at.filter(|_| response != Response::Unknown),
            call: Call::Acquire(to_acquire_call(sends, request, lock)),
            response,
        }
    };
    request.locks.iter().map(record).collect()
}

/// Returns a record of how long the client waited on one send of a blocking acquire with a request id. Returns `None`
/// for other acquires, or if the client exited while waiting.
pub(super) fn to_wait_record(worker: u32, send: &SentAcquire<'_>, abandoned_at: Option<Moment>) -> Option<Record> {
    let SentAcquire { request, sent_at, response: answer } = *send;
    let id = request.request_id.filter(|_| request.wait_ms.is_some())?;
    let name = &request.locks.first()?.name;
    let (finished_at, response) = match answer {
        Some((completed_at, answer)) => (*completed_at, response_for_lock(answer, name)),
        None => (abandoned_at?, Response::Unknown),
    };
    let request = RequestId { client: id.client, counter: id.counter };
    Some(Record {
        worker,
        api: Api::LockService,
        lock: "".into(),
        invoked_at: sent_at,
        first_sent_at: Some(sent_at),
        completed_at: Some(finished_at),
        call: Call::Wait { request, attempt: attempt_number(send.request) },
        response,
    })
}

fn to_acquire_call(sends: &[SentAcquire<'_>], request: &v1::AcquireRequest, lock: &v1::LockRequest) -> Acquire {
    let has_own_lease = request.session.is_empty() && request.replaces == 0;
    Acquire {
        request: request.request_id.map(|id| RequestId { client: id.client, counter: id.counter }),
        attempts: sends.iter().map(|send| attempt_number(send.request)).max().unwrap_or(0),
        ttl_ms: if has_own_lease && request.ttl_ms == 0 { TTL_MS_DEFAULT } else { request.ttl_ms },
        wait_ms: sends.iter().rev().find_map(|send| send.request.wait_ms),
        mode: mode_from_proto(lock.mode(), lock.permits, lock.limit),
        session: (!request.session.is_empty()).then(|| Arc::from(request.session.as_str())),
        replaces: (request.replaces != 0).then_some(request.replaces),
        lock_delay_ms: request.lock_delay_ms,
        min_hold_ms: request.min_hold_ms,
        lock_count: u32::try_from(request.locks.len()).unwrap_or(u32::MAX),
        unique_owner: None,
    }
}

/// Returns the attempt number, treating 0 as 1.
fn attempt_number(request: &v1::AcquireRequest) -> u32 {
    request.attempt.max(1)
}

fn send_outcome(send: &SentAcquire<'_>, lock: &str) -> SendOutcome {
    let (completed_at, response) = match send.response {
        Some((completed_at, answer)) => (Some(*completed_at), response_for_lock(answer, lock)),
        None => (None, Response::Unknown),
    };
    SendOutcome { attempt: attempt_number(send.request), completed_at, response }
}

/// Returns the overall outcome of an acquire. If any send was granted, the first grant received wins. Otherwise the
/// last attempt determines the outcome, unless it failed while an earlier attempt may still have been pending.
fn combine_outcomes(mut outcomes: Vec<SendOutcome>) -> (Option<Moment>, Response) {
    let grants = outcomes.iter().filter(|outcomes| matches!(outcomes.response, Response::Granted { .. }));
    if let Some(first) = grants.min_by_key(|outcomes| outcomes.completed_at) {
        return (first.completed_at, first.response.clone());
    }
    outcomes.sort_by_key(|outcomes| outcomes.attempt);
    let mut combined: Option<(Option<Moment>, Response)> = None;
    for duplicates in outcomes.chunk_by(|one, other| one.attempt == other.attempt) {
        let last = combine_duplicates(duplicates);
        let was_pending = combined.as_ref().is_some_and(|(completed_at, response)| {
            *response == Response::Unknown || *completed_at > last.completed_at
        });
        if !(was_pending && matches!(last.response, Response::Failed { .. })) {
            combined = Some((last.completed_at, last.response.clone()));
        }
    }
    combined.unwrap_or((None, Response::Unknown))
}

/// Returns the outcome of an attempt that was sent more than once. The cluster keeps no record of a denial that did not
/// go through the log, so it may still grant a duplicate. If any duplicate got no response, the outcome is therefore
/// unknown.
fn combine_duplicates(duplicates: &[SendOutcome]) -> &SendOutcome {
    let weight = |outcome: &&SendOutcome| match outcome.response {
        Response::Failed { .. } => (0, outcome.completed_at),
        Response::Unknown => (2, None),
        _ => (1, outcome.completed_at),
    };
    duplicates.iter().max_by_key(weight).expect("a chunk is not empty")
}

fn response_for_lock(answer: &Answer, name: &str) -> Response {
    let result = match answer {
        Answer::Acquire(v1::AcquireResponse { result: Some(result), .. }) => result,
        // A request that the node had already forwarded or queued continues after the node stops.
        Answer::Error(error) if error.reason == REASON_STOPPING => return Response::Unknown,
        other => return failure_response(other),
    };
    match result {
        AcquireResult::Granted(granted) => match granted.grants.iter().find(|grant| grant.name == name) {
            Some(grant) => Response::Granted {
                token: grant.token,
                lease: granted.lease.as_str().into(),
                left_ms: granted.ttl_ms,
                needs_confirmation: granted.confirm,
                slot: grant.slot,
                min_hold_ms: granted.min_hold_ms,
            },
            // This is the response to a duplicate request, and this lock had already been released by then.
            None => Response::Ended { reason: "no longer among the grants".into() },
        },
        AcquireResult::Busy(_) => Response::Held,
        AcquireResult::WaitEnded(_) => Response::WaitEnded,
        AcquireResult::Deadlock(_) => Response::Deadlock,
        AcquireResult::Ended(ended) => Response::Ended { reason: ended.reason().as_str_name().into() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_response(code: tonic::Code, reason: &str) -> Answer {
        Answer::Error(v1::Error { code: code.into(), reason: reason.into(), ..Default::default() })
    }

    fn limit_response() -> Answer {
        error_response(tonic::Code::ResourceExhausted, "LIMIT")
    }

    fn held_response() -> Answer {
        Answer::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Busy(v1::Busy::default())), priority: 0 })
    }

    fn granted_response(token: u64) -> Answer {
        let grants = vec![v1::Grant { name: "a".into(), token, ..Default::default() }];
        let granted = v1::Granted { grants, ..Default::default() };
        Answer::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(granted)), priority: 0 })
    }

    type TimedResponse = Option<(Moment, Answer)>;

    /// Returns the outcome of sends that are 10 time units apart. Each has an attempt number and an optional response
    /// with its time.
    fn combined_outcome(sends: &[(u32, Option<(u64, Answer)>)]) -> (Option<Moment>, Response) {
        let requests: Vec<(v1::AcquireRequest, Moment, TimedResponse)> = (1..)
            .zip(sends)
            .map(|(number, (attempt, answer))| {
                let request = v1::AcquireRequest {
                    locks: vec![v1::LockRequest { name: "a".into(), ..Default::default() }],
                    request_id: Some(v1::RequestId { client: 1, counter: 2 }),
                    attempt: *attempt,
                    ..Default::default()
                };
                (
                    request,
                    Moment(number * 10),
                    answer.clone().map(|(completed_at, answer)| (Moment(completed_at), answer)),
                )
            })
            .collect();
        let sends: Vec<SentAcquire<'_>> = requests
            .iter()
            .map(|(request, at, answer)| SentAcquire { request, sent_at: *at, response: answer.as_ref() })
            .collect();
        let [record] = <[Record; 1]>::try_from(to_records(1, &sends)).unwrap();
        assert_eq!(record.invoked_at, Moment(10));
        (record.completed_at, record.response)
    }

    #[test]
    fn outcome_is_unknown_if_unanswered_send_may_have_taken_effect() {
        assert!(matches!(
            combined_outcome(&[(1, Some((15, limit_response())))]),
            (Some(Moment(15)), Response::Failed { .. })
        ));
        assert_eq!(combined_outcome(&[(1, Some((15, limit_response()))), (2, None)]), (None, Response::Unknown));
        let rejected_later = combined_outcome(&[(1, None), (2, Some((25, limit_response())))]);
        assert_eq!(rejected_later, (None, Response::Unknown), "the first send may have succeeded");
        assert_eq!(
            combined_outcome(&[(1, None), (2, Some((25, held_response())))]),
            (Some(Moment(25)), Response::Held)
        );
    }

    /// Found by simulation seed 108: the queued request caused a denial, for which the checker found no reason.
    #[test]
    fn rejected_retry_does_not_end_wait_of_earlier_attempt() {
        let result = Some(AcquireResult::WaitEnded(Default::default()));
        let sends = [
            (1, Some((90, Answer::Acquire(v1::AcquireResponse { result, priority: 0 })))),
            (2, Some((25, limit_response()))),
        ];
        assert_eq!(combined_outcome(&sends), (Some(Moment(90)), Response::WaitEnded));
    }

    #[test]
    fn error_that_may_leave_an_effect_leaves_outcome_unknown() {
        let unavailable =
            [REASON_STOPPING, "WAIT_ADRIFT", "WAIT_TOO_LONG"].map(|reason| (tonic::Code::Unavailable, reason));
        for (code, reason) in unavailable.into_iter().chain([(tonic::Code::Internal, "INTERNAL")]) {
            let error = error_response(code, reason);
            assert_eq!(combined_outcome(&[(1, Some((15, error)))]), (None, Response::Unknown), "{reason}");
        }
    }

    #[test]
    fn earliest_grant_response_wins_across_attempts() {
        let both = combined_outcome(&[(1, Some((40, granted_response(7)))), (2, Some((25, granted_response(7))))]);
        assert!(matches!(both, (Some(Moment(25)), Response::Granted { token: 7, .. })), "{both:?}");
        let one =
            combined_outcome(&[(1, Some((40, granted_response(7)))), (2, Some((25, held_response()))), (3, None)]);
        assert!(matches!(one, (Some(Moment(40)), Response::Granted { .. })), "{one:?}");
    }

    #[test]
    fn unanswered_duplicate_of_denied_attempt_leaves_outcome_unknown() {
        assert_eq!(combined_outcome(&[(0, Some((15, held_response()))), (1, None)]), (None, Response::Unknown));
        assert_eq!(
            combined_outcome(&[(1, Some((15, held_response()))), (1, Some((25, limit_response())))]),
            (Some(Moment(15)), Response::Held)
        );
        assert_eq!(
            combined_outcome(&[(1, None), (1, None), (2, Some((35, held_response())))]),
            (Some(Moment(35)), Response::Held)
        );
    }
}
