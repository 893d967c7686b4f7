//! Where peers are reached. Addresses are hints: what counts is who answers there.
//!
//! A node that moves is started at its new address, and nobody else is told. It finds the others by its own settings,
//! and each message says where it comes from. If all nodes move at once, each has the new addresses in its settings. So
//! no address in the membership has to change, and none needs a majority to be found.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::storage::past_addresses::PastAddresses;
use crate::transport::Transport;
use crate::types::{Member, RaftId, node_number};

/// The pause between two searches for a peer, at first and at most.
const SEARCH_BACKOFF_MIN: Duration = Duration::from_millis(100);
const SEARCH_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// What this node knows of the addresses of its peers.
pub(crate) struct AddressBook {
    /// Where peers reach this node.
    pub(crate) own_address: String,
    /// The peers in this node's settings, by the number of the node.
    configured: BTreeMap<u64, String>,
    peers: Mutex<BTreeMap<RaftId, PeerAddresses>>,
    past_addresses: PastAddresses,
    /// Where Redis clients reach this node. Empty while it takes none.
    redis_address: Mutex<String>,
    /// A member of a formed cluster that took this node, which has no data, for a member too.
    contacting_member: Mutex<Option<String>>,
    search_requested: Notify,
    /// Counts how often a peer was found elsewhere, or again.
    address_changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct PeerAddresses {
    /// Where the peer answered last, under its id and with its data folder.
    verified_address: Option<String>,
    /// Where its clients reach it, as it said there.
    client_address: Option<String>,
    /// Where it says that it is.
    advertised_address: Option<String>,
    is_suspect: bool,
    /// Why it answered nowhere, as the log has it. None: it answered when it was last searched for.
    unreachable_reason: Option<String>,
}

impl AddressBook {
    /// `past` are addresses that nodes are known to have had.
    pub(crate) fn new(own_address: String, configured: BTreeMap<u64, String>, past_addresses: Vec<String>) -> Self {
        let past_addresses = PastAddresses::new(past_addresses);
        configured.values().chain([&own_address]).for_each(|address| past_addresses.record(address));
        Self {
            past_addresses,
            own_address,
            configured,
            peers: Mutex::default(),
            redis_address: Mutex::default(),
            contacting_member: Mutex::default(),
            search_requested: Notify::new(),
            address_changes: watch::Sender::default(),
        }
    }

    /// Notes where Redis clients reach this node from now on.
    pub(crate) fn set_redis_address(&self, address: String) {
        *self.redis_address.lock() = address;
    }

    /// Where Redis clients reach this node. Empty while it takes none.
    pub(crate) fn redis_address(&self) -> String {
        self.redis_address.lock().clone()
    }

    /// The nodes in this node's settings, itself included.
    pub(crate) fn configured(&self) -> Vec<u64> {
        self.configured.keys().copied().collect()
    }

    /// The same, with their addresses.
    pub(crate) fn configured_addresses(&self) -> &BTreeMap<u64, String> {
        &self.configured
    }

    /// Whether this node's settings have this address.
    pub(crate) fn is_configured(&self, address: &str) -> bool {
        self.configured.values().any(|listed| listed == address)
    }

    /// All addresses that nodes of this cluster are known to have had.
    pub(crate) fn past_addresses(&self) -> Vec<String> {
        self.past_addresses.all()
    }

    /// The addresses at which no member answers this node. A node that nobody misses may be there.
    pub(crate) fn unreached_addresses(&self, members: &[(RaftId, Member)]) -> BTreeSet<String> {
        let recorded = members.iter().map(|(_, member)| member.peer_address.clone());
        let mut addresses: BTreeSet<String> = self.past_addresses.all().into_iter().chain(recorded).collect();
        addresses.remove(&self.own_address);
        let known = self.peers.lock();
        let verified = members.iter().filter_map(|(id, _)| known.get(id)).filter(|known| !known.is_suspect);
        let reached: BTreeSet<&String> = verified.filter_map(|known| known.verified_address.as_ref()).collect();
        addresses.retain(|address| !reached.contains(address));
        addresses
    }

