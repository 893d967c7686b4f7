//! Tracks the addresses of peers. An address is only a hint, and is verified against the identity of the node that
//! responds.
//!
//! To move a node, an operator restarts it at its new address without reconfiguring the others. The node finds its
//! peers through its own configuration, and includes its address in every message. If all nodes move together, each has
//! the new addresses in its configuration. The addresses in the membership therefore never have to change, and finding
//! a peer does not require a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::storage::past_addresses::PastAddresses;
use crate::transport::Transport;
use crate::types::redis_addresses::RedisAddresses;
use crate::types::{Member, NodeNumber, RaftId};

/// Bounds of the backoff between searches for a peer.
const SEARCH_BACKOFF_MIN: Duration = Duration::from_millis(100);
const SEARCH_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The known addresses of this node's peers.
#[derive(Default)]
pub(crate) struct AddressBook {
    /// This node's peer address.
    pub(crate) own_address: String,
    /// The peer addresses in this node's configuration, by node number.
    configured_peers: BTreeMap<NodeNumber, String>,
    peers: Mutex<BTreeMap<RaftId, PeerAddresses>>,
    past_addresses: PastAddresses,
    /// `None` while this node does not accept Redis clients.
    redis_addresses: Mutex<Option<RedisAddresses>>,
    /// The node number and address of a peer that sent a message meant for one of this node's earlier data directories.
    /// Set only while this node belongs to no cluster.
    join_hint: Mutex<Option<String>>,
    search_requested: Notify,
    /// Incremented whenever the membership changes, or a peer changes its address or becomes reachable again.
    address_changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct PeerAddresses {
    /// The last address at which the peer responded with the expected Raft id and incarnation.
    verified_address: Option<String>,
    /// The client address that the peer reported in that response.
    client_address: Option<String>,
    /// The address that the peer includes in its messages.
    advertised_address: Option<String>,
    is_suspect: bool,
    /// The last logged reason why the peer is unreachable, or `None` if the last search found it.
    unreachable_reason: Option<String>,
}

impl AddressBook {
    /// Creates an address book. `past` lists addresses that nodes are known to have used.
    pub(crate) fn new(own_address: String, configured_peers: BTreeMap<NodeNumber, String>, past: Vec<String>) -> Self {
        let past_addresses = PastAddresses::new(past);
        configured_peers.values().chain([&own_address]).for_each(|address| past_addresses.record(address));
        Self { own_address, configured_peers, past_addresses, ..Self::default() }
    }

    pub(crate) fn set_redis_addresses(&self, addresses: Option<RedisAddresses>) {
        *self.redis_addresses.lock() = addresses;
    }

    pub(crate) fn redis_addresses(&self) -> Option<RedisAddresses> {
        self.redis_addresses.lock().clone()
    }

    /// Returns the configured node numbers, including this node's.
    pub(crate) fn configured_nodes(&self) -> Vec<NodeNumber> {
        self.configured_peers.keys().copied().collect()
    }

    pub(crate) fn configured_addresses(&self) -> &BTreeMap<NodeNumber, String> {
        &self.configured_peers
    }

    pub(crate) fn is_configured(&self, address: &str) -> bool {
        self.configured_peers.values().any(|listed| listed == address)
    }

    /// Returns all addresses that nodes of this cluster are known to have used.
    pub(crate) fn past_addresses(&self) -> Vec<String> {
        self.past_addresses.to_vec()
    }

    /// Returns the known addresses at which no current member is reachable. A node that is not a member may be running
    /// at any of them.
    pub(crate) fn non_member_addresses(&self, members: &[(RaftId, Member)]) -> BTreeSet<String> {
        let recorded = members.iter().map(|(_, member)| member.peer_address.clone());
        let mut addresses: BTreeSet<String> = self.past_addresses.to_vec().into_iter().chain(recorded).collect();
        addresses.remove(&self.own_address);
        let known = self.peers.lock();
        let verified = members.iter().filter_map(|(id, _)| known.get(id)).filter(|known| !known.is_suspect);
        let reached: BTreeSet<&String> = verified.filter_map(|known| known.verified_address.as_ref()).collect();
        addresses.retain(|address| !reached.contains(address));
        addresses
    }

    /// Reports that the members, and so their addresses, may have changed.
    pub(crate) fn record_membership_change(&self) {
        self.address_changes.send_modify(|count| *count += 1);
    }

