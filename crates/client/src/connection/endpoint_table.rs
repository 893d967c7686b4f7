//! The client's endpoints and their streams, in the order of the [`Pool`].
//!
//! Requests use the pool's first endpoint that has a stream. Discovered endpoints (see `discovery`) are used only while
//! every configured one has failed, because they may be unreachable from the client. A pinned endpoint is one IP
//! address of a configured host name (see `pinned_ips`), and counts as configured.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use leasehold_platform::net::AuthChannel;
use leasehold_platform::random;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use crate::clock::Moment;
use crate::connection::endpoint_error::{EndpointError, EndpointErrorKind};
use crate::connection::stream::Stream;
use crate::selection::pool::Pool;

/// After this many consecutive permanent failures, an endpoint is assumed not to be a node. One is not enough, because
/// a proxy may respond on behalf of a node that is still starting.
const PERMANENT_FAILURES_MAX: u32 = 5;
/// The maximum number of discovered endpoints. A cluster has only a few nodes.
const DISCOVERED_ENDPOINTS_MAX: usize = 16;
/// The maximum number of connections to individual IP addresses of host names.
const PINNED_ENDPOINTS_MAX: usize = 8;

/// Ids are never reused, so a late event for a removed endpoint has no effect.
pub(crate) type EndpointId = usize;

#[derive(Debug, Default)]
pub(super) struct EndpointTable {
    pub(super) pool: Pool<EndpointId>,
    endpoints: BTreeMap<EndpointId, Endpoint>,
    next_id: EndpointId,
    has_connected: bool,
    /// Whether any release has received its response.
    pub(super) has_released: bool,
    /// Set without a network, where no task would replace a retired stream.
    pub(super) keeps_streams: bool,
    /// Set until the first poll for the cluster's nodes has ended.
    pub(super) awaits_discovery: bool,
}

#[derive(Debug, Default)]
struct Endpoint {
    address: String,
    origin: Origin,
    /// The stream for new operations.
    stream: Option<Arc<Stream>>,
    /// The stream's connection. `None` without a network: in the fake, and in tests.
    channel: Option<AuthChannel>,
    /// Set from when the stream fails until the next connection attempt ends.
    is_reconnecting: bool,
    /// The stream that is being replaced, and its connection. It is used again if no new one can be opened.
    previous: Option<(Arc<Stream>, Option<AuthChannel>)>,
    /// Set by a failure, and cleared when the node works again. A new stream alone does not show that.
    has_failed: bool,
    /// Whether the node has responded to the first ping of any stream.
    has_responded: bool,
    /// The reason why there is no stream.
    last_error: Option<String>,
    /// The number of consecutive failures that a retry cannot fix, such as a response from a server that is not a node.
    permanent_failures: u32,
}

#[derive(Debug, Default, PartialEq)]
enum Origin {
    #[default]
    Listed,
    Pinned(IpAddr),
    /// The token stops the endpoint's task.
    Discovered(CancellationToken),
}

impl Endpoint {
    fn is_discovered(&self) -> bool {
        matches!(self.origin, Origin::Discovered(_))
    }

    fn is_pinned(&self) -> bool {
        matches!(self.origin, Origin::Pinned(_))
    }

    fn is_up(&self) -> bool {
        self.stream.is_some() && !self.has_failed
    }
}

impl EndpointTable {
    pub(super) fn new(addresses: &[String]) -> Self {
        let mut table = Self::default();
        table.add(addresses.iter().map(|address| (address.clone(), Origin::Listed)));
        table
    }

    /// Appends endpoints to the pool, starting at a random one to spread clients across the nodes.
    fn add(&mut self, endpoints: impl IntoIterator<Item = (String, Origin)>) -> Vec<EndpointId> {
        let first_id = self.next_id;
        for (address, origin) in endpoints {
            self.endpoints.insert(self.next_id, Endpoint { address, origin, ..Endpoint::default() });
            self.next_id += 1;
        }
        let mut ids: Vec<_> = (first_id..self.next_id).collect();
        if ids.len() > 1 {
            let start = random::rng().random_range(0..ids.len());
            ids.rotate_left(start);
        }
        self.pool.replace(&[], &ids);
        ids
    }

