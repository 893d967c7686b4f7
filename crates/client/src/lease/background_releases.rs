//! Orders a client's acquires after its own background releases of the same locks.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::ids::Token;
use crate::mode::{GrantInfo, LockSpec};

/// The pending releases, keyed by lock name and fencing token. Each `CancellationToken` is cancelled when its release
/// is confirmed or abandoned.
///
/// The map needs no size limit: each entry requires a successful acquire, so it stops growing when the cluster stalls.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackgroundReleases(Arc<Mutex<BTreeMap<(String, Token), CancellationToken>>>);

impl BackgroundReleases {
    /// Marks the release of these grants as pending, until the returned value is dropped.
    pub(crate) fn begin(&self, grants: &[GrantInfo]) -> PendingRelease {
        let keys: Vec<_> = grants.iter().map(|grant| (grant.name.clone(), grant.token)).collect();
        self.0.lock().extend(keys.iter().map(|key| (key.clone(), CancellationToken::new())));
        PendingRelease { releases: self.clone(), keys }
    }

    /// Returns a future that completes when the currently pending releases of these locks have finished, or `None` if
    /// there are none. Later releases are ignored, so that the other holders of a shared lock cannot starve the caller.
    pub(crate) fn completion_future(&self, locks: &[LockSpec]) -> Option<impl Future<Output = ()> + use<>> {
        let pending = self.0.lock();
        if pending.is_empty() {
            return None;
        }
        let entries_for_lock =
            |lock: &LockSpec| pending.range((lock.name.clone(), Token(0))..=(lock.name.clone(), Token(u64::MAX)));
        let releases: Vec<_> = locks.iter().flat_map(entries_for_lock).map(|(_, done)| done.clone()).collect();
        if releases.is_empty() {
            return None;
        }
        Some(async move {
            for done in releases {
                done.cancelled().await;
            }
        })
    }
}

/// A guard for a pending release. Dropping it unblocks the acquires that are waiting for the release.
#[derive(Debug)]
pub(crate) struct PendingRelease {
    releases: BackgroundReleases,
    keys: Vec<(String, Token)>,
}

impl Drop for PendingRelease {
    fn drop(&mut self) {
        let mut pending = self.releases.0.lock();
        self.keys.iter().filter_map(|key| pending.remove(key)).for_each(|done| done.cancel());
    }
}
