//! Converts a client's requests and responses into history records.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_client::Observer;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use tonic::Code;

use super::acquires::{self, SentAcquire};
use crate::clock::Moment;
use crate::history::{
    Acquire, Api, Call, Mode, ObservedHolder, OpenSession, Record, Release, Renew, RequestAge, RequestId, Response,
};

/// Records every operation of one client at the wire level, including retries, renewals and other background requests.
#[derive(Debug)]
pub struct WireRecorder {
    worker: u32,
    sent_operations: Mutex<Vec<SentOperation>>,
    grant_count: AtomicU64,
}

#[derive(Debug)]
struct SentOperation {
    sent_at: Moment,
    operation: Operation,
    response: Option<(Moment, Answer)>,
    /// When the client stopped waiting for the response.
    abandoned_at: Option<Moment>,
}

/// A lease that an acquire created for itself, rather than one that belongs to a session.
struct StandaloneLease {
    lock: Arc<str>,
    token: u64,
    ttl_ms: u64,
}

/// Resolves the lease, session and request ids that later operations refer to.
#[derive(Default)]
struct IdLookup {
    leases: HashMap<Arc<str>, StandaloneLease>,
    session_ttls_ms: HashMap<Arc<str>, u64>,
    locks_by_request: HashMap<RequestId, Arc<str>>,
}

impl WireRecorder {
    /// Creates a recorder for one worker.
    #[must_use]
    pub fn new(worker: u32) -> Self {
        Self { worker, sent_operations: Mutex::default(), grant_count: AtomicU64::new(0) }
    }

    /// Returns the number of acquire responses that contained a grant.
    pub fn grant_count(&self) -> u64 {
        self.grant_count.load(Ordering::Relaxed)
    }

    /// Records a sent operation and returns its sequence number.
    pub fn record_request(&self, sent_at: Moment, operation: Operation) -> u64 {
        let mut sends = self.sent_operations.lock().unwrap_or_else(PoisonError::into_inner);
        sends.push(SentOperation { sent_at, operation, response: None, abandoned_at: None });
        sends.len() as u64 - 1
    }

