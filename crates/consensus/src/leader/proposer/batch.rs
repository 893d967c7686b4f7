//! Chooses which waiting commands go into the next entry. Every node has to apply an entry as a whole, and all other
//! commands wait for that.
//!
//! Rejected optimizations, with their throughput relative to this code on two cores:
//!
//! - At most 32 to 192 commands per entry: 0.82 to 0.99.

use bytes::Bytes;
use leasehold_state_machine::{LogTime, STEP_MS_MAX, codec};

use crate::leader::queue::{Fate, PENDING_MAX, Proposal, Reply};

/// The most commands in one entry.
pub(crate) const COMMANDS_PER_ENTRY_MAX: usize = 4_096;
/// The most bytes of commands in one entry; a single command may be larger. An acquire may name 64 locks, and an entry
/// full of such commands takes some 40 ms to apply (`largest/acquire` of the instruction counts).
const ENTRY_BYTES_MAX: usize = 128 << 10;
/// The most grants and waits that an entry ends by closing leases, unless a single lease has more. Each of them takes
/// some microseconds.
const ENDS_PER_ENTRY_MAX: usize = 1_000;
/// To end this many takes no time that a caller would notice.
const ENDS_IN_NO_TIME: usize = 16;
/// A postponed command is rejected this long before its call times out, so that the rejection arrives in time.
const OVERDUE_MARGIN_MS: u64 = 500;
/// This many postponed commands at the head of the queue get their turn within that margin, and are not rejected.
const NEXT_IN_QUEUE: usize = 4;

/// Commands that are not in an entry yet.
#[derive(Default)]
pub(crate) struct Waiting {
    pub(crate) ready: Vec<Proposal>,
    /// Commands that would have made an entry end too much at once. However many these are, they hold up no others.
    postponed: Vec<Proposal>,
}

