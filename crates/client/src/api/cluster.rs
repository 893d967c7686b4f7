//! Cluster administration: status, format level, limits, settings, leadership and membership.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use leasehold_proto::v1::change_setting_request::Change;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::{
    BackupRequest, ChangeSettingRequest, ChangeSettingResponse, GetLimitsRequest, GetLimitsResponse, LimitChange,
    ListRedisMovesRequest, ListRedisMovesResponse, ListSettingsRequest, RaiseLevelRequest, RaiseLevelResponse,
    RemoveNodeRequest, SetLimitsRequest, SetLimitsResponse, SetRedisMoveRequest, Setting, ShortenGracePeriodRequest,
    StatusRequest, StatusResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::api::detailed_error::{DetailedError, describe_failures};
use crate::connection::attempts::{AttemptTracker, Rejection};
use crate::connection::endpoint_error::EndpointError;
use crate::connection::grpc_channel::GrpcChannel;
use crate::connection::transport::{self, CallFailure, RpcResult};
use crate::error::Error;
use crate::options::{ClientOptions, is_host_and_port};
use crate::runtime::{sleep, with_timeout};

/// How long to wait for a response that reports a leader, after one member has responded without one.
const LEADER_STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// A read that takes longer makes the client check whether the node has a leader.
const SLOW_READ: Duration = Duration::from_millis(100);
/// Maximum size of a backup response. A backup of 10,000 namespaces that each override every limit is about 5 MB.
const BACKUP_BYTES_MAX: usize = 16 << 20;

pub(super) type ClusterClient = ClusterServiceClient<GrpcChannel>;

/// Returns the cluster status. Queries all endpoints concurrently, and uses the first response from a member that
/// reports a leader. Failing that, it prefers a member to a node that has yet to join, such as one that lost its data.
pub async fn cluster_status(options: &ClientOptions) -> Result<StatusResponse, Error> {
    query_status(options, &StatusRequest::default()).await.map_err(|detailed| detailed.error)
}

/// Like [`cluster_status`], with the cause of each endpoint's failure. Only for the `leasehold` commands.
#[doc(hidden)]
pub async fn cluster_status_detailed(options: &ClientOptions) -> Result<StatusResponse, DetailedError> {
    query_status(options, &StatusRequest::default()).await
}

/// Like [`cluster_status`], but also collects the Redis commands that the nodes have rejected.
pub async fn cluster_status_with_redis_rejections(options: &ClientOptions) -> Result<StatusResponse, Error> {
    let request = StatusRequest { with_redis_rejections: true, ..Default::default() };
    query_status(options, &request).await.map_err(|detailed| detailed.error)
}

async fn query_status(options: &ClientOptions, request: &StatusRequest) -> Result<StatusResponse, DetailedError> {
    options.validate().map_err(DetailedError::without_failures)?;
    let mut responses = FuturesUnordered::new();
    for address in &options.endpoints {
        responses.push(async move {
            let response = fetch_status(options, address, request.clone()).await;
            response.map_err(|failure| (address.clone(), failure))
        });
    }
    let mut best: Option<StatusResponse> = None;
    let mut failures = Vec::new();
    let first_wait = options.connect_timeout.saturating_mul(3).saturating_add(options.call_timeout);
    loop {
        let timeout = if best.as_ref().is_some_and(is_from_member) { LEADER_STATUS_TIMEOUT } else { first_wait };
        match with_timeout(timeout, responses.next()).await.flatten() {
            Some(Ok(status)) if is_from_member(&status) && status.leader.is_some() => return Ok(status),
            Some(Ok(status)) => {
                let rank = |status: &StatusResponse| (is_from_member(status), status.leader.is_some());
                best = best.into_iter().chain([status]).max_by_key(rank);
            }
            Some(Err(failure)) => failures.push(failure),
            None => break,
        }
    }
    best.ok_or_else(|| {
        let error = Error::Unavailable { message: describe_failures(&failures) };
        DetailedError { error, failures }
    })
}

/// A node that has yet to join lists only itself, or the members as of the entries that it has replayed so far.
fn is_from_member(status: &StatusResponse) -> bool {
    let is_joining = status.nodes.iter().any(|node| node.id == status.node_id && node.catching_up.is_some());
    !status.cluster_id.is_empty() && !is_joining
}

