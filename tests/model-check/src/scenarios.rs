//! The scenarios. Together they cover the whole lock model, and each is small enough to be explored exhaustively.

use std::collections::BTreeSet;

use leasehold_state_machine::{Mode, REQUEST_RETENTION_MS, UNSERVED_MS_MAX};

use super::coverage::CoveragePoint::{self, *};
use super::lock_calls::RepeatedLockPlan;
use super::scenario::{
    AcquirePlan, ClientPlan, EXCLUSIVE, LOCK_A, LOCK_B, LockIndex, OperatorAction, SHARED, Scenario, permits_mode,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScenarioSize {
    /// Up to a few hundred thousand states each. Used in regular test runs.
    Small,
    /// Up to a few million states each. Run on demand.
    Large,
}

impl ScenarioSize {
    fn pick<T>(self, small: T, large: T) -> T {
        match self {
            Self::Small => small,
            Self::Large => large,
        }
    }
}

#[must_use]
pub fn all_scenarios(size: ScenarioSize) -> Vec<Scenario> {
    vec![
        dedicated_leases(size),
        duplicate_sends(size),
        hedged_attempts(size),
        three_client_queue(size),
        sessions(size),
        expiring_sessions(size),
        readers_and_writer(size),
        two_permit_semaphore(size),
        multi_lock_requests(size),
        upgrades(size),
        downgrades(size),
        dedicated_lease_conversions(size),
        deadlocks(size),
        upgrade_cycles(size),
        actors_in_one_session(size),
        lock_delays(size),
        force_releases(size),
        min_holds(size),
        slots(size),
        priorities(size),
        priority_deadlocks(size),
        changing_pool(size),
        oversized_waiter(size),
        cancelled_wait(size),
        full_queue(size),
        deferred_expiry(size),
        low_water_marks(size),
        request_id_expiry(size),
        repeated_lock(size),
        lock_after_unlock(size),
    ]
}

/// Returns an acquire of one lock with a dedicated lease.
fn dedicated(lock: LockIndex, mode: Mode, ttl: u8, wait: u8) -> AcquirePlan {
    AcquirePlan::with_dedicated_lease(&[(lock, mode)], ttl, wait)
}

/// Returns an acquire of one lock in the client's session.
fn in_session(lock: LockIndex, mode: Mode, wait: u8) -> AcquirePlan {
    AcquirePlan::in_session(&[(lock, mode)], wait)
}

/// Returns a client that has no session and makes one acquire.
fn client(acquire: AcquirePlan) -> ClientPlan {
    ClientPlan::without_session(vec![acquire])
}

/// Returns three clients that each have a session and one actor.
fn three_actors(first: Vec<AcquirePlan>, second: Vec<AcquirePlan>, third: Vec<AcquirePlan>) -> Vec<ClientPlan> {
    let client = |ttl, actor, acquires| ClientPlan::with_actors(ttl, vec![(actor, acquires)]);
    vec![client(3, "x", first), client(3, "y", second), client(2, "z", third)]
}

/// Exclusive locks with dedicated leases: a try-lock and a wait, retries on other nodes, aborted calls, and cancels
/// that race with grants.
#[must_use]
pub fn dedicated_leases(size: ScenarioSize) -> Scenario {
    let trying = client(dedicated(LOCK_A, EXCLUSIVE, 2, 0).with_attempts(2).allow_cancel().allow_release());
    let waiting = dedicated(LOCK_A, EXCLUSIVE, 2, 2).with_attempts(size.pick(2, 3)).allow_abort().allow_release();
    let waiting = client(waiting).with_renewals(1);
    Scenario::new("own leases", size.pick(3, 4), vec![trying, waiting]).require_coverage(&[
        ImmediateGrant,
        GrantAfterWait,
        GrantReplayedOnResend,
        TryLockDenied,
        AttemptSuperseded,
        AttemptAlreadyCancelled,
        AttemptAlreadyEnded,
        CancelDequeuedWaiter,
        CancelReleasedGrant,
        CancelSuperseded,
        CancelNotFound,
        GrantAfterCancel,
        LeaseExpired,
        WaitTimedOut,
        WaitDeadlineReset,
        LeaseRenewed,
        Released,
        StaleRelease,
    ])
}

/// The same attempt is sent through two nodes concurrently, as a retrying proxy would do. One or both calls are
/// aborted.
#[must_use]
pub fn duplicate_sends(size: ScenarioSize) -> Scenario {
    let points = [
        ImmediateGrant,
        GrantAfterWait,
        GrantReplayedOnResend,
        CancelReleasedGrant,
        CancelDequeuedWaiter,
        CancelSuperseded,
    ];
    Scenario::new("repeated sends", 2, resending_clients(size.pick(1, 2), 2)).require_coverage(&points)
}

/// A client sends its next attempt before the first has a response, and accepts a response on either call.
#[must_use]
pub fn hedged_attempts(size: ScenarioSize) -> Scenario {
    let scenario = Scenario::new("second sends", size.pick(2, 3), resending_clients(2, 1));
    scenario.require_coverage(&[
        ImmediateGrant,
        GrantAfterWait,
        GrantReplayedOnResend,
        AttemptSuperseded,
        CancelReleasedGrant,
        CancelSuperseded,
    ])
}

/// Returns one client that sends each attempt up to `sends` times, and one that waits for the same lock.
fn resending_clients(attempts: u8, sends: u8) -> Vec<ClientPlan> {
    let first =
        dedicated(LOCK_A, EXCLUSIVE, 2, 1).with_attempts(attempts).with_sends_per_attempt(sends).allow_release();
    let second = dedicated(LOCK_A, EXCLUSIVE, 1, 1);
    vec![client(first).with_renewals(1), client(second)]
}

/// Three clients contend for one lock, and one of them may crash while holding or waiting.
#[must_use]
pub fn three_client_queue(size: ScenarioSize) -> Scenario {
    let acquire = |ttl, wait| dedicated(LOCK_A, EXCLUSIVE, ttl, wait);
    let first = client(acquire(1, 1).allow_abort().with_attempts(size.pick(1, 2))).allow_crash();
    let second = client(acquire(1, 2).allow_cancel()).with_renewals(size.pick(0, 1));
    let third = client(acquire(2, 2).allow_release()).with_renewals(1);
    let points = [
        GrantAfterWait,
        CancelDequeuedWaiter,
        CancelReleasedGrant,
        CrashedClientLeaseExpired,
        WaitTimedOut,
        LeaseRenewed,
    ];
    Scenario::new("queue", size.pick(3, 4), vec![first, second, third]).require_coverage(&points)
}

/// Two sessions are opened, renewed and closed while a lock passes between them.
#[must_use]
pub fn sessions(size: ScenarioSize) -> Scenario {
    let acquire = |wait| in_session(LOCK_A, EXCLUSIVE, wait);
    let first = ClientPlan::with_session(1, vec![acquire(1).allow_release()]);
    let first = first.with_unopened_session().with_renewals(1).allow_close();
    let second = acquire(2).with_attempts(size.pick(1, 2)).allow_release();
    let second = ClientPlan::with_session(1, vec![second]).with_renewals(1).allow_crash();
    Scenario::new("sessions", size.pick(2, 4), vec![first, second]).require_coverage(&[
        SessionOpened,
        DuplicateSessionOpen,
        EndedSessionNotReopened,
        SessionClosed,
        SessionExpiredWithWaiter,
        LeaseRenewed,
        StaleRenewal,
        GrantAfterWait,
        CrashedClientLeaseExpired,
    ])
}

/// Three sessions contend for one lock, and two of their clients may crash. An expired session must never be granted
/// the lock.
#[must_use]
pub fn expiring_sessions(size: ScenarioSize) -> Scenario {
    let acquire = |wait| in_session(LOCK_A, EXCLUSIVE, wait);
    let first =
        ClientPlan::with_session(1, vec![acquire(0).allow_release()]).with_renewals(size.pick(0, 1)).allow_crash();
    let second = ClientPlan::with_session(2, vec![acquire(3)]).allow_crash();
    let third = ClientPlan::with_session(2, vec![acquire(2)]).with_renewals(size.pick(0, 1)).allow_close();
    let points = [SessionExpiredWithWaiter, CrashedClientLeaseExpired, SessionClosed, GrantAfterWait];
    Scenario::new("dying sessions", 3, vec![first, second, third]).require_coverage(&points)
}

/// Two readers and a writer.
#[must_use]
pub fn readers_and_writer(size: ScenarioSize) -> Scenario {
    let reader = |releases| {
        let acquire = dedicated(LOCK_A, SHARED, 2, 2);
        if releases { acquire.allow_release() } else { acquire.with_attempts(2) }
    };
    let writer = dedicated(LOCK_A, EXCLUSIVE, 1, 2).allow_cancel().allow_release();
    let clients = [reader(true), reader(false), writer].map(client);
    let points = [MultipleGrantsInOneEntry, GrantAfterWait, CancelDequeuedWaiter, LeaseExpired];
    Scenario::new("readers and writer", size.pick(3, 5), clients.into()).require_coverage(&points)
}

/// A semaphore with two permits. Clients request one permit, both permits, or a conflicting limit.
#[must_use]
pub fn two_permit_semaphore(size: ScenarioSize) -> Scenario {
    let other = Mode::Permits { permits: 1, limit: 3 };
    let one = client(dedicated(LOCK_A, permits_mode(1), 2, 2).allow_release()).with_renewals(1);
    let both = client(dedicated(LOCK_A, permits_mode(2), 1, 2).allow_cancel());
    let follow_up = dedicated(LOCK_A, permits_mode(1), 1, 1).allow_release();
    let conflicting = dedicated(LOCK_A, other, 1, 0).with_attempts(size.pick(1, 2));
    let conflicting = ClientPlan::without_session(vec![conflicting, follow_up]);
    let points = [PermitLimitConflict, MultipleGrantsInOneEntry, GrantAfterWait, WaitTimedOut];
    Scenario::new("permits", size.pick(3, 4), vec![one, both, conflicting]).require_coverage(&points)
}

/// Multi-lock requests in mixed modes, competing with requests for the individual locks.
#[must_use]
pub fn multi_lock_requests(size: ScenarioSize) -> Scenario {
    let both = AcquirePlan::with_dedicated_lease(&[(LOCK_A, EXCLUSIVE), (LOCK_B, SHARED)], 2, 2);
    let first = client(both.allow_release().allow_cancel());
    let second = ClientPlan::without_session(vec![
        dedicated(LOCK_B, EXCLUSIVE, 1, 1),
        dedicated(LOCK_A, SHARED, 1, 1).requires_held_lock(),
    ]);
    let third = AcquirePlan::with_dedicated_lease(&[(LOCK_B, SHARED), (LOCK_A, SHARED)], 2, size.pick(0, 2));
    let third = client(third.allow_release());
    let points = [ImmediateGrant, GrantAfterWait, CancelDequeuedWaiter, CancelReleasedGrant, Released, WaitTimedOut];
    Scenario::new("several locks", size.pick(3, 4), vec![first, second, third]).require_coverage(&points)
}

/// Two shared holders both try to upgrade while a third request waits.
#[must_use]
pub fn upgrades(size: ScenarioSize) -> Scenario {
    let upgrader = |wait, attempts| {
        let upgrade = AcquirePlan::convert(LOCK_A, EXCLUSIVE, wait).with_attempts(attempts).allow_cancel();
        ClientPlan::with_session(3, vec![in_session(LOCK_A, SHARED, 0).allow_release(), upgrade])
    };
    let writer = in_session(LOCK_A, EXCLUSIVE, 2);
    let third = ClientPlan::with_session(2, vec![writer]);
    let first = upgrader(2, size.pick(1, 2)).allow_crash();
    let points =
        [Upgraded, SecondUpgradeRejected, CancelDequeuedWaiter, CancelKeptConversion, GrantAfterWait, Released];
    Scenario::new("upgrades", size.pick(3, 4), vec![first, upgrader(2, 1), third]).require_coverage(&points)
}

/// A holder converts from exclusive to shared and back, competing with a reader.
#[must_use]
pub fn downgrades(size: ScenarioSize) -> Scenario {
    let downgrade = AcquirePlan::convert(LOCK_A, SHARED, 0).with_attempts(2);
    let upgrade = AcquirePlan::convert(LOCK_A, EXCLUSIVE, 1).allow_cancel();
    let first = vec![in_session(LOCK_A, EXCLUSIVE, 1).allow_release(), downgrade, upgrade];
    let first = ClientPlan::with_session(3, first).allow_close();
    let reader = ClientPlan::with_session(2, vec![in_session(LOCK_A, SHARED, 2).allow_release()]).with_renewals(1);
    Scenario::new("downgrades", size.pick(3, 4), vec![first, reader]).require_coverage(&[
        Downgraded,
        Upgraded,
        UpgradedAfterWait,
        GrantReplayedOnResend,
        GrantAfterWait,
        CancelKeptConversion,
        ConversionOfLostGrant,
    ])
}

/// Conversions of grants with dedicated leases, including aborted calls.
#[must_use]
pub fn dedicated_lease_conversions(size: ScenarioSize) -> Scenario {
    let upgrade = AcquirePlan::convert(LOCK_A, EXCLUSIVE, 1).with_attempts(2).allow_abort();
    let shared = dedicated(LOCK_A, SHARED, 2, 0).allow_release();
    let first = ClientPlan::without_session(vec![shared, upgrade]).with_renewals(1);
    let second = client(dedicated(LOCK_A, SHARED, 1, 1).allow_release());
    let third = client(dedicated(LOCK_A, EXCLUSIVE, 1, 1));
    let clients = size.pick(vec![first.clone(), second.clone()], vec![first, second, third]);
    Scenario::new("own converts", size.pick(3, 3), clients).require_coverage(&[
        Upgraded,
        UpgradedAfterWait,
        CancelKeptConversion,
        CancelDequeuedWaiter,
        CancelSuperseded,
        ConversionOfLostGrant,
        LeaseRenewed,
    ])
}

/// Two clients each hold a lock that the other requests. They could share one of the locks, so the cycle closes only
/// when a third client queues between them.
#[must_use]
pub fn deadlocks(size: ScenarioSize) -> Scenario {
    let nested_acquire = |lock, mode| {
        in_session(lock, mode, 2).requires_held_lock().with_attempts(size.pick(1, 2)).allow_cancel().allow_release()
    };
    let first = vec![in_session(LOCK_A, EXCLUSIVE, 1).allow_release(), nested_acquire(LOCK_B, SHARED)];
    let second = vec![in_session(LOCK_B, SHARED, 1).allow_release(), nested_acquire(LOCK_A, EXCLUSIVE)];
    let third = vec![in_session(LOCK_B, EXCLUSIVE, 2)];
    let clients = three_actors(first, second, third);
    Scenario::new("deadlocks", size.pick(1, 2), clients).require_coverage(&[ThreeWayDeadlock, GrantAfterWait, Released])
}

/// An upgrade waits for a reader, which waits for a lock that the upgrader holds. The upgrade goes ahead of a writer.
#[must_use]
pub fn upgrade_cycles(size: ScenarioSize) -> Scenario {
    let first = vec![
        in_session(LOCK_A, SHARED, 0).allow_release(),
        in_session(LOCK_B, EXCLUSIVE, 1).requires_held_lock().allow_release(),
        AcquirePlan::convert(LOCK_A, EXCLUSIVE, 2).with_attempts(size.pick(1, 2)).allow_cancel(),
    ];
    let second = vec![
        in_session(LOCK_A, SHARED, 1).allow_release(),
        in_session(LOCK_B, SHARED, 2).requires_held_lock().with_attempts(size.pick(1, 2)).allow_cancel(),
    ];
    let third = vec![in_session(LOCK_A, EXCLUSIVE, 2)];
    let clients = three_actors(first, second, third);
    let points = [Deadlock, Upgraded, UpgradedAfterWait, GrantAfterWait];
    Scenario::new("upgrade cycles", size.pick(1, 2), clients).require_coverage(&points)
}

/// One session has two tasks, and another has one. Some of the waits between the tasks form a deadlock, and others do
/// not.
#[must_use]
pub fn actors_in_one_session(size: ScenarioSize) -> Scenario {
    let outer_acquire = |lock| in_session(lock, EXCLUSIVE, 2).allow_release();
    let nested_acquire = |lock| in_session(lock, EXCLUSIVE, 2).requires_held_lock().allow_release();
    let both = vec![
        ("x", vec![outer_acquire(LOCK_A), nested_acquire(LOCK_B)]),
        ("y", vec![outer_acquire(LOCK_B), nested_acquire(LOCK_A)]),
    ];
    let first = ClientPlan::with_actors(3, both);
    let second = ClientPlan::with_actors(2, vec![("z", vec![outer_acquire(LOCK_A)])]);
    Scenario::new("tasks of one session", size.pick(2, 4), vec![first, second])
        .require_coverage(&[Deadlock, GrantAfterWait])
}

/// A lock delay after an expiry.
#[must_use]
pub fn lock_delays(size: ScenarioSize) -> Scenario {
    let first = client(dedicated(LOCK_A, EXCLUSIVE, 1, 0).with_lock_delay(2).allow_release()).allow_crash();
    let second = client(dedicated(LOCK_A, EXCLUSIVE, 1, 3).with_lock_delay(1).with_attempts(size.pick(1, 2)));
    let third = client(dedicated(LOCK_A, SHARED, 1, 0).with_lock_delay(1));
    let points = [BlockedByLockDelay, LeaseExpired, GrantAfterWait, Released];
    Scenario::new("lock-delays", size.pick(5, 6), vec![first, second, third]).require_coverage(&points)
}

/// Force-releases with lock delays that outlast the leases. A lock must not get a new holder while the previous one may
/// still rely on it. One grant belongs to a session, and the other is one of two locks under a dedicated lease.
#[must_use]
pub fn force_releases(size: ScenarioSize) -> Scenario {
    let first = AcquirePlan::with_dedicated_lease(&[(LOCK_A, EXCLUSIVE), (LOCK_B, SHARED)], 1, 0).with_lock_delay(2);
    let first = client(first).with_renewals(1);
    let second = in_session(LOCK_A, EXCLUSIVE, 1).with_lock_delay(2).with_attempts(size.pick(1, 2));
    let second = ClientPlan::with_session(2, vec![second]).with_renewals(1);
    let third = dedicated(LOCK_A, SHARED, 1, 0).with_lock_delay(1);
    let third = client(third).allow_force_release(LOCK_A);
    let clients = size.pick(vec![second.clone(), third.clone()], vec![first, second, third]);
    let points = [ForceReleased, StaleForceRelease, RenewalReportsForceRelease, BlockedByLockDelay, GrantAfterWait];
    Scenario::new("force", 4, clients).require_coverage(&points)
}

/// A grant with a minimum hold ends in every possible way, while another client tries the lock, waits for it or
/// force-releases it.
#[must_use]
pub fn min_holds(size: ScenarioSize) -> Scenario {
    let first = dedicated(LOCK_A, EXCLUSIVE, 1, 0).with_min_hold(2).allow_cancel().allow_release();
    let first = client(first.with_attempts(size.pick(1, 2))).allow_close();
    let second = vec![dedicated(LOCK_A, SHARED, 1, 0), dedicated(LOCK_A, EXCLUSIVE, 1, 2)];
    let second = ClientPlan::without_session(second).allow_force_release(LOCK_A);
    Scenario::new("minimum holds", size.pick(3, 4), vec![first, second]).require_coverage(&[
        ReservedAfterRelease,
        ReservedAfterExpiry,
        ReservedAfterClose,
        MinHoldOverridden,
        BlockedByReservation,
        GrantAfterReservation,
        ReservationForceReleased,
    ])
}

/// Three clients compete for two slots. One of them has a minimum hold, which keeps its slot reserved.
#[must_use]
pub fn slots(size: ScenarioSize) -> Scenario {
    let permit = |wait| dedicated(LOCK_A, permits_mode(1), 1, wait);
    let acquires = [permit(0).with_min_hold(1).allow_release(), permit(size.pick(0, 1)).allow_release(), permit(2)];
    let points = [HeldSlotSkipped, ReservedSlotSkipped, LowerSlotReused, GrantAfterReservation];
    Scenario::new("slots", size.pick(2, 3), acquires.map(client).into()).require_coverage(&points)
}

/// Requests for both locks, in either order and with different priorities, arrive in every order. They have no actors,
/// so only the order of the queues keeps them from waiting for each other (M11).
fn priorities(size: ScenarioSize) -> Scenario {
    let client = |locks: &[(LockIndex, Mode)], priority| {
        ClientPlan::without_session(vec![AcquirePlan::with_dedicated_lease(locks, 1, 3).with_priority(priority)])
    };
    let mut clients = vec![
        client(&[(LOCK_A, EXCLUSIVE), (LOCK_B, SHARED)], 0),
        client(&[(LOCK_B, EXCLUSIVE), (LOCK_A, SHARED)], 1),
        client(&[(LOCK_A, SHARED), (LOCK_B, EXCLUSIVE)], -1),
    ];
    clients.extend(size.pick(None, Some(client(&[(LOCK_B, SHARED)], 1))));
    Scenario::new("priorities", size.pick(3, 2), clients).require_coverage(&[LowerPriorityOvertaken, GrantAfterWait])
}

/// A request that holds nothing closes a cycle by overtaking a waiter that holds its other lock.
fn priority_deadlocks(size: ScenarioSize) -> Scenario {
    let nested = vec![in_session(LOCK_A, EXCLUSIVE, 2), in_session(LOCK_B, EXCLUSIVE, 2).requires_held_lock()];
    let both = AcquirePlan::in_session(&[(LOCK_A, EXCLUSIVE), (LOCK_B, EXCLUSIVE)], 2).with_priority(1);
    let clients = [nested, vec![both], vec![in_session(LOCK_B, EXCLUSIVE, 2).allow_release()]];
    let clients = clients.into_iter().map(|acquires| ClientPlan::with_actors(3, vec![("task", acquires)])).collect();
    Scenario::new("priority deadlocks", size.pick(0, 1), clients).require_coverage(&[Deadlock, LowerPriorityOvertaken])
}

/// An operator grows, shrinks and pauses a pool, and takes a slot out of service, while requests name different limits.
fn changing_pool(size: ScenarioSize) -> Scenario {
    let client = |permits, limit| {
        ClientPlan::without_session(vec![dedicated(LOCK_A, Mode::Permits { permits, limit }, 3, 3).allow_release()])
    };
    let set = |slot_count, excluded| OperatorAction::SetLimit { slot_count, excluded };
    Scenario::new("changing pool", size.pick(0, 1), vec![client(1, 4), client(2, 3)])
        .with_operator(&[set(0, None), set(2, Some(0)), set(4, Some(0)), OperatorAction::UnsetLimit])
        .require_coverage(&[
            ExcludedSlotSkipped,
            SlotDraining,
            OversizedWaiterPassed,
            PermitLimitConflict,
            GrantAfterWait,
        ])
}

/// A request that is too large for a pool is passed on its other lock, and has its position back once the pool grows.
fn oversized_waiter(size: ScenarioSize) -> Scenario {
    let client = |locks: &[(LockIndex, Mode)]| {
        ClientPlan::without_session(vec![AcquirePlan::with_dedicated_lease(locks, 3, 3).allow_release()])
    };
    let mut clients = vec![
        client(&[(LOCK_A, permits_mode(2)), (LOCK_B, EXCLUSIVE)]),
        client(&[(LOCK_B, SHARED), (LOCK_A, permits_mode(1))]),
    ];
    clients.extend(size.pick(None, Some(client(&[(LOCK_B, SHARED)]))));
    let set = |slot_count| OperatorAction::SetLimit { slot_count, excluded: None };
    Scenario::new("oversized waiter", 0, clients)
        .with_operator(&[set(1), set(2)])
        .require_coverage(&[OversizedWaiterPassed, GrantAfterWait])
}

/// An operator cancels a request whose client retries, aborts and cancels its calls.
fn cancelled_wait(size: ScenarioSize) -> Scenario {
    let waiter = dedicated(LOCK_A, EXCLUSIVE, 2, 1).with_attempts(size.pick(2, 3)).allow_abort().allow_cancel();
    let clients = [waiter, dedicated(LOCK_A, EXCLUSIVE, 2, 0).allow_release()];
    Scenario::new(
        "cancelled wait",
        2,
        clients.into_iter().map(|plan| ClientPlan::without_session(vec![plan])).collect(),
    )
    .with_operator(&[OperatorAction::CancelWait { client: 0 }])
    .require_coverage(&[CancelledWaitRejected, GrantAfterWait])
}

/// A queue that is limited to one waiter.
#[must_use]
pub fn full_queue(size: ScenarioSize) -> Scenario {
    let acquire = |wait| dedicated(LOCK_A, EXCLUSIVE, 1, wait).with_attempts(2);
    let first = client(dedicated(LOCK_A, EXCLUSIVE, 2, 0).allow_release());
    let clients = vec![first, client(acquire(1).allow_cancel()), client(acquire(2))];
    let points = [LimitReached, GrantAfterWait];
    Scenario::new("full queue", size.pick(3, 5), clients).with_queue_limit(1).require_coverage(&points)
}

/// Each entry can expire only one item.
#[must_use]
pub fn deferred_expiry(size: ScenarioSize) -> Scenario {
    let first = ClientPlan::with_session(1, vec![in_session(LOCK_A, EXCLUSIVE, 0).allow_release()]);
    let second = ClientPlan::with_session(2, vec![in_session(LOCK_A, EXCLUSIVE, 2).allow_cancel()]).with_renewals(1);
    let third = client(dedicated(LOCK_A, EXCLUSIVE, 1, 1).with_attempts(size.pick(1, 2)));
    let points = [ExpiryDeferred, GrantAfterWait, WaitTimedOut, SessionExpiredWithWaiter];
    Scenario::new("late expiry", size.pick(3, 4), vec![first, second, third])
        .with_expiry_limit(1)
        .require_coverage(&points)
}

/// Clients send low-water marks, so the records of ended requests are removed early.
#[must_use]
pub fn low_water_marks(size: ScenarioSize) -> Scenario {
    let acquires = |wait, attempts| {
        let acquire = dedicated(LOCK_A, EXCLUSIVE, 1, wait).allow_cancel().allow_release();
        vec![acquire.clone().with_attempts(attempts), acquire.with_attempts(1)]
    };
    let clients = [acquires(0, 2), acquires(1, size.pick(1, 2))].map(ClientPlan::without_session).into();
    let points = [AttemptBelowLowWaterMark, GrantReplayedOnResend, CancelReleasedGrant, Released];
    Scenario::new("marks", size.pick(1, 3), clients).with_low_water_marks().require_coverage(&points)
}

/// Request records expire while duplicates of the requests are still in flight.
#[must_use]
pub fn request_id_expiry(size: ScenarioSize) -> Scenario {
    let acquire =
        |wait| dedicated(LOCK_A, EXCLUSIVE, 1, wait).with_attempts(size.pick(1, 2)).allow_cancel().allow_release();
    let clients = vec![client(acquire(0)), client(acquire(1))];
    let scenario = Scenario::new("forgetting", 5, clients).with_request_id_expiry();
    scenario.require_coverage(&[AttemptPastDeadline, AttemptAlreadyEnded, CancelNotFound])
}

/// Two calls serve one `Lock`, and either may break off. An abandoned or unconfirmed grant outlasts one step, and a
/// returned one outlasts two.
#[must_use]
pub fn repeated_lock(size: ScenarioSize) -> Scenario {
    let plan = RepeatedLockPlan {
        ttl_steps: 2,
        wait_steps: 2,
        competitor_uses: 1,
        enqueues_max: 2,
        may_try: true,
        may_refresh: size.pick(false, true),
    };
    Scenario::with_repeated_lock("repeated lock", size.pick(2, 3), UNSERVED_MS_MAX * 2 / 3, plan).require_coverage(&[
        GrantAfterWait,
        WaitAbandoned,
        AbandonedGrantExpired,
        UnconfirmedGrantExpired,
        AbandonAfterOtherCallReturned,
    ])
}

/// The record of an `Unlock` is removed after two steps, while commands are in flight and nodes are paused. A fourth
/// step would also remove the record of an expired grant, so that a call could begin a new use of the ID.
#[must_use]
pub fn lock_after_unlock(size: ScenarioSize) -> Scenario {
    let plan = RepeatedLockPlan {
        ttl_steps: 1,
        wait_steps: 1,
        competitor_uses: 1,
        enqueues_max: 2,
        may_try: false,
        may_refresh: size.pick(false, true),
    };
    let scenario =
        Scenario::with_repeated_lock("lock after unlock", size.pick(2, 3), REQUEST_RETENTION_MS * 2 / 3, plan);
    scenario.require_coverage(&[AttemptAlreadyEnded, AttemptPastDeadline, ResumedCallRejected])
}

/// Returns the union of the scenarios' required coverage points.
#[must_use]
pub fn required_coverage(scenarios: &[Scenario]) -> BTreeSet<CoveragePoint> {
    scenarios.iter().flat_map(|scenario| scenario.required_coverage.iter().copied()).collect()
}
