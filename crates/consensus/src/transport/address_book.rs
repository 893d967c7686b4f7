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
use crate::types::{Member, NodeId, slot_of};

/// The pause between two searches for a peer, at first and at most.
const PAUSE_FIRST: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What this node knows of the addresses of its peers.
pub(crate) struct AddressBook {
    /// Where peers reach this node.
    pub(crate) own: String,
    /// The peers in this node's settings, by the number of the node.
    listed: BTreeMap<u64, String>,
    known: Mutex<BTreeMap<NodeId, Known>>,
    past: PastAddresses,
    /// Where Redis clients reach this node. Empty while it takes none.
    redis: Mutex<String>,
    /// A member of a formed cluster that took this node, which has no data, for a member too.
    seeker: Mutex<Option<String>>,
    doubted: Notify,
    /// Counts how often a peer was found elsewhere, or again.
    moves: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Known {
    /// Where the peer answered last, under its id and with its data folder.
    worked: Option<String>,
    /// Where its clients reach it, as it said there.
    client_address: Option<String>,
    /// Where it says that it is.
    said: Option<String>,
    in_doubt: bool,
    /// Why it answered nowhere, as the log has it. None: it answered when it was last searched for.
    silent: Option<String>,
}

impl AddressBook {
    /// `past` are addresses that nodes are known to have had.
    pub(crate) fn new(own: String, listed: BTreeMap<u64, String>, past: Vec<String>) -> Self {
        let past = PastAddresses::new(past);
        listed.values().chain([&own]).for_each(|address| past.note(address));
        Self {
            past,
            own,
            listed,
            known: Mutex::default(),
            redis: Mutex::default(),
            seeker: Mutex::default(),
            doubted: Notify::new(),
            moves: watch::Sender::default(),
        }
    }

    /// Notes where Redis clients reach this node from now on.
    pub(crate) fn set_redis(&self, address: String) {
        *self.redis.lock() = address;
    }

    /// Where Redis clients reach this node. Empty while it takes none.
    pub(crate) fn redis(&self) -> String {
        self.redis.lock().clone()
    }

    /// The nodes in this node's settings, itself included.
    pub(crate) fn listed(&self) -> Vec<u64> {
        self.listed.keys().copied().collect()
    }

    /// The same, with their addresses.
    pub(crate) fn listed_addresses(&self) -> &BTreeMap<u64, String> {
        &self.listed
    }

    /// Whether this node's settings have this address.
    pub(crate) fn lists(&self, address: &str) -> bool {
        self.listed.values().any(|listed| listed == address)
    }

    /// All addresses that nodes of this cluster are known to have had.
    pub(crate) fn past(&self) -> Vec<String> {
        self.past.all()
    }

    /// The addresses at which no member answers this node. A node that nobody misses may be there.
    pub(crate) fn out_of_touch(&self, members: &[(NodeId, Member)]) -> BTreeSet<String> {
        let recorded = members.iter().map(|(_, member)| member.peer_address.clone());
        let mut addresses: BTreeSet<String> = self.past.all().into_iter().chain(recorded).collect();
        addresses.remove(&self.own);
        let known = self.known.lock();
        let settled = members.iter().filter_map(|(id, _)| known.get(id)).filter(|known| !known.in_doubt);
        let reached: BTreeSet<&String> = settled.filter_map(|known| known.worked.as_ref()).collect();
        addresses.retain(|address| !reached.contains(address));
        addresses
    }

    /// Changes when a peer was found elsewhere, or again.
    pub(crate) fn moves(&self) -> watch::Receiver<u64> {
        self.moves.subscribe()
    }

    /// Notes that a member of a formed cluster looks for the data that this node had.
    pub(crate) fn note_seeker(&self, node: u64, address: &str) {
        *self.seeker.lock() = Some(format!("{node}={address}"));
    }

    /// Such a member, as settings list it.
    pub(crate) fn seeker(&self) -> Option<String> {
        self.seeker.lock().clone()
    }

    /// The best known address of a peer. Ask for it at every dial.
    pub(crate) fn address(&self, id: NodeId, member: &Member) -> String {
        // Until it has answered once, nothing is known for sure.
        if self.known.lock().get(&id).is_none_or(|known| known.in_doubt) {
            self.doubt(id);
        }
        self.candidates(id, member).swap_remove(0)
    }

    /// Where a peer answered last. Only there does a refused connection mean that its process has ended.
    pub(crate) fn worked(&self, id: NodeId) -> Option<String> {
        self.known.lock().get(&id)?.worked.clone()
    }

    /// Where clients of a member reach it.
    pub(crate) fn client_address(&self, id: NodeId, member: &Member) -> String {
        let known = self.known.lock().get(&id).and_then(|known| known.client_address.clone());
        known.unwrap_or_else(|| member.client_address.clone())
    }

    /// Notes that a message came from this member, and where that says that it is.
    pub(crate) fn note_said(&self, id: NodeId, address: Option<&str>) {
        let mut known = self.known.lock();
        let is_new = match known.get(&id) {
            Some(known) => address.is_some() && known.said.as_deref() != address,
            None => true,
        };
        if is_new {
            known.entry(id).or_default().said = address.map(ToOwned::to_owned);
            drop(known);
            self.doubt(id);
        }
    }

    /// Notes that a peer did not answer as expected. It is searched for at all its addresses.
    pub(crate) fn doubt(&self, id: NodeId) {
        self.known.lock().entry(id).or_default().in_doubt = true;
        self.doubted.notify_one();
    }

