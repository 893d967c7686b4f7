//! Measures the pauses of a run: the times in which writes were outstanding, and none completed.
//!
//! A write to a node that is down stays outstanding while the other nodes serve. If such a write were enough, every
//! moment in which the other clients sleep or wait in a queue would be a pause. So writes must be outstanding at a
//! majority of the nodes. Either that includes a healthy node, or the faults have affected the quorum.

use std::ops::Range;
use std::time::Duration;

use leasehold_checker::history::Response;

use super::faults::Fault;
use super::run::{Run, length, since_start};

/// How long a fault may be in effect before its verb has confirmed and recorded it.
const JOURNAL_DELAY: Duration = Duration::from_millis(50);

/// All pauses since the command began, in order. Without a fault, they are as long as a write takes.
pub(super) struct Pauses(Vec<Range<Duration>>);

impl Pauses {
    pub(super) fn of(run: &Run) -> Self {
        let writes = run.operations().filter(|call| {
            matches!(call.response, Response::Granted { .. } | Response::Renewed { .. } | Response::Released(true))
        });
        // Each event has the change in the number of nodes with an outstanding write. A completed write has none.
        let mut events: Vec<(_, isize)> =
            writes.filter_map(|call| Some((since_start(call.completed_at?), 0))).collect();
        events.extend(run.write_waits.iter().flatten().flat_map(|wait| [(wait.start, 1), (wait.end, -1)]));
        events.sort_unstable();
        let majority = (run.write_waits.len() / 2 + 1).cast_signed();
        let (mut pauses, mut waiting_nodes, mut paused_since) = (Vec::new(), 0, None);
        for (time, change) in events {
            waiting_nodes += change;
            if change == 0 || waiting_nodes < majority {
                pauses.extend(paused_since.take().map(|since: Duration| since.max(run.command.start)..time));
            }
            if waiting_nodes >= majority {
                paused_since.get_or_insert(time);
            }
        }
        pauses.retain(|pause| !pause.is_empty());
        Self(pauses)
    }

    pub(super) fn longest(&self) -> Range<Duration> {
        self.0.iter().max_by_key(|pause| length(pause)).cloned().unwrap_or_default()
    }

    /// Returns the longest pause during the fault at this index. A pause that begins under a later fault belongs to that
    /// one alone, so a slow link is not blamed for the election after a crash. Faults that begin together share theirs.
    pub(super) fn longest_of(&self, faults: &[Fault], index: usize) -> Range<Duration> {
        let span = faults[index].span();
        let later: Vec<_> =
            faults[index + 1..].iter().map(Fault::span).filter(|later| later.start < span.end).collect();
        let from_start = &self.0[self.0.partition_point(|pause| pause.end <= span.start)..];
        let during = from_start.iter().take_while(|pause| pause.start < span.end);
        let own = during.filter(|pause| {
            let has_begun = |fault: &Range<Duration>| fault.start <= pause.start + JOURNAL_DELAY;
            let is_simultaneous = pause.start <= span.start + JOURNAL_DELAY;
            is_simultaneous || !later.iter().any(|later| has_begun(later) && pause.start < later.end)
        });
        own.max_by_key(|pause| length(pause)).cloned().unwrap_or(span.start..span.start)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_checker::history::{History, Mode};

    use super::*;
    use crate::check::verdict::tests::grant;

    fn ms(span: Range<u64>) -> Range<Duration> {
        Duration::from_millis(span.start)..Duration::from_millis(span.end)
    }

    /// Returns the pauses of three nodes. Node 3 is down throughout, and node 2 is idle.
    fn pauses(waits_of_node_1: &[Range<u64>], grants_ms: &[u64]) -> Pauses {
        let records = grants_ms.iter().map(|&time| grant("a", time, 0..time, Mode::Exclusive)).collect();
        let write_waits = vec![waits_of_node_1.iter().cloned().map(ms).collect(), Vec::new(), vec![ms(0..60_000)]];
        Pauses::of(&Run { history: History { records, ..History::default() }, write_waits, ..Run::default() })
    }

    #[test]
    fn idle_clients_and_a_dead_node_make_no_pause() {
        assert_eq!(pauses(&[100..105, 9_000..9_003], &[105, 9_003]).0, [ms(100..105), ms(9_000..9_003)]);
    }

    #[test]
    fn write_of_any_client_ends_a_pause() {
        assert_eq!(pauses(&[100..900, 950..951], &[400]).0, [ms(100..400), ms(400..900), ms(950..951)]);
    }

    #[test]
    fn each_fault_gets_the_longest_pause_that_no_later_fault_explains() {
        let fault = |span| Fault { verb: String::new(), text: String::new(), spans: vec![(1, ms(span))] };
        let faults = [fault(1_000..9_000), fault(5_000..7_000), fault(20_000..21_000)];
        let pauses = pauses(&[100..900, 2_000..2_030, 4_995..5_600, 8_000..8_050], &[]);
        let longest = [0, 1, 2].map(|index| pauses.longest_of(&faults, index));
        assert_eq!(longest, [ms(8_000..8_050), ms(4_995..5_600), ms(20_000..20_000)]);
        assert_eq!(pauses.longest(), ms(100..900));
    }
}
