//! The client's view of the cluster's nodes, and the choice of which one to use.
//!
//! Configured endpoints are preferred, and among them the leader (see `leader`). Discovered endpoints (see `discovery`)
//! are used only while no configured one is available, because they may be unreachable from the client. A pinned
//! endpoint is one IP address of a configured host name (see `pinned_ips`), and counts as configured.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_platform::random;
use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::options::ClientOptions;
use crate::runtime::{Spawner, with_timeout};
use crate::wire::discovery;
use crate::wire::error_messages;
use crate::wire::leader;
use crate::wire::pinned_ips::{self, PinnedIpConnector};
use crate::wire::stream::Stream;
use crate::wire::stream_task;

/// After this many consecutive permanent failures, an endpoint is assumed not to be a usable node. One is not enough,
/// because a proxy may respond on behalf of a node that is still starting.
const PERMANENT_FAILURES_MAX: u32 = 5;
/// The maximum number of discovered endpoints. A cluster has only a few nodes.
const DISCOVERED_ENDPOINTS_MAX: usize = 16;
/// The maximum number of connections to individual IP addresses of host names.
const PINNED_ENDPOINTS_MAX: usize = 8;

/// The endpoints and their current availability.
#[derive(Debug)]
pub(crate) struct Endpoints {
    /// The endpoints listed in the options, followed by slots for pinned endpoints, then slots for discovered ones.
    slots: Vec<EndpointSlot>,
    /// The number of endpoints listed in the options.
    configured_count: usize,
    /// The index of the first slot for discovered endpoints.
    first_discovered_slot: usize,
    /// The number of leading slots to search. Slots from this index on have never been used.
    used_slot_count: AtomicUsize,
    /// The index of the first endpoint to try, chosen at random to spread clients across the nodes.
    start: usize,
    /// Incremented whenever a slot changes.
    generation: watch::Sender<u64>,
    /// The cluster of the configured endpoints, once a node has reported it.
    cluster_id: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct EndpointSlot(Mutex<EndpointState>);

#[derive(Debug, Default)]
struct EndpointState {
    /// Empty if the slot is free.
    address: String,
    /// The IP address of a pinned endpoint.
    ip: Option<IpAddr>,
    live_stream: Option<LiveStream>,
    /// Whether the node last reported itself as the leader on this stream, or `None` if its role is unknown.
    is_leader: Option<bool>,
    /// The reason why there is no stream.
    last_error: Option<String>,
    /// The number of consecutive failures that a retry cannot fix, such as a response from a server that is not a node.
    permanent_failures: u32,
    /// Set when a call to this endpoint fails. Other endpoints are then preferred.
    is_demoted: bool,
    /// Cancelled to stop the task of a discovered endpoint.
    stop_task: CancellationToken,
}

/// A stream, and the connection that it runs on.
#[derive(Debug, Clone)]
pub(crate) struct LiveStream {
    pub(crate) stream: Arc<Stream>,
    /// `None` without a network: in the fake, and in tests.
    pub(crate) channel: Option<AuthChannel>,
}

impl Endpoints {
    /// Spawns one task per configured endpoint, which keeps it connected until `stop` is cancelled.
    pub(crate) fn start(options: &ClientOptions, spawner: &Spawner, stop: &CancellationToken) -> Arc<Self> {
        assert!(!options.endpoints.is_empty(), "options were validated");
        let has_names = options.endpoints.iter().any(|address| pinned_ips::is_host_name(address));
        let start = random::rng().random_range(0..options.endpoints.len());
        let endpoints =
            Arc::new(Self::new(&options.endpoints, if has_names { PINNED_ENDPOINTS_MAX } else { 0 }, start));
        for index in 0..endpoints.configured_count {
            spawner.spawn(stream_task::maintain_stream(endpoints.clone(), index, options.clone(), stop.clone()));
        }
        let pinned = PinnedIpConnector::new(endpoints.clone(), options.clone(), spawner.clone(), stop.clone());
        if has_names {
            spawner.spawn(pinned.clone().connect_on_failure());
        }
        if endpoints.first_discovered_slot > 1 && options.dialer.prefers_leader() {
            spawner.spawn(leader::track_leader(endpoints.clone(), pinned, options.namespace.clone(), stop.clone()));
        }
        if options.dialer.takes_learnt_addresses() {
            spawner.spawn(discovery::run(endpoints.clone(), options.clone(), spawner.clone(), stop.clone()));
        }
        endpoints
    }

