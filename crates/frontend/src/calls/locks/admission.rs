//! Decides whether a request may go to the log (RULES.md, M118 to M120).
//!
//! Every acquire and hold of every API is classified here, and each [`Policy`] depends only on that class. A call that
//! names a lease or a fencing token is a renewal or a release by its type, so only the node's health and the checks of
//! `Node::submit_as` apply to it.
//!
//! The local state is enough to admit a request, because `apply` has its own checks. It is not enough to reject one: a
//! lagging node may not have the request's earlier attempt, a raised limit or a new access token.

mod request;

use std::time::Duration;

use leasehold_consensus::clock::time_until;
use leasehold_platform::random;
use leasehold_proto::stop_queue;
use leasehold_state_machine::{
    Acquire, GrantOutcome, HolderSummary, LeaseId, Ownership, RequestId, RequestView, Role, StateMachine, Wait,
};
use rand::RngExt;

use self::request::lock_names;
pub(super) use self::request::{Request, RequestClass};
use super::LockCalls;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, check_caught_up};
use crate::calls::statistics::{CountedCall, principal_name};
use crate::error::{CallError, CallResult};
use crate::metrics::Api;
use crate::quota::WaitNeed;
use crate::validate::{WIDEST_LIMITS, check_acquire};

/// The random delay before a throttled call is checked again is at most this long at first, and then doubles.
const THROTTLE_JITTER_INITIAL: Duration = Duration::from_millis(10);
/// Less than the burst of a rate limit, so that the allowed rate is used up.
const THROTTLE_JITTER_MAX: Duration = Duration::from_millis(640);
/// How many entries of `cluster can-stop --wait` are exempt from the memory limit.
const STOP_QUEUE_LENGTH_MAX: usize = 64;

/// A reason to reject a well-formed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// The grace period after a restore, and the other states in which a node is not ready.
    GracePeriod,
    Limits,
    Access,
    Memory,
    Rate,
}

impl Policy {
    /// The policies that are checked, in order. The rate comes last, so that only admitted requests are charged.
    pub const ALL: [Self; 5] = [Self::GracePeriod, Self::Limits, Self::Access, Self::Memory, Self::Rate];
}

/// The result of checking a request against the local state.
pub(super) struct Admission {
    /// If false, the request must pass [`LockCalls::confirm_admission`] before it is submitted.
    pub(super) is_admitted: bool,
    /// `None` for a queued request, which is not counted as contended again.
    pub(super) counted: CountedCall,
}

impl LockCalls {
    /// Classifies, checks and counts an acquire or a hold. Fails only if the request is invalid under any limits, or
    /// if too many calls are in flight.
    pub(super) fn admit(
        &self,
        state: &StateMachine,
        request: Request<'_>,
        client: &ClientContext,
    ) -> CallResult<Admission> {
        let acquire = request.acquire().expect("`admit_end` handles releases");
        let class = request.classify(state);
        if class == RequestClass::New {
            // A read barrier would keep a burst of calls in flight. The error is retryable, so it needs no
            // confirmation.
            self.context.quotas().call_memory.check_new_acquire(client.api)?;
        }
        // A follower reports that a request is queued before it applies the entry, and must not charge it again.
        let may_be_charged_twice = class == RequestClass::New
            && request.may_wait()
            && state.rate_limit(principal_name(state, client)).is_some()
            && self.context.node().has_unapplied_writes();
        let may_be_foreign =
            self.context.is_confined(state, client) && state.acquire_ownership(acquire) != Ownership::NoPrincipal;
        let is_admitted =
            !may_be_charged_twice && !may_be_foreign && self.check_policies(state, request, class, client).is_ok();
        if !is_admitted && let Err(invalid) = check_acquire(acquire, &WIDEST_LIMITS) {
            // Name the limit that is in effect.
            check_acquire(acquire, &state.limits(&acquire.namespace))?;
            return Err(invalid.into());
        }
        let counted = match client.api {
            // A Redis command may attempt several acquires or none, so `redis::execute` counts and charges it.
            Api::Redis => None,
            _ => self.statistics.count_call(state, client, Role::Use, &acquire.namespace, lock_names(acquire)),
        };
        Ok(Admission { is_admitted, counted: counted.filter(|_| class != RequestClass::Repeated { is_queued: true }) })
    }

    /// Checks and counts the cancel of an acquire or the release of a hold.
    pub(super) fn admit_end(&self, id: RequestId, client: &ClientContext) -> CallResult<()> {
        self.context.refresh_health();
        let (state, request) = (self.context.state(), Request::End(id));
        self.statistics.count_call_on(&state, client, state.request_target(id));
        self.check_policies(&state, request, request.classify(&state), client)
    }

    /// Checks a request to open a session. A new session takes memory as a lock does, but no rate limit counts it.
    pub(super) async fn admit_session(&self, session: LeaseId, time: CallTiming) -> CallResult<()> {
        if self.memory_limit.check().is_err() {
            self.context.read_barrier(time).await?;
            if self.context.state().get_session(session).is_none() {
                return self.memory_limit.check();
            }
        }
        Ok(())
    }

