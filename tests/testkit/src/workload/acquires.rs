//! What all sends of one acquire came to.

use std::sync::Arc;

use leasehold_proto::v1::acquire_response::Result as Acquired;
use leasehold_proto::v1::{self, answer::Answer};
use leasehold_state_machine::RequestId;

use super::wire::{failed, lock_of, mode};
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

/// Reason of the error of a node that stops.
const STOPPING: &str = "STOPPING";
/// What a lease of its own lasts if nothing is said, as the .proto has it.
const TTL_MS_DEFAULT: u64 = 30_000;

/// One send.
#[derive(Clone, Copy)]
pub(super) struct Sent<'a> {
    pub(super) request: &'a v1::AcquireRequest,
    pub(super) at: Moment,
    pub(super) answer: Option<&'a (Moment, Answer)>,
}

/// What one send was told of one of its locks.
struct Told {
    attempt: u32,
    done: Option<Moment>,
    response: Response,
}

/// A record for each lock of the acquire that was sent so often, in the order of its sends.
pub(super) fn records(worker: u32, sends: &[Sent<'_>]) -> Vec<Record> {
    let Some(Sent { request, at, .. }) = sends.first().copied() else { return Vec::new() };
    let record = |lock: &v1::LockRequest| {
        let told = sends.iter().map(|send| told(send, &lock.name)).collect();
        let (complete, response) = came_to(told);
        Record {
            worker,
            lock: lock_of(&request.namespace, &lock.name),
            invoke: at,
            first_send: Some(at),
            complete: complete.filter(|_| response != Response::Unknown),
            call: Call::Acquire(call(sends, request, lock)),
            response,
        }
    };
    request.locks.iter().map(record).collect()
}

/// How long one send was listened to, if it may wait and has a request id. Not known where the client ended with it.
pub(super) fn wait(worker: u32, send: &Sent<'_>, given_up: Option<Moment>) -> Option<Record> {
    let Sent { request, at, answer } = *send;
    let id = request.request_id.filter(|_| request.wait_ms.is_some())?;
    let name = &request.locks.first()?.name;
    let (complete, response) = match answer {
        Some((done, answer)) => (*done, acquired(answer, name)),
        None => (given_up?, Response::Unknown),
    };
    let request = RequestId { client: id.client, counter: id.counter };
    Some(Record {
        worker,
        lock: "".into(),
        invoke: at,
        first_send: Some(at),
        complete: Some(complete),
        call: Call::Wait { request, attempt: attempt(send.request) },
        response,
    })
}

fn call(sends: &[Sent<'_>], request: &v1::AcquireRequest, lock: &v1::LockRequest) -> Acquire {
    let own = request.session.is_empty() && request.replaces == 0;
    Acquire {
        request: request.request_id.map(|id| RequestId { client: id.client, counter: id.counter }),
        attempts: sends.iter().map(|send| attempt(send.request)).max().unwrap_or(0),
        ttl_ms: if own && request.ttl_ms == 0 { TTL_MS_DEFAULT } else { request.ttl_ms },
        wait_ms: sends.iter().rev().find_map(|send| send.request.wait_ms),
        mode: mode(lock.mode(), lock.permits, lock.limit),
        session: (!request.session.is_empty()).then(|| Arc::from(request.session.as_str())),
        replaces: (request.replaces != 0).then_some(request.replaces),
        lock_delay_ms: request.lock_delay_ms,
        locks: u32::try_from(request.locks.len()).unwrap_or(u32::MAX),
    }
}

/// 0 means 1.
fn attempt(request: &v1::AcquireRequest) -> u32 {
    request.attempt.max(1)
}

fn told(send: &Sent<'_>, lock: &str) -> Told {
    let (done, response) = match send.answer {
        Some((done, answer)) => (Some(*done), acquired(answer, lock)),
        None => (None, Response::Unknown),
    };
    Told { attempt: attempt(send.request), done, response }
}

/// A grant is what it came to, whatever other sends were told: the first one that was heard of. Otherwise what the last
/// attempt was told counts; and of one that was told nothing nobody knows, also where a later one did nothing.
fn came_to(mut told: Vec<Told>) -> (Option<Moment>, Response) {
    let grants = told.iter().filter(|told| matches!(told.response, Response::Granted { .. }));
    if let Some(first) = grants.min_by_key(|told| told.done) {
        return (first.done, first.response.clone());
    }
    told.sort_by_key(|told| told.attempt);
    let mut all: Option<(Option<Moment>, Response)> = None;
    for copies in told.chunk_by(|one, other| one.attempt == other.attempt) {
        let last = of_copies(copies);
        let is_known = !matches!((&all, &last.response), (Some((_, Response::Unknown)), Response::Failed { .. }));
        if is_known {
            all = Some((last.done, last.response.clone()));
        }
    }
    all.unwrap_or((None, Response::Unknown))
}

/// Of the same attempt, sent more than once. A refusal that needed no log entry is not remembered, so another copy may
/// yet be granted: of one that was told nothing nobody knows.
fn of_copies(copies: &[Told]) -> &Told {
    let weight = |told: &&Told| match told.response {
        Response::Failed { .. } => (0, told.done),
        Response::Unknown => (2, None),
        _ => (1, told.done),
    };
    copies.iter().max_by_key(weight).expect("a chunk is not empty")
}

/// What an acquire came to for one of its locks.
fn acquired(answer: &Answer, name: &str) -> Response {
    let result = match answer {
        Answer::Acquire(v1::AcquireResponse { result: Some(result) }) => result,
        // What the node had sent on, or put into a queue, goes on without it.
        Answer::Error(error) if error.reason == STOPPING => return Response::Unknown,
        other => return failed(Some(other)),
    };
    match result {
        Acquired::Granted(granted) => match granted.grants.iter().find(|grant| grant.name == name) {
            Some(grant) => Response::Granted {
                token: grant.token,
                lease: granted.lease.as_str().into(),
                left_ms: granted.ttl_ms,
                confirm: granted.confirm,
            },
            // A duplicate was answered after this one of its locks had been released.
            None => Response::Ended { reason: "no longer among the grants".into() },
        },
        Acquired::Held(_) => Response::Held,
        Acquired::WaitEnded(_) => Response::WaitEnded,
        Acquired::Deadlock(_) => Response::Deadlock,
        Acquired::Ended(ended) => Response::Ended { reason: ended.reason().as_str_name().into() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: tonic::Code, reason: &str) -> Answer {
        Answer::Error(v1::Error { code: code.into(), reason: reason.into(), ..Default::default() })
    }

    fn refused() -> Answer {
        error(tonic::Code::ResourceExhausted, "LIMIT")
    }

    fn held() -> Answer {
        Answer::Acquire(v1::AcquireResponse { result: Some(Acquired::Held(v1::Held::default())) })
    }

    fn granted(token: u64) -> Answer {
        let grants = vec![v1::Grant { name: "a".into(), token, ..Default::default() }];
        let granted = v1::Granted { grants, ..Default::default() };
        Answer::Acquire(v1::AcquireResponse { result: Some(Acquired::Granted(granted)) })
    }

    type Told = Option<(Moment, Answer)>;

    /// Of sends with these attempts, each 10 after the one before, and what each was told when.
    fn came_to(sends: &[(u32, Option<(u64, Answer)>)]) -> (Option<Moment>, Response) {
        let made: Vec<(v1::AcquireRequest, Moment, Told)> = (1..)
            .zip(sends)
            .map(|(number, (attempt, answer))| {
                let request = v1::AcquireRequest {
                    locks: vec![v1::LockRequest { name: "a".into(), ..Default::default() }],
                    request_id: Some(v1::RequestId { client: 1, counter: 2 }),
                    attempt: *attempt,
                    ..Default::default()
                };
                (request, Moment(number * 10), answer.clone().map(|(done, answer)| (Moment(done), answer)))
            })
            .collect();
        let sends: Vec<Sent<'_>> =
            made.iter().map(|(request, at, answer)| Sent { request, at: *at, answer: answer.as_ref() }).collect();
        let [record] = <[Record; 1]>::try_from(records(1, &sends)).unwrap();
        assert_eq!(record.invoke, Moment(10));
        (record.complete, record.response)
    }

    #[test]
    fn of_an_acquire_whose_last_send_was_told_nothing_nobody_knows() {
        assert!(matches!(came_to(&[(1, Some((15, refused())))]), (Some(Moment(15)), Response::Failed { .. })));
        assert_eq!(came_to(&[(1, Some((15, refused()))), (2, None)]), (None, Response::Unknown));
        let refused_later = came_to(&[(1, None), (2, Some((25, refused())))]);
        assert_eq!(refused_later, (None, Response::Unknown), "the first one may have done it");
        assert_eq!(came_to(&[(1, None), (2, Some((25, held())))]), (Some(Moment(25)), Response::Held));
    }

    #[test]
    fn a_wait_goes_on_without_the_node_that_stops() {
        let stopping = error(tonic::Code::Unavailable, STOPPING);
        assert_eq!(came_to(&[(1, Some((15, stopping)))]), (None, Response::Unknown));
    }

    #[test]
    fn the_first_grant_that_is_heard_of_counts_whichever_send_it_answers() {
        let both = came_to(&[(1, Some((40, granted(7)))), (2, Some((25, granted(7))))]);
        assert!(matches!(both, (Some(Moment(25)), Response::Granted { token: 7, .. })), "{both:?}");
        let one = came_to(&[(1, Some((40, granted(7)))), (2, Some((25, held()))), (3, None)]);
        assert!(matches!(one, (Some(Moment(40)), Response::Granted { .. })), "{one:?}");
    }

    #[test]
    fn a_copy_that_was_told_nothing_may_be_granted_after_another_one_was_refused() {
        assert_eq!(came_to(&[(0, Some((15, held()))), (1, None)]), (None, Response::Unknown));
        assert_eq!(came_to(&[(1, Some((15, held()))), (1, Some((25, refused())))]), (Some(Moment(15)), Response::Held));
        assert_eq!(came_to(&[(1, None), (1, None), (2, Some((35, held())))]), (Some(Moment(35)), Response::Held));
    }
}
