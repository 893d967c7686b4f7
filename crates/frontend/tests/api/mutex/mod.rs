//! `MutexService`, whose calls succeed only for yes.

mod handles;
mod repeats;
mod waits;

use leasehold_consensus::runtime;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use tokio::task::JoinHandle;
use tonic::{Code, IntoRequest, Status};

use crate::server::{Server, code_and_reason, eventually, invalid_field, with_timeout};

type LockResult = Result<v1::MutexLockResponse, Status>;

fn lock_request(name: &str) -> v1::MutexLockRequest {
    v1::MutexLockRequest { name: name.into(), ..Default::default() }
}

fn try_lock_request(name: &str) -> v1::MutexLockRequest {
    v1::MutexLockRequest { try_lock: true, ..lock_request(name) }
}

async fn lock(server: &Server, request: impl IntoRequest<v1::MutexLockRequest>) -> LockResult {
    Ok(with_timeout(MutexServiceClient::new(server.channel()).lock(request)).await?.into_inner())
}

async fn renew(server: &Server, handle: &str) -> Result<v1::MutexRenewResponse, Status> {
    let request = v1::MutexRenewRequest { handle: handle.into() };
    Ok(with_timeout(MutexServiceClient::new(server.channel()).renew(request)).await?.into_inner())
}

async fn unlock(server: &Server, handle: &str) -> Result<(), Status> {
    let request = v1::MutexUnlockRequest { handle: handle.into(), ..Default::default() };
    with_timeout(MutexServiceClient::new(server.channel()).unlock(request)).await.map(drop)
}

/// Spawns a `Lock` call without a deadline, and returns once it is queued.
async fn spawn_lock(server: &Server, request: v1::MutexLockRequest) -> JoinHandle<LockResult> {
    let (name, mut client) = (request.name.clone(), MutexServiceClient::new(server.channel()));
    let before = server.queue_length(&name);
    let call = runtime::spawn(async move { Ok(client.lock(request).await?.into_inner()) });
    eventually("queued", || server.queue_length(&name) > before).await;
    call
}

fn is_held(server: &Server, name: &str) -> bool {
    server.node.state().get_lock("default", name).is_some_and(|lock| !lock.holders.is_empty())
}

#[track_caller]
fn assert_busy(result: LockResult) {
    assert_eq!(code_and_reason(result), (Code::Aborted, "LOCK_BUSY".into()));
}

#[track_caller]
fn assert_lost<T: std::fmt::Debug>(result: Result<T, Status>, cause: &str) {
    assert_eq!(result.as_ref().unwrap_err().message(), format!("lock 'a' is no longer held: {cause}"));
    assert_eq!(code_and_reason(result), (Code::NotFound, "LOCK_LOST".into()));
}

#[tokio::test]
async fn name_alone_locks_for_the_default_ttl() {
    let server = Server::start().await;
    let locked = lock(&server, lock_request("a")).await.unwrap();
    assert_eq!(server.get_lock("a").await.holders[0].token, locked.fencing_token);
    assert_eq!(locked.valid_for_ms, 29_940);
    assert!((9_000..=9_980).contains(&locked.renew_after_ms), "{locked:?}");
    let renewed = renew(&server, &locked.handle).await.unwrap();
    assert_eq!(renewed.valid_for_ms, 29_940);
    assert!((9_000..=9_980).contains(&renewed.renew_after_ms), "{renewed:?}");
    unlock(&server, &locked.handle).await.unwrap();
    assert!(lock(&server, try_lock_request("a")).await.unwrap().fencing_token > locked.fencing_token);
}

#[tokio::test]
async fn try_lock_of_held_lock_is_busy() {
    let server = Server::start().await;
    lock(&server, lock_request("a")).await.unwrap();
    assert_busy(lock(&server, try_lock_request("a")).await);
    assert_eq!(server.queue_length("a"), 0);
    lock(&server, v1::MutexLockRequest { namespace: "other".into(), ..try_lock_request("a") }).await.unwrap();
}

