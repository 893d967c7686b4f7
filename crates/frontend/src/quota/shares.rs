//! Divides a per-node limit among principals.
//!
//! Each access token may use three quarters of the capacity that other tokens are not using. A single application can
//! thus use most of the node while leaving room for the next one. Clients with the cluster secret, and anonymous
//! clients of a cluster that does not require tokens, are subject only to the limit itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_state_machine::TokenHash;
use parking_lot::Mutex;

use crate::auth::QuotaClass;
use crate::error::{CallError, CallResult};

/// Tracks how much of one limit each access token is using.
#[derive(Debug)]
pub(crate) struct FairShares {
    /// The name used in error messages.
    limit_name: &'static str,
    capacity: usize,
    usage: Arc<Mutex<ShareUsage>>,
}

#[derive(Debug, Default)]
struct ShareUsage {
    total: usize,
    by_token: BTreeMap<TokenHash, usize>,
}

/// One unit of a share, released when dropped.
#[derive(Debug)]
pub(crate) struct SharePermit(Option<(Arc<Mutex<ShareUsage>>, TokenHash)>);

impl FairShares {
    pub(crate) fn new(limit_name: &'static str, capacity: usize) -> Self {
        Self { limit_name, capacity, usage: Arc::default() }
    }

    /// Acquires one unit. Fails if the principal has used up its share.
    pub(crate) fn try_acquire(&self, quota_class: QuotaClass) -> CallResult<SharePermit> {
        let QuotaClass::Token(token) = quota_class else { return Ok(SharePermit(None)) };
        let mut usage = self.usage.lock();
        let used = usage.by_token.get(&token).copied().unwrap_or(0);
        let available = self.capacity.saturating_sub(usage.total - used);
        let max = available - available / 4;
        if used >= max {
            return Err(CallError::LimitReached { limit: self.limit_name, max });
        }
        usage.total += 1;
        usage.by_token.insert(token, used + 1);
        Ok(SharePermit(Some((Arc::clone(&self.usage), token))))
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        let Some((usage, token)) = &self.0 else { return };
        let mut usage = usage.lock();
        usage.total -= 1;
        if let Some(used @ 2..) = usage.by_token.remove(token) {
            usage.by_token.insert(*token, used - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_gets_three_quarters_of_remaining_capacity() {
        let shares = FairShares::new("test", 64);
        let take_all = |number| {
            let quota_class = QuotaClass::Token(TokenHash([number; 32]));
            std::iter::from_fn(|| shares.try_acquire(quota_class).ok()).collect::<Vec<_>>()
        };
        let taken = [1, 2, 3].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3]);
        assert!(shares.try_acquire(QuotaClass::Unrestricted).is_ok());
        drop(taken);
        assert!(shares.usage.lock().by_token.is_empty());
        assert_eq!(take_all(3).len(), 48);
    }
}