    fn is_in_doubt(&self, id: NodeId) -> bool {
        self.known.lock().get(&id).is_some_and(|known| known.in_doubt)
    }

    fn note_worked(&self, id: NodeId, address: String, client_address: String) {
        self.past.note(&address);
        let mut known = self.known.lock();
        let known = known.entry(id).or_default();
        if known.worked.as_ref().is_some_and(|before| *before != address) {
            tracing::info!(node = slot_of(id), address, "peer address changed");
            self.moves.send_modify(|count| *count += 1);
        }
        (known.worked, known.client_address) = (Some(address), Some(client_address));
        known.in_doubt = false;
    }

    /// All addresses that a peer may have, the most likely one first. There is at least one.
    fn candidates(&self, id: NodeId, member: &Member) -> Vec<String> {
        let (worked, said) = {
            let known = self.known.lock();
            known.get(&id).map(|known| (known.worked.clone(), known.said.clone())).unwrap_or_default()
        };
        let listed = self.listed.get(&slot_of(id)).cloned();
        let mut addresses: Vec<String> = Vec::new();
        for address in [worked, listed, said, Some(member.peer_address.clone())].into_iter().flatten() {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Searches for every peer that is in doubt, until the future is dropped.
    pub(crate) async fn search(&self, peers: impl Fn() -> Vec<(NodeId, Member)>, transport: &Transport) {
        loop {
            self.doubted.notified().await;
            let mut pause = PAUSE_FIRST;
            loop {
                let mut members = peers();
                members.retain(|(id, _)| self.is_in_doubt(*id));
                if members.is_empty() {
                    break;
                }
                let found = join_all(members.iter().map(|(id, member)| self.look_for(*id, member, transport))).await;
                members.iter().zip(found).for_each(|((id, _), found)| self.tell(*id, found.err()));
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }

    /// Logs it when a peer falls silent, when the reason changes, and when the peer is back.
    fn tell(&self, id: NodeId, silent: Option<String>) {
        let mut known = self.known.lock();
        let known = known.entry(id).or_default();
        if known.silent != silent {
            match &silent {
                Some(why) => tracing::warn!(node = slot_of(id), why, "peer unreachable"),
                None => {
                    tracing::info!(node = slot_of(id), address = known.worked.as_deref(), "peer reachable again");
                    self.moves.send_modify(|count| *count += 1);
                }
            }
            known.silent = silent;
        }
    }

    /// Why peers answer nowhere, in words for people. Leaves out those that do not matter any more.
    pub(crate) fn why_silent(&self, gone: impl Fn(NodeId) -> bool) -> Vec<String> {
        let known = self.known.lock();
        let why = |(id, known): (&NodeId, &Known)| Some(format!("node {} at {}", slot_of(*id), known.silent.as_ref()?));
        known.iter().filter(|(id, _)| !gone(**id)).filter_map(why).collect()
    }

    /// Looks for a peer at all its addresses. Returns where it answers now.
    pub(crate) async fn find(&self, id: NodeId, member: &Member, transport: &Transport) -> Option<String> {
        self.look_for(id, member, transport).await.ok()
    }

    /// The same, with the reason if it answers nowhere.
    async fn look_for(&self, id: NodeId, member: &Member, transport: &Transport) -> Result<String, String> {
        let candidates = self.candidates(id, member);
        let looked = candidates.into_iter().map(|address| async move {
            match transport.look_at(&address, id, member).await {
                Ok(client_address) => Ok((address, client_address)),
                Err(why) => Err(format!("{address}: {why}")),
            }
        });
        let mut reasons = Vec::new();
        for looked in join_all(looked).await {
            match looked {
                Ok((address, client_address)) => {
                    self.note_worked(id, address.clone(), client_address);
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
    fn what_worked_comes_first_and_the_membership_last() {
        let book = AddressBook::new("here:1".to_owned(), BTreeMap::from([(3, "listed:1".to_owned())]), Vec::new());
        let member = Member { peer_address: "recorded:1".to_owned(), ..Member::default() };
        let joined = crate::types::joined_id(3, 1 << 40);
        assert_eq!(book.address(joined, &member), "listed:1", "the settings name the node, whatever its folder");
        assert_eq!(book.address(4, &member), "recorded:1");
        book.note_said(4, Some("said:1"));
        book.note_said(joined, Some("said:1"));
        assert_eq!((book.address(4, &member), book.worked(4)), ("said:1".to_owned(), None));
        assert_eq!(book.candidates(joined, &member), ["listed:1", "said:1", "recorded:1"]);
        assert!(book.is_in_doubt(joined));
        book.note_worked(joined, "said:1".to_owned(), "clients:1".to_owned());
        assert_eq!(book.client_address(joined, &member), "clients:1");
        assert!(!book.is_in_doubt(joined));
        assert_eq!(book.candidates(joined, &member), ["said:1", "listed:1", "recorded:1"]);
        let elsewhere = ["listed:1", "recorded:1"].map(str::to_owned);
        assert_eq!(book.out_of_touch(&[(joined, member)]), BTreeSet::from(elsewhere), "nor at its own");
        book.tell(joined, Some("said:1: another secret".to_owned()));
        assert_eq!(book.why_silent(|_| false), ["node 3 at said:1: another secret"]);
        assert!(book.why_silent(|id| id == joined).is_empty());
        book.tell(joined, None);
        assert!(book.why_silent(|_| false).is_empty());
        // It says the same with every message.
        book.note_said(joined, Some("said:1"));
        assert!(!book.is_in_doubt(joined));
    }
}
