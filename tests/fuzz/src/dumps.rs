//! Fuzzes the checker's parser for the output of `leasehold debug log`.

use leasehold_state_machine::EntryId;

use crate::dump::NodeLog;
use crate::replay::FuzzTarget;

pub const TARGETS: &[FuzzTarget] = &[("dumps", run, seeds)];

fn run(data: &[u8]) -> bool {
    let Ok(log) = NodeLog::read(1, data) else { return false };
    let ids: Vec<EntryId> = log.entries.iter().map(|entry| entry.id()).collect();
    let committed = log.committed_entries().count();
    let mut logs = [log.clone(), log];
    NodeLog::propagate_commits(&mut logs);
    for log in &logs {
        assert!(log.committed_entries().count() >= committed, "commits are never undone");
        assert!(log.entries.iter().map(|entry| entry.id()).eq(ids.iter().copied()));
        let _ = log.is_complete();
        let _ = log.entries.iter().filter(|entry| entry.is_stamped_by_its_leader()).count();
    }
    !ids.is_empty()
}

fn seeds() -> Vec<Vec<u8>> {
    crate::state_machine::dump_lines()
}