/// What goes into one entry.
#[derive(Default)]
pub(crate) struct Taken {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) replies: Vec<Reply>,
    /// Whether the entry ends more than [`ENDS_IN_NO_TIME`] grants and waits.
    pub(super) ends_much: bool,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.postponed.is_empty()
    }

    /// How many more commands may come in.
    pub(super) fn free(&self) -> usize {
        COMMANDS_PER_ENTRY_MAX.saturating_sub(self.ready.len())
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Proposal> {
        self.postponed.drain(..).chain(self.ready.drain(..))
    }

    /// Rejects postponed commands whose turn would come after their deadline. Their clients then know that nothing was
    /// done, and can retry. After a timeout, the outcome would be unknown to them.
    pub(super) fn reject_overdue(&mut self, now: LogTime) {
        // `not_after` is one step of log time after the deadline of the call.
        let soon = now.plus_ms(STEP_MS_MAX + OVERDUE_MARGIN_MS);
        let is_overdue = |proposal: &mut Proposal| {
            codec::decode_command(&proposal.command).is_ok_and(|command| command.not_after.is_some_and(|at| at < soon))
        };
        let looked_at = self.postponed.len().min(COMMANDS_PER_ENTRY_MAX);
        for proposal in self.postponed.extract_if(NEXT_IN_QUEUE.min(looked_at)..looked_at, is_overdue) {
            proposal.reply.send(Fate::Busy);
        }
    }

    /// Takes out what fits into one entry. `ends` says how many grants and waits a command ends by closing a lease.
    pub(crate) fn take(&mut self, may_end: bool, ends: impl Fn(&Bytes) -> usize) -> Taken {
        self.ready.retain(|proposal| !proposal.reply.is_gone());
        self.postponed.retain(|proposal| !proposal.reply.is_gone());
        let budget = if may_end { ENDS_PER_ENTRY_MAX } else { ENDS_IN_NO_TIME };
        let mut ended = 0;
        let mut fits = |proposal: &Proposal| {
            let more = ends(&proposal.command);
            // A single lease may have more than an entry should end.
            let fits = more == 0 || ended + more <= budget || (may_end && ended == 0);
            if fits {
                ended += more;
            }
            fits
        };
        let looked_at = self.postponed.len().min(COMMANDS_PER_ENTRY_MAX);
        let their_turn: Vec<_> = self.postponed.extract_if(..looked_at, |proposal| fits(proposal)).collect();
        let too_much = self.ready.extract_if(.., |proposal| !fits(proposal));
        self.postponed.extend(too_much);
        for proposal in self.postponed.drain(self.postponed.len().min(PENDING_MAX)..) {
            proposal.reply.send(Fate::Busy);
        }
        self.ready.splice(..0, their_turn);
        let (commands, replies) = self.take_what_fits();
        Taken { commands, replies, ends_much: ended > ENDS_IN_NO_TIME }
    }

    fn take_what_fits(&mut self) -> (Vec<Bytes>, Vec<Reply>) {
        let mut bytes = 0;
        let fits = self.ready.iter().take(COMMANDS_PER_ENTRY_MAX).take_while(|proposal| {
            bytes += proposal.command.len();
            bytes <= ENTRY_BYTES_MAX || bytes == proposal.command.len()
        });
        let count = fits.count();
        self.ready.drain(..count).map(|proposal| (proposal.command, proposal.reply)).unzip()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{CloseLease, Command, LeaseId, Operation};
    use tokio::sync::oneshot;

    use super::*;

    /// Commands by these names, and the receivers of their fates.
    fn waiting<T: Into<Bytes>>(names: impl IntoIterator<Item = T>) -> (Waiting, Vec<oneshot::Receiver<Fate>>) {
        let one = |name: T| {
            let (reply, heard) = oneshot::channel();
            (Proposal { command: name.into(), reply: Reply::Local(reply) }, heard)
        };
        let (ready, hear) = names.into_iter().map(one).unzip();
        (Waiting { ready, ..Waiting::default() }, hear)
    }

    fn ends(command: &Bytes) -> usize {
        match &command[..3] {
            b"big" => ENDS_PER_ENTRY_MAX,
            b"sma" => 1,
            _ => 0,
        }
    }

    #[test]
    fn who_ends_much_goes_one_after_the_other_and_holds_up_nobody() {
        let (mut waiting, _hear) = waiting(["big-1", "big-2", "small", "other-1", "big-3", "other-2"]);
        let mut next = |may_end| {
            let taken = waiting.take(may_end, ends);
            (taken.commands, taken.ends_much)
        };
        let commands = |names: &[&'static str]| names.iter().map(|name| Bytes::from(*name)).collect::<Vec<_>>();
        assert_eq!(next(true), (commands(&["big-1", "other-1", "other-2"]), true));
        assert_eq!(next(false), (commands(&["small"]), false));
        assert_eq!(next(false), (Vec::new(), false));
        assert_eq!(next(true), (commands(&["big-2"]), true));
        assert_eq!(next(true), (commands(&["big-3"]), true));
        assert_eq!(next(true), (Vec::new(), false));
    }

    #[test]
    fn a_postponed_command_is_rejected_as_busy_before_its_call_times_out() {
        let close = |deadline_ms: u64| {
            let operation = Operation::CloseLease(CloseLease { lease: LeaseId(1) });
            let not_after = Some(LogTime(deadline_ms + STEP_MS_MAX));
            codec::encode_command(&Command { principal: None, not_after, operation })
        };
        let (mut waiting, mut hear) = waiting([5_000, 5_000, 5_000, 5_000, 5_000, 5_000, 60_000, 5_000].map(close));
        assert_eq!(waiting.take(true, |_| ENDS_PER_ENTRY_MAX).commands.len(), 1);
        let mut rejected = |now_ms| {
            waiting.reject_overdue(LogTime(now_ms));
            (1..hear.len()).filter(|at| hear[*at].try_recv() == Ok(Fate::Busy)).collect::<Vec<_>>()
        };
        assert_eq!(rejected(4_000), [0; 0], "there is still time");
        assert_eq!(rejected(4_600), [5, 7], "the head of the queue and a later deadline stay");
    }

    #[test]
    fn however_many_end_much_there_is_room_for_others() {
        let (mut waiting, _hear) = waiting(std::iter::repeat_n("big", COMMANDS_PER_ENTRY_MAX));
        assert_eq!(waiting.free(), 0);
        assert_eq!(waiting.take(true, ends).commands.len(), 1);
        assert_eq!(waiting.free(), COMMANDS_PER_ENTRY_MAX);
        assert!(!waiting.is_empty());
    }
}