async fn fetch_status(
    options: &ClientOptions,
    address: &str,
    request: StatusRequest,
) -> Result<StatusResponse, EndpointError> {
    transport::wait_for_dns(&options.dialer, address, options.call_timeout).await?;
    transport::cluster_status(&options.dialer, address, request, options.connect_timeout).await
}

/// Raises the cluster's format level to `level`, or to the highest that all members support. Rejected if a member is
/// unreachable or does not support the level. Endpoints are tried in turn until one responds.
pub async fn raise_level(options: &ClientOptions, level: Option<u32>) -> Result<RaiseLevelResponse, Error> {
    let request = RaiseLevelRequest { level: level.unwrap_or(0) };
    call_cluster_service(options, CallKind::Idempotent, |mut node| async move { node.raise_level(request).await }).await
}

/// Transfers leadership to `node`, or to the most up-to-date follower. Rejected if the node is unreachable or has not
/// caught up. Endpoints are tried in turn until one responds.
pub async fn transfer_leader(options: &ClientOptions, node: Option<u64>) -> Result<TransferLeaderResponse, Error> {
    let request = TransferLeaderRequest { node: node.unwrap_or(0) };
    // Without an explicit target, a retry would transfer leadership again, to a third node.
    let kind = if node.is_some() { CallKind::Idempotent } else { CallKind::AtMostOnce };
    call_cluster_service(options, kind, |mut client| async move { client.transfer_leader(request).await }).await
}

/// Permanently removes a node from the cluster. Rejected unless the working voters are a majority both before
/// and after the removal. Endpoints are tried in turn until one responds.
pub async fn remove_node(options: &ClientOptions, node: u64) -> Result<(), Error> {
    request_removal(options, RemoveNodeRequest { node, force: false }).await
}

/// Like [`remove_node`], but counts every voter that responds, even if it is sick or lagging. This can end service until
/// that voter recovers.
pub async fn force_remove_node(options: &ClientOptions, node: u64) -> Result<(), Error> {
    request_removal(options, RemoveNodeRequest { node, force: true }).await
}

async fn request_removal(options: &ClientOptions, request: RemoveNodeRequest) -> Result<(), Error> {
    let call = |mut client: ClusterClient| async move { client.remove_node(request).await };
    call_cluster_service(options, CallKind::Idempotent, call).await.map(drop)
}

/// Returns the contents of a backup file for [`init_cluster`](crate::init_cluster). It contains limits and members, but no locks.
/// Endpoints are tried in turn until one responds.
pub async fn cluster_backup(options: &ClientOptions) -> Result<String, Error> {
    let call = call_cluster_service(options, CallKind::Read, |client| async move {
        client.max_decoding_message_size(BACKUP_BYTES_MAX).backup(BackupRequest {}).await
    });
    call.await.map(|backup| backup.text)
}

/// Shortens the grace period of a restored cluster to `length`, counted from the restore, and returns how much of it
/// remains, or `None` if the cluster was not restored. It must still outlast the leases of the lost cluster.
pub async fn shorten_grace_period(options: &ClientOptions, length: Duration) -> Result<Option<Duration>, Error> {
    let request = ShortenGracePeriodRequest { length_ms: Some(length.as_millis().try_into().unwrap_or(u64::MAX)) };
    let call = |mut node: ClusterClient| async move { node.shorten_grace_period(request).await };
    let response = call_cluster_service(options, CallKind::Idempotent, call).await?;
    Ok(response.restored.then(|| Duration::from_millis(response.remaining_ms)))
}

/// Returns the limits of a namespace and their current usage. Without a namespace, returns the limits shared by all
/// namespaces and those of the cluster as a whole.
pub async fn limits(options: &ClientOptions, namespace: Option<&str>) -> Result<GetLimitsResponse, Error> {
    let request = &GetLimitsRequest { namespace: namespace.unwrap_or_default().to_owned(), stale: false };
    let call = |mut node: ClusterClient| async move { node.get_limits(request.clone()).await };
    call_cluster_service(options, CallKind::Read, call).await
}

