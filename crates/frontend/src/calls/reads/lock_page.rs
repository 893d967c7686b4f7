//! A page of `List`, which is a snapshot: all its locks are read from one state, and report that state's revision.
//!
//! No entry is applied while the state is held. So instead of yielding between its locks, like other pages, this one
//! ends early once it has about as much data as one lock with all the holders and waiters that a read returns.

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::{LockView, LogTime, StateMachine};
use prost::Message;

use super::ReadCalls;
use super::locks::lock_info_at;
use super::loss_ages::ReadPosition;
use crate::auth::ClientContext;
use crate::error::CallResult;

/// Encoded size at which a page ends, even if it has fewer locks than requested. It fits 1,000 ordinary locks.
const BYTES_MAX: usize = 192 << 10;

pub(super) struct LockPage {
    locks: Vec<v1::LockInfo>,
    bytes: usize,
    position: ReadPosition,
}

impl LockPage {
    /// Takes the lock that `view` returns for each key, until the page is full. If keys are left, also returns the last
    /// one that was read, after which the next page starts.
    pub(super) fn read<'k, K>(
        state: &StateMachine,
        clock: Option<LogTime>,
        client: &ClientContext,
        keys: &'k [K],
        locks_max: usize,
        view: impl Fn(&K) -> Option<LockView>,
    ) -> (Self, Option<&'k K>) {
        let mut page = Self { locks: Vec::new(), bytes: 0, position: ReadPosition::new(state, clock) };
        let mut last_read = None;
        for key in keys {
            if page.locks.len() >= locks_max || page.bytes >= BYTES_MAX {
                return (page, last_read);
            }
            if let Some(view) = view(key) {
                let lock = lock_info_at(state, view, clock, client);
                page.bytes += lock.encoded_len();
                page.locks.push(lock);
            }
            last_read = Some(key);
        }
        (page, None)
    }
}

impl ReadCalls {
    /// Returns the locks of a page, after the calls that it has delayed have had their turn.
    pub(super) async fn finish_page(&self, mut page: LockPage) -> CallResult<Vec<v1::LockInfo>> {
        ReadPacer::default().record_bytes(page.bytes).await;
        for lock in &mut page.locks {
            self.correct_loss_age(lock.loss.as_mut(), page.position).await?;
        }
        Ok(page.locks)
    }
}
