//! Priorities, cancelled waits and stored limits, through each gRPC service.

use leasehold_consensus::runtime;
use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use tonic::{Code, Status};

use crate::server::{Server, ServerConfig, acquire_request, code_and_reason, eventually, invalid_field, request_id};

const HOLD_ID: &str = "5f0c2a7e91b34d68a1c7e3f9024b6d8c";
const MUTEX_ID: &str = "c81d4e2b7a9f40356e1b8d2c7f3a9051";

#[derive(Debug, Clone, Copy)]
enum Service {
    Lock,
    Hold,
    Mutex,
}

const SERVICES: [Service; 3] = [Service::Lock, Service::Hold, Service::Mutex];

/// Waits for the lock `a` as the owner "ci", and returns the priority in the response. Always uses the same request id.
fn wait(
    server: &Server,
    service: Service,
    priority: i32,
    attempt: u32,
) -> impl Future<Output = Result<i32, Status>> + use<> {
    let (channel, mut locks, owner) = (server.channel(), server.lock_client(), "ci".to_owned());
    let acquire = acquire_request("a", Some(20_000));
    async move {
        Ok(match service {
            Service::Lock => {
                let acquire = v1::AcquireRequest { owner, priority, attempt, request_id: request_id(77), ..acquire };
                locks.acquire(acquire).await?.into_inner().priority
            }
            Service::Hold => {
                let (id, locks, wait_ms) = (HOLD_ID.into(), acquire.locks, acquire.wait_ms);
                let hold = v1::HoldRequest { id, locks, wait_ms, owner, priority, send: attempt, ..Default::default() };
                HoldServiceClient::new(channel).hold(hold).await?.into_inner().priority
            }
            Service::Mutex => {
                let (name, request_id) = ("a".into(), MUTEX_ID.into());
                let lock = v1::MutexLockRequest { name, request_id, owner, priority, ..Default::default() };
                let mut mutex = MutexServiceClient::new(channel);
                let locked = mutex.lock(lock).await?.into_inner();
                mutex.renew(v1::MutexRenewRequest { handle: locked.handle }).await?;
                locked.priority
            }
        })
    }
}

async fn cancel(server: &Server, owner: &str) -> Result<u32, Status> {
    let cancel = v1::CancelWaitersRequest { name: "a".into(), owner: owner.into(), ..Default::default() };
    Ok(server.lock_client().cancel_waiters(cancel).await?.into_inner().cancelled)
}

async fn set_limit(server: &Server, limit: Option<u32>) -> Result<(), Status> {
    let kind = Some(v1::setting::Kind::Semaphore(v1::Semaphore { name: "a".into(), limit, ..Default::default() }));
    let change = Some(v1::change_setting_request::Change::Set(v1::Setting { kind }));
    ClusterServiceClient::new(server.channel()).change_setting(v1::ChangeSettingRequest { change }).await.map(drop)
}

#[tokio::test]
async fn request_with_a_priority_goes_first_and_its_response_echoes_it() {
    for service in SERVICES {
        let server = Server::start().await;
        let (holder, _) = server.hold_lock("a").await;
        let _earlier = crate::server::spawn_waiter(&server, acquire_request("a", Some(20_000))).await;
        let urgent = runtime::spawn(wait(&server, service, 7, 1));
        eventually("both are queued", || server.queue_length("a") == 2).await;
        let priorities: Vec<_> = server.get_lock("a").await.waiters.iter().map(|waiter| waiter.priority).collect();
        assert_eq!(priorities, [7, 0], "{service:?}");
        server.release("a", holder.token).await;
        assert_eq!(urgent.await.unwrap().unwrap(), 7, "{service:?}");
        assert_eq!(server.get_lock("a").await.holders[0].owner, "ci");
        assert_eq!(invalid_field(wait(&Server::start().await, service, 1_001, 1).await), "priority");
    }
}

#[tokio::test]
async fn cancelled_wait_fails_and_so_does_its_repeat() {
    let server = Server::start().await;
    let (holder, _) = server.hold_lock("a").await;
    let waits = SERVICES.map(|service| runtime::spawn(wait(&server, service, 0, 1)));
    eventually("all are queued", || server.queue_length("a") == 3).await;
    let holder_owner = server.get_lock("a").await.holders[0].owner.clone();
    assert_eq!(cancel(&server, &holder_owner).await.unwrap(), 0);
    assert_eq!(invalid_field(cancel(&server, "").await), "owner");
    assert_eq!(cancel(&server, "ci").await.unwrap(), 3);
    assert_eq!(server.get_lock("a").await.holders[0].token, holder.token);
    server.release("a", holder.token).await;
    for (service, waiting) in SERVICES.into_iter().zip(waits) {
        for result in [waiting.await.unwrap(), wait(&server, service, 0, 2).await] {
            assert_eq!(code_and_reason(result), (Code::FailedPrecondition, "WAIT_CANCELLED".into()), "{service:?}");
        }
    }
}

#[tokio::test]
async fn limit_must_be_given_and_a_paused_semaphore_says_so() {
    let server = Server::start().await;
    assert_eq!(invalid_field(set_limit(&server, None).await), "limit");
    set_limit(&server, Some(0)).await.unwrap();
    let lock = v1::MutexLockRequest { name: "a".into(), limit: 4, try_lock: true, ..Default::default() };
    let busy = MutexServiceClient::new(server.channel()).lock(lock).await.unwrap_err();
    assert!(busy.code() == Code::Aborted && busy.message().contains("its semaphore is paused"), "{busy:?}");
}

#[tokio::test]
async fn each_option_is_rejected_with_the_remedy_below_level_10() {
    let server = ServerConfig { level_max: 9, ..ServerConfig::default() }.start().await;
    server.hold_lock("a").await;
    let mut errors = vec![cancel(&server, "ci").await.unwrap_err(), set_limit(&server, Some(1)).await.unwrap_err()];
    for service in SERVICES {
        errors.push(wait(&server, service, 1, 1).await.unwrap_err());
    }
    for error in errors {
        assert!(error.message().contains("leasehold cluster raise-level"), "{error:?}");
        assert_eq!(code_and_reason::<()>(Err(error)), (Code::FailedPrecondition, "LEVEL_TOO_LOW".into()));
    }
}