/// Changes the limits of a namespace or, without a namespace, the limits shared by all namespaces. Limits that are not
/// in `changes` keep their values.
pub async fn set_limits(
    options: &ClientOptions,
    namespace: Option<&str>,
    changes: Vec<LimitChange>,
) -> Result<SetLimitsResponse, Error> {
    let request = &SetLimitsRequest { namespace: namespace.unwrap_or_default().to_owned(), changes };
    let call = |mut node: ClusterClient| async move { node.set_limits(request.clone()).await };
    call_cluster_service(options, CallKind::Idempotent, call).await
}

/// Returns the replicated settings of the namespaces that the client may read.
pub async fn settings(options: &ClientOptions) -> Result<Vec<Setting>, Error> {
    let call = |mut node: ClusterClient| async move { node.list_settings(ListSettingsRequest {}).await };
    Ok(call_cluster_service(options, CallKind::Read, call).await?.settings)
}

/// Adds or removes a replicated setting, and returns it with its previous value.
pub async fn change_setting(options: &ClientOptions, change: Change) -> Result<ChangeSettingResponse, Error> {
    let request = &ChangeSettingRequest { change: Some(change) };
    let call = |mut node: ClusterClient| async move { node.change_setting(request.clone()).await };
    call_cluster_service(options, CallKind::Idempotent, call).await
}

/// Returns the records of moves from and to a Redis. If `stale` is set, the node responds from its own state, which may
/// lag.
pub async fn redis_moves(options: &ClientOptions, stale: bool) -> Result<ListRedisMovesResponse, Error> {
    let call = |mut node: ClusterClient| async move { node.list_redis_moves(ListRedisMovesRequest { stale }).await };
    call_cluster_service(options, CallKind::Read, call).await
}

/// Replaces the record of a move, without checking the Redis.
pub async fn set_redis_move(options: &ClientOptions, request: &SetRedisMoveRequest) -> Result<(), Error> {
    let call = |mut node: ClusterClient| async move { node.set_redis_move(request.clone()).await };
    call_cluster_service(options, CallKind::Idempotent, call).await.map(drop)
}

/// Like [`set_redis_move`], for an open record that names the cluster. A restore then leaves it open.
pub async fn finish_redis_move(options: &ClientOptions, request: &SetRedisMoveRequest) -> Result<(), Error> {
    let call = |mut node: ClusterClient| async move { node.finish_redis_move(request.clone()).await };
    call_cluster_service(options, CallKind::Idempotent, call).await.map(drop)
}

/// Determines whether a call is retried after an attempt with an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    Read,
    /// A write that is retried.
    Idempotent,
    /// A write that is not retried.
    AtMostOnce,
    /// Retried like a read, but meant for nodes that have no leader yet.
    Init,
}

pub(super) async fn call_cluster_service<T, F: Future<Output = RpcResult<T>>>(
    options: &ClientOptions,
    kind: CallKind,
    call: impl Fn(ClusterClient) -> F,
) -> Result<T, Error> {
    call_with_failover(options, kind, |channel| call(ClusterServiceClient::new(channel))).await
}

/// Returns a node to use instead of the one at `address`, if that one reports no leader and another node of its cluster
/// reports one.
async fn find_alternative(options: &ClientOptions, address: &str) -> Option<String> {
    let discovers = options.dialer.takes_learnt_addresses();
    if options.endpoints.len() == 1 && !discovers {
        return None;
    }
    let search = async {
        let status = fetch_status(options, address, StatusRequest::default()).await.ok()?;
        if status.leader.is_some() || status.cluster_id.is_empty() {
            return None;
        }
        let members =
            status.nodes.iter().map(|node| &node.address).filter(|other| discovers && is_host_and_port(other));
        let others: BTreeSet<_> = options.endpoints.iter().chain(members).filter(|other| *other != address).collect();
        let mut responses = FuturesUnordered::new();
        for other in others {
            responses.push(async move { (other, fetch_status(options, other, StatusRequest::default()).await) });
        }
        while let Some((other, response)) = responses.next().await {
            if response.is_ok_and(|other| other.leader.is_some() && other.cluster_id == status.cluster_id) {
                return Some(other.clone());
            }
        }
        None
    };
    with_timeout(options.search_timeout(), Box::pin(search)).await.flatten()
}

