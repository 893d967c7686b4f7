//! The connection to the cluster: one stream per node, calls with retries, and watches.
//!
//! This module deals with nodes and messages, not with the locks that the client holds.

pub(crate) mod attempts;
pub(crate) mod backoff;
pub(crate) mod call;
mod connector;
mod discovery;
pub(crate) mod endpoint_error;
mod endpoint_table;
pub(crate) mod endpoints;
pub(crate) mod error_messages;
pub(crate) mod grpc_channel;
mod leader;
pub(crate) mod pauses;
mod pinned_ips;
pub(crate) mod request_ids;
pub(crate) mod resumable_watch;
pub(crate) mod retry_decision;
pub(crate) mod stream;
mod stream_task;
pub(crate) mod subscription;
pub(crate) mod transport;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use self::connector::Connector;
use self::endpoint_table::EndpointTable;
use self::endpoints::Endpoints;
use self::stream::Stream;
use crate::clock::{Clock, Moment};
use crate::options::ClientOptions;
use crate::runtime::{Spawner, with_timeout};

/// The connection to a cluster. Lives until the last client, session, guard, watch and background task is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) options: ClientOptions,
    pub(crate) clock: Clock,
    pub(crate) spawner: Spawner,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) stop_token: CancellationToken,
    /// Ends the application's watches. Cancelled with `stop_token`, or earlier when a shutdown begins.
    pub(crate) watch_stop_token: CancellationToken,
}

impl Connection {
    /// Spawns the tasks that keep the endpoints connected.
    pub(crate) fn start(options: ClientOptions) -> Arc<Self> {
        let connection = Self::new(Endpoints::new(&options.endpoints, options.clock.clone()), options);
        let Self { options, spawner, endpoints, stop_token, .. } = &*connection;
        let connector = Arc::new(Connector {
            endpoints: endpoints.clone(),
            options: options.clone(),
            spawner: spawner.clone(),
            stop_token: stop_token.clone(),
        });
        for id in endpoints.read(|table| table.ids().collect::<Vec<_>>()) {
            connector.spawn(connector.clone().maintain_stream(id));
        }
        let has_names = options.endpoints.iter().any(|address| pinned_ips::is_host_name(address));
        if has_names {
            connector.spawn(pinned_ips::connect_on_failure(connector.clone()));
        }
        if has_names || options.endpoints.len() > 1 {
            connector.spawn(leader::search_on_demand(connector.clone()));
        }
        if options.dialer.takes_learnt_addresses() {
            endpoints.update(|table, _| table.awaits_discovery = true);
            connector.spawn(discovery::run(connector.clone()));
        }
        connection
    }

    /// Creates a connection without a network. The caller serves `stream`, whose endpoint must be 0.
    pub(crate) fn with_stream(options: ClientOptions, stream: Arc<Stream>) -> Arc<Self> {
        let endpoints = Endpoints::new(std::slice::from_ref(&stream.address), options.clock.clone());
        endpoints.update(|table, _| {
            table.keeps_streams = true;
            table.record_connected(stream, None);
        });
        Self::new(endpoints, options)
    }

    fn new(endpoints: Endpoints, options: ClientOptions) -> Arc<Self> {
        let (clock, spawner, stop_token) = (options.clock.clone(), Spawner::current(), CancellationToken::new());
        let watch_stop_token = stop_token.child_token();
        Arc::new(Self { options, clock, spawner, endpoints: Arc::new(endpoints), stop_token, watch_stop_token })
    }

    /// Waits until the first request can go to a node that has a leader. A node without one would hold that request
    /// until its timeout. If no node has a leader, this returns once all have reported that.
    pub(crate) async fn wait_for_working_node(&self) {
        let search = self.endpoints.wait_until(EndpointTable::is_initial_search_over);
        with_timeout(self.options.search_timeout(), search).await;
    }

    pub(crate) fn time_until(&self, deadline: Moment) -> Duration {
        deadline.since(self.clock.now())
    }

    /// Returns the deadline of a call that starts now.
    pub(crate) fn call_deadline(&self) -> Moment {
        self.clock.now().after(self.options.call_timeout)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.stop_token.cancel();
    }
}
