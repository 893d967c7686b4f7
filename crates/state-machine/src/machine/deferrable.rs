//! Identifies commands that can be delayed at no cost, so that they share a log entry. Not used by `apply`.

use super::claim::requested_locks;
use super::state::StateMachine;
use crate::tables::rows::RenewalState;
use crate::{Acquire, Hold, LeaseId, LeaseRequest, LogTime, Operation, RequestView, Wait};

/// Why nobody is waiting for the outcome of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deferrable {
    /// It would wait for a lock that must be granted to another waiter first.
    BehindWaiter,
    /// It renews leases on schedule (M141).
    RoutineRenewal {
        /// The shortest of their TTLs.
        ttl_ms: u64,
    },
    /// It extends a wait on schedule. A grant cannot be reported until it is applied.
    RoutineWait {
        /// The length of the wait, or the TTL of its grant if that is shorter.
        ttl_ms: u64,
    },
}

impl StateMachine {
    /// Returns why the operation can be delayed, if it can. Log time has kept up with real time since `steady_since`.
    #[must_use]
    pub fn deferrable(&self, operation: &Operation, steady_since: LogTime) -> Option<Deferrable> {
        let routine_ttl = |id: LeaseId, ttl_ms: Option<u64>| {
            let lease = self.tables.leases().get(&id)?;
            let is_confirmed =
                ![RenewalState::UNCONFIRMED, RenewalState::UNCONFIRMED_HOLD].contains(&lease.renewal_state);
            let keeps_ttl = ttl_ms.is_none_or(|ttl_ms| ttl_ms == lease.ttl_ms);
            let is_routine =
                is_confirmed && keeps_ttl && self.is_on_schedule(lease.deadline, lease.ttl_ms, steady_since);
            is_routine.then_some(lease.ttl_ms)
        };
        let ttl_ms = match operation {
            Operation::Renew(renew) => {
                let ttls = renew.leases.iter().map(|renewal| {
                    routine_ttl(renewal.lease, renewal.ttl_ms).filter(|_| renewal.exact_for_token.is_none())
                });
                // `None` is the least, so one lease that is not routine decides.
                ttls.min()??
            }
            Operation::Hold(Hold { acquire, token: Some(_), .. }) => {
                let LeaseRequest::Hold { ttl_ms } = acquire.lease else { return None };
                routine_ttl(self.lease_of_request(acquire.request)?, Some(ttl_ms))?
            }
            Operation::Acquire(acquire) | Operation::Hold(Hold { acquire, .. }) => {
                return self.deferrable_wait(acquire, steady_since);
            }
            _ => return None,
        };
        Some(Deferrable::RoutineRenewal { ttl_ms })
    }

    fn deferrable_wait(&self, acquire: &Acquire, steady_since: LogTime) -> Option<Deferrable> {
        let Wait::For { wait_ms } = acquire.wait else { return None };
        let has_waiters = |key| self.tables.locks().get(key).is_some_and(|lock| lock.waiter_count() > 0);
        let is_behind_waiter = match self.request_status(acquire.request) {
            RequestView::Unknown | RequestView::Cancelled(_) => {
                requested_locks(acquire).iter().any(|requested| has_waiters(&requested.lock))
            }
            RequestView::Waiting { .. } => {
                let waiter = self.tables.waiters().get(&self.tables.requests().waiter_of(&acquire.request)?)?;
                if self.is_on_schedule(waiter.deadline, wait_ms, steady_since) {
                    let ttl_ms = match acquire.lease {
                        LeaseRequest::Hold { ttl_ms } | LeaseRequest::Dedicated { ttl_ms } => ttl_ms.min(wait_ms),
                        _ => wait_ms,
                    };
                    return Some(Deferrable::RoutineWait { ttl_ms });
                }
                self.count_waiters_ahead(acquire.request) > Some(0)
            }
            RequestView::Granted { .. } | RequestView::Ended { .. } => false,
        };
        is_behind_waiter.then_some(Deferrable::BehindWaiter)
    }

    /// Returns whether between an eighth and half of a TTL has passed since it was last renewed.
    ///
    /// A caller that renews sooner has just been granted the lock, or renews before each step of its work, and waits
    /// for the response. A later renewal is urgent. So is one whose TTL spans an outage: that has used up time on the
    /// client's clock, although log time stood still.
    fn is_on_schedule(&self, deadline: LogTime, ttl_ms: u64, steady_since: LogTime) -> bool {
        let used_ms = ttl_ms.saturating_sub(self.now().ms_until(deadline));
        (ttl_ms.div_ceil(8)..=ttl_ms / 2).contains(&used_ms) && used_ms <= steady_since.ms_until(self.now())
    }
}