    pub(crate) fn new(addresses: &[String], pinned_max: usize, start: usize) -> Self {
        let slot = |address: &String| {
            EndpointSlot(Mutex::new(EndpointState { address: address.clone(), ..EndpointState::default() }))
        };
        let spare_slots = std::iter::repeat_with(EndpointSlot::default).take(pinned_max + DISCOVERED_ENDPOINTS_MAX);
        let slots = addresses.iter().map(slot).chain(spare_slots).collect();
        let configured_count = addresses.len();
        let first_discovered_slot = configured_count + pinned_max;
        let used_slot_count = AtomicUsize::new(first_discovered_slot);
        let generation = watch::Sender::new(0);
        Self {
            slots,
            configured_count,
            first_discovered_slot,
            used_slot_count,
            start,
            generation,
            cluster_id: Mutex::default(),
        }
    }

    /// Creates a single endpoint from an existing stream.
    pub(crate) fn from_stream(stream: Arc<Stream>) -> Arc<Self> {
        let endpoints = Self::new(&[String::new()], 0, 0);
        endpoints.record_connected(0, LiveStream { stream, channel: None });
        Arc::new(endpoints)
    }

    /// Returns a live stream, preferring configured endpoints, then discovered ones, then demoted ones. Uses `avoid`
    /// only if there is no alternative.
    pub(crate) fn pick_stream(&self, avoid: Option<usize>) -> Option<Arc<Stream>> {
        self.pick_excluding(&BTreeSet::new(), avoid)
    }

    /// Like `pick_stream`, but skips the `excluded` endpoints.
    pub(crate) fn pick_excluding(&self, excluded: &BTreeSet<usize>, avoid: Option<usize>) -> Option<Arc<Stream>> {
        let candidates = self.all_indices().filter(|index| !excluded.contains(index));
        self.select_best(candidates, avoid, |live| live.stream.clone())
    }

    fn all_indices(&self) -> Range<usize> {
        0..self.used_slot_count.load(Ordering::Relaxed)
    }

    fn select_best<T>(
        &self,
        candidates: impl Iterator<Item = usize>,
        avoid: Option<usize>,
        extract: impl Fn(&LiveStream) -> T,
    ) -> Option<T> {
        let mut best = None;
        for index in candidates {
            let slot = self.slots[index].0.lock();
            let Some(live) = &slot.live_stream else { continue };
            let is_leader = slot.is_leader == Some(true);
            let is_avoided = Some(index) == avoid;
            let rank =
                (is_avoided, slot.is_demoted, self.is_discovered(index), !is_leader, self.preference_rank(index));
            if best.as_ref().is_none_or(|(other, _)| rank < *other) {
                best = Some((rank, extract(live)));
            }
        }
        best.map(|(_, value)| value)
    }

    /// Returns the position of an endpoint in this client's order of preference.
    fn preference_rank(&self, index: usize) -> usize {
        if self.is_pinned(index) {
            return index;
        }
        let (first, count) = if self.is_discovered(index) {
            (self.first_discovered_slot, DISCOVERED_ENDPOINTS_MAX)
        } else {
            (0, self.configured_count)
        };
        first + (index - first + count - self.start % count) % count
    }

    fn is_pinned(&self, index: usize) -> bool {
        (self.configured_count..self.first_discovered_slot).contains(&index)
    }

    /// Returns the endpoint that new operations are sent to.
    pub(crate) fn active_endpoint(&self) -> Option<usize> {
        self.select_best(self.all_indices(), None, |live| live.stream.endpoint)
    }

    /// Returns whether the active endpoint is the leader, or `None` if it has not reported its role.
    pub(crate) fn is_using_leader(&self) -> Option<bool> {
        self.slots[self.active_endpoint()?].0.lock().is_leader
    }

    /// Records the role from a node's response. A node that newly reports leadership is no longer demoted.
    pub(crate) fn record_role(&self, endpoint: usize, is_leader: bool) {
        let mut slot = self.slots[endpoint].0.lock();
        if slot.is_leader.replace(is_leader) == Some(is_leader) {
            return;
        }
        slot.is_demoted &= !is_leader;
        drop(slot);
        self.generation.send_modify(|count| *count += 1);
    }

