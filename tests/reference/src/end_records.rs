//! Records why grants and leases ended. Both tables are bounded and evict their oldest record first.

use std::collections::BTreeMap;

use leasehold_state_machine::{LeaseId, LossReason};

use crate::rows::LockKey;

/// The most recently lost grant of each lock.
#[derive(Debug, Clone, Default)]
pub(crate) struct LostGrants {
    by_lock: BTreeMap<LockKey, (u64, LostGrant)>,
    by_token: BTreeMap<u64, LockKey>,
    by_sequence: BTreeMap<u64, LockKey>,
    last_sequence: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct LostGrant {
    pub(crate) token: u64,
    pub(crate) reason: LossReason,
    pub(crate) note: String,
    pub(crate) lost_at: u64,
}

impl LostGrants {
    pub(crate) fn record(&mut self, lock: &LockKey, loss: LostGrant, max: usize) {
        self.remove(lock);
        self.last_sequence += 1;
        self.by_token.insert(loss.token, lock.clone());
        self.by_sequence.insert(self.last_sequence, lock.clone());
        self.by_lock.insert(lock.clone(), (self.last_sequence, loss));
        while self.by_lock.len() > max {
            let oldest = self.by_sequence.values().next().expect("every loss is indexed").clone();
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, lock: &LockKey) {
        if let Some((sequence, loss)) = self.by_lock.remove(lock) {
            self.by_sequence.remove(&sequence);
            self.by_token.remove(&loss.token);
        }
    }

    pub(crate) fn get_by_lock(&self, lock: &LockKey) -> Option<&LostGrant> {
        self.by_lock.get(lock).map(|(_, loss)| loss)
    }

    pub(crate) fn lock_of_token(&self, token: u64) -> Option<&LockKey> {
        self.by_token.get(&token)
    }
}

/// The reasons why leases ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct EndedLeases {
    by_lease: BTreeMap<LeaseId, (u64, LossReason)>,
    by_sequence: BTreeMap<u64, LeaseId>,
    last_sequence: u64,
}

impl EndedLeases {
    pub(crate) fn record(&mut self, lease: LeaseId, reason: LossReason, max: usize) {
        self.last_sequence += 1;
        if let Some((replaced, _)) = self.by_lease.insert(lease, (self.last_sequence, reason)) {
            self.by_sequence.remove(&replaced);
        }
        self.by_sequence.insert(self.last_sequence, lease);
        while self.by_lease.len() > max {
            let (_, oldest) = self.by_sequence.pop_first().expect("every record is indexed");
            self.by_lease.remove(&oldest);
        }
    }

    pub(crate) fn reason(&self, lease: LeaseId) -> Option<LossReason> {
        self.by_lease.get(&lease).map(|(_, reason)| *reason)
    }
}
