//! Pipelines many operations from one caller. They are sent as they arrive, and their results are returned in batches.
//!
//! [`Node::submit`] needs a future, a timer and a watch on the leader for each operation. A pipeline shares one of each
//! among hundreds of operations.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_state_machine::{LEVEL_SERVING_MIN, Operation, Principal};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Sleep};

use super::submit::NextStep;
use super::{Node, SubmitOutcome};
use crate::leader::queue::{ProposalResult, Reply, ResultChannel, ResultSender};
use crate::types::clock::{deadline_after, time_until};
use crate::types::{RaftId, SubmitError};

/// The maximum number of results that are received in one batch.
const RESULT_BATCH_MAX: usize = 1_024;

/// The caller's tag for an operation, and the operation's result.
pub type Completion<T> = (T, Result<SubmitOutcome, SubmitError>);

/// The in-flight operations of one caller. `T` is a tag that the caller attaches to each operation and gets back with
/// its result.
///
/// If this is dropped, the operations may still take effect, but their results are lost.
pub struct SubmitPipeline<T> {
    node: Node,
    leader: watch::Receiver<Option<RaftId>>,
    in_flight: SendWindow<T>,
    channel: Arc<ResultChannel>,
    results: mpsc::UnboundedReceiver<(u64, ProposalResult)>,
    result_buffer: Vec<(u64, ProposalResult)>,
    /// Operations that took the slow path: they could not be sent immediately, had to be resent, or are only tracked.
    slow_submits: FuturesUnordered<Pin<Box<dyn Future<Output = Completion<T>> + Send>>>,
    /// Fires no later than the earliest deadline, and only while an operation is in flight.
    deadline_timer: Pin<Box<Sleep>>,
}

/// An operation that was sent to the leader.
struct SentCommand<T> {
    tag: T,
    command: Bytes,
    deadline: Instant,
    leader: RaftId,
}

impl Node {
    /// Returns an empty pipeline, for a caller that keeps many operations in flight.
    #[must_use]
    pub fn new_pipeline<T: Send + 'static>(&self) -> SubmitPipeline<T> {
        let (channel, results) = ResultChannel::new();
        SubmitPipeline {
            node: self.clone(),
            leader: self.instance().leadership.known_leader(),
            in_flight: SendWindow::default(),
            channel,
            results,
            result_buffer: Vec::new(),
            slow_submits: FuturesUnordered::new(),
            deadline_timer: Box::pin(tokio::time::sleep_until(deadline_after(Duration::ZERO))),
        }
    }
}