    /// Adds one IP address of `address`. Returns `None` if it is already present, or if there are too many.
    pub(super) fn add_pinned(&mut self, address: &str, ip: IpAddr) -> Option<EndpointId> {
        let pinned = || self.endpoints.values().filter(|endpoint| endpoint.is_pinned());
        let origin = Origin::Pinned(ip);
        let is_present = pinned().any(|endpoint| endpoint.origin == origin && endpoint.address == address);
        if is_present || pinned().count() >= PINNED_ENDPOINTS_MAX {
            return None;
        }
        self.add([(address.to_owned(), origin)]).pop()
    }

    /// Replaces the discovered endpoints with `addresses`. Those with a stream are kept. Returns the new endpoints, each
    /// with the token that stops its task. Each task must call [`EndpointTable::remove`] when it exits.
    pub(super) fn set_discovered(&mut self, mut addresses: BTreeSet<String>) -> Vec<(EndpointId, CancellationToken)> {
        let mut room = DISCOVERED_ENDPOINTS_MAX;
        for endpoint in self.endpoints.values() {
            match &endpoint.origin {
                Origin::Discovered(stop) if stop.is_cancelled() => {}
                Origin::Discovered(stop) => {
                    room = room.saturating_sub(1);
                    if !addresses.remove(&endpoint.address) && endpoint.stream.is_none() && !endpoint.is_reconnecting {
                        stop.cancel();
                    }
                }
                Origin::Listed | Origin::Pinned(_) => drop(addresses.remove(&endpoint.address)),
            }
        }
        let added: Vec<_> =
            (self.next_id..).take(room.min(addresses.len())).map(|id| (id, Default::default())).collect();
        let origins = added.iter().map(|(_, stop)| Origin::Discovered(CancellationToken::clone(stop)));
        self.add(addresses.into_iter().zip(origins));
        added
    }

    /// Removes a discovered or pinned endpoint, and closes its stream.
    pub(super) fn remove(&mut self, id: EndpointId) {
        self.pool.replace(&[id], &[]);
        let Some(Endpoint { stream, previous, .. }) = self.endpoints.remove(&id) else { return };
        stream.into_iter().chain(previous.map(|(stream, _)| stream)).for_each(|stream| stream.close());
    }

    /// Returns all endpoints in the pool's order.
    pub(super) fn ids(&self) -> impl Iterator<Item = EndpointId> {
        self.pool.addresses()
    }

    /// Returns the endpoints that have a stream, in the pool's order.
    fn connected(&self) -> impl Iterator<Item = (EndpointId, &Endpoint)> {
        self.ids().map(|id| (id, &self.endpoints[&id])).filter(|(_, endpoint)| endpoint.stream.is_some())
    }

    /// Moves the endpoint that requests should use to the front of the pool. Must be called after every change.
    pub(super) fn select(&mut self) {
        // Among failed endpoints, only the pool's order counts. Otherwise a broken configured one would always win.
        let rank = |endpoint: &Endpoint| (endpoint.has_failed, !endpoint.has_failed && endpoint.is_discovered());
        let best = self.connected().min_by_key(|(_, endpoint)| rank(endpoint));
        if let Some((id, _)) = best {
            self.pool.skip_to(id);
        }
    }

    /// Returns the streams in the pool's order.
    pub(super) fn streams(&self) -> impl Iterator<Item = &Arc<Stream>> {
        self.connected().filter_map(|(_, endpoint)| endpoint.stream.as_ref())
    }

    /// Returns the endpoint that requests use.
    pub(super) fn selected(&self) -> Option<EndpointId> {
        self.connected().next().map(|(id, _)| id)
    }

    /// Returns the first configured endpoint that has a stream, even if it has failed.
    pub(super) fn first_configured(&self) -> Option<EndpointId> {
        self.connected().find(|(_, endpoint)| !endpoint.is_discovered()).map(|(id, _)| id)
    }

    pub(super) fn channel(&self, id: EndpointId) -> Option<AuthChannel> {
        self.endpoints.get(&id)?.channel.clone()
    }

