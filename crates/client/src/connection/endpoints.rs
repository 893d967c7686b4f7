//! Shares the [`EndpointTable`] between tasks: hands out streams, records what happens on them, and signals changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::clock::{Clock, Moment};
use crate::connection::endpoint_table::{EndpointId, EndpointTable};
use crate::connection::stream::Stream;
use crate::runtime::with_timeout;
use crate::selection::verdict::Verdict;

#[derive(Debug)]
pub(crate) struct Endpoints {
    table: Mutex<EndpointTable>,
    clock: Clock,
    changes: watch::Sender<()>,
    /// Notified when the pool decides to search for the leader.
    pub(super) search_notify: Notify,
    reconnect_notify: Notify,
    /// The cluster of the configured endpoints, once a node has reported it.
    cluster_id: Mutex<Option<String>>,
}

/// What a frame shows about its node.
#[derive(Clone, Copy)]
pub(super) struct FrameSummary {
    pub(super) has_write_result: bool,
    pub(super) has_release: bool,
    pub(super) is_leader: Option<bool>,
}

impl Endpoints {
    pub(super) fn new(addresses: &[String], clock: Clock) -> Self {
        let (table, changes) = (Mutex::new(EndpointTable::new(addresses)), watch::Sender::new(()));
        let (search_notify, reconnect_notify) = (Notify::new(), Notify::new());
        Self { table, clock, changes, search_notify, reconnect_notify, cluster_id: Mutex::default() }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&EndpointTable) -> T) -> T {
        read(&self.table.lock())
    }

    /// Applies `change` at the current time, and wakes the tasks that wait for the endpoints.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut EndpointTable, Moment) -> T) -> T {
        let mut table = self.table.lock();
        let result = change(&mut table, self.clock.now());
        table.select();
        drop(table);
        self.changes.send_replace(());
        result
    }

    /// Waits until `condition` holds, checking it after every change to the endpoints.
    pub(super) async fn wait_until(&self, condition: impl Fn(&EndpointTable) -> bool) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.changes.subscribe().wait_for(|()| self.read(&condition)).await;
    }

    /// Waits for `backoff` before a connection attempt, or until [`Self::reconnect_now`] is called.
    pub(super) async fn wait_to_reconnect(&self, backoff: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.reconnect_notify.notified() => {}
            () = backoff => {}
        }
    }

    /// Ends the backoff of the endpoints that have no stream.
    pub(crate) fn reconnect_now(&self) {
        self.reconnect_notify.notify_waiters();
    }

    /// Returns the stream for the next request.
    pub(crate) fn pick_stream(&self) -> Option<Arc<Stream>> {
        self.read(|table| table.streams().next().cloned())
    }

    /// Like `pick_stream`, but skips the `excluded` endpoints.
    pub(super) fn pick_excluding(&self, excluded: &BTreeSet<EndpointId>) -> Option<Arc<Stream>> {
        self.read(|table| table.streams().find(|stream| !excluded.contains(&stream.endpoint)).cloned())
    }

    /// Like `pick_stream`, but waits up to `timeout` for a stream, unless waiting cannot help.
    pub(crate) async fn wait_for_stream(&self, timeout: Duration) -> Option<Arc<Stream>> {
        if let Some(stream) = self.pick_stream() {
            return Some(stream);
        }
        let waiting = async {
            loop {
                self.wait_until(|table| table.streams().next().is_some() || table.have_all_failed_permanently()).await;
                let stream = self.pick_stream();
                if stream.is_some() || self.read(EndpointTable::have_all_failed_permanently) {
                    return stream;
                }
            }
        };
        with_timeout(timeout, waiting).await.flatten()
    }

    /// Returns how long a new acquire or a read must wait, because the node has reported too many requests.
    pub(crate) fn delay(&self) -> Duration {
        self.read(|table| table.pool.not_before()).map_or(Duration::ZERO, |end| end.since(self.clock.now()))
    }

    /// Records a frame. This is on the hot path, so it wakes other tasks only if something has changed.
    pub(super) fn record_frame(&self, stream: &Stream, frame: FrameSummary, now: Moment) {
        let FrameSummary { has_write_result, has_release, is_leader } = frame;
        let (id, mut table) = (stream.endpoint, self.table.lock());
        table.has_released |= has_release;
        if has_write_result {
            table.pool.on_success(id, now);
        }
        if !table.contains(stream) {
            return;
        }
        let was_on_leader = table.pool.is_on_leader();
        // Only a client that releases locks gains from the leader. Those that hold or wait stay spread over the nodes.
        if let Some(is_leader) = is_leader
            && (has_release || (is_leader && table.has_released))
            && !table.is_outranked(id)
            && table.pool.on_role(id, is_leader, now)
        {
            self.search_notify.notify_one();
        }
        let has_found_leader = table.pool.is_on_leader() && !was_on_leader;
        let is_working = has_found_leader || (has_write_result && id == table.pool.current());
        if (is_working && table.record_recovery(id)) || has_found_leader {
            drop(table);
            self.update(|_, _| ());
        }
    }

    /// Records a node's error in response to a request that was sent at `sent_at`.
    pub(crate) fn record_error(&self, stream: &Stream, verdict: Verdict, sent_at: Moment) {
        match verdict {
            Verdict::Final => {}
            Verdict::Failed => self.update(|table, now| table.record_failure(stream.endpoint, sent_at, now)),
            Verdict::SlowDown(delay) => self.table.lock().pool.delay(stream.endpoint, delay, self.clock.now()),
        }
    }

    /// Records that a request that was sent at `sent_at` got no response in time.
    pub(crate) fn record_timeout(&self, stream: &Stream, sent_at: Moment) {
        self.update(|table, now| {
            if table.pool.is_timeout_a_failure(stream.endpoint, sent_at) {
                table.record_failure(stream.endpoint, sent_at, now);
            }
        });
    }

    /// Returns whether `cluster` matches the recorded cluster id, recording it if there is none yet. A node that
    /// reports no cluster id always matches.
    pub(super) fn check_or_set_cluster_id(&self, cluster: Option<&String>) -> bool {
        let mut known = self.cluster_id.lock();
        cluster.is_none_or(|cluster| known.get_or_insert_with(|| cluster.clone()) == cluster)
    }

    /// Makes the client accept the next cluster that it connects to.
    pub(super) fn clear_cluster_id(&self) {
        *self.cluster_id.lock() = None;
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.read(EndpointTable::addresses)
    }

    pub(crate) fn describe_errors(&self) -> String {
        self.read(EndpointTable::describe_errors)
    }
}
