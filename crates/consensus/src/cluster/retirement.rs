//! Notifies the nodes of a lost cluster that a restored cluster has replaced it.
//!
//! The lost majority may only have been partitioned or powered off. If it came back, it would keep serving locks that
//! the new cluster has since granted to other holders. Every node of the new cluster therefore keeps notifying all
//! addresses of the lost cluster indefinitely.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;

use crate::apply::published::PublishedState;
use crate::transport::{ConnectionPurpose, Transport};
use crate::types::timing::{ROUND_TRIP_MAX, call_timeout};

/// The interval between notifications. If a majority of the lost cluster comes back, it can serve clients until the
/// next notification.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(3);
/// The timeout for one notification. It assumes the maximum round trip, because the round trip to these addresses is
/// not measured.
const RESPONSE_TIMEOUT: Duration = call_timeout(Duration::from_millis(500), ROUND_TRIP_MAX);

/// Notifies the nodes of replaced clusters until the future is dropped. Returns if this cluster has not replaced any.
pub(crate) async fn notify_replaced_clusters(published: Arc<PublishedState>, transport: Arc<Transport>) {
    let mut applied = published.watch_applied_index();
    // The sender lives as long as `published`.
    let _ = applied.wait_for(|_| published.state.read().cluster().is_some()).await;
    let (successor, replaced) = {
        let state = published.state.read();
        (state.cluster().map(|cluster| cluster.to_string()).unwrap_or_default(), state.replaced_clusters().to_vec())
    };
    let lost = published.replaced_cluster_ids();
    while !lost.is_empty() {
        // A node of a lost cluster may also come back at an address that this cluster has used.
        let mut addresses: BTreeSet<String> = transport.address_book.past_addresses().into_iter().collect();
        addresses.extend(replaced.iter().flat_map(|lost| lost.addresses.iter().cloned()));
        addresses.remove(&transport.address_book.own_address);
        join_all(addresses.iter().map(|address| send_retire(&transport, address, &lost, &successor))).await;
        tokio::time::sleep(NOTIFY_INTERVAL).await;
    }
}

async fn send_retire(transport: &Transport, address: &str, lost: &[String], successor: &str) {
    let Ok(mut client) = transport.client(address, ConnectionPurpose::Retire) else { return };
    for cluster in lost {
        let request = pb::RetireRequest { cluster_id: cluster.clone(), successor_id: successor.to_owned() };
        // Usually the address is unreachable or belongs to a node of the new cluster.
        if !matches!(tokio::time::timeout(RESPONSE_TIMEOUT, client.retire(request)).await, Ok(Ok(_))) {
            break;
        }
    }
    transport.drop_connection(address, ConnectionPurpose::Retire);
}
