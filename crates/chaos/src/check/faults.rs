//! Derives from the journal of `cluster.sh` how long each fault lasted, and whether it has acted.

use std::ops::Range;
use std::time::Duration;

use leasehold_local_cluster::JournalEntry;

use super::run::{Run, length};

/// With the default settings, the nodes have detected any fault of a link or a process after this long, and have
/// elected another leader if they need one.
pub(super) const DETECTION_TIME: Duration = Duration::from_secs(2);
/// The slowest reactions take 5 s: a leader with a hung disk resigns, and the waits of a dead node leave their queues.
const REACTION_TIME: Duration = Duration::from_secs(6);
const PROCESS_ENDING_VERBS: [&str; 4] = ["kill", "wipe", "down", "restart"];

/// One call of a verb that injects a fault.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) verb: String,
    /// The verb with its arguments.
    pub(super) text: String,
    /// Each affected node, and when the fault was in effect there. Never empty.
    pub(super) spans: Vec<(u64, Range<Duration>)>,
}

impl Fault {
    /// Returns when the fault was in effect on any node.
    pub(super) fn span(&self) -> Range<Duration> {
        let spans = self.spans.iter().map(|(_, span)| span.clone());
        spans.reduce(|all, span| all.start.min(span.start)..all.end.max(span.end)).unwrap_or_default()
    }

    /// Returns whether the fault has tested anything: it ended a process while the clients ran, lasted long enough to be
    /// detected, or was seen to change the leader.
    pub(super) fn has_acted(&self, run: &Run) -> bool {
        let Range { start, end } = self.span();
        let is_during = |time| (start..end).contains(&time);
        let mut expected_exits = run.exits.iter().filter(|exit| exit.explanation.is_some() && is_during(exit.at));
        let ends_process = PROCESS_ENDING_VERBS.contains(&self.verb.as_str())
            || (self.verb == "disk"
                && expected_exits.any(|exit| self.spans.iter().any(|(node, _)| *node == exit.node)));
        let changes_leader = || {
            let mut changes = run.leaders.array_windows().filter(|[old, new]| old.0 != new.0);
            changes.any(|[_, (_, new)]| is_during(new.start))
        };
        (ends_process && !start.is_zero())
            || length(&(start.max(run.command.start)..end)) >= DETECTION_TIME
            || changes_leader()
    }
}

/// Returns the time by which the cluster must have reacted to all faults that are still in effect at `now`.
pub(super) fn reaction_deadline(faults: &[Fault], now: Duration) -> Option<Duration> {
    faults.iter().map(Fault::span).filter(|span| span.end == now).map(|span| span.start + REACTION_TIME).max()
}

/// Returns the faults that were in effect before `end`. The entries are in order, and those from before the run have
/// the time 0.
pub(super) fn from_journal(entries: &[(Duration, JournalEntry)], end: Duration) -> Vec<Fault> {
    let entries = &entries[..entries.partition_point(|(time, _)| *time < end)];
    let mut faults = Vec::new();
    for (index, (time, entry)) in entries.iter().enumerate() {
        let verb = entry.verb.as_str();
        if ["up", "cont", "heal"].contains(&verb) {
            continue;
        }
        let is_ended_by = |later: &JournalEntry| match verb {
            _ if PROCESS_ENDING_VERBS.contains(&verb) => later.verb == "up",
            "stop" => later.verb == "cont" || PROCESS_ENDING_VERBS.contains(&later.verb.as_str()),
            // A new amount replaces the old one.
            "delay" | "disk" | "clock" if later.verb == verb => true,
            _ => later.heals(verb),
        };
        let span = |node: &u64| {
            let mut later = entries[index + 1..].iter();
            let ending = later.find(|(_, later)| later.nodes.contains(node) && is_ended_by(later));
            (*node, *time..ending.map_or(end, |(time, _)| *time))
        };
        let spans: Vec<_> = entry.nodes.iter().map(span).filter(|(_, span)| !span.end.is_zero()).collect();
        if !spans.is_empty() {
            faults.push(Fault { verb: entry.verb.clone(), text: entry.text.clone(), spans });
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const END: Duration = Duration::from_secs(100);

    /// Returns the faults of a run that ends after 100 s. A text that ends with 0 heals.
    fn faults(journal: &[(u64, &str, &[u64])]) -> Vec<Fault> {
        let to_entry = |&(time, text, nodes): &(u64, &str, &[u64])| {
            let verb = if text.ends_with(" 0") { "heal" } else { text.split(' ').next().unwrap() }.to_owned();
            let entry = JournalEntry { at: SystemTime::UNIX_EPOCH, verb, nodes: nodes.to_vec(), text: text.to_owned() };
            (Duration::from_secs(time), entry)
        };
        let entries: Vec<_> = journal.iter().map(to_entry).collect();
        from_journal(&entries, END)
    }

    /// Returns "TEXT: NODE FROM-TO" for each span.
    fn spans(journal: &[(u64, &str, &[u64])]) -> Vec<String> {
        let mut lines = Vec::new();
        for Fault { text, spans, .. } in faults(journal) {
            for (node, span) in spans {
                lines.push(format!("{text}: {node} {}-{}", span.start.as_secs(), span.end.as_secs()));
            }
        }
        lines
    }

    #[test]
    fn fault_lasts_until_the_verb_that_ends_it_on_its_node() {
        let journal: &[(u64, &str, &[u64])] = &[
            (1, "isolate 1", &[1]),
            (2, "kill 1,2", &[1, 2]),
            (3, "up 1", &[1]),
            (4, "heal", &[1]),
            (7, "restart 3", &[3]),
            (9, "up 3", &[3]),
            (101, "up 2", &[2]),
        ];
        assert_eq!(spans(journal), ["isolate 1: 1 1-4", "kill 1,2: 1 2-3", "kill 1,2: 2 2-100", "restart 3: 3 7-9"]);
    }

    #[test]
    fn new_amount_ends_only_the_fault_of_its_kind() {
        let journal: &[(u64, &str, &[u64])] =
            &[(1, "flaky 1", &[1]), (2, "delay 1 5ms", &[1]), (3, "delay 1 9ms", &[1]), (4, "delay 1 0", &[1])];
        assert_eq!(spans(journal), ["flaky 1: 1 1-100", "delay 1 5ms: 1 2-3", "delay 1 9ms: 1 3-4"]);
    }

    #[test]
    fn earlier_fault_is_shown_only_if_it_lasts_into_the_run() {
        let journal: &[(u64, &str, &[u64])] = &[(0, "stop 1", &[1]), (0, "cont 1", &[1]), (0, "disk 2 hang", &[2])];
        assert_eq!(spans(journal), ["disk 2 hang: 2 0-100"]);
    }

    #[test]
    fn cluster_gets_time_to_react_to_the_latest_fault_that_is_still_active() {
        let ended: &[(u64, &str, &[u64])] = &[(98, "stop 1", &[1]), (99, "cont 1", &[1])];
        assert_eq!(reaction_deadline(&faults(ended), END), None);
        let active = [&[(9, "flaky 2", &[2][..]), (97, "kill 3", &[3])], ended].concat();
        assert_eq!(reaction_deadline(&faults(&active), END), Some(Duration::from_secs(103)));
    }
}