    /// Changes when a peer was found elsewhere, or again.
    pub(crate) fn address_changes(&self) -> watch::Receiver<u64> {
        self.address_changes.subscribe()
    }

    /// Notes that a member of a formed cluster looks for the data that this node had.
    pub(crate) fn record_contacting_member(&self, node: u64, address: &str) {
        *self.contacting_member.lock() = Some(format!("{node}={address}"));
    }

    /// Such a member, as settings list it.
    pub(crate) fn contacting_member(&self) -> Option<String> {
        self.contacting_member.lock().clone()
    }

    /// The best known address of a peer. Ask for it at every dial.
    pub(crate) fn address(&self, id: RaftId, member: &Member) -> String {
        // Until it has answered once, nothing is known for sure.
        if self.peers.lock().get(&id).is_none_or(|known| known.is_suspect) {
            self.mark_suspect(id);
        }
        self.candidates(id, member).swap_remove(0)
    }

    /// Where a peer answered last. Only there does a refused connection mean that its process has ended.
    pub(crate) fn verified_address(&self, id: RaftId) -> Option<String> {
        self.peers.lock().get(&id)?.verified_address.clone()
    }

    /// Where clients of a member reach it.
    pub(crate) fn client_address(&self, id: RaftId, member: &Member) -> String {
        let known = self.peers.lock().get(&id).and_then(|known| known.client_address.clone());
        known.unwrap_or_else(|| member.client_address.clone())
    }

    /// Notes that a message came from this member, and where that says that it is.
    pub(crate) fn record_advertised(&self, id: RaftId, address: Option<&str>) {
        let mut known = self.peers.lock();
        let is_new = match known.get(&id) {
            Some(known) => address.is_some() && known.advertised_address.as_deref() != address,
            None => true,
        };
        if is_new {
            known.entry(id).or_default().advertised_address = address.map(ToOwned::to_owned);
            drop(known);
            self.mark_suspect(id);
        }
    }

    /// Notes that a peer did not answer as expected. It is searched for at all its addresses.
    pub(crate) fn mark_suspect(&self, id: RaftId) {
        self.peers.lock().entry(id).or_default().is_suspect = true;
        self.search_requested.notify_one();
    }

    fn is_suspect(&self, id: RaftId) -> bool {
        self.peers.lock().get(&id).is_some_and(|known| known.is_suspect)
    }

    fn record_verified(&self, id: RaftId, address: String, client_address: String) {
        self.past_addresses.record(&address);
        let mut known = self.peers.lock();
        let known = known.entry(id).or_default();
        if known.verified_address.as_ref().is_some_and(|before| *before != address) {
            tracing::info!(node = node_number(id), address, "peer address changed");
            self.address_changes.send_modify(|count| *count += 1);
        }
        (known.verified_address, known.client_address) = (Some(address), Some(client_address));
        known.is_suspect = false;
    }