    /// Clears the recorded roles of all configured endpoints except the active one, and pings them to get their current
    /// roles.
    pub(crate) fn probe_roles(&self, namespace: &str) {
        let active_endpoint = self.active_endpoint();
        for index in (0..self.first_discovered_slot).filter(|index| Some(*index) != active_endpoint) {
            let mut slot = self.slots[index].0.lock();
            slot.is_leader = None;
            if let Some(live) = &slot.live_stream {
                live.stream.ping(namespace);
            }
        }
    }

    /// Returns whether every endpoint listed in the options has completed a connection attempt.
    pub(crate) fn has_tried_all_configured(&self) -> bool {
        let mut listed = self.slots[..self.configured_count].iter().map(|slot| slot.0.lock());
        listed.all(|slot| slot.live_stream.is_some() || slot.last_error.is_some())
    }

    /// Reserves a slot for one IP address of `address`, until [`Endpoints::free_slot`] is called. Returns `None` if the
    /// IP address already has a slot, or if no slot is free.
    pub(crate) fn reserve_ip_slot(&self, address: &str, ip: IpAddr) -> Option<usize> {
        let mut slots: Vec<_> =
            self.slots[self.configured_count..self.first_discovered_slot].iter().map(|slot| slot.0.lock()).collect();
        if slots.iter().any(|slot| slot.ip == Some(ip) && slot.address == address) {
            return None;
        }
        let free = slots.iter().position(|slot| slot.address.is_empty())?;
        *slots[free] = EndpointState { address: address.to_owned(), ip: Some(ip), ..EndpointState::default() };
        Some(self.configured_count + free)
    }

    pub(crate) fn is_discovered(&self, index: usize) -> bool {
        index >= self.first_discovered_slot
    }

    /// Returns the endpoint to poll for the cluster status, with its connection. A configured endpoint is preferred
    /// even if it is demoted, because its response may show that it has recovered.
    pub(crate) fn pick_for_discovery(&self) -> Option<(usize, AuthChannel)> {
        let extract = |live: &LiveStream| Some((live.stream.endpoint, live.channel.clone()?));
        self.select_best(0..self.first_discovered_slot, None, extract)
            .or_else(|| self.select_best(self.all_indices(), None, extract))
            .flatten()
    }

    /// Returns whether any of these endpoints has a stream and is not demoted.
    fn is_any_available(&self, mut indices: impl Iterator<Item = usize>) -> bool {
        indices.any(|index| {
            let state = self.slots[index].0.lock();
            state.live_stream.is_some() && !state.is_demoted
        })
    }

    pub(crate) fn is_any_configured_up(&self) -> bool {
        self.is_any_available(0..self.first_discovered_slot)
    }

    pub(crate) fn is_any_discovered_connected(&self) -> bool {
        (self.first_discovered_slot..self.slots.len()).any(|index| self.slots[index].0.lock().live_stream.is_some())
    }

    pub(crate) fn are_all_unavailable(&self) -> bool {
        !self.is_any_available(self.all_indices())
    }

    /// Waits until `condition` holds, checking it after every change to the endpoints.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&Self) -> bool) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.generation.subscribe().wait_for(|_| condition(self)).await;
    }

    /// Returns the number of discovered endpoints that this client tries before this one.
    pub(crate) fn discovered_rank(&self, endpoint: usize) -> u32 {
        let known = (self.first_discovered_slot..self.slots.len())
            .filter(|index| !self.slots[*index].0.lock().address.is_empty());
        known.map(|index| u32::from(self.preference_rank(index) < self.preference_rank(endpoint))).sum()
    }

