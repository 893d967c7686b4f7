//! The nodes of the cluster as the client sees them, and which of them it uses.
//!
//! Configured endpoints come first. The others were learnt from the cluster (`discovery`). They are used only while no
//! configured one serves, because the client may not be able to reach them. Single IP addresses of a configured host
//! name (`pinned`) count as configured. Among the configured endpoints, the leader comes first (`leader`).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_platform::net::NamedChannel;
use leasehold_platform::random;
use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::options::ClientOptions;
use crate::runtime::{Spawner, within};
use crate::wire::discovery;
use crate::wire::failure;
use crate::wire::leader;
use crate::wire::link;
use crate::wire::pinned::{self, PinnedConnector};
use crate::wire::stream::Stream;

/// After so many answers in a row that come from no node, an endpoint counts as something else. One is not enough: a
/// proxy may answer for a node that is just starting.
const STRANGERS_MAX: u32 = 5;
/// The most endpoints that are learnt. A cluster has a handful of nodes.
const LEARNT_MAX: usize = 16;
/// The most connections to single IP addresses of host names.
const PINNED_MAX: usize = 8;

/// The endpoints, and which of them can be used now.
#[derive(Debug)]
pub(crate) struct Endpoints {
    /// The endpoints in the options, then room for pinned ones, then room for those that are learnt.
    slots: Vec<Slot>,
    /// The number of endpoints in the options.
    listed: usize,
    /// The index of the first learnt slot.
    configured: usize,
    /// No slot from this one on was ever taken.
    end: AtomicUsize,
    /// The first endpoint to use. It is random, so the clients spread over the nodes.
    start: usize,
    /// Counts the changes of all slots.
    changes: watch::Sender<u64>,
    /// The cluster of the configured endpoints, once a node has told it.
    cluster: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Slot(Mutex<SlotState>);

#[derive(Debug, Default)]
struct SlotState {
    /// Empty if the slot is free.
    address: String,
    /// The IP address of a pinned endpoint.
    ip: Option<IpAddr>,
    live: Option<Live>,
    /// The role that the node reported last on this stream.
    is_leader: Option<bool>,
    /// Why there is no stream.
    problem: Option<String>,
    /// How often in a row something else than a node has answered.
    strangers: u32,
    /// Whether it failed a call since another one did. Then others are used first.
    demoted: bool,
    /// Ends the task of a learnt endpoint.
    forgotten: CancellationToken,
}

/// A stream, and the connection that it runs on.
#[derive(Debug, Clone)]
pub(crate) struct Live {
    pub(crate) stream: Arc<Stream>,
    /// None in tests without a network.
    pub(crate) channel: Option<NamedChannel>,
}

impl Endpoints {
    /// Starts to connect to all that are configured, with one task each, until `stop`.
    pub(crate) fn start(options: &ClientOptions, spawner: &Spawner, stop: &CancellationToken) -> Arc<Self> {
        assert!(!options.endpoints.is_empty(), "options were validated");
        let has_names = options.endpoints.iter().any(|address| pinned::is_host_name(address));
        let start = random::rng().random_range(0..options.endpoints.len());
        let endpoints = Arc::new(Self::of(&options.endpoints, if has_names { PINNED_MAX } else { 0 }, start));
        for index in 0..endpoints.listed {
            spawner.spawn(link::keep_open(endpoints.clone(), index, options.clone(), stop.clone()));
        }
        let pinned = PinnedConnector::new(endpoints.clone(), options.clone(), spawner.clone(), stop.clone());
        if has_names {
            spawner.spawn(pinned.clone().connect_on_failure());
        }
        if endpoints.configured > 1 && options.dialer.prefers_leader() {
            spawner.spawn(leader::follow(endpoints.clone(), pinned, options.namespace.clone(), stop.clone()));
        }
        if options.dialer.takes_learnt_addresses() {
            spawner.spawn(discovery::run(endpoints.clone(), options.clone(), spawner.clone(), stop.clone()));
        }
        endpoints
    }

