//! Runs one log through the state machine and the model, and compares them.

use std::collections::BTreeMap;

use leasehold_reference::Model;
use leasehold_state_machine::storage::SnapshotFile;
use leasehold_state_machine::{
    AccessEntry, ApplyEffects, Batch, BootstrapCluster, Bounds, ClusterId, Command, EXACT_DEADLINE_MS, EntryId, Event,
    EventKind, LeaderStamp, LeaseId, Limit, Limits, LogTime, LossReason, Mode, OpenSession, Operation, Outcome,
    Rejection, ReplacedCluster, RestoreCluster, RowChange, StateMachine, codec,
};

use crate::coverage::Coverage;
use crate::lock_calls::{HoldsBeforeEntry, NODES};
use crate::occupancy::OccupancyChecker;
use crate::resolve::{StepResolver, session_id};
use crate::steps::{
    EntrySpec, LOCK_NAMES, LogSpec, NAMESPACES, PostCheck, SESSION_COUNT, Sender, Step, TimeSpec, TimestampSource,
};
use crate::strategies::{bootstrap_limits, high_contention_limits};
use crate::transcript::Transcript;
use crate::{access, invariants, tracking, updates};

/// The error describes how the state machine and the model differ.
pub type CheckResult = Result<(), String>;

pub fn bootstrap_command(level: u32, limits: Limits) -> BootstrapCluster {
    BootstrapCluster { cluster: ClusterId(9), counter_start: 100, limits, level }
}

/// Builds a restore command that includes limit overrides for one namespace.
fn restore_command(
    bootstrap: BootstrapCluster,
    grace_period_ms: u64,
    access_entries: Vec<AccessEntry>,
    token_required: bool,
) -> RestoreCluster {
    let overrides = BTreeMap::from([(Limit::LeasesMax, 5), (Limit::TtlMsMax, 70_000)]);
    let limit_overrides =
        BTreeMap::from([(NAMESPACES[0].to_owned(), overrides), (NAMESPACES[1].to_owned(), BTreeMap::new())]);
    let replaced_clusters = vec![ReplacedCluster { cluster: ClusterId(8), addresses: vec!["a:1".into()] }];
    // At level 4, the settings raise the level.
    let settings = if bootstrap.level >= 4 { updates::backup_settings() } else { Vec::new() };
    let pattern_states = if bootstrap.level >= 6 { tracking::backup_pattern_states() } else { Vec::new() };
    let redis_moves =
        if bootstrap.level >= 7 { crate::redis_moves::backup_records(bootstrap.level) } else { Vec::new() };
    RestoreCluster {
        bootstrap,
        limit_overrides,
        grace_period_ms,
        replaced_clusters,
        access_entries,
        token_required,
        settings,
        pattern_states,
        redis_moves,
    }
}

fn open_session_operation(number: u64) -> Operation {
    let owner = format!("opener {number}");
    let namespace = NAMESPACES[0].to_owned();
    Operation::OpenSession(OpenSession {
        session: session_id(number),
        namespace,
        ttl_ms: 80_000,
        owner,
        metadata: "m".into(),
    })
}

fn tight_bounds() -> Bounds {
    Bounds {
        expiries_per_entry_max: 3,
        command_entry_expiries_max: 2,
        expiries_per_command: 1,
        side_effects_per_entry_max: 2,
        expiry_checks_per_lock_max: 2,
        pruned_requests_per_command_max: 4,
        instances_max: 3,
        requests_max: 12,
        leases_max: 5,
        end_records_max: 3,
        limited_namespaces_max: 1,
        lock_delays_max: 2,
        reservations_max: 2,
        tracked_locks_max: 3,
        tracked_per_prefix_max: 2,
        tracked_locks_per_namespace_max: 1,
        delegated_locks_max: 2,
        latches_max: 3,
        access_entries_max: 2,
    }
}

