//! The person who runs the cluster of a simulation: removes a node, or makes another one the leader, by the calls that
//! the command line makes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_client::{ClientOptions, Error, remove_node, transfer_leader};

use super::clock::HostClock;
use super::host::endpoint;
use super::net;
use super::stage::Stage;
use super::world::NODES;

/// Between two looks for an order, and before a call is made again.
const PAUSE: Duration = Duration::from_millis(20);

/// Name of the host.
pub(super) const NAME: &str = "operator";

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Until it is done, whatever hinders it.
    Remove(u64),
    /// Once. Without a node, to the best follower.
    Transfer(Option<u64>),
}

/// Takes one order after the other. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Operator(Arc<Mutex<Option<Order>>>);

impl Operator {
    fn order(&self) -> MutexGuard<'_, Option<Order>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn give(&self, order: Order) {
        *self.order() = Some(order);
    }

    /// Whether the last order is done.
    pub(super) fn is_done(&self) -> bool {
        self.order().is_none()
    }

    pub(super) async fn run(self, clock: HostClock, stage: Stage) -> turmoil::Result {
        let mut options = ClientOptions::new((1..=NODES).map(endpoint));
        options.clock = clock.of_client();
        options.dialer = net::dialer();
        options.connect_timeout = Duration::from_secs(1);
        options.call_timeout = Duration::from_secs(5);
        let mut in_doubt = false;
        loop {
            tokio::time::sleep(PAUSE).await;
            let order = *self.order();
            let is_done = match order {
                None => continue,
                Some(Order::Transfer(node)) => {
                    let transferred = transfer_leader(&options, node).await;
                    stage.note(format_args!("operator: transfer to {node:?}: {transferred:?}"));
                    true
                }
                Some(Order::Remove(node)) => {
                    let removed = remove_node(&options, node).await;
                    stage.note(format_args!("operator: remove {node}: {removed:?}"));
                    let refused = match &removed {
                        Err(Error::Refused { message, .. }) => message.as_str(),
                        _ => "",
                    };
                    let is_unknown = refused.contains("has no node");
                    if is_unknown && !in_doubt && !refused.contains("an earlier attempt got no response") {
                        stage.violation(format!("node {node} is a member, and the cluster says that it is none"));
                    }
                    in_doubt |= matches!(removed, Err(Error::FateUnknown { .. } | Error::Unavailable { .. }));
                    removed.is_ok() || is_unknown
                }
            };
            if is_done {
                in_doubt = false;
                *self.order() = None;
            }
        }
    }
}