    pub(crate) fn of(listed: &[String], pinned_max: usize, start: usize) -> Self {
        let slot = |address: &String| Slot(Mutex::new(SlotState { address: address.clone(), ..SlotState::default() }));
        let room = std::iter::repeat_with(Slot::default).take(pinned_max + LEARNT_MAX);
        let slots = listed.iter().map(slot).chain(room).collect();
        let (listed, configured) = (listed.len(), listed.len() + pinned_max);
        let end = AtomicUsize::new(configured);
        Self { slots, listed, configured, end, start, changes: watch::Sender::new(0), cluster: Mutex::default() }
    }

    /// One endpoint with a stream that is already there.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn of_one(stream: Arc<Stream>) -> Arc<Self> {
        let endpoints = Self::of(&[String::new()], 0, 0);
        endpoints.opened(0, Live { stream, channel: None });
        Arc::new(endpoints)
    }

    /// Returns a live stream. Configured endpoints come before learnt ones, and demoted ones after both. It takes the
    /// endpoint to `avoid` only if there is no other.
    pub(crate) fn pick(&self, avoid: Option<usize>) -> Option<Arc<Stream>> {
        self.pick_another(&BTreeSet::new(), avoid)
    }

    /// Does the same without these endpoints.
    pub(crate) fn pick_another(&self, than: &BTreeSet<usize>, avoid: Option<usize>) -> Option<Arc<Stream>> {
        self.best(self.all().filter(|index| !than.contains(index)), avoid, |live| live.stream.clone())
    }

    fn all(&self) -> Range<usize> {
        0..self.end.load(Ordering::Relaxed)
    }

    fn best<T>(
        &self,
        among: impl Iterator<Item = usize>,
        avoid: Option<usize>,
        take: impl Fn(&Live) -> T,
    ) -> Option<T> {
        let mut best = None;
        for index in among {
            let slot = self.slots[index].0.lock();
            let Some(live) = &slot.live else { continue };
            let is_leader = slot.is_leader == Some(true);
            let rank = (Some(index) == avoid, slot.demoted, self.is_learnt(index), !is_leader, self.place(index));
            if best.as_ref().is_none_or(|(other, _)| rank < *other) {
                best = Some((rank, take(live)));
            }
        }
        best.map(|(_, taken)| taken)
    }

    /// The place of an endpoint in the order in which this client uses them.
    fn place(&self, index: usize) -> usize {
        if self.is_pinned(index) {
            return index;
        }
        let (first, count) = if self.is_learnt(index) { (self.configured, LEARNT_MAX) } else { (0, self.listed) };
        first + (index - first + count - self.start % count) % count
    }

    fn is_pinned(&self, index: usize) -> bool {
        (self.listed..self.configured).contains(&index)
    }

    /// Returns the endpoint that gets new operations.
    pub(crate) fn in_use(&self) -> Option<usize> {
        self.best(self.all(), None, |live| live.stream.endpoint)
    }

    /// Returns whether the node in use is the leader, or `None` if it has not reported its role.
    pub(crate) fn uses_leader(&self) -> Option<bool> {
        self.slots[self.in_use()?].0.lock().is_leader
    }

    /// Records the role in a node's response. A node that newly reports leadership is no longer demoted.
    pub(crate) fn record_role(&self, endpoint: usize, is_leader: bool) {
        let mut slot = self.slots[endpoint].0.lock();
        if slot.is_leader.replace(is_leader) == Some(is_leader) {
            return;
        }
        slot.demoted &= !is_leader;
        drop(slot);
        self.changes.send_modify(|count| *count += 1);
    }

    /// Forgets the roles of the configured nodes that are not in use, and pings them to learn their current ones.
    pub(crate) fn probe_roles(&self, namespace: &str) {
        let in_use = self.in_use();
        for index in (0..self.configured).filter(|index| Some(*index) != in_use) {
            let mut slot = self.slots[index].0.lock();
            slot.is_leader = None;
            if let Some(live) = &slot.live {
                live.stream.ping(namespace);
            }
        }
    }