impl<T: Send + 'static> SubmitPipeline<T> {
    /// Returns the number of operations in flight.
    #[must_use]
    pub fn len(&self) -> usize {
        self.in_flight.len + self.slow_submits.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Submits an operation, like [`Node::submit_as`].
    pub fn submit(&mut self, tag: T, principal: Option<Principal>, operation: Operation, deadline: Instant) {
        let instance = self.node.instance();
        let leader = *self.leader.borrow();
        let is_allowed = operation.required_level().max(LEVEL_SERVING_MIN) <= instance.published.current_level()
            && self.node.state().check_submission(principal.as_ref(), &operation).is_ok();
        let (Some(leader), true) = (leader, is_allowed) else {
            return self.submit_slow_path(tag, principal, operation, deadline);
        };
        let command = match instance.encode_command(principal.into(), operation, deadline) {
            Ok(command) => command,
            Err(error) => return self.slow_submits.push(Box::pin(std::future::ready((tag, Err(error))))),
        };
        let sequence = self.in_flight.push(SentCommand { tag, command: command.clone(), deadline, leader });
        let reply = || Reply::Pipelined(ResultSender::new(sequence, Arc::clone(&self.channel)));
        if !instance.send_command(leader, &command, reply) {
            let sent = self.take(sequence).expect("it was just inserted");
            return self.resend(sent, false, true);
        }
        if self.in_flight.len == 1 || deadline < self.deadline_timer.deadline() {
            self.deadline_timer.as_mut().reset(deadline);
        }
    }

    /// Adds an operation that the caller has submitted by other means, so that its result is returned with the others.
    pub fn track(&mut self, tag: T, result: impl Future<Output = Result<SubmitOutcome, SubmitError>> + Send + 'static) {
        self.slow_submits.push(Box::pin(async move { (tag, result.await) }));
    }

    fn take(&mut self, sequence: u64) -> Option<SentCommand<T>> {
        let sent = self.in_flight.take(sequence);
        // All commands before the start of the window have completed or been resent, so any still queued count as
        // abandoned.
        self.channel.low_water_mark.store(self.in_flight.first_sequence, Ordering::Relaxed);
        if let (0, Some(last)) = (self.in_flight.len, &sent) {
            // A timer that stayed registered would wake a thread once more for each renewal of a quiet client. This one
            // registers only when it is reset or polled.
            self.deadline_timer.set(tokio::time::sleep_until(last.deadline));
        }
        sent
    }

    fn take_matching(&mut self, predicate: impl Fn(&SentCommand<T>) -> bool) -> Vec<SentCommand<T>> {
        let sequences: Vec<u64> =
            self.in_flight.iter().filter(|(_, sent)| predicate(sent)).map(|(sequence, _)| sequence).collect();
        sequences.into_iter().filter_map(|sequence| self.take(sequence)).collect()
    }

    /// Submits an operation that cannot be sent immediately.
    fn submit_slow_path(&mut self, tag: T, principal: Option<Principal>, operation: Operation, deadline: Instant) {
        let node = self.node.clone();
        self.slow_submits.push(Box::pin(async move { (tag, node.submit_as(principal, operation, deadline).await) }));
    }

    /// Resends an operation, after a delay if `pause` is set.
    fn resend(&mut self, sent: SentCommand<T>, maybe_applied: bool, pause: bool) {
        let instance = Arc::clone(self.node.instance());
        self.slow_submits.push(Box::pin(async move {
            let SentCommand { tag, command, deadline, .. } = sent;
            (tag, instance.submit_encoded(&command, deadline, maybe_applied, pause).await)
        }));
    }

    /// Waits until at least one operation has completed, and appends the completed operations to `completions`. Cancel
    /// safe. Never returns if no operation is in flight.
    pub async fn wait_for_completions(&mut self, completions: &mut Vec<Completion<T>>) {
        while completions.is_empty() {
            tokio::select! {
                biased;
                _ = self.results.recv_many(&mut self.result_buffer, RESULT_BATCH_MAX) => self.handle_results(completions),
                Some(other) = self.slow_submits.next(), if !self.slow_submits.is_empty() => completions.push(other),
                // The `Err` case can be ignored: when the node stops, this channel reports "no leader" before it
                // closes.
                Ok(()) = self.leader.changed() => self.handle_leader_change(),
                () = &mut self.deadline_timer, if self.in_flight.len > 0 => self.fail_overdue(completions),
            }
        }
    }

    fn handle_results(&mut self, completions: &mut Vec<Completion<T>>) {
        let mut buffer = std::mem::take(&mut self.result_buffer);
        for (sequence, result) in buffer.drain(..) {
            // The operation has already been resent or has timed out.
            let Some(sent) = self.take(sequence) else { continue };
            match self.node.instance().next_step(&sent.command, result, sent.deadline, false) {
                NextStep::Respond(response) => completions.push((sent.tag, response)),
                NextStep::Resend { in_doubt } => self.resend(sent, in_doubt, true),
            }
        }
        self.result_buffer = buffer;
    }

    /// Resends the operations that were sent to a former leader. They may be in that leader's log, and their results
    /// may never arrive.
    fn handle_leader_change(&mut self) {
        let leader = *self.leader.borrow_and_update();
        for sent in self.take_matching(|sent| Some(sent.leader) != leader) {
            self.resend(sent, true, false);
        }
    }

    fn fail_overdue(&mut self, completions: &mut Vec<Completion<T>>) {
        let overdue = self.take_matching(|sent| time_until(sent.deadline).is_zero());
        completions.extend(overdue.into_iter().map(|sent| (sent.tag, Err(SubmitError::OutcomeUnknown))));
        if let Some(next) = self.in_flight.iter().map(|(_, sent)| sent.deadline).min() {
            self.deadline_timer.as_mut().reset(next);
        }
    }
}

/// The sent operations by sequence number, starting with the oldest one that is still in flight.
struct SendWindow<T> {
    first_sequence: u64,
    slots: VecDeque<Option<SentCommand<T>>>,
    len: usize,
}

impl<T> Default for SendWindow<T> {
    fn default() -> Self {
        Self { first_sequence: 0, slots: VecDeque::new(), len: 0 }
    }
}

impl<T> SendWindow<T> {
    fn push(&mut self, sent: SentCommand<T>) -> u64 {
        self.slots.push_back(Some(sent));
        self.len += 1;
        self.first_sequence + self.slots.len() as u64 - 1
    }

    /// Returns `None` if the operation has already been removed.
    fn take(&mut self, sequence: u64) -> Option<SentCommand<T>> {
        let index = usize::try_from(sequence.checked_sub(self.first_sequence)?).ok()?;
        let sent = self.slots.get_mut(index)?.take()?;
        self.len -= 1;
        while let Some(None) = self.slots.front() {
            self.slots.pop_front();
            self.first_sequence += 1;
        }
        Some(sent)
    }

    fn iter(&self) -> impl Iterator<Item = (u64, &SentCommand<T>)> {
        (self.first_sequence..).zip(&self.slots).filter_map(|(sequence, sent)| Some((sequence, sent.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_returns_each_command_only_once() {
        let sent = |tag| SentCommand {
            tag,
            command: Bytes::new(),
            deadline: deadline_after(Duration::ZERO),
            leader: RaftId(1),
        };
        let mut window = SendWindow::default();
        let sequences = ['a', 'b', 'c', 'd'].map(|tag| window.push(sent(tag)));
        assert_eq!(window.take(sequences[1]).map(|sent| sent.tag), Some('b'));
        assert_eq!((window.first_sequence, window.len), (sequences[0], 3), "an earlier one is in flight");
        assert!(window.take(sequences[1]).is_none());
        assert_eq!(window.take(sequences[0]).map(|sent| sent.tag), Some('a'));
        assert_eq!((window.first_sequence, window.len), (sequences[2], 2));
        assert!(window.take(sequences[0]).is_none());
        let fifth = window.push(sent('e'));
        assert!(!sequences.contains(&fifth), "no number is used twice");
        assert_eq!(window.iter().map(|(_, sent)| sent.tag).collect::<String>(), "cde");
    }
}
