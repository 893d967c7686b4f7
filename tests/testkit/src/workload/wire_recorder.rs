//! Converts a client's requests and responses into history records.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use leasehold_client::Observer;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use leasehold_state_machine::{Mode, RequestId};

use super::acquires::{self, AcquireSend};
use crate::clock::Moment;
use crate::history::{Acquire, Call, ObservedHolder, OpenSession, Record, Release, Renew, Response};

/// Records every operation of one client at the wire level, including retries, renewals and other background requests.
#[derive(Debug)]
pub struct WireRecorder {
    worker: u32,
    sends: Mutex<Vec<SentOperation>>,
    grant_count: AtomicU64,
}

#[derive(Debug)]
struct SentOperation {
    sent_at: Moment,
    operation: Operation,
    answer: Option<(Moment, Answer)>,
    /// When the client stopped waiting for the response.
    abandoned_at: Option<Moment>,
}

/// A lease created by an acquire, as opposed to a session.
struct OwnLease {
    lock: Arc<str>,
    token: u64,
    ttl_ms: u64,
}

/// Resolves the lease, session and request ids that later operations refer to.
#[derive(Default)]
struct IdLookup {
    leases: HashMap<Arc<str>, OwnLease>,
    session_ttls_ms: HashMap<Arc<str>, u64>,
    locks_by_request: HashMap<RequestId, Arc<str>>,
}

impl WireRecorder {
    /// Creates a recorder for one worker.
    #[must_use]
    pub fn new(worker: u32) -> Self {
        Self { worker, sends: Mutex::default(), grant_count: AtomicU64::new(0) }
    }

    /// Returns the number of acquire responses that contained a grant.
    pub fn grant_count(&self) -> u64 {
        self.grant_count.load(Ordering::Relaxed)
    }

    /// Records a sent operation and returns its sequence number.
    pub(crate) fn record_request(&self, sent_at: Moment, operation: Operation) -> u64 {
        let mut sends = self.sends.lock().unwrap_or_else(PoisonError::into_inner);
        sends.push(SentOperation { sent_at, operation, answer: None, abandoned_at: None });
        sends.len() as u64 - 1
    }

    /// Records the response to the operation with this sequence number.
    pub(crate) fn record_response(&self, number: u64, at: Moment, answer: Answer) {
        if is_grant(&answer) {
            self.grant_count.fetch_add(1, Ordering::Relaxed);
        }
        let mut sends = self.sends.lock().unwrap_or_else(PoisonError::into_inner);
        let send = usize::try_from(number).ok().and_then(|number| sends.get_mut(number));
        // Keep only the first response. A watch has several, but produces no records.
        if let Some(send) = send.filter(|send| send.answer.is_none()) {
            send.answer = Some((at, answer));
        }
    }

    /// Records that the client stopped waiting for the response to this operation.
    pub(crate) fn record_abandoned(&self, number: u64, at: Moment) {
        let mut sends = self.sends.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(send) = usize::try_from(number).ok().and_then(|number| sends.get_mut(number)) {
            send.abandoned_at.get_or_insert(at);
        }
    }