/// Sends one attempt to the node at `address`, or to its alternative: a node without a leader would hold the call for
/// seconds. Returns the address that was used.
async fn call_node<T, F: Future<Output = RpcResult<T>>>(
    options: &ClientOptions,
    address: &str,
    kind: CallKind,
    call: &impl Fn(GrpcChannel) -> F,
) -> (String, Result<T, CallFailure>) {
    let call_at = |address: String| {
        Box::pin(async move {
            let timeouts = (options.connect_timeout, options.call_timeout);
            let result = transport::call_on_new_connection(&options.dialer, &address, timeouts, call).await;
            (address, result)
        })
    };
    let alternative = match kind {
        CallKind::Init => None,
        // An abandoned write would have an unknown outcome, so the node is chosen first.
        CallKind::Idempotent | CallKind::AtMostOnce => find_alternative(options, address).await,
        CallKind::Read => {
            let search = async {
                sleep(SLOW_READ).await;
                find_alternative(options, address).await
            };
            tokio::select! {
                biased;
                response = call_at(address.to_owned()) => return response,
                Some(alternative) = search => Some(alternative),
            }
        }
    };
    call_at(alternative.unwrap_or_else(|| address.to_owned())).await
}

/// Tries the endpoints in order until one responds.
pub(super) async fn call_with_failover<T, F: Future<Output = RpcResult<T>>>(
    options: &ClientOptions,
    kind: CallKind,
    call: impl Fn(GrpcChannel) -> F,
) -> Result<T, Error> {
    call_with_failover_detailed(options, kind, call).await.map_err(|detailed| detailed.error)
}

/// Like [`call_with_failover`], with the cause of each endpoint's failure.
pub(super) async fn call_with_failover_detailed<T, F: Future<Output = RpcResult<T>>>(
    options: &ClientOptions,
    kind: CallKind,
    call: impl Fn(GrpcChannel) -> F,
) -> Result<T, DetailedError> {
    options.validate().map_err(DetailedError::without_failures)?;
    let mut failures = Vec::new();
    let mut attempts = AttemptTracker::new(matches!(kind, CallKind::Idempotent | CallKind::AtMostOnce));
    for address in &options.endpoints {
        if let Err(failure) = transport::wait_for_dns(&options.dialer, address, options.call_timeout).await {
            failures.push((address.clone(), failure));
            continue;
        }
        let (address, result) = call_node(options, address, kind, &call).await;
        let failure = match result {
            Ok(response) => return Ok(response),
            Err(CallFailure::Endpoint(failure)) => failure,
            Err(CallFailure::Status(status)) => match to_rejection(&status) {
                Some(rejection) => return Err(DetailedError::without_failures(attempts.rejection_error(rejection))),
                None if status.code() == Code::Unavailable => EndpointError::unavailable(status.message()),
                None => EndpointError::interrupted(status.message()),
            },
        };
        if failure.is_outcome_unknown() {
            attempts.record_unknown_outcome(&format!("{address}: {}", failure.message));
        }
        failures.push((address, failure));
        if kind == CallKind::AtMostOnce && attempts.is_outcome_unknown() {
            break;
        }
    }
    let error = attempts.out_of_retries_error(describe_failures(&failures));
    Err(DetailedError { error, failures })
}

/// Returns `None` if another node may still accept the call.
fn to_rejection(status: &Status) -> Option<Rejection> {
    let code = status.code();
    let reason = format!("{code:?}");
    let message = status.message().to_owned();
    let error = match code {
        Code::Unavailable | Code::DeadlineExceeded | Code::Unknown | Code::Cancelled | Code::Aborted => return None,
        Code::InvalidArgument | Code::OutOfRange => {
            let field = status.get_details_error_info().and_then(|mut info| info.metadata.remove("field"));
            Error::InvalidArgument { field: field.unwrap_or_default(), message }
        }
        Code::FailedPrecondition
        | Code::NotFound
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::ResourceExhausted => {
            Error::Refused { reason: reason.clone(), message, over_limit: code == Code::ResourceExhausted }
        }
        Code::Ok | Code::AlreadyExists | Code::Unimplemented | Code::Internal | Code::DataLoss => {
            Error::Server { message }
        }
    };
    Some(Rejection::new(reason, error))
}