#[tokio::test]
async fn busy_names_the_holder_after_a_try_and_after_a_wait() {
    let server = Server::start().await;
    let holder = lock(&server, v1::MutexLockRequest { owner: "host-1".into(), ..lock_request("a") }).await.unwrap();
    let mut waiting = lock_request("a").into_request();
    waiting.set_timeout(std::time::Duration::from_secs(2));
    for request in [try_lock_request("a").into_request(), waiting] {
        let message = format!("lock 'a' is busy: held by 'host-1' (token {})", holder.fencing_token);
        assert_eq!(lock(&server, request).await.unwrap_err().message(), message);
    }
}

#[tokio::test]
async fn permit_has_the_lowest_free_slot() {
    let server = Server::start().await;
    let permit = || lock(&server, v1::MutexLockRequest { limit: 3, ..lock_request("gpu") });
    let (first, second) = (permit().await.unwrap(), permit().await.unwrap());
    unlock(&server, &first.handle).await.unwrap();
    assert_eq!([first.slot, second.slot, permit().await.unwrap().slot], [Some(0), Some(1), Some(0)]);
    assert_eq!(lock(&server, lock_request("a")).await.unwrap().slot, None);
}

#[tokio::test]
async fn value_and_minimum_hold_last_through_a_renewal() {
    let server = Server::start().await;
    let request = v1::MutexLockRequest { value: b"10.0.0.1:80".into(), min_hold_ms: 600_000, ..lock_request("a") };
    let locked = lock(&server, request).await.unwrap();
    renew(&server, &locked.handle).await.unwrap();
    assert_eq!(server.get_lock("a").await.holders[0].value, b"10.0.0.1:80");
    unlock(&server, &locked.handle).await.unwrap();
    let busy = lock(&server, try_lock_request("a")).await.unwrap_err();
    assert!(busy.message().starts_with("lock 'a' is busy: its minimum hold ends in "), "{busy}");
}

#[tokio::test]
async fn unlock_records_the_exit_status() {
    let server = Server::start().await;
    let handle = lock(&server, lock_request("a")).await.unwrap().handle;
    let request = v1::MutexUnlockRequest { handle, exit_status: Some(3), ..Default::default() };
    with_timeout(MutexServiceClient::new(server.channel()).unlock(request)).await.unwrap();
    let request = v1::HistoryRequest { name: "a".into(), ..Default::default() };
    let mut locks = v1::lock_service_client::LockServiceClient::new(server.channel());
    assert_eq!(with_timeout(locks.history(request)).await.unwrap().into_inner().entries[0].exit_status, Some(3));
}

#[tokio::test]
async fn shared_locks_and_permits_admit_several_holders() {
    let server = Server::start().await;
    let shared = v1::MutexLockRequest { shared: true, ..try_lock_request("a") };
    let permit = v1::MutexLockRequest { limit: 2, ..try_lock_request("b") };
    for request in [&shared, &shared, &permit, &permit] {
        renew(&server, &lock(&server, request.clone()).await.unwrap().handle).await.unwrap();
    }
    assert_busy(lock(&server, try_lock_request("a")).await);
    assert_busy(lock(&server, permit.clone()).await);
    let other_limit = lock(&server, v1::MutexLockRequest { limit: 3, ..permit }).await;
    assert_eq!(code_and_reason(other_limit), (Code::FailedPrecondition, "LIMIT_CONFLICT".into()));
}

#[tokio::test]
async fn rejections_name_the_fields_of_this_service() {
    let server = Server::start().await;
    for (request, field) in [
        (lock_request(""), "name"),
        (v1::MutexLockRequest { ttl_ms: 10, ..lock_request("a") }, "ttl_ms"),
        (v1::MutexLockRequest { shared: true, limit: 2, ..lock_request("a") }, "limit"),
    ] {
        assert_eq!(invalid_field(lock(&server, request).await), field);
    }
    for handle in ["", "a", "6f9619ff8b86d011b42d00cf4fc964ff"] {
        assert_eq!(invalid_field(renew(&server, handle).await), "handle");
        assert_eq!(invalid_field(unlock(&server, handle).await), "handle");
    }
}

#[tokio::test]
async fn call_that_the_channel_retried_is_renewed_at_once() {
    let server = Server::start().await;
    let mut request = lock_request("a").into_request();
    request.metadata_mut().insert("grpc-previous-rpc-attempts", "1".parse().unwrap());
    assert_eq!(lock(&server, request).await.unwrap().renew_after_ms, 0);
}
