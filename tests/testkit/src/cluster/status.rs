//! Fetches node status and polls for conditions.

use std::time::Duration;

use anyhow::{Result, bail};
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::{StatusRequest, StatusResponse};
use tonic::transport::Endpoint;

use crate::clock::Moment;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A client for the cluster status RPC.
#[derive(Debug)]
pub struct StatusClient;

impl StatusClient {
    /// Returns the status reported by the node at `address`, or `None` if it does not respond.
    pub async fn fetch(address: &str) -> Option<StatusResponse> {
        Self::fetch_with_dialer(&Dialer::tcp(), address).await
    }

    /// Like `fetch`, but connects through `dialer`.
    pub async fn fetch_with_dialer(dialer: &Dialer, address: &str) -> Option<StatusResponse> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let endpoint = endpoint.connect_timeout(RESPONSE_TIMEOUT).timeout(RESPONSE_TIMEOUT);
        // The handshake has no timeout of its own.
        let channel = tokio::time::timeout(RESPONSE_TIMEOUT, dialer.connect(&endpoint)).await.ok()?.ok()?;
        let response = ClusterServiceClient::new(channel).status(StatusRequest::default()).await.ok()?;
        Some(response.into_inner())
    }

    /// Returns the last log index that node `id` has applied, according to `status`.
    #[must_use]
    pub fn applied_index(status: &StatusResponse, id: u64) -> Option<u64> {
        status.nodes.iter().find(|node| node.id == id).map(|node| node.applied)
    }
}

/// Calls `poll` until it returns a value. Fails after `timeout`.
pub async fn eventually<T, F: Future<Output = Option<T>>>(
    timeout: Duration,
    condition: &str,
    mut poll: impl FnMut() -> F,
) -> Result<T> {
    let start = Moment::now();
    loop {
        if let Some(value) = poll().await {
            return Ok(value);
        }
        if start.elapsed() > timeout {
            bail!("not within {timeout:?}: {condition}");
        }
        sleep_poll_interval().await;
    }
}

pub(super) async fn sleep_poll_interval() {
    tokio::time::sleep(POLL_INTERVAL).await;
}