    /// Returns whether every listed endpoint has completed a connection attempt.
    pub(crate) fn all_listed_tried(&self) -> bool {
        self.slots[..self.listed]
            .iter()
            .map(|slot| slot.0.lock())
            .all(|slot| slot.live.is_some() || slot.problem.is_some())
    }

    /// Reserves a slot for one IP address of `address`, until [`Endpoints::free`]. Returns `None` if the IP address
    /// already has one, or if none is free.
    pub(crate) fn pin(&self, address: &str, ip: IpAddr) -> Option<usize> {
        let mut slots: Vec<_> = self.slots[self.listed..self.configured].iter().map(|slot| slot.0.lock()).collect();
        if slots.iter().any(|slot| slot.ip == Some(ip) && slot.address == address) {
            return None;
        }
        let free = slots.iter().position(|slot| slot.address.is_empty())?;
        *slots[free] = SlotState { address: address.to_owned(), ip: Some(ip), ..SlotState::default() };
        Some(self.listed + free)
    }

    pub(crate) fn is_learnt(&self, index: usize) -> bool {
        index >= self.configured
    }

    /// Returns the endpoint to ask for the state of the cluster, with its connection. A configured one comes first even
    /// if it was demoted: its answer may show that it serves again.
    pub(crate) fn to_ask(&self) -> Option<(usize, NamedChannel)> {
        let take = |live: &Live| Some((live.stream.endpoint, live.channel.clone()?));
        self.best(0..self.configured, None, take).or_else(|| self.best(self.all(), None, take)).flatten()
    }

    /// Returns whether an endpoint among these has a stream and was not demoted.
    fn serves(&self, mut indices: impl Iterator<Item = usize>) -> bool {
        indices.any(|index| {
            let state = self.slots[index].0.lock();
            state.live.is_some() && !state.demoted
        })
    }

    /// Returns whether learnt endpoints can be left alone.
    pub(crate) fn configured_serve(&self) -> bool {
        self.serves(0..self.configured)
    }

    /// Returns whether there is a stream to a learnt endpoint.
    pub(crate) fn learnt_live(&self) -> bool {
        (self.configured..self.slots.len()).any(|index| self.slots[index].0.lock().live.is_some())
    }

    /// Returns whether no endpoint serves, so that another one is needed.
    pub(crate) fn none_serves(&self) -> bool {
        !self.serves(self.all())
    }

    /// Waits until something is true of the endpoints.
    pub(crate) async fn until(&self, is_true: impl Fn(&Self) -> bool) {
        // This cannot fail, because `self` has the sender.
        let _ = self.changes.subscribe().wait_for(|_| is_true(self)).await;
    }

    /// Returns how many learnt endpoints this client tries before this one.
    pub(crate) fn learnt_before(&self, endpoint: usize) -> u32 {
        let known = (self.configured..self.slots.len()).filter(|index| !self.slots[*index].0.lock().address.is_empty());
        known.map(|index| u32::from(self.place(index) < self.place(endpoint))).sum()
    }