    /// Returns whether a new client has found a node that works, or has tried all that it can find.
    pub(super) fn is_initial_search_over(&self) -> bool {
        let is_tried = |endpoint: &Endpoint| endpoint.has_responded || endpoint.last_error.is_some();
        self.connected().next().is_none_or(|(_, endpoint)| endpoint.has_responded && !endpoint.has_failed)
            || (!self.awaits_discovery && self.endpoints.values().all(is_tried))
    }

    /// Returns whether the endpoint has failed, and another one can be used instead.
    pub(super) fn has_alternative_to_failed(&self, id: EndpointId) -> bool {
        self.endpoints.get(&id).is_some_and(|endpoint| endpoint.has_failed) && !self.are_all_unavailable()
    }

    /// Records the response to the first ping of a stream. A node that is not ready counts as failed, but keeps its
    /// stream: otherwise an idle client would reconnect for as long as the node has no leader.
    pub(super) fn record_first_ping(&mut self, id: EndpointId, is_ready: bool) {
        if let Some(endpoint) = self.endpoints.get_mut(&id) {
            endpoint.has_responded = true;
            endpoint.has_failed |= !is_ready;
        }
    }

    pub(super) fn record_connected(&mut self, stream: Arc<Stream>, channel: Option<AuthChannel>) {
        self.has_connected = true;
        let Some(endpoint) = self.endpoints.get_mut(&stream.endpoint) else { return };
        (endpoint.stream, endpoint.channel) = (Some(stream), channel);
        (endpoint.is_reconnecting, endpoint.last_error, endpoint.permanent_failures) = (false, None, 0);
        if let Some((previous, _)) = endpoint.previous.take() {
            previous.retire();
        }
    }

    /// Goes back to the stream that could not be replaced, if it is still open.
    pub(super) fn restore_previous(&mut self, id: EndpointId) -> Option<Arc<Stream>> {
        let (stream, channel) = self.endpoints.get_mut(&id)?.previous.take()?;
        self.record_connected(stream.clone(), channel);
        Some(stream)
    }

    pub(super) fn record_stream_end(&mut self, stream: &Stream, problem: String, now: Moment) {
        if self.contains(stream) {
            self.record_disconnected(stream.endpoint, EndpointError::interrupted(problem), now);
        } else if let Some(endpoint) = self.endpoints.get_mut(&stream.endpoint) {
            endpoint.previous.take_if(|(previous, _)| std::ptr::eq(&**previous, stream));
        }
    }

    /// Records that the endpoint's stream has ended, or could not be opened.
    pub(super) fn record_disconnected(&mut self, id: EndpointId, error: EndpointError, now: Moment) {
        let Some(endpoint) = self.endpoints.get_mut(&id) else { return };
        // Once a node has responded, the addresses are known to be right, and another response is a proxy's.
        let is_permanent = !self.has_connected && error.kind == EndpointErrorKind::Misconfigured;
        endpoint.permanent_failures = if is_permanent { endpoint.permanent_failures + 1 } else { 0 };
        let had_stream = endpoint.stream.take().is_some();
        let is_current = id == self.pool.current();
        endpoint.has_failed |= had_stream && is_current;
        endpoint.channel = None;
        endpoint.is_reconnecting = false;
        endpoint.last_error = Some(error.message);
        // Another endpoint's stream may only have been idle.
        if is_current || !had_stream {
            self.pool.on_failure(id, now, now);
        }
    }

    /// Records the failure of a request that was sent at `since`, and replaces the stream if the pool decides so.
    pub(super) fn record_failure(&mut self, id: EndpointId, since: Moment, now: Moment) {
        let Some(endpoint) = self.endpoints.get_mut(&id) else { return };
        endpoint.has_failed = true;
        if self.pool.on_failure(id, since, now)
            && !self.keeps_streams
            && let Some(stream) = endpoint.stream.take()
        {
            (endpoint.previous, endpoint.is_reconnecting) = (Some((stream, endpoint.channel.take())), true);
        }
    }

    /// Records that the endpoint works. Returns whether it had failed.
    pub(super) fn record_recovery(&mut self, id: EndpointId) -> bool {
        self.endpoints.get_mut(&id).is_some_and(|endpoint| std::mem::take(&mut endpoint.has_failed))
    }