pub struct ComparisonRun {
    machine: StateMachine,
    model: Model,
    bounds: Bounds,
    leader: LeaderStamp,
    index: u64,
    resolver: StepResolver,
    occupancy: OccupancyChecker,
    /// The rows accumulated from `take_changes`.
    checkpoint_rows: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Entries applied since the last checkpoint.
    log: Vec<(EntryId, Batch)>,
    pub coverage: Coverage,
    /// A human-readable record of the run, if one was requested.
    pub transcript: Option<Transcript>,
}

pub fn ensure_equal<T: PartialEq + std::fmt::Debug>(label: &str, machine: &T, model: &T) -> CheckResult {
    if machine == model {
        return Ok(());
    }
    Err(format!("{label}:\n  machine {machine:?}\n  model   {model:?}"))
}

impl ComparisonRun {
    pub fn new(use_tight_bounds: bool) -> Self {
        let bounds = if use_tight_bounds { tight_bounds() } else { Bounds { lock_delays_max: 6, ..Bounds::default() } };
        Self {
            machine: StateMachine::new().with_bounds(bounds),
            model: Model::new(bounds),
            bounds,
            leader: LeaderStamp { term: 1, node: 1 },
            index: 0,
            resolver: StepResolver::default(),
            occupancy: OccupancyChecker::default(),
            checkpoint_rows: BTreeMap::new(),
            log: Vec::new(),
            coverage: Coverage::default(),
            transcript: None,
        }
    }

    /// Bootstraps the cluster and runs the whole log.
    pub fn run_log(&mut self, log: &LogSpec) -> CheckResult {
        let leader = self.leader;
        let limits = if log.high_contention { high_contention_limits() } else { bootstrap_limits() };
        let bootstrap = match log.grace_period_ms {
            None => Operation::Bootstrap(bootstrap_command(log.level, limits)),
            Some(grace_period_ms) => {
                let access = if log.restores_principals { access::backup_entries() } else { Vec::new() };
                Operation::Restore(restore_command(
                    bootstrap_command(log.level, limits),
                    grace_period_ms,
                    access,
                    log.restores_principals && log.tight_bounds,
                ))
            }
        };
        let mut first = vec![Operation::Tick, bootstrap];
        if log.high_contention {
            first.extend((0..SESSION_COUNT).map(open_session_operation));
        }
        let command = Command::new;
        let commands = first.into_iter().map(command).collect();
        self.apply_and_compare(Batch { time: LogTime(0), stamped_by: leader, commands })?;
        for entry in &log.entries {
            self.run_entry(entry, log.time_divisor)?;
        }
        self.check_checkpoint()?;
        self.check_restore()
    }

    fn run_entry(&mut self, entry: &EntrySpec, time_divisor: u64) -> CheckResult {
        if entry.timestamp_source == TimestampSource::NewLeader {
            self.leader.term += 1;
        }
        let shift = |by: i64| LogTime(self.model.now().0.saturating_add_signed(by));
        let time = match entry.time {
            TimeSpec::Advance(ms) => shift(ms / time_divisor as i64),
            TimeSpec::NearDeadline(offset_ms) => LogTime(
                self.model.earliest_deadline().map_or(0, |deadline| deadline.0.saturating_add_signed(offset_ms)),
            ),
        };
        let not_after = entry.deadline_offset_ms.map(shift);
        let stamped_by = if entry.timestamp_source == TimestampSource::DeposedLeader {
            LeaderStamp { term: 0, node: 1 }
        } else {
            self.leader
        };
        let commands = entry.steps.iter().map(|(by, step)| self.build_command(by, step, not_after)).collect();
        self.apply_and_compare(Batch { time, stamped_by, commands })?;
        match entry.post_check {
            PostCheck::Skip => Ok(()),
            PostCheck::Checkpoint => self.check_checkpoint(),
            PostCheck::Replay => self.check_replay(),
            PostCheck::Restore => self.check_restore(),
            PostCheck::Snapshot => self.check_snapshot(),
        }
    }

