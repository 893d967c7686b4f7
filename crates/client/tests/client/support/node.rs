//! The gRPC service of a scripted node.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::lock_service_server::LockService;
use leasehold_proto::{CLUSTER_HEADER, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{FakeState, ReceivedCall};

pub(super) struct FakeNode {
    pub(super) index: usize,
    pub(super) is_muted: Arc<AtomicBool>,
    pub(super) cluster_status: Arc<Mutex<v1::StatusResponse>>,
    pub(super) calls_tx: mpsc::UnboundedSender<ReceivedCall>,
    pub(super) state: Arc<FakeState>,
}

/// Implements `LockService` with stubs for everything except `Connect`, the only RPC that these tests need.
macro_rules! impl_lock_service {
    ($($call:ident($request:ty) -> $response:ty),* $(,)?) => {
        #[tonic::async_trait]
        impl LockService for FakeNode {
            type ConnectStream = Pin<Box<ReceiverStream<Result<v1::ConnectResponse, Status>>>>;
            type WatchStream = Pin<Box<ReceiverStream<Result<v1::WatchResponse, Status>>>>;

            async fn connect(
                &self,
                request: Request<Streaming<v1::ConnectRequest>>,
            ) -> Result<Response<Self::ConnectStream>, Status> {
                let header = request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
                let token = header.map(|header| header.strip_prefix("Bearer ").unwrap().to_owned());
                let mut response: Response<Self::ConnectStream> =
                    Response::new(Box::pin(self.serve(request.into_inner(), token)));
                let cluster = self.cluster_status.lock().unwrap().cluster_id.clone();
                if !cluster.is_empty() {
                    response.metadata_mut().insert(CLUSTER_HEADER, cluster.parse().unwrap());
                }
                Ok(response)
            }

            async fn watch(&self, _: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
                Err(Status::unimplemented("the client uses Connect only"))
            }

            $(async fn $call(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::unimplemented("the client uses Connect only"))
            })*
        }
    };
}

impl_lock_service! {
    acquire(v1::AcquireRequest) -> v1::AcquireResponse,
    cancel_acquire(v1::CancelAcquireRequest) -> v1::CancelAcquireResponse,
    release(v1::ReleaseRequest) -> v1::ReleaseResponse,
    renew(v1::RenewRequest) -> v1::RenewResponse,
    close_lease(v1::CloseLeaseRequest) -> v1::CloseLeaseResponse,
    open_session(v1::OpenSessionRequest) -> v1::OpenSessionResponse,
    set_value(v1::SetValueRequest) -> v1::SetValueResponse,
    force_release(v1::ForceReleaseRequest) -> v1::ForceReleaseResponse,
    cancel_waiters(v1::CancelWaitersRequest) -> v1::CancelWaitersResponse,
    get(v1::GetRequest) -> v1::GetResponse,
    history(v1::HistoryRequest) -> v1::HistoryResponse,
    list(v1::ListRequest) -> v1::ListResponse,
    check_token(v1::CheckTokenRequest) -> v1::CheckTokenResponse,
    get_session(v1::GetSessionRequest) -> v1::GetSessionResponse,
    list_sessions(v1::ListSessionsRequest) -> v1::ListSessionsResponse,
}

impl FakeNode {
    fn serve(
        &self,
        mut frames: Streaming<v1::ConnectRequest>,
        access_token: Option<String>,
    ) -> ReceiverStream<Result<v1::ConnectResponse, Status>> {
        let (reply_tx, responses) = mpsc::channel(1_000);
        let (node, muted, calls_tx, state) =
            (self.index, self.is_muted.clone(), self.calls_tx.clone(), self.state.clone());
        tokio::spawn(async move {
            while let Ok(Some(frame)) = frames.message().await {
                for v1::Operation { id, operation, timeout_ms } in frame.operations {
                    state.operation_count.fetch_add(1, Ordering::Relaxed);
                    if muted.load(Ordering::Relaxed) {
                        continue;
                    }
                    let Some(operation) = operation else {
                        let answer = state.ping_errors.lock().unwrap().get(&node).cloned().map(Answer::Error);
                        state.ping_count.send_modify(|count| *count += 1);
                        let answers = vec![v1::Answer { id, answer }];
                        let _ = reply_tx.send(Ok(v1::ConnectResponse { answers, leader: state.is_leader(node) })).await;
                        continue;
                    };
                    let (access_token, reply_tx, state) = (access_token.clone(), reply_tx.clone(), state.clone());
                    let call = ReceivedCall { node, operation, timeout_ms, access_token, id, reply_tx, state };
                    if let Some(call) = call.try_auto_reply().await {
                        let _ = calls_tx.send(call);
                    }
                }
            }
        });
        ReceiverStream::new(responses)
    }
}
