use crate::checks::Invariant::{C8, C18, C20, C21};
use crate::checks::{Invariant, Report, check_pools};
use crate::clock::Moment;
use crate::history::{PoolCall, PoolHoldState, PoolHolder, PoolLimit, PoolRecord, PoolState, PoolWaiter};

/// The calls on one pool, 10 ms apart.
#[derive(Clone, Default)]
struct Calls {
    records: Vec<PoolRecord>,
    now_ms: u64,
    /// The limit that reads report.
    limit: Option<PoolLimit>,
}

/// An owner, its token, its slots, and for how many ms it has held them.
type Holder<'a> = (&'a str, u64, &'a [u32], u64);

impl Calls {
    fn with(mut self, call: PoolCall) -> Self {
        let invoked_at = Moment::default().plus_ms(self.now_ms);
        self.records.push(PoolRecord { lock: "a".into(), invoked_at, ended_at: invoked_at.plus_ms(1), call });
        self.sleep(10)
    }

    fn sleep(self, ms: u64) -> Self {
        Self { now_ms: self.now_ms + ms, ..self }
    }

    fn set(self, slot_count: u32, excluded: &[u32]) -> Self {
        let limit = PoolLimit { slot_count, excluded: excluded.to_vec() };
        Self { limit: Some(limit.clone()), ..self }.with(PoolCall::SetLimit { limit, is_acknowledged: true })
    }

    fn set_without_response(self, slot_count: u32) -> Self {
        self.with(PoolCall::SetLimit { limit: PoolLimit { slot_count, excluded: Vec::new() }, is_acknowledged: false })
    }

    fn hold(self, owner: &str, permits: u32, priority: i32, state: PoolHoldState) -> Self {
        self.with(PoolCall::Hold { owner: owner.into(), permits, priority, state })
    }

    fn queue(self, owner: &str, permits: u32, priority: i32) -> Self {
        self.hold(owner, permits, priority, PoolHoldState::Waiting)
    }

    fn grant(self, owner: &str, token: u64, slots: &[u32]) -> Self {
        self.hold(owner, slots.len() as u32, 0, PoolHoldState::Held { token, slots: slots.to_vec(), ttl_ms: 1_000 })
    }

    fn cancel(self, owner: &str, is_cancelled: bool) -> Self {
        self.with(PoolCall::CancelWaiters { owner: owner.into(), is_cancelled })
    }

    fn read(self, holders: &[Holder<'_>], waiters: &[(&str, u64)]) -> Self {
        let holder = |&(owner, token, slots, held_ms): &Holder<'_>| PoolHolder {
            owner: owner.into(),
            token,
            slots: slots.to_vec(),
            held_ms,
        };
        let waiters = waiters.iter().map(|&(owner, waited_ms)| PoolWaiter { owner: owner.into(), waited_ms }).collect();
        let state = PoolState { limit: self.limit.clone(), holders: holders.iter().map(holder).collect(), waiters };
        self.with(PoolCall::Read(state))
    }

    fn report(&self) -> Report {
        let mut report = Report::default();
        check_pools(&self.records, &mut report);
        report
    }

    #[track_caller]
    fn assert_clean(&self) {
        assert!(self.report().is_clean(), "{}", self.report());
    }

    #[track_caller]
    fn assert_violated(&self, invariant: Invariant, text: &str) {
        let report = self.report();
        let is_found = report.violations().iter().any(|it| it.invariant == invariant && it.message.contains(text));
        assert!(is_found, "{report}");
    }
}

fn pool(slot_count: u32, excluded: &[u32]) -> Calls {
    Calls::default().set(slot_count, excluded).read(&[], &[])
}

#[test]
fn slot_with_two_holders_is_detected() {
    let calls = pool(4, &[]).queue("x", 2, 0).queue("y", 1, 0);
    calls.clone().read(&[("x", 1, &[0, 1], 0), ("y", 2, &[2], 0)], &[]).assert_clean();
    calls.read(&[("x", 1, &[0, 1], 0), ("y", 2, &[1], 0)], &[]).assert_violated(C18, "both held slot 1");
}

#[test]
fn missing_or_changed_slots_are_detected() {
    pool(4, &[]).queue("x", 2, 0).read(&[("x", 1, &[0], 0)], &[]).assert_violated(C18, "requested 2 permits");
    pool(4, &[]).grant("x", 1, &[0]).read(&[("x", 1, &[1], 0)], &[]).assert_violated(C18, "but had [1]");
}