    fn build_command(&mut self, sender: &Sender, step: &Step, not_after: Option<LogTime>) -> Command {
        if let Step::FromRedis(redis_sender, step) = step {
            return Command { redis_sender: Some(*redis_sender), ..self.build_command(sender, step, not_after) };
        }
        let operation = self.resolver.resolve(step, &self.model);
        // Commands that a node sends on its own have no principal.
        let sender =
            if matches!(step, Step::AbortCall { .. } | Step::AbandonHolds(_)) { &Sender::Anonymous } else { sender };
        Command {
            principal: access::resolve_principal(sender, &operation, &self.model),
            not_after,
            ..Command::new(operation)
        }
    }

    fn apply_and_compare(&mut self, batch: Batch) -> CheckResult {
        self.index += 1;
        let id = EntryId { leader: self.leader, index: self.index };
        if let Some(transcript) = &mut self.transcript {
            transcript.append_entry(id, &batch);
        }
        let decoded = round_trip_batch(&batch)?;
        let before = invariants::StateBeforeEntry::capture(&self.machine);
        let holds_before = HoldsBeforeEntry::capture(&self.machine, &self.resolver.holds);
        let precheck = self.precheck_label(&decoded);
        let level = self.machine.level();
        let actual = self.machine.apply(id, &decoded);
        let actual = ApplyEffects {
            outcomes: actual.outcomes.into_iter().map(strip_error_text).collect(),
            events: actual.events,
        };
        if let Some(transcript) = &mut self.transcript {
            transcript.append_effects(&actual);
        }
        if let (Some(holders), Some(outcome)) = (precheck, actual.outcomes.first()) {
            self.coverage.record(format!("busy before the entry: {holders}"));
            if !matches!(outcome, Outcome::Held(_) | Outcome::Rejected(_)) {
                return Err(format!("a try that needed no entry, as it could only be refused, came to {outcome:?}"));
            }
        }
        self.occupancy.check_entry(&batch, &actual, &mut self.coverage)?;
        let expected = self.model.apply(id, &batch, &actual.outcomes);
        for (index, (actual, expected)) in actual.outcomes.iter().zip(&expected.outcomes).enumerate() {
            ensure_equal(
                &format!("outcome of command {index}, {:?}", batch.commands[index].operation),
                actual,
                expected,
            )?;
        }
        ensure_equal("number of outcomes", &actual.outcomes.len(), &expected.outcomes.len())?;
        ensure_equal("events", &actual.events, &expected.events)?;
        self.coverage.record_effects(&actual);
        holds_before.record_coverage(&self.machine, &batch, &actual.outcomes, &mut self.coverage);
        if batch.commands.iter().all(access::never_cancels_wait) && actual.events.iter().any(is_cancelled_wait) {
            self.coverage.record("a wait ended with the rights of its caller".into());
        }
        self.compare_views()?;
        for lock in self.model.locks(NAMESPACES[0]) {
            if lock.semaphore.is_some_and(|semaphore| !semaphore.draining_slots.is_empty()) {
                self.coverage.record("pool: draining".into());
            }
            if lock.waiters.iter().any(|waiter| waiter.is_oversized) {
                self.coverage.record("pool: oversized waiter".into());
            }
        }
        if self.model.earliest_deadline() == Some(LogTime(0)) {
            self.coverage.record("waiters left to the next entry".into());
        }
        invariants::check_invariants(&self.machine, &before, &actual)?;
        self.resolver
            .calls
            .record_effects(&batch, &actual, self.machine.now(), level, |label| self.coverage.record(label))?;
        self.log.push((id, batch));
        Ok(())
    }