    /// Returns whether `stream` is the one that its endpoint uses for new operations.
    pub(super) fn contains(&self, stream: &Stream) -> bool {
        let current = self.endpoints.get(&stream.endpoint).and_then(|endpoint| endpoint.stream.as_deref());
        current.is_some_and(|current| std::ptr::eq(current, stream))
    }

    pub(super) fn is_reconnecting(&self, id: EndpointId) -> bool {
        self.endpoints.get(&id).is_some_and(|endpoint| endpoint.is_reconnecting)
    }

    /// Returns whether the endpoint is connected only while it is needed: it is pinned or discovered.
    pub(super) fn is_on_demand(&self, id: EndpointId) -> bool {
        self.endpoints.get(&id).is_some_and(|endpoint| endpoint.origin != Origin::Listed)
    }

    /// Returns whether the endpoint is discovered, and a configured one can be used instead.
    pub(super) fn is_outranked(&self, id: EndpointId) -> bool {
        self.endpoints.get(&id).is_some_and(Endpoint::is_discovered) && self.is_any_configured_up()
    }

    /// Returns whether an endpoint outside `excluded` has a stream, or is replacing it.
    pub(super) fn has_other_endpoint(&self, excluded: &BTreeSet<EndpointId>) -> bool {
        let mut others = self.endpoints.iter().filter(|(id, _)| !excluded.contains(id));
        others.any(|(_, endpoint)| endpoint.stream.is_some() || endpoint.is_reconnecting)
    }

    pub(super) fn is_any_configured_up(&self) -> bool {
        self.endpoints.values().any(|endpoint| endpoint.is_up() && !endpoint.is_discovered())
    }

    pub(super) fn is_any_discovered_connected(&self) -> bool {
        self.connected().any(|(_, endpoint)| endpoint.is_discovered())
    }

    pub(super) fn are_all_unavailable(&self) -> bool {
        !self.endpoints.values().any(Endpoint::is_up)
    }

    /// Returns whether every endpoint listed in the options has completed a connection attempt.
    pub(super) fn has_tried_all_listed(&self) -> bool {
        let mut listed = self.endpoints.values().filter(|endpoint| endpoint.origin == Origin::Listed);
        listed.all(|endpoint| endpoint.stream.is_some() || endpoint.last_error.is_some())
    }

    /// Returns whether every endpoint has failed in a way that waiting cannot fix.
    pub(super) fn have_all_failed_permanently(&self) -> bool {
        self.endpoints.values().all(|endpoint| endpoint.permanent_failures >= PERMANENT_FAILURES_MAX)
    }

    /// Returns the number of discovered endpoints that precede this one in the pool.
    pub(super) fn discovered_rank(&self, id: EndpointId) -> u32 {
        self.ids().take_while(|other| *other != id).map(|other| u32::from(self.endpoints[&other].is_discovered())).sum()
    }

    pub(super) fn address(&self, id: EndpointId) -> String {
        self.endpoints.get(&id).map(|endpoint| endpoint.address.clone()).unwrap_or_default()
    }

