//! The calls of clients, each through a node of its own. Several can be under way for one request id. This knows what
//! each was told, and which ones broke off.

use leasehold_state_machine::{
    AbandonAcquire, Acquire, Attempt, Batch, CancelAcquire, Cancelled, Effects, EventKind, FencingToken, LEVEL_REPEATS,
    LeaseRequest, LogTime, Operation, Outcome, REMEMBER_MS, RequestId,
};

use crate::invariants;
use crate::run::Verdict;

/// One send of an acquire that was applied.
#[derive(Debug)]
pub struct Call {
    request: RequestId,
    pub attempt: Attempt,
    /// It has a lease of its own. Otherwise what it asked for outlives the call.
    own: bool,
    /// When.
    came: LogTime,
    /// The format level at that time.
    level: u32,
    /// It broke off, so its client does not get the answer.
    broken: bool,
    /// It was queued.
    pub waits: bool,
    /// The grants that it was told of.
    pub told: Vec<FencingToken>,
}

/// See the top.
#[derive(Default)]
pub struct Calls {
    calls: Vec<Call>,
    /// For each command that is applied next: when the call came for which a node sends it on its own.
    by_nodes: Vec<Option<LogTime>>,
}

impl Calls {
    /// A client sends a command.
    pub fn client_sends(&mut self) {
        self.by_nodes.push(None);
    }

    /// Breaks a call off. `back` counts back among the calls that got something which their nodes give up then. Returns
    /// the command of its node.
    pub fn break_off(&mut self, back: usize) -> Option<Operation> {
        let gives_up = |at: &usize| self.gives_up(*at);
        let at = (0..self.calls.len()).rev().filter(gives_up).nth(back)?;
        let call = &mut self.calls[at];
        call.broken = true;
        if let Some(last) = self.by_nodes.last_mut() {
            *last = Some(call.came);
        }
        let Call { request, attempt, level, .. } = *call;
        Some(if level >= LEVEL_REPEATS {
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        } else {
            Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: true })
        })
    }

    fn gives_up(&self, at: usize) -> bool {
        let call = &self.calls[at];
        let got = call.own && !call.broken && (call.waits || !call.told.is_empty());
        // Below that level nodes give up only waits, because another call may have told of a grant.
        got && (call.level >= LEVEL_REPEATS || (call.waits && call.told.is_empty()))
    }

    /// Calls of a request whose clients are still there.
    pub fn heard(&self, request: RequestId) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |call| call.request == request && !call.broken)
    }

    /// Tells the calls their answers after an entry was applied. `seen` gets the results of the cancels that nodes
    /// sent.
    pub fn hear(
        &mut self,
        batch: &Batch,
        effects: &Effects,
        now: LogTime,
        level: u32,
        mut seen: impl FnMut(String),
    ) -> Verdict {
        let by_nodes = std::mem::take(&mut self.by_nodes);
        // Calls have ended by the time at which their ids may be forgotten, and used anew.
        let lasts = |came: LogTime| now <= came.plus_ms(REMEMBER_MS);
        self.calls.retain(|call| lasts(call.came));
        for (at, (command, outcome)) in batch.commands.iter().zip(&effects.outcomes).enumerate() {
            let by_node = by_nodes.get(at).copied().flatten().is_some_and(lasts);
            match (&command.operation, outcome) {
                (Operation::Acquire(acquire), outcome) => self.answer(acquire, now, level, outcome),
                (operation, Outcome::Cancelled(cancelled)) if by_node => {
                    seen(format!("broken call {}", cancelled_label(cancelled)));
                    invariants::nothing_is_taken_back(self, operation, cancelled, effects)?;
                }
                // Its client knows that it holds nothing any more.
                (Operation::CancelAcquire(cancel), Outcome::Cancelled(Cancelled::UndidGrant)) => {
                    let own = self.calls.iter_mut().filter(|call| call.request == cancel.request);
                    own.for_each(|call| call.told.clear());
                }
                _ => {}
            }
        }
        for event in &effects.events {
            let EventKind::Granted { request, attempt, granted, .. } = &event.kind else { continue };
            let heard = |call: &&mut Call| call.waits && (call.request, call.attempt) == (*request, *attempt);
            for call in self.calls.iter_mut().filter(heard) {
                call.told = granted.grants.iter().map(|grant| grant.token).collect();
            }
        }
        Ok(())
    }

    fn answer(&mut self, acquire: &Acquire, came: LogTime, level: u32, outcome: &Outcome) {
        let told = match outcome {
            Outcome::Granted(granted) => granted.grants.iter().map(|grant| grant.token).collect(),
            _ => Vec::new(),
        };
        self.calls.push(Call {
            request: acquire.request,
            attempt: acquire.attempt,
            own: matches!(acquire.lease, LeaseRequest::Own { .. }),
            came,
            level,
            broken: false,
            waits: matches!(outcome, Outcome::Queued(_)),
            told,
        });
    }
}

fn cancelled_label(cancelled: &Cancelled) -> &'static str {
    match cancelled {
        Cancelled::LeftQueue => "LeftQueue",
        Cancelled::UndidGrant => "UndidGrant",
        Cancelled::Kept { .. } => "Kept",
        Cancelled::Superseded => "Superseded",
        Cancelled::NotFound => "NotFound",
    }
}