    /// All addresses that a peer may have, the most likely one first. There is at least one.
    fn candidates(&self, id: RaftId, member: &Member) -> Vec<String> {
        let (verified_address, advertised_address) = {
            let known = self.peers.lock();
            known
                .get(&id)
                .map(|known| (known.verified_address.clone(), known.advertised_address.clone()))
                .unwrap_or_default()
        };
        let listed = self.configured.get(&node_number(id)).cloned();
        let mut addresses: Vec<String> = Vec::new();
        for address in
            [verified_address, listed, advertised_address, Some(member.peer_address.clone())].into_iter().flatten()
        {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Searches for every peer that is in doubt, until the future is dropped.
    pub(crate) async fn search(&self, peers: impl Fn() -> Vec<(RaftId, Member)>, transport: &Transport) {
        loop {
            self.search_requested.notified().await;
            let mut backoff = SEARCH_BACKOFF_MIN;
            loop {
                let mut members = peers();
                members.retain(|(id, _)| self.is_suspect(*id));
                if members.is_empty() {
                    break;
                }
                let found = join_all(members.iter().map(|(id, member)| self.try_find(*id, member, transport))).await;
                members.iter().zip(found).for_each(|((id, _), found)| self.update_reachability(*id, found.err()));
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(SEARCH_BACKOFF_MAX);
            }
        }
    }

    /// Logs it when a peer falls silent, when the reason changes, and when the peer is back.
    fn update_reachability(&self, id: RaftId, unreachable_reason: Option<String>) {
        let mut known = self.peers.lock();
        let known = known.entry(id).or_default();
        if known.unreachable_reason != unreachable_reason {
            match &unreachable_reason {
                Some(why) => tracing::warn!(node = node_number(id), why, "peer unreachable"),
                None => {
                    tracing::info!(
                        node = node_number(id),
                        address = known.verified_address.as_deref(),
                        "peer reachable again"
                    );
                    self.address_changes.send_modify(|count| *count += 1);
                }
            }
            known.unreachable_reason = unreachable_reason;
        }
    }

    /// Why peers answer nowhere, in words for people. Leaves out those that do not matter any more.
    pub(crate) fn unreachable_reasons(&self, is_removed: impl Fn(RaftId) -> bool) -> Vec<String> {
        let known = self.peers.lock();
        let why = |(id, known): (&RaftId, &PeerAddresses)| {
            Some(format!("node {} at {}", node_number(*id), known.unreachable_reason.as_ref()?))
        };
        known.iter().filter(|(id, _)| !is_removed(**id)).filter_map(why).collect()
    }

    /// Looks for a peer at all its addresses. Returns where it answers now.
    pub(crate) async fn find(&self, id: RaftId, member: &Member, transport: &Transport) -> Option<String> {
        self.try_find(id, member, transport).await.ok()
    }

    /// The same, with the reason if it answers nowhere.
    async fn try_find(&self, id: RaftId, member: &Member, transport: &Transport) -> Result<String, String> {
        let candidates = self.candidates(id, member);
        let probed = candidates.into_iter().map(|address| async move {
            match transport.verify_member_at(&address, id, member).await {
                Ok(client_address) => Ok((address, client_address)),
                Err(why) => Err(format!("{address}: {why}")),
            }
        });
        let mut reasons = Vec::new();
        for probed in join_all(probed).await {
            match probed {
                Ok((address, client_address)) => {
                    self.record_verified(id, address.clone(), client_address);
                    return Ok(address);
                }
                Err(why) => reasons.push(why),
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
        let joined = crate::types::joined_id(3, 1 << 40);
        assert_eq!(book.address(joined, &member), "listed:1", "the settings name the node, whatever its folder");
        assert_eq!(book.address(4, &member), "recorded:1");
        book.record_advertised(4, Some("said:1"));
        book.record_advertised(joined, Some("said:1"));
        assert_eq!((book.address(4, &member), book.verified_address(4)), ("said:1".to_owned(), None));
        assert_eq!(book.candidates(joined, &member), ["listed:1", "said:1", "recorded:1"]);
        assert!(book.is_suspect(joined));
        book.record_verified(joined, "said:1".to_owned(), "clients:1".to_owned());
        assert_eq!(book.client_address(joined, &member), "clients:1");
        assert!(!book.is_suspect(joined));
        assert_eq!(book.candidates(joined, &member), ["said:1", "listed:1", "recorded:1"]);
        let elsewhere = ["listed:1", "recorded:1"].map(str::to_owned);
        assert_eq!(book.unreached_addresses(&[(joined, member)]), BTreeSet::from(elsewhere), "nor at its own");
        book.update_reachability(joined, Some("said:1: another secret".to_owned()));
        assert_eq!(book.unreachable_reasons(|_| false), ["node 3 at said:1: another secret"]);
        assert!(book.unreachable_reasons(|id| id == joined).is_empty());
        book.update_reachability(joined, None);
        assert!(book.unreachable_reasons(|_| false).is_empty());
        // It says the same with every message.
        book.record_advertised(joined, Some("said:1"));
        assert!(!book.is_suspect(joined));
    }
}