    /// Returns the listed addresses, then the discovered ones.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.endpoints.values().filter(|endpoint| !endpoint.is_pinned()).map(|other| other.address.clone()).collect()
    }

    /// Describes why each endpoint is unusable, for error messages.
    pub(super) fn describe_errors(&self) -> String {
        let describe = |endpoint: &Endpoint| match &endpoint.last_error {
            _ if endpoint.is_pinned() => None,
            Some(problem) => Some(format!("{}: {problem}", endpoint.address)),
            None => (!endpoint.is_discovered()).then(|| format!("{}: not connected yet", endpoint.address)),
        };
        self.endpoints.values().filter_map(describe).collect::<Vec<_>>().join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;
    use crate::connection::error_messages::WRONG_PORT_MESSAGE;

    fn table_of(addresses: &[&str]) -> EndpointTable {
        EndpointTable::new(&addresses.iter().copied().map(str::to_owned).collect::<Vec<_>>())
    }

    fn connect(table: &mut EndpointTable, id: EndpointId) {
        table.record_connected(Arc::new(Stream::new(id, table.address(id), None).0), None);
    }

    fn fail(table: &mut EndpointTable, id: EndpointId) {
        let now = Clock::system().now();
        table.record_failure(id, now, now);
    }

    fn selected(table: &mut EndpointTable) -> Option<EndpointId> {
        table.select();
        table.streams().next().map(|stream| stream.endpoint)
    }

    fn discover(table: &mut EndpointTable, addresses: &[&str]) -> Vec<(EndpointId, CancellationToken)> {
        table.set_discovered(addresses.iter().copied().map(str::to_owned).collect())
    }

    #[test]
    fn only_listed_endpoints_stay_connected_while_unused() {
        let mut table = table_of(&["a:1"]);
        let pinned = table.add_pinned("a:1", IpAddr::from([192, 0, 2, 1])).unwrap();
        let discovered = discover(&mut table, &["b:1"])[0].0;
        assert_eq!([0, pinned, discovered].map(|id| table.is_on_demand(id)), [false, true, true]);
    }

    #[test]
    fn failure_replaces_stream_and_skips_endpoints_without_one() {
        let mut table = table_of(&["a:1", "b:1", "c:1"]);
        connect(&mut table, 1);
        assert_eq!(selected(&mut table), Some(1));
        connect(&mut table, 2);
        assert_eq!(selected(&mut table), Some(1));
        fail(&mut table, 1);
        assert_eq!(selected(&mut table), Some(2));
        fail(&mut table, 2);
        assert_eq!(selected(&mut table), None);
        assert!(table.has_other_endpoint(&[2].into()), "b:1 is reconnecting");
        connect(&mut table, 2);
        connect(&mut table, 1);
        assert_eq!(selected(&mut table), Some(1), "b:1 failed first");
    }

    #[test]
    fn discovered_endpoint_is_used_only_while_configured_ones_have_failed() {
        let mut table = table_of(&["a:1"]);
        assert_eq!(discover(&mut table, &["a:1", "d:1"]).len(), 1, "a:1 is configured");
        connect(&mut table, 1);
        assert_eq!(selected(&mut table), Some(1));
        connect(&mut table, 0);
        assert_eq!(selected(&mut table), Some(0));
        fail(&mut table, 0);
        connect(&mut table, 0);
        assert_eq!(selected(&mut table), Some(1));
        table.record_recovery(0);
        assert_eq!(selected(&mut table), Some(0));
    }

    #[test]
    fn failed_endpoints_take_turns_whatever_their_origin() {
        let mut table = table_of(&["a:1"]);
        discover(&mut table, &["d:1"]);
        (0..2).for_each(|id| connect(&mut table, id));
        for (failed, next) in [(0, 1), (1, 0), (0, 1)] {
            fail(&mut table, failed);
            connect(&mut table, failed);
            assert_eq!(selected(&mut table), Some(next));
        }
    }

    #[test]
    fn stream_that_cannot_be_replaced_is_used_again_unless_it_has_ended() {
        for has_ended in [false, true] {
            let mut table = table_of(&["a:1"]);
            connect(&mut table, 0);
            let stream = table.streams().next().unwrap().clone();
            fail(&mut table, 0);
            if has_ended {
                table.record_stream_end(&stream, String::new(), Clock::system().now());
            }
            table.restore_previous(0);
            assert_eq!(table.contains(&stream), !has_ended);
        }
    }

    #[test]
    fn removed_member_is_stopped_unless_connected() {
        let mut table = table_of(&["a:1"]);
        let before = discover(&mut table, &["d:1", "e:1"]);
        connect(&mut table, 1);
        assert_eq!(discover(&mut table, &["f:1"]).len(), 1);
        assert_eq!((before[0].1.is_cancelled(), before[1].1.is_cancelled()), (false, true));
        table.remove(2);
        assert_eq!(table.addresses(), ["a:1", "d:1", "f:1"]);
    }

    #[test]
    fn wrong_port_is_permanent_only_before_the_first_connection() {
        let mut table = table_of(&["a:1"]);
        for is_permanent in [true, false] {
            for _ in 0..PERMANENT_FAILURES_MAX {
                table.record_disconnected(0, EndpointError::misconfigured(WRONG_PORT_MESSAGE), Clock::system().now());
            }
            assert_eq!(table.have_all_failed_permanently(), is_permanent);
            connect(&mut table, 0);
        }
    }
}
