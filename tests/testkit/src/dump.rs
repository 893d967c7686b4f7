//! Parses the output of `leasehold debug log`, which has one JSON object per log entry.
//!
//! Commands and outcomes use the state machine's own types. A golden test here keeps the format stable.

use std::io::{self, BufRead};
use std::sync::Arc;

use leasehold_state_machine::{Batch, Command, EntryId, LeaderStamp, LogTime, Outcome};
use serde::{Deserialize, Deserializer};

/// The Raft log of one node.
#[derive(Debug, Clone, Default)]
pub struct NodeLog {
    pub node: u64,
    /// Sorted by index. Leading entries may have been purged after a snapshot. Logs of the same cluster may share
    /// entries.
    pub entries: Vec<Arc<DumpEntry>>,
    /// The snapshot that precedes `entries`, with the id of the last entry that it includes. `None` if the log was
    /// replayed from an empty state.
    pub snapshot: Option<DumpEntry>,
}

/// One log entry.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct DumpEntry {
    pub index: u64,
    /// Raft term of the leader that appended the entry.
    pub term: u64,
    /// Id of the leader that appended the entry.
    pub leader: u64,
    pub kind: DumpEntryKind,
    /// The timestamp that a leader assigned to the entry, in log time.
    #[serde(default)]
    pub at: Option<u64>,
    /// The leader that assigned the timestamp `at`.
    #[serde(default)]
    pub stamped: Option<LeaderStamp>,
    /// Whether the entry is known to be committed. Other entries have no outcome yet.
    pub committed: bool,
    #[serde(default)]
    pub commands: Vec<Command>,
    /// One outcome per command.
    #[serde(default, deserialize_with = "null_as_default")]
    pub outcomes: Vec<Outcome>,
    /// Log time after applying the entry.
    #[serde(default, deserialize_with = "null_as_default")]
    pub now: u64,
    /// State hash after applying the entry. Empty if the entry precedes the snapshot from which the replay started.
    #[serde(default, deserialize_with = "null_as_default")]
    pub hash: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DumpEntryKind {
    /// A timestamped batch of commands.
    Normal,
    /// A new leader's first entry.
    Blank,
    /// A membership change.
    Membership,
    /// A pseudo-entry for the snapshot from which the replay starts.
    Snapshot,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

impl DumpEntry {
    #[must_use]
    pub fn id(&self) -> EntryId {
        EntryId { leader: LeaderStamp { term: self.term, node: self.leader }, index: self.index }
    }

    /// Returns the contents of a normal entry.
    #[must_use]
    pub fn batch(&self) -> Batch {
        Batch {
            time: LogTime(self.at.unwrap_or(0)),
            stamped_by: self.stamped.unwrap_or_default(),
            commands: self.commands.clone(),
        }
    }

    /// Returns whether the entry was timestamped by the same leader that appended it. Only such timestamps advance log
    /// time.
    #[must_use]
    pub fn is_stamped_by_its_leader(&self) -> bool {
        self.kind == DumpEntryKind::Normal && self.stamped == Some(self.id().leader)
    }
}

impl NodeLog {
    /// Parses the output of `leasehold debug log`. Skips entries that the command could not replay.
    pub fn read(node: u64, from: impl BufRead) -> io::Result<Self> {
        Self::read_deduplicated(node, from, &[])
    }

    /// Like `read`, but shares identical entries with `others`. The logs of a long run would otherwise not fit in
    /// memory.
    pub fn read_deduplicated(node: u64, from: impl BufRead, others: &[Self]) -> io::Result<Self> {
        let (mut entries, mut snapshot) = (Vec::new(), None);
        for line in from.lines() {
            let line = line?;
            let entry: DumpEntry = serde_json::from_str(&line)
                .map_err(|error| io::Error::other(format!("node {node}, `{line}`: {error}")))?;
            if entry.kind == DumpEntryKind::Snapshot {
                snapshot = Some(entry);
            } else if !entry.hash.is_empty() {
                let shared =
                    others.iter().filter_map(|log| log.entry_at(entry.index)).find(|shared| ***shared == entry);
                entries.push(shared.cloned().unwrap_or_else(|| Arc::new(entry)));
            }
        }
        Ok(Self { node, entries, snapshot })
    }

    pub fn committed_entries(&self) -> impl Iterator<Item = &DumpEntry> {
        self.entries.iter().map(|entry| &**entry).filter(|entry| entry.committed)
    }

    /// Returns the last entry known to be committed, or the snapshot if no such entry follows it.
    #[must_use]
    pub fn last_committed_entry(&self) -> Option<&DumpEntry> {
        self.committed_entries().last().into_iter().chain(&self.snapshot).max_by_key(|end| end.index)
    }

    #[must_use]
    pub fn entry_at(&self, index: u64) -> Option<&Arc<DumpEntry>> {
        let position = self.entries.binary_search_by_key(&index, |entry| entry.index).ok()?;
        self.entries.get(position)
    }

    /// Finds the latest entry that any node has committed. In every log that contains it, marks it and all earlier
    /// entries as committed, because a killed node may not have recorded the commit.
    pub fn propagate_commits(logs: &mut [Self]) {
        let last = logs.iter().filter_map(|log| log.committed_entries().last()).max_by_key(|entry| entry.index);
        let Some((index, term)) = last.map(|entry| (entry.index, entry.term)) else { return };
        for log in logs {
            // By Raft's log matching property, logs that share an entry also share all earlier entries.
            if log.entry_at(index).is_some_and(|entry| entry.term == term) {
                for entry in log.entries.iter_mut().filter(|entry| entry.index <= index && !entry.committed) {
                    Arc::make_mut(entry).committed = true;
                }
            }
        }
    }

    /// Returns whether the log starts at the cluster's first entry, so that it can be replayed from an empty state.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.entries.first().is_some_and(|entry| entry.index <= 1)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{
        CancelOutcome, CloseLeaseOutcome, FencingToken, LeaseId, LeaseRequest, LossReason, Mode, Operation,
        ReleaseOutcome, RenewOutcome, SetValueOutcome,
    };

    use super::*;

    /// A sample entry, written as a literal. People and tools read this format, so the test fails if a change to the
    /// state machine's types alters it.
    const GOLDEN_ENTRY: &str = r#"{"index":7,"term":2,"leader":3,"kind":"normal","at":50,"stamped":{"term":2,"node":3},"committed":true,
"commands":[
 {"principal":null,"not_after":99,"operation":{"Acquire":{"request":{"client":18446744073709551615,"counter":1},"attempt":2,
  "lowest_unanswered":1,"namespace":"app","locks":[{"name":"a","mode":"Exclusive"},{"name":"b","mode":"Shared"},
  {"name":"c","mode":{"Permits":{"permits":2,"limit":3}}}],"owner":"o","metadata":"m",
  "lease":{"Session":{"session":"ffffffffffffffffffffffffffffffff"}},"wait":{"For":{"wait_ms":5}},"actor":"x",
  "lock_delay_ms":10,"value":[118]}}},
 {"principal":null,"not_after":null,"operation":{"Release":{"namespace":"app","locks":[{"name":"a","token":5}],
  "all_or_nothing":true}}},
 {"principal":null,"not_after":null,"operation":{"Renew":{"leases":[{"lease":"0000000000000009","ttl_ms":null,"exact":null}],
  "all_or_nothing":false}}},
 {"principal":null,"not_after":null,"operation":{"CloseLease":{"lease":"0000000000000009"}}},
 {"principal":null,"not_after":null,"operation":{"CancelAcquire":{"request":{"client":1,"counter":1},"attempt":1,"unless_renewed":false}}},
 {"principal":null,"not_after":null,"operation":{"SetValue":{"namespace":"app","name":"a","token":5,"version":0,"value":[]}}},
 {"principal":null,"not_after":null,"operation":{"ForceRelease":{"namespace":"app","name":"a","token":5,"reason":"why"}}},
 {"principal":null,"not_after":null,"operation":{"OpenSession":{"session":"00000000000000010000000000000000","namespace":"app","ttl_ms":5,
  "owner":"o","metadata":""}}},
 {"principal":null,"not_after":null,"operation":"Tick"}],
"outcomes":[
 {"Granted":{"lease":"ffffffffffffffffffffffffffffffff","grants":[{"name":"a","mode":"Exclusive","token":5}],
  "left_ms":4,"confirm":false,"forced":0}},
 {"Released":[{"released":false,"reason":"Forced","still_held":false}]},
 {"Renewed":[{"Alive":{"left_ms":4,"forced":1}},{"Gone":{"reason":null}},"Untouched"]},
 {"Closed":{"closed":true,"grants_ended":1}},
 {"Cancelled":{"Kept":{"token":6,"mode":"Shared"}}},
 {"ValueSet":{"Conflict":{"version":3}}},
 {"ForceReleased":{"released":true,"reason":null,"still_held":false}},
 {"Opened":{"left_ms":5}},
 "Done"],
"now":50,"hash":"00ff"}"#;

    #[test]
    fn dump_format_matches_golden_entry() {
        let line = GOLDEN_ENTRY.replace('\n', "");
        let log = NodeLog::read(1, line.as_bytes()).unwrap();
        let entry = &log.entries[0];
        assert_eq!((entry.index, entry.now, entry.kind), (7, 50, DumpEntryKind::Normal));
        assert!(entry.is_stamped_by_its_leader());
        let Operation::Acquire(acquire) = &entry.commands[0].operation else { panic!("expected an acquire") };
        assert_eq!(acquire.lease, LeaseRequest::Session { session: LeaseId(u128::MAX) });
        assert_eq!(acquire.locks[2].mode, Mode::Permits { permits: 2, limit: 3 });
        let released = ReleaseOutcome { released: false, reason: Some(LossReason::Forced), still_held: false };
        assert_eq!(entry.outcomes[1], Outcome::Released(vec![released]));
        let Outcome::Renewed(renewed) = &entry.outcomes[2] else { panic!("a renewal") };
        assert_eq!(renewed[2], RenewOutcome::Skipped);
        assert_eq!(entry.outcomes[3], Outcome::LeaseClosed(CloseLeaseOutcome { closed: true, grants_ended: 1 }));
        let kept = CancelOutcome::Kept { token: FencingToken(6), mode: Mode::Shared };
        assert_eq!(entry.outcomes[4], Outcome::Cancelled(kept));
        assert_eq!(entry.outcomes[5], Outcome::ValueSet(SetValueOutcome::Conflict { version: 3 }));
        // Serializing again must reproduce the input.
        let again = serde_json::to_string(&entry.commands).unwrap() + &serde_json::to_string(&entry.outcomes).unwrap();
        let between =
            |from: &str, to: &str| line.split(from).nth(1).and_then(|rest| rest.split(to).next()).unwrap().to_owned();
        let commands = between("\"commands\":", ",\"outcomes\"");
        let outcomes = between("\"outcomes\":", ",\"now\"");
        assert_eq!(again.replace(' ', ""), (commands + &outcomes).replace(' ', ""));
    }

    #[test]
    fn commit_index_propagates_to_matching_logs() {
        let line = |index: u64, committed: bool| {
            format!(
                r#"{{"index":{index},"term":1,"leader":1,"kind":"blank","committed":{committed},"now":0,"hash":"0"}}"#
            )
        };
        let log = |node, lines: &[String]| NodeLog::read(node, lines.join("\n").as_bytes()).unwrap();
        let mut logs =
            [log(1, &[line(1, true), line(2, true), line(3, false)]), log(2, &[line(1, false), line(2, false)])];
        NodeLog::propagate_commits(&mut logs);
        assert_eq!(logs.map(|log| log.committed_entries().count()), [2, 2]);
    }

    /// Regression test: two of three nodes had just taken a snapshot at their last entry and appeared to have applied
    /// nothing.
    #[test]
    fn last_committed_is_snapshot_if_no_entry_follows() {
        let line = |index: u64, kind: &str, hash: &str| {
            format!(
                r#"{{"index":{index},"term":1,"leader":1,"kind":"{kind}","committed":true,"outcomes":null,"now":0,"hash":{hash}}}"#
            )
        };
        let log = |lines: &[String]| NodeLog::read(1, lines.join("\n").as_bytes()).unwrap();
        let end = |log: &NodeLog| log.last_committed_entry().map(|end| (end.index, end.hash.clone()));
        let mut lines = vec![line(8, "snapshot", "\"08\""), line(7, "blank", "null"), line(8, "blank", "null")];
        let ended = log(&lines);
        assert_eq!((ended.entries.len(), end(&ended)), (0, Some((8, "08".into()))));
        lines.push(line(9, "blank", "\"09\""));
        let ended = log(&lines);
        assert_eq!((ended.entries.len(), end(&ended)), (1, Some((9, "09".into()))));
        assert_eq!(end(&log(&[])), None);
    }

    #[test]
    fn identical_entries_are_shared_between_logs() {
        let line = |index: u64, hash: &str| {
            format!(
                r#"{{"index":{index},"term":1,"leader":1,"kind":"blank","committed":true,"now":0,"hash":"{hash}"}}"#
            )
        };
        let text = |hash| [line(1, "0"), line(2, hash)].join("\n");
        let first = [NodeLog::read(1, text("0").as_bytes()).unwrap()];
        let second = NodeLog::read_deduplicated(2, text("1").as_bytes(), &first).unwrap();
        let same = |index| Arc::ptr_eq(first[0].entry_at(index).unwrap(), second.entry_at(index).unwrap());
        assert_eq!((same(1), same(2)), (true, false));
        assert_eq!(second.entry_at(2).unwrap().hash, "1");
    }
}