    /// Records the response to the operation with this sequence number.
    pub fn record_response(&self, number: u64, at: Moment, answer: Answer) {
        if matches!(answer, Answer::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(_)), .. })) {
            self.grant_count.fetch_add(1, Ordering::Relaxed);
        }
        let mut sends = self.sent_operations.lock().unwrap_or_else(PoisonError::into_inner);
        let send = usize::try_from(number).ok().and_then(|number| sends.get_mut(number));
        // Keep only the first response. A watch has several, but produces no records.
        if let Some(send) = send.filter(|send| send.response.is_none()) {
            send.response = Some((at, answer));
        }
    }

    /// Records that the client stopped waiting for the response to this operation.
    pub fn record_abandoned(&self, number: u64, at: Moment) {
        let mut sends = self.sent_operations.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(send) = usize::try_from(number).ok().and_then(|number| sends.get_mut(number)) {
            send.abandoned_at.get_or_insert(at);
        }
    }

    /// Returns the records so far. An acquire and its retries are merged into one record per lock.
    pub fn records(&self) -> Vec<Record> {
        let sends = self.sent_operations.lock().unwrap_or_else(PoisonError::into_inner);
        let mut acquires: BTreeMap<(u64, u64, usize), Vec<SentAcquire<'_>>> = BTreeMap::new();
        let (mut rest, mut waits) = (Vec::new(), Vec::new());
        for (number, send) in (1..).zip(sends.iter()) {
            match &send.operation {
                Operation::Acquire(request) => {
                    // Without a request id, retries cannot be matched, so each message counts as a separate acquire.
                    let id = request.request_id.map_or((0, 0, number), |id| (id.client, id.counter, 0));
                    let sent = SentAcquire { request, sent_at: send.sent_at, response: send.response.as_ref() };
                    acquires.entry(id).or_default().push(sent);
                    waits.extend(acquires::to_wait_record(self.worker, &sent, send.abandoned_at));
                }
                other => rest.push((send, other)),
            }
        }
        let mut records: Vec<Record> =
            acquires.values().flat_map(|sends| acquires::to_records(self.worker, sends)).collect();
        let lookup = IdLookup::from_records(records.iter(), &sends);
        for (send, operation) in rest {
            self.add_records(&mut records, send, operation, &lookup);
        }
        records.append(&mut waits);
        records
    }

    fn add_records(&self, records: &mut Vec<Record>, send: &SentOperation, operation: &Operation, lookup: &IdLookup) {
        let answer = send.response.as_ref().map(|(_, answer)| answer);
        // `at` is the position of the lock or lease within the operation.
        let mut push = |lock: Arc<str>, call: Call, at: usize| {
            let response = to_response(operation, answer, at);
            let completed_at = send.response.as_ref().map(|(time, _)| *time).filter(|_| response != Response::Unknown);
            let (worker, invoked_at, first_sent_at) = (self.worker, send.sent_at, Some(send.sent_at));
            records.push(Record {
                worker,
                api: Api::LockService,
                lock,
                invoked_at,
                first_sent_at,
                completed_at,
                call,
                response,
            });
        };
        let no_lock = || Arc::<str>::from("");
        match operation {
            Operation::OpenSession(request) => {
                let call = OpenSession { session: request.session.as_str().into(), ttl_ms: request.ttl_ms };
                push(no_lock(), Call::OpenSession(call), 0);
            }
            Operation::Renew(request) => {
                for (at, requested) in request.leases.iter().enumerate() {
                    let Some((lock, call)) = lookup.resolve_renewal(requested) else { continue };
                    push(lock, Call::Renew(call), at);
                }
            }
            Operation::Release(request) => {
                for (at, (name, token)) in released_locks(request).into_iter().enumerate() {
                    push(qualified_lock_name(&request.namespace, name), Call::Release(Release { token }), at);
                }
            }
            Operation::ForceRelease(request) => {
                let call = Call::ForceRelease(Release { token: request.token });
                push(qualified_lock_name(&request.namespace, &request.name), call, 0);
            }
            Operation::CloseLease(request) => push(no_lock(), Call::CloseLease(request.lease.as_str().into()), 0),
            Operation::SetValue(request) => {
                let call = Call::SetValue { token: request.token, version: request.version };
                push(qualified_lock_name(&request.namespace, &request.name), call, 0);
            }
            Operation::Cancel(request) => {
                let id = request.request_id.unwrap_or_default();
                let id = RequestId { client: id.client, counter: id.counter };
                push(lookup.locks_by_request.get(&id).cloned().unwrap_or_else(no_lock), Call::Cancel(id), 0);
            }
            Operation::Get(request) if !request.stale => {
                push(qualified_lock_name(&request.namespace, &request.name), Call::Get, 0);
            }
            // Each lock of a page counts as a read of that lock.
            Operation::List(request) if !request.stale => {
                let Some(Answer::List(page)) = answer else { return };
                for (at, lock) in page.locks.iter().enumerate() {
                    push(qualified_lock_name(&lock.namespace, &lock.name), Call::Get, at);
                }
            }
            Operation::Acquire(_)
            | Operation::Get(_)
            | Operation::List(_)
            | Operation::CheckToken(_)
            | Operation::GetSession(_)
            | Operation::ListSessions(_)
            | Operation::Watch(_)
            | Operation::StopWatch(_) => {}
        }
    }
}

impl IdLookup {
    fn from_records<'a>(acquires: impl Iterator<Item = &'a Record>, sends: &[SentOperation]) -> Self {
        let mut lookup = Self::default();
        for record in acquires {
            if let Some((acquire, token, lease)) = record.as_grant()
                && acquire.session.is_none()
                && acquire.replaces.is_none()
            {
                let own = StandaloneLease { lock: record.lock.clone(), token, ttl_ms: acquire.ttl_ms };
                lookup.leases.entry(lease.into()).or_insert(own);
            }
            if let Call::Acquire(Acquire { request: Some(request), .. }) = &record.call {
                lookup.locks_by_request.entry(*request).or_insert_with(|| record.lock.clone());
            }
        }
        for send in sends {
            if let Operation::OpenSession(request) = &send.operation {
                lookup.session_ttls_ms.insert(request.session.as_str().into(), request.ttl_ms);
            }
        }
        lookup
    }

    /// Returns the first lock under the lease (empty for a session) and the `Renew` call. Returns `None` if this client
    /// did not create the lease or session.
    fn resolve_renewal(&self, requested: &v1::RenewLease) -> Option<(Arc<str>, Renew)> {
        let requested_or = |ttl_ms| if requested.ttl_ms == 0 { ttl_ms } else { requested.ttl_ms };
        let lease: Arc<str> = requested.lease.as_str().into();
        if let Some(own) = self.leases.get(&lease) {
            return Some((own.lock.clone(), Renew { lease, token: Some(own.token), ttl_ms: requested_or(own.ttl_ms) }));
        }
        let ttl_ms = requested_or(*self.session_ttls_ms.get(&lease)?);
        Some(("".into(), Renew { lease, token: None, ttl_ms }))
    }
}