    /// Returns the records so far. All sends of an acquire are merged into one record per lock.
    pub fn records(&self) -> Vec<Record> {
        let sends = self.sends.lock().unwrap_or_else(PoisonError::into_inner);
        let mut acquires: BTreeMap<(u64, u64, usize), Vec<AcquireSend<'_>>> = BTreeMap::new();
        let (mut rest, mut waits) = (Vec::new(), Vec::new());
        for (number, send) in (1..).zip(sends.iter()) {
            match &send.operation {
                Operation::Acquire(request) => {
                    // Without an id, each send is a separate request.
                    let id = request.request_id.map_or((0, 0, number), |id| (id.client, id.counter, 0));
                    let sent = AcquireSend { request, sent_at: send.sent_at, answer: send.answer.as_ref() };
                    acquires.entry(id).or_default().push(sent);
                    waits.extend(acquires::wait_record(self.worker, &sent, send.abandoned_at));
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
        let answer = send.answer.as_ref().map(|(_, answer)| answer);
        let responded_at = send.answer.as_ref().map(|(at, _)| *at);
        let mut push = |lock: Arc<str>, call: Call, response: Response| {
            records.push(self.new_record(lock, send.sent_at, responded_at, call, response));
        };
        let no_lock = || Arc::<str>::from("");
        match operation {
            Operation::OpenSession(request) => {
                let response = match answer {
                    Some(Answer::OpenSession(opened)) => Response::Opened { left_ms: opened.ttl_ms },
                    other => failure_response(other),
                };
                let call = OpenSession { session: request.session.as_str().into(), ttl_ms: request.ttl_ms };
                push(no_lock(), Call::OpenSession(call), response);
            }
            Operation::Renew(request) => {
                for (at, requested) in request.leases.iter().enumerate() {
                    let Some((lock, call)) = lookup.resolve_renewal(requested) else { continue };
                    push(lock, Call::Renew(call), renew_response(answer, at));
                }
            }
            Operation::Release(request) => {
                let locks = released_locks(request);
                for (at, (name, token)) in locks.into_iter().enumerate() {
                    let response = release_response(answer, at);
                    push(qualified_lock_name(&request.namespace, name), Call::Release(Release { token }), response);
                }
            }
            Operation::ForceRelease(request) => {
                let response = match answer {
                    Some(Answer::ForceRelease(released)) => Response::Released(released.released),
                    other => failure_response(other),
                };
                let call = Call::ForceRelease(Release { token: request.token });
                push(qualified_lock_name(&request.namespace, &request.name), call, response);
            }
            Operation::CloseLease(request) => {
                let response = match answer {
                    Some(Answer::CloseLease(closed)) => Response::Closed(closed.closed),
                    other => failure_response(other),
                };
                push(no_lock(), Call::CloseLease(request.lease.as_str().into()), response);
            }
            Operation::SetValue(request) => {
                let response = match answer {
                    Some(Answer::SetValue(set)) if set.set => Response::ValueSet { version: set.version },
                    other => failure_response(other),
                };
                let call = Call::SetValue { token: request.token, version: request.version };
                push(qualified_lock_name(&request.namespace, &request.name), call, response);
            }
            Operation::Cancel(request) => {
                let id = request.request_id.unwrap_or_default();
                let id = RequestId { client: id.client, counter: id.counter };
                let response = match answer {
                    Some(Answer::Cancel(_)) => Response::Cancelled,
                    other => failure_response(other),
                };
                let lock = lookup.locks_by_request.get(&id).cloned().unwrap_or_else(no_lock);
                push(lock, Call::Cancel(id), response);
            }
            Operation::Get(request) if !request.stale => {
                push(qualified_lock_name(&request.namespace, &request.name), Call::Get, read_response(answer));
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

    fn new_record(
        &self,
        lock: Arc<str>,
        sent: Moment,
        responded_at: Option<Moment>,
        call: Call,
        response: Response,
    ) -> Record {
        let completed_at = if response == Response::Unknown { None } else { responded_at };
        Record { worker: self.worker, lock, invoked_at: sent, first_sent_at: Some(sent), completed_at, call, response }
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
                let own = OwnLease { lock: record.lock.clone(), token, ttl_ms: acquire.ttl_ms };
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

    /// Returns the first lock under the lease and the `Renew` call, or `None` if this client did not create the lease
    /// or session.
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

fn renew_response(answer: Option<&Answer>, at: usize) -> Response {
    match answer {
        Some(Answer::Renew(renewed)) => match renewed.leases.get(at) {
            Some(renewed) if renewed.alive && renewed.error.is_none() && !renewed.untouched => {
                Response::Renewed { left_ms: renewed.ttl_ms }
            }
            Some(renewed) if renewed.alive || renewed.error.is_some() => {
                Response::Failed { error: "not renewed, as it was".into() }
            }
            _ => Response::LeaseGone,
        },
        other => failure_response(other),
    }
}

/// Returns the names and tokens in a release, in either its single-lock or multi-lock form.
fn released_locks(request: &v1::ReleaseRequest) -> Vec<(&str, u64)> {
    if request.locks.is_empty() {
        return vec![(&request.name, request.token)];
    }
    request.locks.iter().map(|lock| (lock.name.as_str(), lock.token)).collect()
}

fn release_response(answer: Option<&Answer>, at: usize) -> Response {
    match answer {
        Some(Answer::Release(released)) => {
            Response::Released(released.locks.get(at).map_or(released.released, |lock| lock.released))
        }
        other => failure_response(other),
    }
}

fn read_response(answer: Option<&Answer>) -> Response {
    let holder = |holder: &v1::Holder| ObservedHolder {
        token: holder.token,
        left_ms: holder.left_ms,
        mode: mode_from_proto(holder.mode(), holder.permits, holder.limit),
    };
    match answer {
        Some(Answer::Get(v1::GetResponse { lock: Some(lock) })) => {
            Response::Read { revision: lock.revision, holders: lock.holders.iter().map(holder).collect() }
        }
        other => failure_response(other),
    }
}

pub(super) fn mode_from_proto(mode: v1::Mode, permits: u32, limit: u32) -> Mode {
    match mode {
        v1::Mode::Unspecified | v1::Mode::Exclusive => Mode::Exclusive,
        v1::Mode::Shared => Mode::Shared,
        v1::Mode::Permits => Mode::Permits { permits, limit },
    }
}

/// Classifies a missing, error or unexpected response as a definite failure or an unknown outcome.
pub(super) fn failure_response(answer: Option<&Answer>) -> Response {
    match answer {
        None => Response::Unknown,
        Some(Answer::Error(error)) => match tonic::Code::from(error.code) {
            tonic::Code::Unknown | tonic::Code::DeadlineExceeded | tonic::Code::Cancelled | tonic::Code::Aborted => {
                Response::Unknown
            }
            _ => Response::Failed { error: format!("{}: {}", error.reason, error.message).into() },
        },
        Some(other) => Response::Failed { error: format!("{other:?}").into() },
    }
}

fn is_grant(answer: &Answer) -> bool {
    matches!(answer, Answer::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(_)) }))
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
