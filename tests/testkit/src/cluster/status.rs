//! Asks nodes how they are, and waits for conditions.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, bail};
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::{StatusRequest, StatusResponse};
use tonic::transport::Endpoint;

use crate::clock::Moment;

/// How long a node has to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two looks at a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Asks for the cluster's state.
#[derive(Debug)]
pub struct StatusClient;

impl StatusClient {
    /// What the node at `address` says; None when it doesn't answer.
    pub async fn fetch(address: &str) -> Option<StatusResponse> {
        Self::fetch_with_dialer(&Dialer::tcp(), address).await
    }

    /// The same over a connection that this opens.
    pub async fn fetch_with_dialer(dialer: &Dialer, address: &str) -> Option<StatusResponse> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let endpoint = endpoint.connect_timeout(RESPONSE_TIMEOUT).timeout(RESPONSE_TIMEOUT);
        // A handshake has no bound of its own.
        let channel = tokio::time::timeout(RESPONSE_TIMEOUT, dialer.connect(&endpoint)).await.ok()?.ok()?;
        let response = ClusterServiceClient::new(channel).status(StatusRequest::default()).await.ok()?;
        Some(response.into_inner())
    }
}

/// Looks until the condition holds, at most `patience` long.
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

/// Between two looks.
pub(super) async fn sleep_poll_interval() {
    tokio::time::sleep(POLL_INTERVAL).await;
}
