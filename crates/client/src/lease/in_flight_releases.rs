//! Tracks locks whose guards are gone but whose release the cluster may not have applied yet.

use std::collections::BTreeSet;

use leasehold_proto::v1;
use tokio::sync::watch;

use crate::ids::Token;
use crate::mode::GrantInfo;

/// The tokens of grants that are being released.
#[derive(Debug, Clone, Default)]
pub(crate) struct InFlightReleases(watch::Sender<BTreeSet<Token>>);

impl InFlightReleases {
    /// Marks these grants as being released, until the returned guard is dropped.
    pub(crate) fn begin(&self, grants: &[GrantInfo]) -> InFlightReleaseGuard {
        let tokens: Vec<Token> = grants.iter().map(|grant| grant.token).collect();
        self.0.send_modify(|in_flight| in_flight.extend(&tokens));
        InFlightReleaseGuard { tokens, registry: self.0.clone() }
    }

    pub(crate) fn snapshot(&self) -> BTreeSet<Token> {
        self.0.borrow().clone()
    }

    /// Waits until none of these holders has a release in flight.
    pub(crate) async fn wait_until_released(&self, holders: &[v1::Holder]) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.subscribe().wait_for(|in_flight| !any_holder_has_token(holders, in_flight)).await;
    }
}

pub(crate) fn any_holder_has_token(holders: &[v1::Holder], tokens: &BTreeSet<Token>) -> bool {
    !tokens.is_empty() && holders.iter().any(|holder| tokens.contains(&Token(holder.token)))
}

/// Unregisters its grants on drop; see [`InFlightReleases::begin`].
#[derive(Debug)]
pub(crate) struct InFlightReleaseGuard {
    tokens: Vec<Token>,
    registry: watch::Sender<BTreeSet<Token>>,
}

impl Drop for InFlightReleaseGuard {
    fn drop(&mut self) {
        self.registry.send_modify(|in_flight| {
            for token in &self.tokens {
                in_flight.remove(token);
            }
        });
    }
}