    /// Like [`Endpoints::pick_stream`], but waits up to `timeout` for a stream.
    pub(crate) async fn wait_for_stream(&self, avoid: Option<usize>, timeout: Duration) -> Option<Arc<Stream>> {
        if let Some(stream) = self.pick_stream(avoid) {
            return Some(stream);
        }
        let mut changes = self.generation.subscribe();
        with_timeout(timeout, async move {
            loop {
                if let Some(stream) = self.pick_stream(avoid) {
                    return Some(stream);
                }
                if self.have_all_failed_permanently() {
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

    /// Returns whether every endpoint has failed in a way that waiting cannot fix.
    fn have_all_failed_permanently(&self) -> bool {
        self.all_indices().map(|index| self.slots[index].0.lock()).all(|slot| {
            // A free slot has no address.
            slot.permanent_failures >= PERMANENT_FAILURES_MAX || slot.address.is_empty()
        })
    }

    /// Deprioritizes this endpoint, if it is the active one.
    pub(crate) fn demote(&self, endpoint: usize) {
        if self.active_endpoint() != Some(endpoint) {
            return;
        }
        self.slots[endpoint].0.lock().is_demoted = true;
        // If all endpoints have failed, retry the others before the one that failed most recently.
        if self.are_all_unavailable() {
            let others = self.slots.iter().enumerate().filter(|(index, _)| *index != endpoint);
            others.for_each(|(_, slot)| slot.0.lock().is_demoted = false);
        }
        self.generation.send_modify(|count| *count += 1);
    }

    pub(crate) fn clear_demotion(&self, endpoint: usize) {
        self.slots[endpoint].0.lock().is_demoted = false;
    }

    /// Returns whether `cluster` matches the recorded cluster id, recording it if there is none yet. A node that
    /// reports no cluster id always matches.
    pub(crate) fn check_or_set_cluster_id(&self, cluster: Option<&String>) -> bool {
        let mut known = self.cluster_id.lock();
        cluster.is_none_or(|cluster| known.get_or_insert_with(|| cluster.clone()) == cluster)
    }

    /// Makes the client accept the next cluster that it connects to.
    pub(crate) fn clear_cluster_id(&self) {
        *self.cluster_id.lock() = None;
    }

    pub(crate) fn address(&self, endpoint: usize) -> String {
        self.slots[endpoint].0.lock().address.clone()
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        let unpinned = self.all_indices().filter(|index| !self.is_pinned(*index));
        unpinned.map(|index| self.address(index)).filter(|address| !address.is_empty()).collect()
    }

    pub(crate) fn last_error(&self, endpoint: usize) -> Option<String> {
        self.slots[endpoint].0.lock().last_error.clone()
    }

    /// Describes why each endpoint is unusable, for error messages.
    pub(crate) fn describe_errors(&self) -> String {
        let describe = |index: usize| {
            let slot = self.slots[index].0.lock();
            match &slot.last_error {
                Some(problem) => Some(format!("{}: {problem}", slot.address)),
                None => (!self.is_discovered(index)).then(|| format!("{}: not connected yet", slot.address)),
            }
        };
        self.all_indices().filter(|index| !self.is_pinned(*index)).filter_map(describe).collect::<Vec<_>>().join("; ")
    }

    pub(crate) fn record_connected(&self, endpoint: usize, live: LiveStream) {
        let mut slot = self.slots[endpoint].0.lock();
        (slot.live_stream, slot.last_error, slot.permanent_failures, slot.is_leader) = (Some(live), None, 0, None);
        drop(slot);
        self.generation.send_modify(|count| *count += 1);
    }

    pub(crate) fn record_failure(&self, endpoint: usize, problem: String) {
        let mut slot = self.slots[endpoint].0.lock();
        slot.permanent_failures =
            if error_messages::is_permanent_error(&problem) { slot.permanent_failures + 1 } else { 0 };
        (slot.live_stream, slot.last_error) = (None, Some(problem));
        drop(slot);
        self.generation.send_modify(|count| *count += 1);
    }

    /// Replaces the discovered endpoints with `addresses`. Those with a live stream are kept until it ends. Returns the
    /// new endpoints, each with the token that stops its task. Each task must call [`Endpoints::free_slot`] when it
    /// exits.
    pub(crate) fn update_discovered_nodes(
        &self,
        mut addresses: BTreeSet<String>,
        stop: &CancellationToken,
    ) -> Vec<(usize, CancellationToken)> {
        let (configured, discovered) = self.slots.split_at(self.first_discovered_slot);
        for slot in configured {
            addresses.remove(&slot.0.lock().address);
        }
        for slot in discovered {
            let slot = slot.0.lock();
            if !addresses.remove(&slot.address) && slot.live_stream.is_none() {
                slot.stop_task.cancel();
            }
        }
        let mut added = Vec::new();
        let free = (self.first_discovered_slot..).zip(discovered).filter(|(_, slot)| slot.0.lock().address.is_empty());
        for ((index, slot), address) in free.zip(addresses) {
            let stop_task = stop.child_token();
            *slot.0.lock() = EndpointState { address, stop_task: stop_task.clone(), ..EndpointState::default() };
            self.used_slot_count.fetch_max(index + 1, Ordering::Relaxed);
            added.push((index, stop_task));
        }
        added
    }

    /// Frees the slot of a discovered or pinned endpoint, and closes its stream.
    pub(crate) fn free_slot(&self, endpoint: usize) {
        let slot = std::mem::take(&mut *self.slots[endpoint].0.lock());
        if let Some(live) = slot.live_stream {
            live.stream.close();
        }
        self.generation.send_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark_connected(endpoints: &Endpoints, index: usize) {
        endpoints.record_connected(index, LiveStream { stream: Arc::new(Stream::new(index, None).0), channel: None });
    }

    fn three_endpoints(start: usize) -> Endpoints {
        Endpoints::new(&["a:1", "b:1", "c:1"].map(str::to_owned), 0, start)
    }

    fn picked_index(endpoints: &Endpoints) -> usize {
        endpoints.pick_stream(None).unwrap().endpoint
    }

    #[test]
    fn demotion_switches_endpoint_even_if_first_is_disconnected() {
        for start in 0..3 {
            let endpoints = three_endpoints(start);
            (1..3).for_each(|index| mark_connected(&endpoints, index));
            let first = picked_index(&endpoints);
            endpoints.demote(first);
            let second = picked_index(&endpoints);
            assert_ne!(second, first, "{start} was picked first");
            // A second failure at the same endpoint changes nothing.
            endpoints.demote(first);
            assert_eq!(picked_index(&endpoints), second);
            endpoints.demote(second);
            assert_eq!(picked_index(&endpoints), first);
        }
    }

    #[test]
    fn demoted_leader_is_used_again_only_after_a_probe() {
        let endpoints = three_endpoints(0);
        (0..3).for_each(|index| mark_connected(&endpoints, index));
        endpoints.record_role(2, true);
        assert_eq!(picked_index(&endpoints), 2);
        endpoints.demote(2);
        endpoints.record_role(2, true);
        assert_eq!(picked_index(&endpoints), 0);
        endpoints.probe_roles("default");
        endpoints.record_role(2, true);
        assert_eq!(picked_index(&endpoints), 2);
    }

    fn discover_nodes(endpoints: &Endpoints, addresses: impl IntoIterator<Item = &'static str>) -> Vec<usize> {
        let addresses = addresses.into_iter().map(str::to_owned).collect();
        endpoints
            .update_discovered_nodes(addresses, &CancellationToken::new())
            .into_iter()
            .map(|(index, _)| index)
            .collect()
    }

    #[test]
    fn discovered_endpoint_is_used_only_if_no_configured_one_is_available() {
        let endpoints = three_endpoints(1);
        assert_eq!(discover_nodes(&endpoints, ["b:1", "d:1"]), [3], "b:1 is configured");
        mark_connected(&endpoints, 3);
        assert_eq!(picked_index(&endpoints), 3);
        mark_connected(&endpoints, 0);
        mark_connected(&endpoints, 2);
        assert_eq!(picked_index(&endpoints), 2);
        endpoints.demote(2);
        assert_eq!(picked_index(&endpoints), 0, "configured ones come first");
        assert!(endpoints.is_any_configured_up());
        endpoints.demote(0);
        assert_eq!(picked_index(&endpoints), 3);
        endpoints.clear_demotion(0);
        assert_eq!(picked_index(&endpoints), 0);
    }

    #[test]
    fn unconnected_discovered_endpoint_is_not_picked() {
        let endpoints = three_endpoints(0);
        assert_eq!(discover_nodes(&endpoints, ["d:1"]), [3]);
        mark_connected(&endpoints, 0);
        endpoints.demote(0);
        assert!(endpoints.are_all_unavailable(), "no endpoint is available");
        assert_eq!(picked_index(&endpoints), 0, "it is used until another one responds");
    }

    #[test]
    fn removed_member_frees_its_slot_unless_connected() {
        let endpoints = three_endpoints(0);
        let stop = CancellationToken::new();
        let before = endpoints.update_discovered_nodes(["d:1", "e:1"].map(str::to_owned).into(), &stop);
        mark_connected(&endpoints, 3);
        assert_eq!(discover_nodes(&endpoints, ["f:1"]), [5]);
        let ended = |index: usize| before[index - 3].1.is_cancelled();
        assert_eq!((ended(3), ended(4)), (false, true));
        endpoints.free_slot(4);
        assert_eq!(discover_nodes(&endpoints, ["f:1", "g:1"]), [4], "f:1 is known");
    }
}
