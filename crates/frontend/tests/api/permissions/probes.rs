//! A probe for each call in the table of docs/reference/permissions.md, which tests whether a client can use it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_proto::{dapr, v1};
use leasehold_state_machine::TokenHash;
use serde_json::json;

use super::client::{Client, is_denial};
use crate::http::client::hold_id;
use crate::resp::{Value, bulk};
use crate::server::{
    acquire_request, expect_granted, open_session_request, release_request, renew_request, session_id,
};

pub(super) const STORE_NAME: &str = "store";
const OWNER: &str = "tester";
const UNLOCK_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Api {
    Grpc,
    /// An operation on a `Connect` stream. Calls without a stream equivalent fall back to [`Self::Grpc`].
    Stream,
    Http,
    Redis,
}

impl Api {
    pub(super) fn for_call(call: &str) -> &'static [Self] {
        match call {
            _ if call.starts_with('/') => &[Self::Http],
            _ if call == call.to_uppercase() => &[Self::Redis],
            _ => &[Self::Grpc, Self::Stream],
        }
    }
}

/// Can be repeated, and closes nothing.
pub(super) fn redis_move_request() -> v1::SetRedisMoveRequest {
    let record = v1::RedisMove { version: 1, owner: v1::OwningSide::Cluster.into(), ..Default::default() };
    v1::SetRedisMoveRequest { record: Some(record), ..Default::default() }
}

/// One call by one client, on its own lock and session in the `default` namespace.
pub(super) struct Probe<'a> {
    pub(super) client: &'a Client<'a>,
    /// Clients that may create the lock or session that the call targets. The first one that has permission is used.
    pub(super) setup_clients: &'a [&'a Client<'a>],
    pub(super) api: Api,
    /// Whether `GetLimits` and `SetLimits` target the cluster instead of the namespace.
    pub(super) is_cluster_wide: bool,
    pub(super) id: u64,
}

pub(super) fn next_probe_id() -> u64 {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    NEXT_ID.fetch_add(1, Ordering::Relaxed)
}

pub(super) fn map_database_request() -> v1::ChangeSettingRequest {
    let kind = Some(v1::setting::Kind::RedisDatabase(v1::RedisDatabase { database: 1, namespace: "default".into() }));
    v1::ChangeSettingRequest { change: Some(v1::change_setting_request::Change::Set(v1::Setting { kind })) }
}

fn untrack_request() -> v1::ChangeSettingRequest {
    let kind = Some(v1::setting::Kind::Tracked(v1::TrackedPattern { pattern: "job".into(), ..Default::default() }));
    v1::ChangeSettingRequest { change: Some(v1::change_setting_request::Change::Remove(v1::Setting { kind })) }
}

/// Sends a `LockService` request through the probe's API.
macro_rules! send_operation {
    ($probe:ident, $method:literal, $variant:ident, $request:expr) => {
        if $probe.api == Api::Stream {
            let Body::$variant(response) = $probe.client.call_stream(OperationKind::$variant($request)).await? else {
                panic!($method)
            };
            response
        } else {
            $probe.client.call_grpc(concat!("LockService/", $method), $request).await?
        }
    };
}