    /// Checks a request again after a read barrier. If it exceeds the rate limit, waits until the call has lasted for
    /// `wait_max`. Returns the deadlines for the rest of the call.
    ///
    /// A throttled call polls the rate limit instead of reserving a turn, so an abandoned call costs nothing, and a
    /// changed limit applies at once.
    pub(super) async fn confirm_admission(
        &self,
        request: Request<'_>,
        counted: &CountedCall,
        wait_max: Duration,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<CallTiming> {
        let check = || {
            let state = self.context.state();
            self.check_policies(&state, request, request.classify(&state), client)
        };
        self.context.read_barrier(time).await?;
        let mut checked = check();
        if !matches!(checked, Err(CallError::RateLimited { .. })) {
            return checked.map(|()| time);
        }
        self.statistics.count_rate_limited(counted, request.acquire().into_iter().flat_map(lock_names));
        let wait_end = time.wait_deadline().min(time.started_at() + wait_max);
        let mut jitter = THROTTLE_JITTER_INITIAL;
        while let Err(CallError::RateLimited { retry_after, .. }) = checked
            && !time_until(wait_end).is_zero()
        {
            let _permit = self.context.try_reserve_wait(client, WaitNeed::Required)?;
            let delay = retry_after + random::rng().random_range(Duration::ZERO..jitter);
            tokio::time::sleep(delay.min(time_until(wait_end))).await;
            jitter = THROTTLE_JITTER_MAX.min(jitter * 2);
            if !time_until(wait_end).is_zero() {
                checked = check();
            }
        }
        checked.map(|()| time.after_wait())
    }

    fn check_policies(
        &self,
        state: &StateMachine,
        request: Request<'_>,
        class: RequestClass,
        client: &ClientContext,
    ) -> CallResult<()> {
        use RequestClass::{New, Release, Renewal, Repeated};
        Policy::ALL.into_iter().try_for_each(|policy| match (policy, class, request.acquire()) {
            (Policy::GracePeriod, New | Repeated { is_queued: true }, _) => {
                self.context.health().check().and_then(|()| self.context.health().check_can_grant())
            }
            (Policy::GracePeriod, Repeated { is_queued: false } | Renewal | Release, _) => {
                self.context.health().check()
            }
            (Policy::Limits, New, Some(new)) => Ok(check_acquire(new, &state.limits(&new.namespace))?),
            (Policy::Limits, _, Some(accepted)) => Ok(check_acquire(accepted, &WIDEST_LIMITS)?),
            (Policy::Limits, _, None) => Ok(()),
            (Policy::Access, _, Some(acquire)) if self.context.is_confined(state, client) => {
                check_access(state, request, class, client)?;
                let target = (Some(&*acquire.namespace), lock_names(acquire).next());
                check_caught_up(state, state.acquire_ownership(acquire))
                    .map_err(|reason| state.lock_denial(None, reason, target).into())
            }
            (Policy::Access, ..) => check_access(state, request, class, client),
            (Policy::Memory, New, Some(new)) if reserves_stop(state, new) => Ok(()),
            (Policy::Memory, New, _) => self.memory_limit.check(),
            (Policy::Rate, New, _) if client.api == Api::Redis => Ok(()),
            (Policy::Rate, New, _) => self.charge_rate(state, client),
            (Policy::Memory | Policy::Rate, Repeated { .. } | Renewal | Release, _) => Ok(()),
        })
    }

    /// Charges one new request to the client's rate limit, if it has one.
    pub(crate) fn charge_rate(&self, state: &StateMachine, client: &ClientContext) -> CallResult<()> {
        let principal = principal_name(state, client);
        state.rate_limit(principal).map_or(Ok(()), |rate| self.principal_rates.try_charge(principal, rate))
    }
}

/// Returns whether the request is an entry of `cluster can-stop --wait`. Nodes at their memory limit must be able to
/// restart with a higher one, and still take turns.
fn reserves_stop(state: &StateMachine, acquire: &Acquire) -> bool {
    let queue_length = || match state.holder_summary(stop_queue::NAMESPACE, stop_queue::LOCK_NAME) {
        HolderSummary::NonExclusive { holder_count } => holder_count,
        _ => 0,
    };
    acquire.namespace == stop_queue::NAMESPACE
        && acquire.wait == Wait::Try
        && lock_names(acquire).eq([stop_queue::LOCK_NAME])
        && queue_length() < STOP_QUEUE_LENGTH_MAX
}

fn check_access(
    state: &StateMachine,
    request: Request<'_>,
    class: RequestClass,
    client: &ClientContext,
) -> CallResult<()> {
    let acquire = match request {
        // `apply` cannot deny an anonymous client, because it treats such a command as a node's own cleanup (M94).
        Request::End(id) if client.principal.is_none() => {
            return client
                .check_authenticated(state)
                .or_else(|error| anonymous_grant(state, id).map(drop).ok_or(error));
        }
        // These depend on the owner of the lease, and are authorized when they are submitted (M90, M92).
        Request::End(_) => return Ok(()),
        Request::Hold(_) if class == RequestClass::Renewal => return Ok(()),
        Request::Hold(hold) => &hold.acquire,
        Request::Acquire(acquire) => acquire,
    };
    client.check_role(state, Role::Use, &acquire.namespace).map_err(|error| error.with_lock(lock_names(acquire).next()))
}

/// Checks the part of the permission to end a request that `apply` does not check.
pub(super) fn check_may_end(state: &StateMachine, id: RequestId, client: &ClientContext) -> CallResult<()> {
    check_access(state, Request::End(id), RequestClass::Release, client)
}

/// Returns the grant of a request if it was acquired anonymously, and therefore needs no access token (M92).
pub(super) fn anonymous_grant(state: &StateMachine, id: RequestId) -> Option<GrantOutcome> {
    match state.request_status(id) {
        RequestView::Granted { grant, .. } if state.is_anonymous_lease(grant.lease) => Some(grant),
        _ => None,
    }
}
