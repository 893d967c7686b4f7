//! `leasehold.v1.LockService`: the unary calls and the `Connect` and `Watch` streams.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use leasehold_proto::v1::lock_service_server::LockService;
use leasehold_proto::{CLUSTER_HEADER, v1};
use tonic::{Request, Response, Result, Streaming};

use super::unary::{authenticate, begin_call, finish_call, instrumented_handlers};
use super::{GrpcHandler, connect};
use crate::accept::{call_limits, request_throttle};
use crate::calls::locks::{WaitRoom, acquire_call_label};
use crate::error::status;
use crate::metrics::Api;

#[tonic::async_trait]
impl LockService for GrpcHandler {
    type ConnectStream = connect::ResponseStream;
    type WatchStream = BoxStream<'static, Result<v1::WatchResponse>>;

    async fn connect(&self, request: Request<Streaming<v1::ConnectRequest>>) -> Result<Response<Self::ConnectStream>> {
        let permit = call_limits::acquire_stream_permit(&request).map_err(|error| status::to_status(&error))?;
        let client = authenticate(Api::Connect, &request, &self.calls);
        let share =
            self.calls.context.quotas().stream_shares.try_acquire(self.calls.context.quota_class(client.principal));
        let share = share.map_err(|error| status::to_status(&error))?;
        let (calls, slot) = (Arc::clone(&self.calls), call_limits::connection_slot(&request));
        // The `request_throttle` middleware counted the whole stream as one request, so the operations of an
        // unauthenticated stream are throttled here.
        let requests = Box::pin(request.into_inner().then(move |message| {
            let _held = &share;
            let operations = message.as_ref().map_or(0, |message| message.operations.len().max(1));
            let quota_class = calls.context.quota_class(client.principal);
            let reservation = slot
                .as_ref()
                .and_then(|slot| request_throttle::admit_requests(&calls.context, slot, quota_class, operations));
            async move {
                if let Some(reservation) = reservation {
                    reservation.wait().await;
                }
                message
            }
        }));
        let responses = connect::serve_stream(Arc::clone(&self.calls), requests, client, permit, self.stop.clone());
        let mut response = Response::new(responses);
        // Lets a client detect that it has connected to a foreign cluster.
        if let Some(cluster) = self.calls.context.state().cluster().and_then(|id| id.to_string().parse().ok()) {
            response.metadata_mut().insert(CLUSTER_HEADER, cluster);
        }
        Ok(response)
    }

    async fn acquire(&self, request: Request<v1::AcquireRequest>) -> Result<Response<v1::AcquireResponse>> {
        let name = acquire_call_label(request.get_ref());
        let permit =
            if request.get_ref().wait_ms.is_some() { call_limits::acquire_wait_permit(&request) } else { Ok(None) };
        let (call, time, client, message) = begin_call(&self.calls, name, request);
        let priority = message.priority;
        match self.calls.locks.acquire(message, WaitRoom::of(&permit), time, client).await {
            Ok(acquired) => {
                call.finish_with_label(acquired.result_label());
                Ok(Response::new(acquired.with_priority(priority).into_response()))
            }
            Err(error) => finish_call(call, &client, Err(error)),
        }
    }

    instrumented_handlers! {
        locks.cancel_acquire(v1::CancelAcquireRequest) -> v1::CancelAcquireResponse;
        locks.release(v1::ReleaseRequest) -> v1::ReleaseResponse;
        locks.renew(v1::RenewRequest) -> v1::RenewResponse;
        locks.close_lease(v1::CloseLeaseRequest) -> v1::CloseLeaseResponse;
        reads.get(v1::GetRequest) -> v1::GetResponse;
        reads.history(v1::HistoryRequest) -> v1::HistoryResponse;
        reads.list(v1::ListRequest) -> v1::ListResponse;
        locks.open_session(v1::OpenSessionRequest) -> v1::OpenSessionResponse;
        locks.set_value(v1::SetValueRequest) -> v1::SetValueResponse;
        locks.force_release(v1::ForceReleaseRequest) -> v1::ForceReleaseResponse;
        locks.cancel_waiters(v1::CancelWaitersRequest) -> v1::CancelWaitersResponse;
        reads.check_token(v1::CheckTokenRequest) -> v1::CheckTokenResponse;
        reads.get_session(v1::GetSessionRequest) -> v1::GetSessionResponse;
        reads.list_sessions(v1::ListSessionsRequest) -> v1::ListSessionsResponse;
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>> {
        let permit = call_limits::acquire_wait_permit(&request);
        let (call, time, client, message) = begin_call(&self.calls, "watch", request);
        let permit = match permit {
            Ok(permit) => permit,
            Err(error) => return finish_call(call, &client, Err(error)),
        };
        let watcher = finish_call(call, &client, self.calls.reads.watch(message, time, client).await)?.into_inner();
        // The watch advances only as fast as the client reads, and ends at its first error.
        let messages = futures_util::stream::unfold(Some((watcher, permit)), |state| async {
            let (mut watcher, permit) = state?;
            Some(match watcher.next().await {
                Ok(message) => (Ok(message), Some((watcher, permit))),
                Err(error) => (Err(status::to_status(&error)), None),
            })
        });
        Ok(Response::new(messages.boxed()))
    }
}