    /// Returns a coverage label if the entry's first command is a try-lock that could have been denied without a log
    /// entry.
    fn precheck_label(&self, batch: &Batch) -> Option<&'static str> {
        let Operation::Acquire(acquire) = &batch.commands.first()?.operation else { return None };
        let held = self.machine.precheck_try_lock(acquire, batch.time)?;
        Some(match held.holders.first().map(|holder| holder.mode) {
            None if held.min_hold_left_ms > 0 => "a reservation",
            None => "a lock-delay",
            Some(Mode::Exclusive) => "exclusive",
            Some(Mode::Shared) => "shared",
            Some(Mode::Permits { .. }) => "permits",
        })
    }

    fn compare_views(&self) -> CheckResult {
        let (machine, model) = (&self.machine, &self.model);
        ensure_equal("now", &machine.now(), &model.now())?;
        ensure_equal("level", &machine.level(), &model.level())?;
        ensure_equal("quiet time", &machine.grace_period_left_ms(), &model.grace_period_left_ms())?;
        let (earliest, exact) = (machine.earliest_deadline(), model.earliest_deadline());
        ensure_equal("whether anything can expire", &earliest.is_some(), &exact.is_some())?;
        let if_near = |deadline: Option<LogTime>| deadline.filter(|at| *at < model.now().plus_ms(EXACT_DEADLINE_MS));
        ensure_equal("a deadline that is near or has passed", &if_near(earliest), &if_near(exact))?;
        ensure_equal("nothing expires earlier", &(earliest <= exact), &true)?;
        for namespace in NAMESPACES {
            ensure_equal("limits", &*machine.limits(namespace), model.limits_of(namespace))?;
            for name in LOCK_NAMES {
                let view = model.lock_view(namespace, name);
                ensure_equal("lock", &machine.get_lock(namespace, name), &view)?;
                let waiters = view.as_ref().map_or(0, |view| view.waiter_count);
                ensure_equal("waiter count", &machine.waiter_count(namespace, name), &waiters)?;
            }
            ensure_equal("listed locks", &machine.list_locks(namespace, "", None, 99), &model.locks(namespace))?;
            let mut sessions =
                (0..SESSION_COUNT).filter_map(|number| model.session_view(session_id(number))).collect::<Vec<_>>();
            sessions.retain(|view| view.namespace == namespace);
            ensure_equal("sessions", &machine.list_sessions(namespace, None, 99), &sessions)?;
        }
        updates::compare_latches_and_settings(machine, model)?;
        ensure_equal("moves", &machine.redis_moves(), &model.redis_moves().as_slice())?;
        tracking::compare_tracking(machine, model)?;
        for node in NODES {
            ensure_equal("holds served by a node", &machine.holds_served_by(node), &model.holds_served_by(node))?;
        }
        self.compare_lookups_by_id()
    }

    /// Compares lookups of individual requests, leases and tokens.
    fn compare_lookups_by_id(&self) -> CheckResult {
        let (machine, model) = (&self.machine, &self.model);
        for acquire in self.resolver.acquires.iter().rev().take(10).chain(self.resolver.holds.iter().rev().take(5)) {
            ensure_equal("request", &machine.request_status(acquire.request), &model.request_view(acquire.request))?;
        }
        let last = model.next_lease().0;
        let numbered = (last.saturating_sub(6)..=last).map(LeaseId);
        let leases: Vec<LeaseId> = numbered.chain((0..SESSION_COUNT).map(session_id)).collect();
        access::compare_access(machine, model, &leases)?;
        for lease in leases {
            ensure_equal("lease", &machine.lease_left_ms(lease), &model.lease_left_ms(lease))?;
            ensure_equal("session", &machine.get_session(lease), &model.session_view(lease))?;
            ensure_equal("end of lease", &machine.lease_end_reason(lease), &model.lease_end_reason(lease))?;
        }
        for nth_last in 0..6 {
            let token = leasehold_state_machine::FencingToken(model.next_token().0.saturating_sub(nth_last));
            let name = LOCK_NAMES[(self.index % 4) as usize];
            let actual = machine.check_token(NAMESPACES[0], name, token);
            ensure_equal("token", &actual, &model.check_token(NAMESPACES[0], name, token))?;
        }
        Ok(())
    }

    /// Checks that the accumulated changes reproduce the full set of rows.
    fn check_checkpoint(&mut self) -> CheckResult {
        let changes = self.machine.take_changes();
        ensure_equal("applied in the changes", &changes.last_applied, &self.machine.last_applied())?;
        if !changes.rows.windows(2).all(|pair| pair[0].key < pair[1].key) {
            return Err("changed rows are not in key order".into());
        }
        for RowChange { key, value } in changes.rows {
            match value {
                Some(value) => drop(self.checkpoint_rows.insert(key, value)),
                None if self.checkpoint_rows.remove(&key).is_some() => {}
                None => return Err(format!("row {key:?} goes that was never there")),
            }
        }
        self.log.clear();
        let rows: BTreeMap<_, _> = self.machine.to_rows().into_iter().collect();
        if rows == self.checkpoint_rows {
            Ok(())
        } else {
            Err("changes since the last checkpoint do not make the rows".into())
        }
    }

    /// Simulates a restart from the last checkpoint and the subsequent log entries.
    fn check_replay(&mut self) -> CheckResult {
        let mut copy = match self.checkpoint_rows.is_empty() {
            true => StateMachine::new(),
            false => machine_from_rows(self.checkpoint_rows.clone())?,
        }
        .with_bounds(self.bounds);
        for (id, batch) in &self.log {
            copy.apply(*id, batch);
        }
        self.compare_and_replace_machine(copy)
    }

    fn check_restore(&mut self) -> CheckResult {
        let copy = machine_from_rows(self.machine.to_rows())?;
        self.compare_and_replace_machine(copy.with_bounds(self.bounds))?;
        // The copy has no pending changes, so its rows become the checkpoint.
        self.checkpoint_rows = self.machine.to_rows().into_iter().collect();
        self.log.clear();
        Ok(())
    }

    fn check_snapshot(&mut self) -> CheckResult {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        let file = SnapshotFile::write_from_state(dir.path(), &mut self.machine).map_err(|error| error.to_string())?;
        let copy = file.load().map_err(|error| error.to_string())?.with_bounds(self.bounds);
        self.compare_and_replace_machine(copy)?;
        self.checkpoint_rows = self.machine.to_rows().into_iter().collect();
        self.log.clear();
        Ok(())
    }

    fn compare_and_replace_machine(&mut self, mut copy: StateMachine) -> CheckResult {
        ensure_equal("state hash of the copy", &copy.state_hash(), &self.machine.state_hash())?;
        if copy.to_rows() != self.machine.to_rows() {
            return Err("the copy has other rows".into());
        }
        self.machine = copy;
        self.compare_views()
    }
}

fn is_cancelled_wait(event: &Event) -> bool {
    matches!(event.kind, EventKind::WaitEnded { reason: LossReason::Cancelled, .. })
}

fn machine_from_rows(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<StateMachine, String> {
    StateMachine::from_rows(rows).map_err(|error| format!("rows make no machine: {error}"))
}

/// Removes the human-readable error text, which the model does not produce.
fn strip_error_text(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Rejected(Rejection::Invalid { field, .. }) => {
            Outcome::Rejected(Rejection::Invalid { field, problem: String::new() })
        }
        other => other,
    }
}

fn round_trip_batch(batch: &Batch) -> Result<Batch, String> {
    let commands: Vec<_> = batch.commands.iter().map(codec::encode_command).collect();
    let decoded = codec::decode_batch(&codec::encode_batch(batch.time, batch.stamped_by, &commands));
    let decoded = decoded.map_err(|error| format!("what was encoded does not decode: {error}"))?;
    ensure_equal("batch after its bytes", &decoded, batch)?;
    Ok(decoded)
}