    /// Returns a receiver that is notified when the membership changes, or a peer changes its address or becomes
    /// reachable again.
    pub(crate) fn address_changes(&self) -> watch::Receiver<u64> {
        self.address_changes.subscribe()
    }

    /// Records a peer that sent a message meant for one of this node's earlier data directories.
    pub(crate) fn record_join_hint(&self, node: NodeNumber, address: &str) {
        *self.join_hint.lock() = Some(format!("{node}={address}"));
    }

    /// Returns the member recorded by `record_join_hint`, if any, in the configuration syntax `NUMBER=ADDRESS`.
    pub(crate) fn join_hint(&self) -> Option<String> {
        self.join_hint.lock().clone()
    }

    /// Returns the most likely address of a peer. Call this for every connection attempt instead of caching the result.
    pub(crate) fn address(&self, id: RaftId, member: &Member) -> String {
        // Trigger a search unless the peer's address has been verified.
        if self.peers.lock().get(&id).is_none_or(|known| known.is_suspect) {
            self.mark_suspect(id);
        }
        self.candidate_addresses(id, member).swap_remove(0)
    }

    /// Returns the address at which the peer last responded. Only at this address does a refused connection imply that
    /// the peer's process has exited.
    pub(crate) fn verified_address(&self, id: RaftId) -> Option<String> {
        self.peers.lock().get(&id)?.verified_address.clone()
    }

    /// Returns the client address that the member last reported, or else the one in the membership.
    pub(crate) fn client_address(&self, id: RaftId, member: &Member) -> String {
        let known = self.peers.lock().get(&id).and_then(|known| known.client_address.clone());
        known.unwrap_or_else(|| member.client_address.clone())
    }

    /// Records the address that a member advertised in a message, and triggers a search if it is new.
    pub(crate) fn set_advertised_address(&self, id: RaftId, address: Option<&str>) {
        let mut known = self.peers.lock();
        if known.get(&id).is_none_or(|known| address.is_some() && known.advertised_address.as_deref() != address) {
            known.entry(id).or_default().advertised_address = address.map(ToOwned::to_owned);
            drop(known);
            self.mark_suspect(id);
        }
    }

    /// Records that a peer did not respond as expected, and triggers a search at all of its addresses.
    pub(crate) fn mark_suspect(&self, id: RaftId) {
        self.peers.lock().entry(id).or_default().is_suspect = true;
        self.search_requested.notify_one();
    }

    fn is_suspect(&self, id: RaftId) -> bool {
        self.peers.lock().get(&id).is_some_and(|known| known.is_suspect)
    }

    fn set_verified_address(&self, id: RaftId, address: String, client_address: String) {
        self.past_addresses.record(&address);
        let mut known = self.peers.lock();
        let known = known.entry(id).or_default();
        if known.verified_address.as_ref().is_some_and(|before| *before != address) {
            tracing::info!(node = id.number(), address, "peer address changed");
            self.address_changes.send_modify(|count| *count += 1);
        }
        (known.verified_address, known.client_address) = (Some(address), Some(client_address));
        known.is_suspect = false;
    }

