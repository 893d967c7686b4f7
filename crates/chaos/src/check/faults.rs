//! Derives from the journal of `cluster.sh` how long each fault lasted.

use std::ops::Range;
use std::time::Duration;

use leasehold_local_cluster::JournalEntry;

/// One call of a verb that injects a fault.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// The verb with its arguments.
    pub(super) text: String,
    /// Each affected node, and when the fault was in effect there.
    pub(super) spans: Vec<(u64, Range<Duration>)>,
}

/// Returns the faults that were in effect before `end`, when the check ended them all. The entries are in order, and
/// those from before the run have the time 0.
pub(super) fn from_journal<'a>(
    entries: impl Iterator<Item = (Duration, &'a JournalEntry)>,
    end: Duration,
) -> Vec<Fault> {
    let entries: Vec<_> = entries.filter(|(time, _)| *time < end).collect();
    let mut faults = Vec::new();
    for (index, (began, entry)) in entries.iter().enumerate() {
        let ending_verbs: &[&str] = match entry.verb.as_str() {
            "up" | "cont" | "heal" => continue,
            "restart" => &[],
            "kill" | "wipe" | "down" => &["restart", "up"],
            "stop" => &["cont", "restart", "kill", "wipe", "down"],
            _ => &["heal"],
        };
        let span = |node: &u64| {
            let mut later = entries[index..].iter().filter(|(_, later)| later.nodes.contains(node));
            let ending =
                later.find(|(_, later)| ending_verbs.is_empty() || ending_verbs.contains(&later.verb.as_str()));
            (*node, *began..ending.map_or(end, |(time, _)| *time))
        };
        let spans: Vec<_> = entry.nodes.iter().map(span).filter(|(_, span)| !span.end.is_zero()).collect();
        if !spans.is_empty() && !only_starts_nodes(entry, &entries[..index]) {
            faults.push(Fault { text: entry.text.clone(), spans });
        }
    }
    faults
}

/// Returns whether this is a restart of nodes that were down, which ends a fault and is none itself.
fn only_starts_nodes(entry: &JournalEntry, earlier: &[(Duration, &JournalEntry)]) -> bool {
    let was_down = |node: &u64| {
        let mut verbs = earlier.iter().rev().filter(|(_, other)| other.nodes.contains(node));
        let is_down = verbs.find_map(|(_, other)| match other.verb.as_str() {
            "kill" | "wipe" | "down" => Some(true),
            "restart" | "up" => Some(false),
            _ => None,
        });
        is_down == Some(true)
    };
    entry.verb == "restart" && entry.nodes.iter().all(was_down)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// Returns "TEXT: NODE FROM-TO" for each span of a run that ends after 100 s.
    fn spans(journal: &[(u64, &str, &[u64])]) -> Vec<String> {
        let to_entry = |(_, text, nodes): &(u64, &str, &[u64])| JournalEntry {
            at: SystemTime::UNIX_EPOCH,
            verb: text.split(' ').next().unwrap().to_owned(),
            nodes: nodes.to_vec(),
            text: (*text).to_owned(),
        };
        let entries: Vec<_> = journal.iter().map(to_entry).collect();
        let times = journal.iter().map(|(time, ..)| Duration::from_secs(*time));
        let mut lines = Vec::new();
        for Fault { text, spans } in from_journal(times.zip(&entries), Duration::from_secs(100)) {
            lines.extend(
                spans
                    .iter()
                    .map(|(node, span)| format!("{text}: {node} {}-{}", span.start.as_secs(), span.end.as_secs())),
            );
        }
        lines
    }

    #[test]
    fn fault_lasts_until_the_verb_that_ends_it_on_its_node() {
        let journal: &[(u64, &str, &[u64])] = &[
            (1, "isolate 1", &[1]),
            (2, "kill 1,2", &[1, 2]),
            (3, "restart 1", &[1]),
            (4, "heal", &[1, 2, 3]),
            (5, "restart 3", &[3]),
            (101, "restart 2", &[2]),
        ];
        assert_eq!(spans(journal), ["isolate 1: 1 1-4", "kill 1,2: 1 2-3", "kill 1,2: 2 2-100", "restart 3: 3 5-5"]);
    }

    #[test]
    fn earlier_fault_is_shown_only_if_it_lasts_into_the_run() {
        let journal: &[(u64, &str, &[u64])] = &[(0, "stop 1", &[1]), (0, "cont 1", &[1]), (0, "disk 2 hang", &[2])];
        assert_eq!(spans(journal), ["disk 2 hang: 2 0-100"]);
    }
}
