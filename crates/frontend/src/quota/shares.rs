//! Divides a limit of the node among principals.
//!
//! A token may use three quarters of what the other tokens leave. So an application that is alone gets most of the node,
//! and there is still room for the next one. Holders of the secret, and anonymous clients of a cluster that requires no
//! tokens, are bound only by the limit itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_state_machine::TokenHash;
use parking_lot::Mutex;

use crate::auth::Standing;
use crate::error::CallError;

/// The use of one limit, by token.
#[derive(Debug)]
pub(crate) struct Shares {
    /// The name of the share in errors.
    limit: &'static str,
    capacity: usize,
    usage: Arc<Mutex<Usage>>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_token: BTreeMap<TokenHash, usize>,
}

/// One unit of a share. Dropping it frees the unit.
#[derive(Debug)]
pub(crate) struct Share(Option<(Arc<Mutex<Usage>>, TokenHash)>);

impl Shares {
    pub(crate) fn new(limit: &'static str, capacity: usize) -> Self {
        Self { limit, capacity, usage: Arc::default() }
    }

    /// Takes one unit, unless the principal has used up its share.
    pub(crate) fn take(&self, standing: Standing) -> Result<Share, CallError> {
        let Standing::Token(token) = standing else { return Ok(Share(None)) };
        let mut usage = self.usage.lock();
        let own = usage.by_token.get(&token).copied().unwrap_or(0);
        let left = self.capacity.saturating_sub(usage.total - own);
        let max = left - left / 4;
        if own >= max {
            return Err(CallError::LimitReached { limit: self.limit, max });
        }
        usage.total += 1;
        usage.by_token.insert(token, own + 1);
        Ok(Share(Some((Arc::clone(&self.usage), token))))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let Some((usage, token)) = &self.0 else { return };
        let mut usage = usage.lock();
        usage.total -= 1;
        if let Some(own @ 2..) = usage.by_token.remove(token) {
            usage.by_token.insert(*token, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_leaves_a_quarter_of_what_it_finds() {
        let shares = Shares::new("test", 64);
        let take_all = |number| {
            let standing = Standing::Token(TokenHash([number; 32]));
            std::iter::from_fn(|| shares.take(standing).ok()).collect::<Vec<_>>()
        };
        let taken = [1, 2, 3].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3]);
        assert!(shares.take(Standing::Unrestricted).is_ok());
        drop(taken);
        assert!(shares.usage.lock().by_token.is_empty());
        assert_eq!(take_all(3).len(), 48);
    }
}