    /// Returns the possible addresses of a peer, most likely first. The list is never empty.
    fn candidate_addresses(&self, id: RaftId, member: &Member) -> Vec<String> {
        let peers = self.peers.lock();
        let verified = peers.get(&id).and_then(|known| known.verified_address.as_ref());
        let advertised = peers.get(&id).and_then(|known| known.advertised_address.as_ref());
        let listed = self.configured_peers.get(&id.number());
        let mut addresses: Vec<String> = Vec::new();
        for address in [verified, listed, advertised, Some(&member.peer_address)].into_iter().flatten() {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Searches for the addresses of peers flagged by `mark_suspect`, until the future is dropped.
    pub(crate) async fn run_discovery(&self, peers: impl Fn() -> Vec<(RaftId, Member)>, transport: &Transport) {
        loop {
            self.search_requested.notified().await;
            let mut backoff = SEARCH_BACKOFF_MIN;
            loop {
                let mut members = peers();
                members.retain(|(id, _)| self.is_suspect(*id));
                if members.is_empty() {
                    break;
                }
                let found =
                    join_all(members.iter().map(|(id, member)| self.try_find_peer(*id, member, transport))).await;
                members.iter().zip(found).for_each(|((id, _), found)| self.update_reachability(*id, found.err()));
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(SEARCH_BACKOFF_MAX);
            }
        }
    }

    /// Records the result of a search. Logs when a peer becomes unreachable, when the reason changes, and when it is
    /// reachable again.
    fn update_reachability(&self, id: RaftId, unreachable_reason: Option<String>) {
        let mut known = self.peers.lock();
        let known = known.entry(id).or_default();
        if known.unreachable_reason != unreachable_reason {
            match &unreachable_reason {
                Some(why) => tracing::warn!(node = id.number(), why, "peer unreachable"),
                None => {
                    let address = known.verified_address.as_deref();
                    tracing::info!(node = id.number(), address, "peer reachable again");
                    self.address_changes.send_modify(|count| *count += 1);
                }
            }
            known.unreachable_reason = unreachable_reason;
        }
    }

    /// Returns a human-readable reason for each unreachable peer, except for removed ones.
    pub(crate) fn unreachable_reasons(&self, is_removed: impl Fn(RaftId) -> bool) -> Vec<String> {
        let known = self.peers.lock();
        let why = |(id, known): (&RaftId, &PeerAddresses)| {
            Some(format!("node {} at {}", id.number(), known.unreachable_reason.as_ref()?))
        };
        known.iter().filter(|(id, _)| !is_removed(**id)).filter_map(why).collect()
    }

    /// Probes all possible addresses of a peer, and returns the one at which it responds.
    pub(crate) async fn find_peer(&self, id: RaftId, member: &Member, transport: &Transport) -> Option<String> {
        self.try_find_peer(id, member, transport).await.ok()
    }

    /// Like `find_peer`, but returns the reason if the peer is unreachable.
    async fn try_find_peer(&self, id: RaftId, member: &Member, transport: &Transport) -> Result<String, String> {
        let candidates = self.candidate_addresses(id, member);
        let probes = join_all(candidates.iter().map(|address| transport.verify_member_at(address, id, member))).await;
        let mut reasons = Vec::new();
        for (address, probe) in candidates.into_iter().zip(probes) {
            match probe {
                Ok(client_address) => {
                    self.set_verified_address(id, address.clone(), client_address);
                    return Ok(address);
                }
                Err(why) => reasons.push(format!("{address}: {why}")),
            }
        }
        Err(reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_order_verified_address_first_and_membership_last() {
        let book = AddressBook::new("here:1".to_owned(), BTreeMap::from([(3, "listed:1".to_owned())]), Vec::new());
        let member = Member { peer_address: "recorded:1".to_owned(), ..Member::default() };
        let joined = crate::types::RaftId::for_joining_node(3, 1 << 40);
        assert_eq!(book.address(joined, &member), "listed:1", "configured addresses are by node number");
        assert_eq!(book.address(RaftId(4), &member), "recorded:1");
        book.set_advertised_address(RaftId(4), Some("said:1"));
        book.set_advertised_address(joined, Some("said:1"));
        assert_eq!((book.address(RaftId(4), &member), book.verified_address(RaftId(4))), ("said:1".to_owned(), None));
        assert_eq!(book.candidate_addresses(joined, &member), ["listed:1", "said:1", "recorded:1"]);
        assert!(book.is_suspect(joined));
        book.set_verified_address(joined, "said:1".to_owned(), "clients:1".to_owned());
        assert_eq!(book.client_address(joined, &member), "clients:1");
        assert!(!book.is_suspect(joined));
        assert_eq!(book.candidate_addresses(joined, &member), ["said:1", "listed:1", "recorded:1"]);
        let elsewhere = ["listed:1", "recorded:1"].map(str::to_owned);
        assert_eq!(
            book.non_member_addresses(&[(joined, member)]),
            BTreeSet::from(elsewhere),
            "excludes the verified address"
        );
        book.update_reachability(joined, Some("said:1: another secret".to_owned()));
        assert_eq!(book.unreachable_reasons(|_| false), ["node 3 at said:1: another secret"]);
        assert!(book.unreachable_reasons(|id| id == joined).is_empty());
        book.update_reachability(joined, None);
        assert!(book.unreachable_reasons(|_| false).is_empty());
        // Advertising the same address again does not trigger a search.
        book.set_advertised_address(joined, Some("said:1"));
        assert!(!book.is_suspect(joined));
    }
}