#[test]
fn grant_of_a_slot_out_of_service_is_detected() {
    let granted = |slot| pool(3, &[1]).queue("x", 1, 0).read(&[("x", 1, &[slot], 0)], &[]);
    granted(2).assert_clean();
    granted(1).assert_violated(C20, "got the slots [1]");
    granted(3).assert_violated(C20, "got the slots [3]");
}

#[test]
fn draining_holder_counts_toward_a_lower_limit() {
    let draining: Holder<'_> = ("x", 1, &[2], 0);
    let grant_after = |calls: Calls| calls.queue("y", 1, 0).read(&[draining, ("y", 2, &[0], 0)], &[]);
    let held = pool(3, &[]).grant("x", 1, &[2]).read(&[draining], &[]);
    grant_after(held.clone().set(1, &[]).read(&[draining], &[])).assert_violated(C20, "2 permits in use");
    // The grant may have preceded the change.
    grant_after(held.clone().set(1, &[])).assert_clean();
    // Both changes may have taken effect late, with the grant between them.
    grant_after(held.set_without_response(3).set_without_response(1).set(1, &[]).read(&[draining], &[])).assert_clean();
}

#[test]
fn late_copy_of_an_earlier_limit_passes() {
    let paused = pool(2, &[]).set(0, &[]).queue("x", 1, 0).read(&[], &[("x", 0)]);
    paused.clone().read(&[("x", 1, &[0], 0)], &[]).assert_violated(C20, "token 1");
    Calls { limit: pool(2, &[]).limit, ..paused }.read(&[("x", 1, &[0], 0)], &[]).assert_clean();
}

#[test]
fn lost_limit_is_detected() {
    Calls { limit: None, ..pool(2, &[]) }.read(&[], &[]).assert_violated(C20, "stored limit was None");
    Calls::default().set_without_response(2).read(&[], &[]).assert_clean();
}

#[test]
fn holder_ended_by_a_lower_limit_or_a_cancel_is_detected() {
    let held = pool(2, &[]).grant("x", 1, &[0]);
    held.clone().set(0, &[]).read(&[], &[]).assert_violated(C20, "had ended");
    held.clone().cancel("x", false).read(&[], &[]).assert_violated(C21, "had ended");
    held.clone().cancel("x", false).sleep(1_000).read(&[], &[]).assert_clean();
    held.with(PoolCall::Release { owner: "x".into() }).read(&[], &[]).assert_clean();
}

#[test]
fn request_that_returns_after_its_cancellation_is_detected() {
    let queued = pool(1, &[]).queue("x", 1, 0);
    for cancelled in [queued.clone().cancel("x", true), queued.clone().hold("x", 1, 0, PoolHoldState::Cancelled)] {
        cancelled.clone().hold("x", 1, 0, PoolHoldState::Cancelled).read(&[], &[]).assert_clean();
        cancelled.clone().grant("x", 1, &[0]).assert_violated(C21, "got Held");
        cancelled.clone().queue("x", 1, 0).assert_violated(C21, "got Waiting");
        cancelled.clone().read(&[("x", 1, &[0], 0)], &[]).assert_violated(C21, "was a holder");
        cancelled.clone().read(&[], &[("x", 0)]).assert_violated(C21, "was a waiter");
        cancelled.sleep(60_000).grant("x", 1, &[0]).assert_clean();
    }
    queued.cancel("x", false).grant("x", 1, &[0]).assert_clean();
}

#[test]
fn grant_ahead_of_a_higher_priority_is_detected() {
    let granted = |permits, priority, waited_ms| {
        let queued = pool(1, &[]).queue("x", 1, 0).queue("y", permits, priority);
        queued.read(&[("x", 1, &[0], 20)], &[("y", waited_ms)])
    };
    granted(1, 5, 21).assert_violated(C8, "y with priority 5");
    granted(1, -5, 21).assert_clean();
    // It may have joined the queue after the grant.
    granted(1, 5, 20).assert_clean();
    // It is oversized.
    granted(2, 5, 21).assert_clean();
}

#[test]
fn oversized_waiter_that_blocks_others_is_detected() {
    let stalled = |permits, ms| {
        let holders: &[Holder<'_>] = &[("x", 1, &[0], 9)];
        let queued = pool(2, &[]).grant("x", 1, &[0]).queue("big", permits, 0).queue("y", 1, 0);
        queued.read(holders, &[("big", 0), ("y", 0)]).read(holders, &[("big", ms), ("y", ms)])
    };
    stalled(3, 501).assert_violated(C8, "y had stayed queued");
    stalled(3, 500).assert_clean();
    // A waiter within the capacity does block those behind it.
    stalled(2, 501).assert_clean();
}
