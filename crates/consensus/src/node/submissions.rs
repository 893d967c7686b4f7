//! Many operations of one caller at once. They are sent as they come, and answered in batches.
//!
//! [`Node::submit`] is for a single operation: each call has a future, a timer and a watch of the leader. A stream with
//! hundreds of operations has one of each here.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_state_machine::{Operation, Principal};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Sleep};

use super::submit::NextStep;
use super::{Node, Submitted};
use crate::leader::queue::{Fate, Fates, Reply, Sender};
use crate::types::SubmitError;
use crate::types::clock::{deadline_after, time_until};

/// The most fates that are taken in at once.
const HEARD_MAX: usize = 1_024;

/// The name that the caller gave to an operation, and what became of it.
pub type Settled<T> = (T, Result<Submitted, SubmitError>);

/// The operations of one caller that are under way. `T` is the name that the caller gives to an operation, and gets
/// back with the answer.
///
/// If this is dropped, the operations may still take effect, and no answer comes.
pub struct Submissions<T> {
    node: Node,
    leader: watch::Receiver<Option<u64>>,
    sent: Window<T>,
    sender: Arc<Fates>,
    fates: mpsc::UnboundedReceiver<(u64, Fate)>,
    heard: Vec<(u64, Fate)>,
    /// Operations that need more than their first send.
    others: FuturesUnordered<Pin<Box<dyn Future<Output = Settled<T>> + Send>>>,
    /// Fires no later than the earliest deadline.
    overdue: Pin<Box<Sleep>>,
}

/// An operation that was sent to the leader.
struct Sent<T> {
    name: T,
    command: Bytes,
    deadline: Instant,
    leader: u64,
}

impl Node {
    /// Returns an empty set of operations, for a caller that has many under way.
    #[must_use]
    pub fn submissions<T: Send + 'static>(&self) -> Submissions<T> {
        let (sender, fates) = Fates::new();
        Submissions {
            node: self.clone(),
            leader: self.parts().leadership.known(),
            sent: Window::default(),
            sender,
            fates,
            heard: Vec::new(),
            others: FuturesUnordered::new(),
            overdue: Box::pin(tokio::time::sleep_until(deadline_after(Duration::ZERO))),
        }
    }
}

