//! The same four requests in every API. Each uses a new connection, so a holder must also be able to reconnect.

use leasehold_frontend::Api;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_proto::v1::operation::Operation;
use leasehold_state_machine::{ExclusiveHolder, HolderSummary};
use serde_json::json;

use crate::http::client::{call, fetch_json, hold_id, raw_request};
use crate::http::websocket::WebSocketClient;
use crate::resp::{RespClient, Value};
use crate::server::{Server, acquire_request, release_request, renew_request, request_id};
use crate::stream::ConnectStream;

pub(crate) const STORE: &str = "store";
const TTL_MS: u64 = 600_000;
const OWNER: &str = "me";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    GrpcAcquire,
    GrpcHold,
    Stream,
    Http,
    WebSocket,
    RedisString,
    RedisHash,
    DaprGrpc,
    DaprHttp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    New,
    Repeated,
    Renewal,
    Release,
}

/// A request for the lock with this number, under the id with this number.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Request {
    pub(crate) number: u64,
    /// Added to the number in the id, for a second request on the same lock.
    pub(crate) id_offset: u64,
    pub(crate) attempt: u32,
    pub(crate) wait_ms: Option<u64>,
}

impl Request {
    /// Longer than the lowest `name_bytes_max`.
    fn resource(self) -> String {
        format!("{:080}", self.number)
    }

    pub(crate) fn name(self) -> String {
        format!("lock||{}", self.resource())
    }

    pub(crate) fn holder(self, server: &Server) -> Option<ExclusiveHolder> {
        match server.node.state().holder_summary("default", &self.name()) {
            HolderSummary::Exclusive(holder) => Some(holder),
            _ => None,
        }
    }

    fn token(self, server: &Server) -> u64 {
        self.holder(server).map_or(1, |holder| holder.token.0)
    }
}

/// The text of a response or of an error.
pub(crate) type Reply = Result<String, String>;

