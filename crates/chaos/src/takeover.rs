//! The faults that hit a holder in the middle of its work. Three of them let another process take over its lock.

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::aim::{Aim, search_timeout};
use super::groups::Group;
use super::inject::Injector;
use super::plan::{FORCE_RELEASE, FaultKind, HolderFault, Step};
use super::processes::Frozen;
use super::timeline::{Hold, Target, Timeline};

/// How long a release that is already in flight takes at most. Such a hold is no target.
const RELEASE_IN_FLIGHT: Duration = Duration::from_millis(50);
/// How long a successor is given to work if the length of a job is unknown.
const SUCCESSOR_WORK: Duration = Duration::from_millis(500);
/// This part of the frozen holders resumes during the successor's work, and the rest after it.
const RESUMED_DURING_WORK: f64 = 0.75;
/// If a group has no grant for this long beyond its usual hold, it is blocked by another lock of the frozen holder.
const BLOCKED_AFTER: Duration = Duration::from_millis(150);
const BLOCKED_PERIODS_MAX: u32 = 2;
/// After a force-release, the holder's child processes resume up to this much before it. Otherwise a supervisor such as
/// `leasehold lock` usually stops them before they write, although it may need twice as long in production.
const WORKER_HEAD_START: Duration = Duration::from_millis(250);
/// A leader learns of a force-release up to this long after it resumes. One that works continuously reaches its fence
/// by then, even if it was frozen between two transactions, and checks its lock before each.
const UNINFORMED_TIME: Duration = Duration::from_secs(1);
/// The number of force-releases that are printed. There can be ten per second.
const PRINTED_FORCE_RELEASES: usize = 3;

/// A frozen holder.
struct Victim {
    hold: Hold,
    copy: usize,
    frozen: Frozen,
    frozen_at: Duration,
    /// Whether its responses are withheld, so that it cannot learn of its force-release from the cluster.
    is_uninformed: bool,
}

impl Victim {
    fn has(&self, hold: &Hold) -> bool {
        hold.holder().is_some_and(|holder| holder.copy == self.copy && self.frozen.contains(holder.process))
    }

    fn successor<'a>(&self, timeline: &'a Timeline, hold: &Hold) -> Option<&'a Hold> {
        timeline.successor(hold, Duration::MAX, |later| !self.has(later))
    }
}

