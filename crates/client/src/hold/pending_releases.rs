//! Tracks locks whose guards are gone, but whose release the cluster may not have applied yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::ids::Token;
use crate::mode::{GrantInfo, LockSpec};
use crate::selection::constants::PENDING_RELEASES_MAX;

#[derive(Debug, Clone, Default)]
pub(crate) struct PendingReleases(Arc<Mutex<ReleaseTable>>);

#[derive(Debug, Default)]
struct ReleaseTable {
    by_lock: BTreeMap<(String, Token), PendingRelease>,
    background_count: usize,
}

/// The release of one lock.
#[derive(Debug, Clone)]
pub(crate) struct PendingRelease {
    pub(crate) token: Token,
    /// Set by `release_in_background`. Later acquires of the lock wait for such a release before they are sent.
    pub(crate) is_background: bool,
    /// Cancelled when the release is confirmed or abandoned.
    done: CancellationToken,
}

impl PendingReleases {
    /// Marks the release of these grants as pending, until the returned value is dropped.
    pub(crate) fn begin(&self, grants: &[GrantInfo], is_background: bool) -> PendingReleaseGuard {
        let keys: Vec<_> = grants.iter().map(|grant| (grant.name.clone(), grant.token)).collect();
        let done = CancellationToken::new();
        let mut table = self.0.lock();
        table.background_count += usize::from(is_background);
        for key in &keys {
            let release = PendingRelease { token: key.1, is_background, done: done.clone() };
            table.by_lock.insert(key.clone(), release);
        }
        PendingReleaseGuard { releases: self.clone(), keys, is_background, done }
    }

    pub(crate) fn all(&self) -> Vec<PendingRelease> {
        self.0.lock().by_lock.values().cloned().collect()
    }

    /// Returns the releases that an acquire of `locks` may have to wait for. Later releases are not included, so the
    /// other holders of a shared lock cannot starve the caller.
    ///
    /// A release cannot block. At the limit on background releases, every acquire therefore waits for one of them.
    pub(crate) fn preceding(&self, locks: &[LockSpec]) -> Vec<PendingRelease> {
        let table = self.0.lock();
        if table.by_lock.is_empty() {
            return Vec::new();
        }
        let of_lock =
            |lock: &LockSpec| table.by_lock.range((lock.name.clone(), Token(0))..=(lock.name.clone(), Token(u64::MAX)));
        let mut releases: Vec<_> = locks.iter().flat_map(of_lock).map(|(_, release)| release.clone()).collect();
        if table.background_count >= PENDING_RELEASES_MAX {
            releases.extend(table.by_lock.values().find(|release| release.is_background).cloned());
        }
        releases
    }
}

pub(crate) async fn wait_for_releases(releases: &[PendingRelease]) {
    for release in releases {
        release.done.cancelled().await;
    }
}

/// Dropping it unblocks the acquires that are waiting for the release.
#[derive(Debug)]
pub(crate) struct PendingReleaseGuard {
    releases: PendingReleases,
    keys: Vec<(String, Token)>,
    is_background: bool,
    done: CancellationToken,
}

impl Drop for PendingReleaseGuard {
    fn drop(&mut self) {
        let mut table = self.releases.0.lock();
        table.background_count -= usize::from(self.is_background);
        for key in &self.keys {
            table.by_lock.remove(key);
        }
        drop(table);
        self.done.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mode::LockMode;

    #[test]
    fn acquire_of_another_lock_waits_only_at_the_limit() {
        let (releases, other) = (PendingReleases::default(), [LockSpec::exclusive("other")]);
        let grant = |token| GrantInfo { name: "a".to_owned(), mode: LockMode::Shared, token: Token(token) };
        let begin = |token| releases.begin(&[grant(token)], true);
        let mut pending: Vec<_> = (1..).take(PENDING_RELEASES_MAX).map(begin).collect();
        assert_eq!(releases.preceding(&other).len(), 1);
        pending.pop();
        assert!(releases.preceding(&other).is_empty());
    }
}
