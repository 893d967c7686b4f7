//! A client's connection to its cluster: one stream per node, plus the clock and task spawner that calls need.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock::{Clock, Moment};
use crate::options::ClientOptions;
use crate::runtime::Spawner;
use crate::wire::endpoints::Endpoints;

/// The connection to a cluster. Lives until the last client, session, guard, watch and background task is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) options: ClientOptions,
    pub(crate) clock: Clock,
    pub(crate) spawner: Spawner,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) stop_token: CancellationToken,
}

impl Connection {
    pub(crate) fn start(options: ClientOptions) -> Arc<Self> {
        Self::with_endpoints(options, Endpoints::start)
    }

    /// Creates a connection with the endpoints that `connect` returns.
    pub(crate) fn with_endpoints(
        options: ClientOptions,
        connect: impl FnOnce(&ClientOptions, &Spawner, &CancellationToken) -> Arc<Endpoints>,
    ) -> Arc<Self> {
        let stop_token = CancellationToken::new();
        let spawner = Spawner::current();
        let endpoints = connect(&options, &spawner, &stop_token);
        let clock = options.clock.clone();
        Arc::new(Self { options, clock, spawner, endpoints, stop_token })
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
