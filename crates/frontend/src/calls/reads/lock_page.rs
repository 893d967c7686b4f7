//! A page of `List`, which is a snapshot: all its locks are read from one state, and report that state's revision.
//!
//! No entry is applied while the state is held. So instead of yielding between its locks, like other pages, this one
//! ends early once it has about as much data as one lock with all the holders and waiters that a read returns.

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::{LockView, LogTime, StateMachine};

use super::ReadCalls;
use super::locks::lock_info_at;
use super::loss_ages::ReadPosition;
use crate::auth::ClientContext;
use crate::calls::listing::pages::Page;
use crate::error::CallResult;

/// Encoded size at which a page ends, even if it has fewer locks than requested. It fits 1,000 ordinary locks.
const BYTES_MAX: usize = 192 << 10;

pub(super) struct LockPage {
    locks: Page<v1::LockInfo>,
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
        let mut locks = Page::with_bytes_max(locks_max, BYTES_MAX);
        let last_read = locks.fill_at_once(keys, |key| view(key).map(|view| lock_info_at(state, view, clock, client)));
        (Self { locks, position: ReadPosition::new(state, clock) }, last_read)
    }
}

impl ReadCalls {
    /// Returns the locks of a page, after the calls that it has delayed have had their turn.
    pub(super) async fn finish_page(&self, page: LockPage) -> CallResult<Vec<v1::LockInfo>> {
        ReadPacer::default().record_bytes(page.locks.bytes()).await;
        let mut locks = page.locks.into_items();
        for lock in &mut locks {
            self.correct_loss_age(lock.loss.as_mut(), page.position).await?;
        }
        Ok(locks)
    }
}