    /// Does the same as [`Endpoints::pick`], but waits for a stream, for `bound` at most.
    pub(crate) async fn stream(&self, avoid: Option<usize>, bound: Duration) -> Option<Arc<Stream>> {
        if let Some(stream) = self.pick(avoid) {
            return Some(stream);
        }
        let mut changes = self.changes.subscribe();
        within(bound, async move {
            loop {
                if let Some(stream) = self.pick(avoid) {
                    return Some(stream);
                }
                if self.all_are_strangers() {
                    return None;
                }
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
        .await
        .flatten()
    }

    /// Returns whether all of them are something else than nodes. Waiting does not change that.
    fn all_are_strangers(&self) -> bool {
        self.all().map(|index| self.slots[index].0.lock()).all(|slot| {
            // A free slot has no address.
            slot.strangers >= STRANGERS_MAX || slot.address.is_empty()
        })
    }

    /// Uses others first from now on if this endpoint is in use.
    pub(crate) fn demote(&self, endpoint: usize) {
        if self.in_use() != Some(endpoint) {
            return;
        }
        self.slots[endpoint].0.lock().demoted = true;
        // If all have failed, the one that failed last is the last one to try again.
        if self.none_serves() {
            let others = self.slots.iter().enumerate().filter(|(index, _)| *index != endpoint);
            others.for_each(|(_, slot)| slot.0.lock().demoted = false);
        }
        self.changes.send_modify(|count| *count += 1);
    }

    /// Notes that an endpoint serves again.
    pub(crate) fn restore(&self, endpoint: usize) {
        self.slots[endpoint].0.lock().demoted = false;
    }

    /// Returns whether the client uses this cluster, or none yet. A node may not tell its cluster.
    pub(crate) fn is_of_cluster(&self, cluster: Option<&String>) -> bool {
        let mut known = self.cluster.lock();
        cluster.is_none_or(|cluster| known.get_or_insert_with(|| cluster.clone()) == cluster)
    }

    /// From now on the client uses the cluster that it finds next.
    pub(crate) fn leave_cluster(&self) {
        *self.cluster.lock() = None;
    }

    pub(crate) fn address(&self, endpoint: usize) -> String {
        self.slots[endpoint].0.lock().address.clone()
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let unpinned = self.all().filter(|index| !self.is_pinned(*index));
        unpinned.map(|index| self.address(index)).filter(|address| !address.is_empty()).collect()
    }

    /// Returns why this endpoint cannot be used, in words.
    pub(crate) fn problem(&self, endpoint: usize) -> Option<String> {
        self.slots[endpoint].0.lock().problem.clone()
    }

    /// Returns why no endpoint can be used, in words.
    pub(crate) fn problems(&self) -> String {
        let tell = |index: usize| {
            let slot = self.slots[index].0.lock();
            match &slot.problem {
                Some(problem) => Some(format!("{}: {problem}", slot.address)),
                None => (!self.is_learnt(index)).then(|| format!("{}: not connected yet", slot.address)),
            }
        };
        self.all().filter(|index| !self.is_pinned(*index)).filter_map(tell).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn opened(&self, endpoint: usize, live: Live) {
        let mut slot = self.slots[endpoint].0.lock();
        (slot.live, slot.problem, slot.strangers, slot.is_leader) = (Some(live), None, 0, None);
        drop(slot);
        self.changes.send_modify(|count| *count += 1);
    }

    pub(crate) fn failed(&self, endpoint: usize, problem: String) {
        let mut slot = self.slots[endpoint].0.lock();
        slot.strangers = if failure::is_permanent(&problem) { slot.strangers + 1 } else { 0 };
        (slot.live, slot.problem) = (None, Some(problem));
        drop(slot);
        self.changes.send_modify(|count| *count += 1);
    }

    /// Takes these addresses in place of the learnt ones before. Those with a live stream stay until it ends. Returns
    /// the new ones, with the token that ends their tasks. A task calls [`Endpoints::free`] at its end.
    pub(crate) fn learn(
        &self,
        mut addresses: BTreeSet<String>,
        stop: &CancellationToken,
    ) -> Vec<(usize, CancellationToken)> {
        let (configured, learnt) = self.slots.split_at(self.configured);
        for slot in configured {
            addresses.remove(&slot.0.lock().address);
        }
        for slot in learnt {
            let slot = slot.0.lock();
            if !addresses.remove(&slot.address) && slot.live.is_none() {
                slot.forgotten.cancel();
            }
        }
        let mut begun = Vec::new();
        let free = (self.configured..).zip(learnt).filter(|(_, slot)| slot.0.lock().address.is_empty());
        for ((index, slot), address) in free.zip(addresses) {
            let forgotten = stop.child_token();
            *slot.0.lock() = SlotState { address, forgotten: forgotten.clone(), ..SlotState::default() };
            self.end.fetch_max(index + 1, Ordering::Relaxed);
            begun.push((index, forgotten));
        }
        begun
    }

    /// Makes room for another learnt or pinned endpoint.
    pub(crate) fn free(&self, endpoint: usize) {
        let slot = std::mem::take(&mut *self.slots[endpoint].0.lock());
        if let Some(live) = slot.live {
            live.stream.end();
        }
        self.changes.send_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(endpoints: &Endpoints, index: usize) {
        endpoints.opened(index, Live { stream: Arc::new(Stream::new(index, None).0), channel: None });
    }

    fn three(start: usize) -> Endpoints {
        Endpoints::of(&["a:1", "b:1", "c:1"].map(str::to_owned), 0, start)
    }

    fn used(endpoints: &Endpoints) -> usize {
        endpoints.pick(None).unwrap().endpoint
    }

    #[test]
    fn one_that_is_demoted_gives_way_although_the_first_one_is_gone() {
        for start in 0..3 {
            let endpoints = three(start);
            (1..3).for_each(|index| open(&endpoints, index));
            let first = used(&endpoints);
            endpoints.demote(first);
            let second = used(&endpoints);
            assert_ne!(second, first, "{start} is the first");
            // If two calls failed at the same endpoint, the second one says nothing new.
            endpoints.demote(first);
            assert_eq!(used(&endpoints), second);
            endpoints.demote(second);
            assert_eq!(used(&endpoints), first);
        }
    }

    #[test]
    fn demoted_leader_is_used_again_only_after_a_probe() {
        let endpoints = three(0);
        (0..3).for_each(|index| open(&endpoints, index));
        endpoints.record_role(2, true);
        assert_eq!(used(&endpoints), 2);
        endpoints.demote(2);
        endpoints.record_role(2, true);
        assert_eq!(used(&endpoints), 0);
        endpoints.probe_roles("default");
        endpoints.record_role(2, true);
        assert_eq!(used(&endpoints), 2);
    }

    fn learn(endpoints: &Endpoints, addresses: impl IntoIterator<Item = &'static str>) -> Vec<usize> {
        let addresses = addresses.into_iter().map(str::to_owned).collect();
        endpoints.learn(addresses, &CancellationToken::new()).into_iter().map(|(index, _)| index).collect()
    }

    #[test]
    fn a_learnt_one_is_used_only_while_no_configured_one_serves() {
        let endpoints = three(1);
        assert_eq!(learn(&endpoints, ["b:1", "d:1"]), [3], "b:1 is configured");
        open(&endpoints, 3);
        assert_eq!(used(&endpoints), 3);
        open(&endpoints, 0);
        open(&endpoints, 2);
        assert_eq!(used(&endpoints), 2);
        endpoints.demote(2);
        assert_eq!(used(&endpoints), 0, "configured ones come first");
        assert!(endpoints.configured_serve());
        endpoints.demote(0);
        assert_eq!(used(&endpoints), 3);
        endpoints.restore(0);
        assert_eq!(used(&endpoints), 0);
    }

    #[test]
    fn one_that_was_learnt_and_does_not_answer_takes_no_turn() {
        let endpoints = three(0);
        assert_eq!(learn(&endpoints, ["d:1"]), [3]);
        open(&endpoints, 0);
        endpoints.demote(0);
        assert!(endpoints.none_serves(), "others are tried");
        assert_eq!(used(&endpoints), 0, "it is used until one of them answers");
    }

    #[test]
    fn what_the_cluster_no_longer_names_makes_room_unless_it_is_in_use() {
        let endpoints = three(0);
        let stop = CancellationToken::new();
        let before = endpoints.learn(["d:1", "e:1"].map(str::to_owned).into(), &stop);
        open(&endpoints, 3);
        assert_eq!(learn(&endpoints, ["f:1"]), [5]);
        let ended = |index: usize| before[index - 3].1.is_cancelled();
        assert_eq!((ended(3), ended(4)), (false, true));
        endpoints.free(4);
        assert_eq!(learn(&endpoints, ["f:1", "g:1"]), [4], "f:1 is known");
    }
}
