//! Chooses the WebSocket that the workers of a host use.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use leasehold_testkit::workload::WebSocket;
use rand::RngExt;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::host::http_address;
use crate::net::SimNetwork;
use crate::random::SeededRng;
use crate::topology::initial_node_count;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

pub(super) struct Connection {
    pub(super) node: u64,
    pub(super) socket: WebSocket,
}

/// Provides the connection that all workers on a host share. Each new connection goes to a random node.
pub(super) struct Connector {
    dialer: Dialer,
    state: Mutex<(SeededRng, Option<Rc<Connection>>)>,
}

impl Connector {
    pub(super) fn new(random: SeededRng) -> Self {
        Self { dialer: Dialer::new(Arc::new(SimNetwork::without_latency())), state: Mutex::new((random, None)) }
    }

    /// Returns the current connection, reconnecting first if it is the `failed` one.
    pub(super) async fn get_or_reconnect(&self, failed: Option<Rc<Connection>>) -> Rc<Connection> {
        let mut state = self.state.lock().await;
        let (random, current) = &mut *state;
        current.take_if(|current| failed.is_some_and(|failed| Rc::ptr_eq(current, &failed)));
        loop {
            if let Some(current) = current {
                return Rc::clone(current);
            }
            sleep(RECONNECT_DELAY).await;
            let node = random.random_range(1..=initial_node_count());
            let opened = timeout(CONNECT_TIMEOUT, WebSocket::open(&self.dialer, &http_address(node))).await;
            *current = opened.ok().and_then(Result::ok).map(|socket| Rc::new(Connection { node, socket }));
        }
    }
}