impl Probe<'_> {
    /// Returns whether the call took effect or returned the requested data.
    pub(super) async fn succeeds(&self, call: &str) -> bool {
        let succeeded = match self.api {
            Api::Grpc | Api::Stream => Box::pin(self.call_lock_service(call)).await,
            Api::Http => Box::pin(self.call_http(call)).await,
            Api::Redis => Box::pin(self.call_redis(call)).await,
        };
        succeeded.unwrap_or(false)
    }

    /// Returns the probe's lock name, in the form that the Dapr API uses.
    fn lock_name(&self) -> String {
        format!("lock||app||{}", self.id)
    }

    async fn is_held(&self) -> bool {
        self.client.server.node.read_barrier(deadline_after(Duration::from_secs(30))).await.unwrap();
        self.client
            .server
            .node
            .state()
            .get_lock_truncated("default", &self.lock_name(), 0)
            .is_some_and(|lock| lock.holder_count > 0)
    }

    fn request_id(&self) -> Option<v1::RequestId> {
        Some(v1::RequestId { client: self.id, counter: 1 })
    }

    fn hold_request(&self) -> v1::HoldRequest {
        let locks = acquire_request(&self.lock_name(), None).locks;
        v1::HoldRequest { id: hold_id(self.id), locks, ttl_ms: 60_000, ..Default::default() }
    }

    /// Queues a hold, and returns the request that cancels it.
    async fn prepare_waiter(&self) -> v1::CancelWaitersRequest {
        self.acquire_lock().await;
        let hold = v1::HoldRequest { wait_ms: Some(0), owner: "waiter".into(), ..self.hold_request() };
        self.call_as_setup_client::<_, ()>("HoldService/Hold", hold).await;
        v1::CancelWaitersRequest { name: self.lock_name(), owner: "waiter".into(), ..Default::default() }
    }

    async fn call_as_setup_client<A, B>(&self, method: &str, request: A) -> B
    where
        A: prost::Message + Clone + 'static,
        B: prost::Message + Default + 'static,
    {
        for holder in self.setup_clients {
            if let Some(response) = holder.call_grpc(method, request.clone()).await {
                return response;
            }
        }
        panic!("{method} is denied to all holders");
    }

    /// Acquires the lock, and returns its fencing token and its lease.
    async fn acquire_lock(&self) -> (u64, String) {
        let request = v1::AcquireRequest { request_id: self.request_id(), ..acquire_request(&self.lock_name(), None) };
        let granted = expect_granted(self.call_as_setup_client("LockService/Acquire", request).await);
        (granted.grants[0].token, granted.lease)
    }

    async fn prepare_session(&self) -> String {
        let _: v1::OpenSessionResponse =
            self.call_as_setup_client("LockService/OpenSession", open_session_request(self.id)).await;
        session_id(self.id)
    }

    async fn prepare_hold(&self) -> String {
        let _: v1::HoldResponse = self.call_as_setup_client("HoldService/Hold", self.hold_request()).await;
        hold_id(self.id)
    }

    fn mutex_request(&self) -> v1::MutexLockRequest {
        v1::MutexLockRequest { name: self.lock_name(), ttl_ms: 60_000, ..Default::default() }
    }

    async fn prepare_handle(&self) -> String {
        self.call_as_setup_client::<_, v1::MutexLockResponse>("MutexService/Lock", self.mutex_request()).await.handle
    }

    async fn call_lock_service(&self, call: &str) -> Option<bool> {
        let name = self.lock_name();
        Some(match call {
            "Acquire" => !expect_granted(send_operation!(self, "Acquire", Acquire, acquire_request(&name, None)))
                .grants
                .is_empty(),
            "OpenSession" => {
                send_operation!(self, "OpenSession", OpenSession, open_session_request(self.id)).ttl_ms > 0
            }
            "CancelAcquire" => {
                self.acquire_lock().await;
                let cancel = v1::CancelAcquireRequest { request_id: self.request_id(), attempt: 1 };
                send_operation!(self, "CancelAcquire", Cancel, cancel).undid_grant
            }
            "Release" => {
                send_operation!(self, "Release", Release, release_request(&name, self.acquire_lock().await.0)).released
            }
            "Renew" => {
                let renew =
                    renew_request(vec![v1::RenewLease { lease: self.acquire_lock().await.1, ..Default::default() }]);
                send_operation!(self, "Renew", Renew, renew).leases[0].alive
            }
            "CloseLease" => {
                send_operation!(
                    self,
                    "CloseLease",
                    CloseLease,
                    v1::CloseLeaseRequest { lease: self.prepare_session().await }
                )
                .closed
            }
            "SetValue" => {
                let set = v1::SetValueRequest { name, token: self.acquire_lock().await.0, ..Default::default() };
                send_operation!(self, "SetValue", SetValue, set).set
            }
            "ForceRelease" => {
                let (token, reason) = (self.acquire_lock().await.0, "stuck".to_owned());
                let force = v1::ForceReleaseRequest { name, token, reason, ..Default::default() };
                send_operation!(self, "ForceRelease", ForceRelease, force).released
            }
            "Get" => send_operation!(self, "Get", Get, v1::GetRequest { name, ..Default::default() }).lock.is_some(),
            "List" => {
                self.acquire_lock().await;
                !send_operation!(self, "List", List, v1::ListRequest { prefix: name, ..Default::default() })
                    .locks
                    .is_empty()
            }
            "CheckToken" => {
                let check = v1::CheckTokenRequest { name, token: self.acquire_lock().await.0, ..Default::default() };
                send_operation!(self, "CheckToken", CheckToken, check).current
            }
            "GetSession" => {
                let get = v1::GetSessionRequest { session: self.prepare_session().await, stale: false };
                send_operation!(self, "GetSession", GetSession, get).session.is_some()
            }
            "ListSessions" => {
                self.prepare_session().await;
                !send_operation!(self, "ListSessions", ListSessions, v1::ListSessionsRequest::default())
                    .sessions
                    .is_empty()
            }
            "Watch" => send_operation!(self, "Watch", Watch, v1::WatchRequest::default()).from.is_some(),
            _ => return Box::pin(self.call_other_service(call)).await,
        })
    }

    async fn call_other_service(&self, call: &str) -> Option<bool> {
        let client = self.client;
        let namespace = if self.is_cluster_wide { "" } else { "default" }.to_owned();
        let (store_name, resource_id, lock_owner) = (STORE_NAME.to_owned(), self.id.to_string(), OWNER.to_owned());
        // A single node cannot perform membership or leadership changes, so only the permission check matters.
        let is_permitted = |result: Result<(), tonic::Status>| !result.is_err_and(|status| is_denial(status.code()));
        let method = format!("ClusterService/{call}");
        Some(match call {
            "Mutex.Lock" => client.call_grpc::<_, ()>("MutexService/Lock", self.mutex_request()).await.is_some(),
            "Mutex.Renew" => {
                let renew = v1::MutexRenewRequest { handle: self.prepare_handle().await };
                client.call_grpc::<_, ()>("MutexService/Renew", renew).await.is_some()
            }
            "Mutex.Unlock" => {
                let unlock = v1::MutexUnlockRequest { handle: self.prepare_handle().await, ..Default::default() };
                client.call_grpc::<_, ()>("MutexService/Unlock", unlock).await.is_some()
            }
            "Hold" => {
                client.call_grpc::<_, ()>("HoldService/Hold", self.hold_request()).await?;
                self.is_held().await
            }
            "EndHold" => {
                let end = v1::EndHoldRequest { id: self.prepare_hold().await, exit_status: None };
                client.call_grpc::<_, v1::EndHoldResponse>("HoldService/EndHold", end).await?.released
            }
            "Status" => !client.call_grpc::<_, v1::StatusResponse>(&method, ()).await?.nodes.is_empty(),
            "GetLimits" => {
                client.call_grpc::<_, ()>(&method, v1::GetLimitsRequest { namespace, stale: false }).await.is_some()
            }
            "SetLimits" => {
                let changes = vec![v1::LimitChange { name: "leases_max".into(), value: Some(1_000_000) }];
                client.call_grpc::<_, ()>(&method, v1::SetLimitsRequest { namespace, changes }).await.is_some()
            }
            "ListSettings" => !client.call_grpc::<_, v1::ListSettingsResponse>(&method, ()).await?.settings.is_empty(),
            "ChangeSetting" => {
                let request = if self.is_cluster_wide { map_database_request() } else { untrack_request() };
                client.call_grpc::<_, ()>(&method, request).await.is_some()
            }
            "ListRedisMoves" => !client.call_grpc::<_, v1::ListRedisMovesResponse>(&method, ()).await?.moves.is_empty(),
            "SetRedisMove" => client.call_grpc::<_, ()>(&method, redis_move_request()).await.is_some(),
            // The request is outdated, so that the record stays as the other probes expect it.
            "FinishRedisMove" => {
                let status = client.try_call_grpc::<_, ()>(&method, redis_move_request()).await.unwrap_err();
                (!super::client::is_denial(status.code())).then(|| status.message().starts_with("previous_version"))?
            }
            "ListTracked" => {
                client.call_grpc::<_, ()>(&method, v1::ListTrackedRequest { namespace, runs: 1 }).await.is_some()
            }
            "ListMetricsLabels" => {
                client.call_grpc::<_, ()>(&method, v1::ListMetricsLabelsRequest { namespace }).await.is_some()
            }
            "Top" => client.call_grpc::<_, ()>(&method, v1::TopRequest { namespace, limit: 1 }).await.is_some(),
            "Backup" | "RaiseLevel" | "Trends" | "Latency" => client.call_grpc::<_, ()>(&method, ()).await.is_some(),
            "Init" => {
                let request = v1::InitRequest { kind: v1::init_request::Kind::New.into(), ..Default::default() };
                client.call_grpc::<_, ()>(&method, request).await.is_some()
            }
            "ShortenGracePeriod" => {
                client.call_grpc::<_, ()>(&method, v1::ShortenGracePeriodRequest { length_ms: Some(0) }).await.is_some()
            }
            "TransferLeader" => {
                is_permitted(client.try_call_grpc(&method, v1::TransferLeaderRequest { node: 9 }).await)
            }
            "RemoveNode" => {
                is_permitted(client.try_call_grpc(&method, v1::RemoveNodeRequest { node: 9, force: false }).await)
            }
            "Access.List" => client.call_grpc::<_, ()>("AccessService/List", ()).await.is_some(),
            "Access.GetVersion" => client.call_grpc::<_, ()>("AccessService/GetVersion", ()).await.is_some(),
            "Access.ListPasswordless" => {
                client.call_grpc::<_, ()>("AccessService/ListPasswordless", ()).await.is_some()
            }
            "Access.ListLocks" => {
                let list = v1::ListPrincipalLocksRequest { principal: "other".into(), ..Default::default() };
                client.call_grpc::<_, ()>("AccessService/ListLocks", list).await.is_some()
            }
            "CancelWaiters" => {
                let cancel = self.prepare_waiter().await;
                client.call_grpc::<_, v1::CancelWaitersResponse>("LockService/CancelWaiters", cancel).await?.cancelled
                    == 1
            }
            "History" => {
                let history = v1::HistoryRequest { name: self.lock_name(), ..Default::default() };
                client.call_grpc::<_, ()>("LockService/History", history).await.is_some()
            }
            "Access.Change" => {
                let (name, role) = (self.lock_name(), v1::AccessRole::Read.into());
                let token_sha256 = TokenHash::from_token(name.as_bytes()).0.to_vec();
                let grant = v1::GrantAccess { name, token_sha256, role, namespaces: vec![namespace + "*"] };
                let change = v1::ChangeAccessRequest {
                    change: Some(v1::change_access_request::Change::Grant(grant)),
                    version: None,
                };
                client.call_grpc::<_, ()>("AccessService/Change", change).await.is_some()
            }
            "GetMetadata" => client.call_grpc::<_, ()>("Dapr/GetMetadata", ()).await.is_some(),
            "TryLockAlpha1" => {
                let lock = dapr::TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds: 60 };
                client.call_grpc::<_, dapr::TryLockResponse>("Dapr/TryLockAlpha1", lock).await?.success
            }
            "UnlockAlpha1" => {
                self.acquire_lock().await;
                let unlock = dapr::UnlockRequest { store_name, resource_id, lock_owner };
                client.call_grpc::<_, dapr::UnlockResponse>("Dapr/UnlockAlpha1", unlock).await?.status == 0
            }
            _ => panic!("no probe for {call}"),
        })
    }

    async fn call_http(&self, call: &str) -> Option<bool> {
        let name = self.lock_name();
        let dapr_body = json!({"resourceId": self.id.to_string(), "lockOwner": OWNER, "expiryInSeconds": 60});
        let (body, expected) = match call {
            "/livez" | "/readyz" | "/metrics" | "/version" | "/v1.0/metadata" => (None, ""),
            "/v1/cluster" => (Some(json!({})), "peer_address"),
            "/v1/locks" | "/v1/sessions" | "/v1/events" | "/v1/watch" => (Some(json!({})), ""),
            "/v1/trends" => (Some(json!({})), "points"),
            "/v1/tracked" | "/v1/top" => (Some(json!({"namespace": "default"})), ""),
            "/v1/lock" | "/v1/history" => (Some(json!({"name": name})), ""),
            "/v1/mutex/lock" => (Some(json!({"name": name})), "handle"),
            "/v1/mutex/renew" | "/v1/mutex/unlock" => (Some(json!({"handle": self.prepare_handle().await})), ""),
            "/v1/hold" => (Some(json!({"id": hold_id(self.id), "lock": name})), r#""held""#),
            // The hold has another token, so the call returns at once.
            "/v1/await-loss" => (Some(json!({"id": self.prepare_hold().await, "token": "1"})), r#""lost""#),
            "/v1/release" => (Some(json!({"id": self.prepare_hold().await})), r#""released":true"#),
            "/v1/force-release" => (
                Some(json!({"name": name, "token": self.acquire_lock().await.0, "reason": "stuck"})),
                r#""released":true"#,
            ),
            "/v1/cancel" => {
                (Some(json!({"name": name, "owner": self.prepare_waiter().await.owner})), r#""cancelled":1"#)
            }
            "/v1/session/close" => (Some(json!({"session": self.prepare_session().await})), r#""closed":true"#),
            "/v1.0-alpha1/lock" => (Some(dapr_body), r#""success":true"#),
            "/v1.0-alpha1/unlock" => {
                self.acquire_lock().await;
                (Some(dapr_body), r#""status":0"#)
            }
            _ => panic!("no probe for {call}"),
        };
        let path = if call.starts_with("/v1.0-alpha1") { format!("{call}/{STORE_NAME}") } else { call.to_owned() };
        Some(self.client.call_http(&path, body).await?.contains(expected))
    }

    /// Probes a Redis command. With a token for another namespace, the command runs in that namespace instead of
    /// `default`, which does not count as success.
    async fn call_redis(&self, call: &str) -> Option<bool> {
        let (client, name) = (self.client, self.lock_name());
        if !["PING", "SET"].contains(&call) {
            self.acquire_lock().await;
        }
        Some(match call {
            "PING" => client.call_redis(&["PING"]).await.is_some(),
            "GET" => client.call_redis(&["GET", &name]).await? == bulk(OWNER),
            "EXISTS" => client.call_redis(&["EXISTS", &name]).await? == Value::Integer(1),
            "PTTL" => client.call_redis(&["PTTL", &name]).await?.expect_integer() > 0,
            "SET" => {
                client.call_redis(&["SET", &name, OWNER, "NX", "PX", "60000"]).await.is_some() && self.is_held().await
            }
            "EVAL" => client.call_redis(&["EVAL", UNLOCK_SCRIPT, "1", &name, OWNER]).await? == Value::Integer(1),
            _ => panic!("no probe for {call}"),
        })
    }
}
