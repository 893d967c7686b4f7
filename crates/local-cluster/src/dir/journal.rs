//! The record of what was done to a cluster, from whichever process. It has only what has changed: a verb is recorded
//! for the nodes on which it had an effect, and not at all if there are none.

use std::time::SystemTime;

use leasehold_command_io::exit::Failure;
use serde::{Deserialize, Serialize};

use super::ClusterDir;
use crate::faults::{Fault, Faults, join_ids};
use crate::files;

const HEAL: &str = "heal";

/// A change that a verb has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// When it was known to be in effect, or when a restart began.
    pub at: SystemTime,
    /// The verb that describes the effect. It is `up` for every start of a node, also at the end of `restart`. It is
    /// `heal` for the end of a fault, also by `delay 2 0`: see [`Self::heals`].
    pub verb: String,
    /// The nodes that were affected. Never empty.
    pub nodes: Vec<u64>,
    /// The verb and its arguments, with the leader's number in place of `leader`.
    pub text: String,
}

impl JournalEntry {
    /// Returns whether this entry ends the network, disk or clock faults that `verb` has injected in its nodes.
    pub fn heals(&self, verb: &str) -> bool {
        self.verb == HEAL && [HEAL, verb].contains(&verb_of(&self.text))
    }
}

impl ClusterDir {
    /// Returns the entries, oldest first.
    pub fn journal(&self) -> Result<Vec<JournalEntry>, Failure> {
        files::read_json_lines(&self.path.join("journal"))
    }

    /// Records a verb that has changed the processes of these nodes. The caller must hold the lock.
    pub(super) fn record(&self, verb: &str, nodes: &[u64]) -> Result<(), Failure> {
        self.append(verb, &format!("{verb} {}", join_ids(nodes)), nodes)
    }

    /// Records the command line `text`, which has replaced the faults `old` with `new`. The caller must hold the lock.
    pub(super) fn record_faults(&self, text: &str, old: &Faults, new: &Faults) -> Result<(), Failure> {
        let nodes_with_more = |these: &Faults, others: &Faults| {
            let more = these.list().iter().filter(|fault| !others.list().contains(fault));
            crate::arguments::sorted(more.flat_map(Fault::nodes).collect())
        };
        let (injected, mut healed) = (nodes_with_more(new, old), nodes_with_more(old, new));
        healed.retain(|node| !injected.contains(node));
        self.append(HEAL, text, &healed)?;
        self.append(verb_of(text), text, &injected)
    }

    fn append(&self, verb: &str, text: &str, nodes: &[u64]) -> Result<(), Failure> {
        if nodes.is_empty() {
            return Ok(());
        }
        let entry = JournalEntry { at: now(), verb: verb.to_owned(), nodes: nodes.to_vec(), text: text.to_owned() };
        files::append_json_line(&self.path.join("journal"), &entry)
    }
}

fn verb_of(text: &str) -> &str {
    text.split(' ').next().unwrap_or_default()
}

#[expect(clippy::disallowed_methods, reason = "the time orders a report, and decides nothing about a lease")]
pub(super) fn now() -> SystemTime {
    SystemTime::now()
}