impl<T: Send + 'static> Submissions<T> {
    /// How many operations are under way.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sent.open + self.others.len()
    }

    /// Whether no operation is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Submits an operation, as [`Node::submit_for`] does.
    pub fn submit(&mut self, name: T, caller: Option<Principal>, operation: Operation, deadline: Instant) {
        let parts = self.node.parts();
        let leader = *self.leader.borrow();
        let is_allowed = operation.level() <= parts.published.level_in_force()
            && self.node.state().check_submission(caller.as_ref(), &operation).is_ok();
        let (Some(leader), true) = (leader, is_allowed) else {
            return self.submit_alone(name, caller, operation, deadline);
        };
        let command = match parts.encode(caller, operation, deadline) {
            Ok(command) => command,
            Err(error) => return self.others.push(Box::pin(std::future::ready((name, Err(error))))),
        };
        let number = self.sent.put(Sent { name, command: command.clone(), deadline, leader });
        let reply = || Reply::Gathered(Sender::new(number, Arc::clone(&self.sender)));
        if !parts.send(leader, &command, reply) {
            let sent = self.take(number).expect("it was put there just now");
            return self.go_on(sent, false, true);
        }
        if self.sent.open == 1 || deadline < self.overdue.deadline() {
            self.overdue.as_mut().reset(deadline);
        }
    }

    fn take(&mut self, number: u64) -> Option<Sent<T>> {
        let sent = self.sent.take(number);
        // Commands below this number that still wait for an entry are no longer needed.
        self.sender.done_below.store(self.sent.first, Ordering::Relaxed);
        sent
    }

    fn take_all(&mut self, which: impl Fn(&Sent<T>) -> bool) -> Vec<Sent<T>> {
        let numbers: Vec<u64> = self.sent.all().filter(|(_, sent)| which(sent)).map(|(number, _)| number).collect();
        numbers.into_iter().filter_map(|number| self.take(number)).collect()
    }

    /// Submits an operation that has to wait for something before it can be sent.
    fn submit_alone(&mut self, name: T, caller: Option<Principal>, operation: Operation, deadline: Instant) {
        let node = self.node.clone();
        self.others.push(Box::pin(async move { (name, node.submit_for(caller, operation, deadline).await) }));
    }

    /// Sends an operation again, after a pause or at once.
    fn go_on(&mut self, sent: Sent<T>, maybe_sent: bool, pause: bool) {
        let parts = Arc::clone(self.node.parts());
        self.others.push(Box::pin(async move {
            let Sent { name, command, deadline, .. } = sent;
            (name, parts.submit_again(&command, deadline, maybe_sent, pause).await)
        }));
    }

    /// Waits until the answers to some operations are known, and adds all of these to `settled`. It is safe to drop the
    /// future. While no operation is under way, it waits for ever.
    pub async fn settle(&mut self, settled: &mut Vec<Settled<T>>) {
        while settled.is_empty() {
            tokio::select! {
                biased;
                _ = self.fates.recv_many(&mut self.heard, HEARD_MAX) => self.hear(settled),
                Some(other) = self.others.next(), if !self.others.is_empty() => settled.push(other),
                // This channel closes when this node stops. Before that, it tells that there is no leader.
                Ok(()) = self.leader.changed() => self.follow_leader(),
                () = &mut self.overdue, if self.sent.open > 0 => self.give_up_overdue(settled),
            }
        }
    }

    fn hear(&mut self, settled: &mut Vec<Settled<T>>) {
        let mut heard = std::mem::take(&mut self.heard);
        for (number, fate) in heard.drain(..) {
            // An operation that is no longer here went on without this answer.
            let Some(sent) = self.take(number) else { continue };
            match self.node.parts().next_step(&sent.command, fate, sent.deadline, false) {
                NextStep::Answer(answer) => settled.push((sent.name, answer)),
                NextStep::SendAgain { in_doubt } => self.go_on(sent, in_doubt, true),
            }
        }
        self.heard = heard;
    }

    /// Sends again what went to a former leader. It may be in the log of that leader, and its answer may never come.
    fn follow_leader(&mut self) {
        let leader = *self.leader.borrow_and_update();
        for sent in self.take_all(|sent| Some(sent.leader) != leader) {
            self.go_on(sent, true, false);
        }
    }

    fn give_up_overdue(&mut self, settled: &mut Vec<Settled<T>>) {
        let overdue = self.take_all(|sent| time_until(sent.deadline).is_zero());
        settled.extend(overdue.into_iter().map(|sent| (sent.name, Err(SubmitError::FateUnknown))));
        if let Some(next) = self.sent.all().map(|(_, sent)| sent.deadline).min() {
            self.overdue.as_mut().reset(next);
        }
    }
}

/// Operations that were sent, by number, from the first one that is still under way.
struct Window<T> {
    first: u64,
    slots: VecDeque<Option<Sent<T>>>,
    open: usize,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        Self { first: 0, slots: VecDeque::new(), open: 0 }
    }
}

impl<T> Window<T> {
    fn put(&mut self, sent: Sent<T>) -> u64 {
        self.slots.push_back(Some(sent));
        self.open += 1;
        self.first + self.slots.len() as u64 - 1
    }

    /// None if the operation was taken out before.
    fn take(&mut self, number: u64) -> Option<Sent<T>> {
        let at = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let sent = self.slots.get_mut(at)?.take()?;
        self.open -= 1;
        while let Some(None) = self.slots.front() {
            self.slots.pop_front();
            self.first += 1;
        }
        Some(sent)
    }

    fn all(&self) -> impl Iterator<Item = (u64, &Sent<T>)> {
        (self.first..).zip(&self.slots).filter_map(|(number, sent)| Some((number, sent.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_comes_late_finds_nothing() {
        let sent = |name| Sent { name, command: Bytes::new(), deadline: deadline_after(Duration::ZERO), leader: 1 };
        let mut window = Window::default();
        let numbers = ['a', 'b', 'c', 'd'].map(|name| window.put(sent(name)));
        assert_eq!(window.take(numbers[1]).map(|sent| sent.name), Some('b'));
        assert_eq!((window.first, window.open), (numbers[0], 3), "an earlier one is under way");
        assert!(window.take(numbers[1]).is_none());
        assert_eq!(window.take(numbers[0]).map(|sent| sent.name), Some('a'));
        assert_eq!((window.first, window.open), (numbers[2], 2));
        assert!(window.take(numbers[0]).is_none());
        let fifth = window.put(sent('e'));
        assert!(!numbers.contains(&fifth), "no number is used twice");
        assert_eq!(window.all().map(|(_, sent)| sent.name).collect::<String>(), "cde");
    }
}
