//! Tracked locks, and the busiest locks, namespaces and principals.

use leasehold_proto::v1::{
    LatencyRequest, LatencyResponse, ListMetricsLabelsRequest, ListTrackedRequest, ListTrackedResponse, MetricsLabel,
    TopRequest, TopResponse,
};

use super::cluster::{CallKind, ClusterClient, call_cluster_service};
use crate::error::Error;
use crate::options::ClientOptions;

/// Returns the tracked locks of `namespace`, or of all namespaces that the client may read, each with its last `runs`
/// grants (at most 10).
pub async fn tracked_locks(
    options: &ClientOptions,
    namespace: Option<&str>,
    runs: u32,
) -> Result<ListTrackedResponse, Error> {
    let request = &ListTrackedRequest { namespace: namespace.unwrap_or_default().to_owned(), runs };
    let call = |mut node: ClusterClient| async move { node.list_tracked(request.clone()).await };
    call_cluster_service(options, CallKind::Read, call).await
}

/// Returns the opaque labels that `/metrics` shows in place of the names in `namespace`, or in all namespaces that the
/// client may read. There are none if tokens are not required.
pub async fn metrics_labels(options: &ClientOptions, namespace: Option<&str>) -> Result<Vec<MetricsLabel>, Error> {
    let request = &ListMetricsLabelsRequest { namespace: namespace.unwrap_or_default().to_owned() };
    let call = |mut node: ClusterClient| async move { node.list_metrics_labels(request.clone()).await };
    Ok(call_cluster_service(options, CallKind::Read, call).await?.labels)
}

/// Returns where each node's time went in the last 10 to 20 s.
pub async fn latency(options: &ClientOptions) -> Result<LatencyResponse, Error> {
    let call = |mut node: ClusterClient| async move { node.latency(LatencyRequest {}).await };
    call_cluster_service(options, CallKind::Read, call).await
}

/// Returns the `limit` busiest locks, namespaces and principals of the last minute, in `namespace` or in all namespaces
/// that the client may read.
pub async fn top(options: &ClientOptions, namespace: Option<&str>, limit: u32) -> Result<TopResponse, Error> {
    let request = &TopRequest { namespace: namespace.unwrap_or_default().to_owned(), limit };
    let call = |mut node: ClusterClient| async move { node.top(request.clone()).await };
    call_cluster_service(options, CallKind::Read, call).await
}