impl Injector<'_> {
    /// Injects the fault of `step` in the group whose turn it is, if any can be hit soon.
    pub(super) async fn strike_holder(&self, step: Step) {
        let (recorder, budget) = (self.recorder, self.budget);
        let next_group = recorder.wait_for(|timeline| budget.next_group(timeline, step.kind, recorder.now()));
        let Ok((id, kind)) = timeout(step.pause, next_group).await else { return };
        let (since, group) = (recorder.now(), recorder.read(|timeline| timeline.groups.get(id).clone()));
        let aim = Aim { group: id, kind, fraction: step.fraction, since };
        if let Some(victim) = self.freeze_holder(aim, &group).await {
            self.strike(victim, Step { kind, ..step }, &group).await;
        }
        recorder.update(|timeline, now| {
            let current = timeline.groups.get_mut(id);
            if kind.causes_takeover() {
                current.misses = if current.takeovers > group.takeovers { 0 } else { current.misses + 1 };
            }
            // A group that yields nothing must not take the time of the others.
            current.attack_time += now.saturating_sub(since) * (1 + current.misses);
        });
    }

    /// Freezes a holder at the moment that `aim` selects, and force-releases its lock if that is the fault. If the hold
    /// turns out to be over, the holder resumes at once, and the next hold is hit earlier.
    async fn freeze_holder(&self, mut aim: Aim, group: &Group) -> Option<Victim> {
        let recorder = self.recorder;
        let deadline = aim.since + search_timeout(group) + group.job_time().unwrap_or_default();
        loop {
            let find = |timeline: &Timeline| aim.find(timeline, recorder.now()).map(|(hold, due)| (hold.clone(), due));
            let (hold, due) = timeout(deadline.checked_sub(recorder.now())?, recorder.wait_for(find)).await.ok()?;
            self.wait_for_diagnosis().await;
            sleep_precisely(due.saturating_sub(recorder.now())).await;
            let (holder, frozen_at) = (hold.holder()?, recorder.now());
            let is_open = recorder.read(|timeline| timeline.open.contains(&hold.token));
            if let Some(tree) = self.copies[holder.copy - 1].tree().filter(|_| is_open) {
                let frozen = tree.freeze(holder.process);
                let is_uninformed = aim.kind == FORCE_RELEASE && group.is_leader();
                let is_hit = if aim.kind == FORCE_RELEASE {
                    self.set(|conditions| conditions.responses_withheld_from = is_uninformed.then_some(holder));
                    // This may be the group's first grant with a minimum hold.
                    recorder.read(|timeline| self.budget.can_force(timeline.groups.get(aim.group)))
                        && self.operator.force_release(&hold).await
                } else {
                    timeout(RELEASE_IN_FLIGHT, self.wait_for_end(hold.token)).await.is_err()
                };
                if is_hit {
                    return Some(Victim { hold, copy: holder.copy, frozen, frozen_at, is_uninformed });
                }
                self.set(|conditions| conditions.responses_withheld_from = None);
            }
            (aim.fraction, aim.since) = (aim.fraction * 0.8, recorder.now());
        }
    }

    async fn strike(&self, victim: Victim, step: Step, group: &Group) {
        let FaultKind::Holder(fault) = step.kind else { return };
        let (copy, token, label) = (victim.copy, victim.hold.token, victim.hold.label());
        let description = match fault {
            HolderFault::ForceRelease => format!("copy {copy} is frozen, and {label} is force-released"),
            HolderFault::Freeze => format!("copy {copy} is frozen while it holds {label}"),
            HolderFault::Isolate => format!("copy {copy} is cut off from the cluster while it holds {label}"),
            HolderFault::Terminate => format!("copy {copy} gets SIGTERM while it holds {label}"),
            HolderFault::Kill => format!("copy {copy} is killed while it holds {label}"),
        };
        if step.kind != FORCE_RELEASE || self.recorder.read(|timeline| timeline.faults.len()) < PRINTED_FORCE_RELEASES {
            self.recorder.print_progress(&description);
        }
        self.record(step, Target::Holder { copy, token }, description);
        self.update_fault(|fault| {
            fault.started = victim.frozen_at;
            fault.is_hit = !step.kind.needs_expiry();
        });
        match fault {
            HolderFault::ForceRelease | HolderFault::Freeze => self.take_over(victim, step, group).await,
            HolderFault::Isolate => {
                self.set(|conditions| conditions.isolated_copy = Some(copy));
                victim.frozen.signal(Signal::CONT);
                self.take_over(victim, step, group).await;
            }
            HolderFault::Terminate => {
                // The signal is pending when the holder resumes.
                let resume = async { drop(victim) };
                tokio::join!(biased; self.copies[copy - 1].terminate(), resume);
            }
            HolderFault::Kill => _ = self.copies[copy - 1].tree().map(|tree| tree.freeze(None).kill()),
        }
    }

    /// Waits until another process works under the victim's lock, and resumes the victim.
    async fn take_over(&self, victim: Victim, step: Step, group: &Group) {
        let (recorder, hold, is_forced) = (self.recorder, &victim.hold, step.kind == FORCE_RELEASE);
        let print = |text: &str| {
            if !is_forced {
                recorder.print_progress(text)
            }
        };
        let mut holds = vec![hold.token];
        recorder.update(|timeline, _| {
            let others = timeline.open_holds().map(|(other, _)| other).filter(|other| other.token != hold.token);
            holds.extend(others.filter(|other| victim.has(other)).map(|other| other.token));
            holds.iter().for_each(|token| timeline.mark_as_hit(*token));
        });
        match timeout(group.ttl + search_timeout(group), self.wait_for_end(hold.token)).await {
            Ok(true) => self.update_fault(|fault| fault.is_hit = true),
            Ok(false) => return print("  its release was already in flight"),
            Err(_) => return print("  another process renews its lease; the fault ends"),
        }
        let reserved = (hold.granted + group.min_hold).saturating_sub(recorder.now()).max(group.lock_delay);
        let successor = recorder.wait_for(|timeline| victim.successor(timeline, hold).cloned());
        let successor = tokio::select! {
            successor = timeout(reserved + search_timeout(group), successor) => successor.ok(),
            () = self.release_blockers(&victim, group), if is_forced => None,
        };
        let work = group.job_time().unwrap_or(SUCCESSOR_WORK);
        if let Some(successor) = &successor {
            let part = step.resumption / RESUMED_DURING_WORK;
            if part < 1.0 {
                sleep_precisely((successor.started() + work.mul_f64(part)).saturating_sub(recorder.now())).await;
            } else {
                let _is_still_working = timeout(2 * work, self.wait_for_end(successor.token)).await;
            }
        }
        let result =
            successor.and_then(|next| next.copy()).map_or("no other copy".to_owned(), |copy| format!("copy {copy}"));
        print(&format!("  its lease expired and {result} took the lock; the fault ends"));
        recorder
            .update(|timeline, now| holds.iter().for_each(|token| _ = count_takeover(timeline, now, &victim, *token)));
        self.end_fault();
        self.set(|conditions| conditions.isolated_copy = None);
        if is_forced && victim.frozen.resume_except(hold.holder().and_then(|holder| holder.process)) {
            sleep_precisely(work.min(WORKER_HEAD_START)).await;
        }
        let Victim { copy, is_uninformed, .. } = victim;
        drop(victim);
        // The stale holder and its successor finish their work undisturbed.
        sleep_precisely(group.job_time().unwrap_or_default()).await;
        if is_uninformed {
            let rejection = recorder.wait_for(|timeline| timeline.copies[copy].stale_leader.is_none().then_some(()));
            let _is_not_rejected_yet = timeout(UNINFORMED_TIME, rejection).await;
        }
    }

    /// Force-releases what else keeps a successor out: later grants of the lock to the victim's other threads, and, if
    /// the whole group is blocked, all the victim's locks. Returns if other holders stay stuck even so, for example
    /// behind the victim's transaction.
    async fn release_blockers(&self, victim: &Victim, group: &Group) {
        let (recorder, id) = (self.recorder, victim.hold.group);
        let period = BLOCKED_AFTER + group.lock_delay + group.job_time().unwrap_or_default();
        let grants = || recorder.read(|timeline| id.map(|id| timeline.groups.get(id).grants));
        let are_others_stuck = |timeline: &Timeline| {
            !group.is_leader()
                && timeline.open_holds().any(|(hold, _)| timeline.groups.are_same(hold.group, id) && !victim.has(hold))
        };
        let mut blocked_periods = 0;
        while blocked_periods < BLOCKED_PERIODS_MAX || !recorder.read(are_others_stuck) {
            let blocker = |timeline: &Timeline| {
                let mut holds = timeline.open_holds().filter(|(hold, _)| victim.has(hold));
                let found = holds.find(|(hold, group)| {
                    self.budget.can_force(group)
                        && (hold.conflicts_with(&victim.hold) || (blocked_periods > 0 && group.lock_delay.is_zero()))
                });
                found.map(|(hold, _)| hold.clone())
            };
            let before = grants();
            match timeout(period, recorder.wait_for(blocker)).await {
                Ok(hold) => {
                    self.operator.force_release(&hold).await;
                    self.wait_for_end(hold.token).await;
                }
                Err(_) => blocked_periods = if grants() == before { blocked_periods + 1 } else { 0 },
            }
        }
    }

    /// Returns whether the hold was lost.
    async fn wait_for_end(&self, token: u64) -> bool {
        let end = |hold: &Hold| hold.ended.map(|_| hold.is_lost);
        self.recorder.wait_for(|timeline| timeline.holds.get(&token).map_or(Some(false), end)).await
    }
}

/// Adds the outcome of one of the victim's holds to the evidence for its group.
fn count_takeover(timeline: &mut Timeline, now: Duration, victim: &Victim, token: u64) -> Option<()> {
    let hold = timeline.holds.get(&token).filter(|hold| hold.is_lost && !hold.is_shared)?;
    let (is_taken, is_running) = (victim.successor(timeline, hold).is_some(), timeline.is_holder_running(hold, now));
    if is_taken {
        return timeline.count_takeover(token, victim.frozen_at, is_running);
    }
    timeline.groups.get_mut(hold.group?).uncontended += u64::from(token == victim.hold.token);
    Some(())
}

/// tokio's timers have a resolution of a millisecond, which is too coarse for a short hold. Blocking is harmless,
/// because the proxies run on other threads.
async fn sleep_precisely(duration: Duration) {
    if duration < Duration::from_millis(10) { std::thread::sleep(duration) } else { sleep(duration).await }
}