/// Returns the outcome of an operation other than an acquire, for the lock or lease at position `at` within it.
fn to_response(operation: &Operation, answer: Option<&Answer>, at: usize) -> Response {
    let Some(answer) = answer else { return Response::Unknown };
    match (operation, answer) {
        (Operation::OpenSession(_), Answer::OpenSession(opened)) => Response::Opened { left_ms: opened.ttl_ms },
        (Operation::Renew(_), Answer::Renew(renewed)) => match renewed.leases.get(at) {
            Some(renewed) if renewed.alive && renewed.error.is_none() && !renewed.untouched => {
                Response::Renewed { left_ms: renewed.ttl_ms }
            }
            Some(renewed) if renewed.alive || renewed.error.is_some() => {
                let unchanged =
                    || Response::Failed { cause: "NOT_RENEWED".into(), error: "the lease is unchanged".into() };
                renewed.error.as_ref().map_or_else(unchanged, |error| rejection(&error.reason, &error.message))
            }
            _ => Response::LeaseGone,
        },
        (Operation::Release(_), Answer::Release(released)) => {
            Response::Released(released.locks.get(at).map_or(released.released, |lock| lock.released))
        }
        (Operation::ForceRelease(_), Answer::ForceRelease(released)) => Response::Released(released.released),
        (Operation::CloseLease(_), Answer::CloseLease(closed)) => Response::Closed(closed.closed),
        (Operation::SetValue(_), Answer::SetValue(set)) if set.set => Response::ValueSet { version: set.version },
        (Operation::SetValue(_), Answer::SetValue(_)) => rejection("NOT_SET", "the grant or the version is outdated"),
        (Operation::Cancel(_), Answer::Cancel(_)) => Response::Cancelled,
        (Operation::Get(_), Answer::Get(v1::GetResponse { lock: Some(lock) })) => to_read(lock),
        (Operation::List(_), Answer::List(page)) => to_read(&page.locks[at]),
        _ => failure_response(answer),
    }
}

pub(super) fn to_read(lock: &v1::LockInfo) -> Response {
    let age = |owner: &str, token, age_ms| RequestAge { owner: owner.into(), token, age_ms };
    let held = lock.holders.iter().map(|holder| age(&holder.owner, Some(holder.token), holder.held_ms));
    let queued = lock.waiters.iter().map(|waiter| age(&waiter.owner, None, waiter.waited_ms));
    let holders = lock.holders.iter().map(to_observed_holder).collect();
    Response::Read { revision: lock.revision, holders, ages: held.chain(queued).collect() }
}

fn to_observed_holder(holder: &v1::Holder) -> ObservedHolder {
    let mode = mode_from_proto(holder.mode(), holder.permits, holder.limit);
    ObservedHolder { token: holder.token, left_ms: holder.left_ms, mode }
}

/// Returns the names and tokens in a release, in either its single-lock or multi-lock form.
fn released_locks(request: &v1::ReleaseRequest) -> Vec<(&str, u64)> {
    if request.locks.is_empty() {
        return vec![(&request.name, request.token)];
    }
    request.locks.iter().map(|lock| (lock.name.as_str(), lock.token)).collect()
}

pub(super) fn mode_from_proto(mode: v1::Mode, permits: u32, limit: u32) -> Mode {
    match mode {
        v1::Mode::Unspecified | v1::Mode::Exclusive => Mode::Exclusive,
        v1::Mode::Shared => Mode::Shared,
        v1::Mode::Permits => Mode::Permits { permits, limit },
    }
}

/// Classifies an error or unexpected response as a definite failure or an unknown outcome.
pub(super) fn failure_response(answer: &Answer) -> Response {
    let Answer::Error(error) = answer else { return rejection("UNEXPECTED_RESPONSE", &format!("{answer:?}")) };
    match Code::from(error.code) {
        Code::Unknown | Code::Internal | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => Response::Unknown,
        // The request stays queued, and may still be granted.
        _ if ["WAIT_ADRIFT", "WAIT_TOO_LONG"].contains(&error.reason.as_str()) => Response::Unknown,
        _ => rejection(&error.reason, &error.message),
    }
}

pub(super) fn rejection(reason: &str, message: &str) -> Response {
    Response::Failed { cause: reason.into(), error: format!("{reason}: {message}").into() }
}

pub(super) fn qualified_lock_name(namespace: &str, name: &str) -> Arc<str> {
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    format!("{namespace}/{name}").into()
}

impl Observer for WireRecorder {
    fn sent(&self, operation: &Operation) -> u64 {
        self.record_request(Moment::now(), operation.clone())
    }

    fn answered(&self, number: u64, answer: &Answer) {
        self.record_response(number, Moment::now(), answer.clone());
    }

    fn given_up(&self, number: u64) {
        self.record_abandoned(number, Moment::now());
    }
}