impl Client {
    pub(crate) fn of(api: Api) -> &'static [Self] {
        match api {
            Api::Grpc => &[Self::GrpcAcquire, Self::GrpcHold],
            Api::Connect => &[Self::Stream],
            Api::Http => &[Self::Http],
            Api::WebSocket => &[Self::WebSocket],
            Api::Redis => &[Self::RedisString, Self::RedisHash],
            Api::DaprGrpc => &[Self::DaprGrpc],
            Api::DaprHttp => &[Self::DaprHttp],
        }
    }

    /// Returns whether the API has request ids, waits and minimum holds.
    pub(crate) fn is_native(self) -> bool {
        !matches!(self, Self::RedisString | Self::RedisHash | Self::DaprGrpc | Self::DaprHttp)
    }

    pub(crate) fn can_send(self, class: Class) -> bool {
        match class {
            Class::New | Class::Release => true,
            // The repeated acquire of a hash lock is a re-entry.
            Class::Repeated => self.is_native() || self == Self::RedisHash,
            Class::Renewal => !matches!(self, Self::DaprGrpc | Self::DaprHttp),
        }
    }

    pub(crate) async fn send(self, server: &Server, class: Class, request: Request) -> Reply {
        match self {
            Self::GrpcAcquire | Self::Stream => self.send_lock_call(server, class, request).await,
            Self::GrpcHold | Self::Http | Self::WebSocket => self.send_hold(server, class, request).await,
            Self::RedisString | Self::RedisHash => self.send_redis(server, class, request).await,
            Self::DaprGrpc | Self::DaprHttp => self.send_dapr(server, class, request).await,
        }
    }

    async fn send_lock_call(self, server: &Server, class: Class, request: Request) -> Reply {
        let operation = match class {
            Class::New | Class::Repeated => Operation::Acquire(v1::AcquireRequest {
                request_id: request_id(request.number + request.id_offset),
                attempt: request.attempt,
                ttl_ms: TTL_MS,
                ..acquire_request(&request.name(), request.wait_ms)
            }),
            Class::Renewal => {
                let lease = request.holder(server).map_or_else(|| hold_id(1), |holder| holder.lease.to_string());
                Operation::Renew(renew_request(vec![v1::RenewLease { lease, ttl_ms: TTL_MS, exact_for_token: 0 }]))
            }
            Class::Release => Operation::Release(release_request(&request.name(), request.token(server))),
        };
        match operation {
            operation if self == Self::Stream => {
                let mut stream = ConnectStream::open(server).await;
                stream.send(vec![(1, operation)]).await;
                match stream.next_response(1).await {
                    Answer::Error(error) => Err(error.message),
                    response => Ok(format!("{response:?}")),
                }
            }
            Operation::Acquire(message) => grpc_reply(server.lock_client().acquire(message).await),
            Operation::Renew(message) => grpc_reply(server.lock_client().renew(message).await),
            Operation::Release(message) => grpc_reply(server.lock_client().release(message).await),
            _ => unreachable!(),
        }
    }

    async fn send_hold(self, server: &Server, class: Class, request: Request) -> Reply {
        let Request { number, id_offset, attempt: send, wait_ms } = request;
        let (id, token) = (hold_id(number + id_offset), (class == Class::Renewal).then(|| request.token(server)));
        if self == Self::GrpcHold {
            let mut client = HoldServiceClient::new(server.channel());
            if class == Class::Release {
                return grpc_reply(client.end_hold(v1::EndHoldRequest { id, exit_status: None }).await);
            }
            let (locks, token) = (acquire_request(&request.name(), None).locks, token.unwrap_or(0));
            let hold = v1::HoldRequest { id, locks, token, send, wait_ms, ttl_ms: TTL_MS, ..Default::default() };
            return grpc_reply(client.hold(hold).await);
        }
        let hold = json!({
            "id": id, "lock": request.name(), "ttl_ms": TTL_MS, "token": token.map(|token| token.to_string()),
            "send": send, "wait_ms": wait_ms,
        });
        let (name, body) = if class == Class::Release { ("release", json!({"id": id})) } else { ("hold", hold) };
        let (head, json) = if self == Self::Http {
            let response = call(server, name, body).await;
            (response.head, response.json)
        } else {
            (String::new(), WebSocketClient::open(server).await.call(name, body).await)
        };
        json_reply(&head, &json)
    }

    async fn send_redis(self, server: &Server, class: Class, request: Request) -> Reply {
        let is_owner = match self {
            Self::RedisString => "redis.call('get', KEYS[1]) == ARGV[1]",
            _ => "redis.call('hexists', KEYS[1], ARGV[1]) == 1",
        };
        let extend = "return redis.call('pexpire', KEYS[1], ARGV[2])";
        let script = match class {
            Class::New if self == Self::RedisString => {
                "return redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2])".to_owned()
            }
            Class::New | Class::Repeated => format!("redis.call('hincrby', KEYS[1], ARGV[1], 1) {extend}"),
            Class::Renewal => format!("if {is_owner} then {extend} end"),
            Class::Release => format!("if {is_owner} then return redis.call('del', KEYS[1]) end"),
        };
        let mut client = RespClient::connect_to(server).await;
        match client.eval(&script, &[&request.name()], &[OWNER, &TTL_MS.to_string()]).await {
            Value::Error(error) => Err(error),
            reply => Ok(format!("{reply:?}")),
        }
    }

    async fn send_dapr(self, server: &Server, class: Class, request: Request) -> Reply {
        let (store_name, resource_id, lock_owner) = (STORE.to_owned(), request.resource(), OWNER.to_owned());
        let expiry_in_seconds = i32::try_from(TTL_MS / 1_000).unwrap();
        if self == Self::DaprHttp {
            let line = format!("POST /v1.0-alpha1/{}/{STORE}", if class == Class::New { "lock" } else { "unlock" });
            let body =
                json!({"resourceId": resource_id, "lockOwner": lock_owner, "expiryInSeconds": expiry_in_seconds});
            let response = fetch_json(server.http_addr, &raw_request(&line, "", body.to_string().as_bytes())).await;
            return json_reply(&response.head, &response.json);
        }
        let mut client = DaprClient::new(server.channel());
        if class == Class::New {
            let lock = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds };
            return grpc_reply(client.try_lock_alpha1(lock).await);
        }
        grpc_reply(client.unlock_alpha1(UnlockRequest { store_name, resource_id, lock_owner }).await)
    }
}

fn grpc_reply<T: std::fmt::Debug>(result: tonic::Result<tonic::Response<T>>) -> Reply {
    result.map(|response| format!("{:?}", response.get_ref())).map_err(|status| status.message().to_owned())
}

fn json_reply(head: &str, json: &serde_json::Value) -> Reply {
    if json["message"].is_null() { Ok(json.to_string()) } else { Err(format!("{head} {json}")) }
}
