//! One use of a lock, its calls, and their records.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use leasehold_platform::random;
use rand::RngExt;

use crate::clock::Moment;
use crate::history::{Acquire, Api, Call, Mode, Record, Release, Renew, RequestId, Response};
use crate::workload::wire_recorder::{qualified_lock_name, rejection};

/// Below this format level, a node may ignore the id of a `Lock`, as in the rehearsal of an upgrade.
const LEVEL_LOCK_IDS: u32 = 10;

/// One use of a lock.
pub(super) struct Request {
    pub(super) api: Api,
    pub(super) name: String,
    pub(super) mode: Mode,
    pub(super) ttl_ms: u64,
    /// The secret id. Only a `Lock` can do without, and cannot be repeated then.
    pub(super) id: Option<String>,
    /// Unique, so that a read shows which request holds or waits.
    pub(super) owner: Arc<str>,
    first_sent_at: OnceLock<Moment>,
    send_count: AtomicU32,
}

/// What one call does.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    /// A try-lock, unless it has a wait.
    Acquire {
        wait_ms: Option<u64>,
    },
    Renew(&'a Grant),
    /// Without a grant, this names only the id.
    Release(Option<&'a Grant>),
}

#[derive(Clone, Default)]
pub(super) struct Grant {
    pub(super) token: u64,
    /// Empty for a hold.
    pub(super) handle: String,
    pub(super) slot: Option<u32>,
    /// How long the client may work, from when it sent the call.
    pub(super) valid_for_ms: u64,
}

/// The results that the manual distinguishes.
pub(super) enum Reply {
    Held(Grant),
    Busy,
    /// The request has ended. In reply to a release: the lock was not held.
    Lost,
    Released,
    Rejected {
        reason: String,
        message: String,
    },
    /// The call may have had any effect, or may still have it.
    Undecided,
}

impl Request {
    pub(super) fn new(api: Api, name: String, mode: Mode, ttl_ms: u64, level: u32) -> Self {
        let has_id = api == Api::Hold || level >= LEVEL_LOCK_IDS;
        let id = has_id.then(|| format!("{:032x}", random::rng().random::<u128>()));
        let owner = format!("caller-{:012x}", random::rng().random::<u64>() >> 16).into();
        Self { api, name, mode, ttl_ms, id, owner, first_sent_at: OnceLock::new(), send_count: AtomicU32::new(0) }
    }

    /// Returns the number of the next call, from 1.
    pub(super) fn next_send(&self) -> u32 {
        self.send_count.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns the record of a call that was sent at `sent_at`, and that has this reply now.
    pub(super) fn record(&self, worker: u32, step: Step<'_>, sent_at: Moment, reply: &Reply) -> Record {
        let first_sent_at = *self.first_sent_at.get_or_init(|| sent_at);
        let (call, response) = self.describe(step, reply);
        // Any earlier call may have acquired the grant, but its validity counts from the call that returned it.
        let invoked_at = if matches!(response, Response::Granted { .. }) { first_sent_at } else { sent_at };
        let completed_at = (response != Response::Unknown).then(Moment::now);
        let lock = qualified_lock_name("", &self.name);
        Record { worker, api: self.api, lock, invoked_at, first_sent_at: Some(sent_at), completed_at, call, response }
    }

    fn describe(&self, step: Step<'_>, reply: &Reply) -> (Call, Response) {
        let (request, lease, ttl_ms) = (self.id.as_deref().map(RequestId::of_hold), &self.owner, self.ttl_ms);
        let acquire = |wait_ms| {
            let unique_owner = Some(Arc::clone(lease));
            Acquire { request, ttl_ms, wait_ms, mode: self.mode, unique_owner, ..Acquire::default() }
        };
        let call = match (step, reply) {
            // Another call of the request may still get the lock, so a denial counts as a request of its own.
            (Step::Acquire { wait_ms: None }, Reply::Busy) => Call::Acquire(Acquire { request: None, ..acquire(None) }),
            (Step::Acquire { wait_ms }, _) => Call::Acquire(acquire(wait_ms)),
            // A renewal must never acquire the lock anew. If it does, the checks get to see that grant.
            (Step::Renew(held), Reply::Held(grant)) if grant.token != held.token => Call::Acquire(acquire(None)),
            (Step::Renew(held), _) => Call::Renew(Renew { lease: Arc::clone(lease), token: Some(held.token), ttl_ms }),
            (Step::Release(Some(held)), _) => Call::Release(Release { token: held.token }),
            (Step::Release(None), _) => Call::Cancel(request.expect("a request without a grant is named by its id")),
        };
        let response = match (&call, reply) {
            (_, Reply::Rejected { reason, message }) => rejection(reason, message),
            (Call::Acquire(_), &Reply::Held(Grant { token, slot, valid_for_ms: left_ms, .. })) => {
                let lease = Arc::clone(lease);
                Response::Granted { token, lease, left_ms, needs_confirmation: false, slot, min_hold_ms: 0 }
            }
            (Call::Acquire(Acquire { wait_ms: None, .. }), Reply::Busy) => Response::Held,
            (Call::Acquire(_), Reply::Busy) => Response::Waiting,
            (Call::Acquire(_), Reply::Lost) => Response::Ended { reason: "lost".into() },
            (Call::Renew(_), Reply::Held(grant)) => Response::Renewed { left_ms: grant.valid_for_ms },
            (Call::Renew(_), Reply::Lost) => Response::LeaseGone,
            (Call::Release(_), Reply::Released | Reply::Lost) => Response::Released(matches!(reply, Reply::Released)),
            (Call::Cancel(_), Reply::Released | Reply::Lost) => Response::Cancelled,
            _ => Response::Unknown,
        };
        (call, response)
    }
}
