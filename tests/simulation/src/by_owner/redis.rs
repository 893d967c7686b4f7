//! Sends requests to the Redis port, as lock libraries do.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use leasehold_platform::net::{ByteStream, Dial};
use leasehold_testkit::third_party::RespConnection;

use super::call::{Action, Change, OwnerRequest, OwnerResponse};
use crate::host::redis_address;
use crate::net::SimNetwork;

const STRING_UNLOCK: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end
    return 0";
const STRING_EXTEND: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) end";
const HASH_LOCK: &str = "if redis.call('exists', KEYS[1]) > redis.call('hexists', KEYS[1], ARGV[1]) then return nil end
    local count = redis.call('hincrby', KEYS[1], ARGV[1], 1)
    redis.call('pexpire', KEYS[1], ARGV[2])
    return count";
/// The second key is a latch, which makes a retry return the result of the first attempt (M110).
const HASH_UNLOCK: &str = "local count = tonumber(redis.call('get', KEYS[2]))
    if count or redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return count end
    count = redis.call('hincrby', KEYS[1], ARGV[1], -1)
    if count == 0 then redis.call('del', KEYS[1]) end
    redis.call('set', KEYS[2], count, 'px', 300000)
    return count";
const HASH_EXTEND: &str =
    "if redis.call('hexists', KEYS[1], ARGV[1]) == 1 then return redis.call('pexpire', KEYS[1], ARGV[2]) end";

/// One connection per node. A connection is closed if its call fails or is dropped.
pub(super) struct RedisConnections {
    network: SimNetwork,
    idle: BTreeMap<u64, RespConnection<Box<dyn ByteStream>>>,
}

impl RedisConnections {
    pub(super) fn new() -> Self {
        Self { network: SimNetwork::without_latency(), idle: BTreeMap::new() }
    }

    pub(super) async fn call_string(&mut self, node: u64, request: &OwnerRequest) -> Result<OwnerResponse> {
        let OwnerRequest { id, action, lock, owner, ttl_ms } = request;
        let (ttl, uses_script) = (&ttl_ms.to_string(), id.is_multiple_of(2));
        let command: &[&str] = match action {
            Action::Lock => &["SET", lock, owner, "NX", "PX", ttl],
            Action::Unlock if uses_script => &["EVAL", STRING_UNLOCK, "1", lock, owner],
            Action::Unlock => &["DELEX", lock, "IFEQ", owner],
            Action::Extend if uses_script => &["EVAL", STRING_EXTEND, "1", lock, owner, ttl],
            Action::Extend => &["SET", lock, owner, "IFEQ", owner, "PX", ttl],
            Action::Read => &["GET", lock],
        };
        Ok(match (action, self.call(node, command).await?.as_deref()) {
            (Action::Lock, Some("OK")) => OwnerResponse::Applied(Change::Locked(1)),
            (Action::Lock, None) => OwnerResponse::Denied,
            (Action::Unlock, Some("1")) => OwnerResponse::Applied(Change::Unlocked(0)),
            (Action::Extend, Some("1" | "OK")) => OwnerResponse::Applied(Change::Extended),
            (Action::Unlock, Some("0")) | (Action::Extend, None) => OwnerResponse::NotHeld,
            (Action::Read, None | Some("leasehold:lock-delay")) => OwnerResponse::NoHolder,
            (Action::Read, Some(holder)) => OwnerResponse::HeldBy(holder.to_owned()),
            (_, reply) => panic!("unexpected reply to {command:?}: {reply:?}"),
        })
    }

    pub(super) async fn call_hash(&mut self, node: u64, request: &OwnerRequest) -> Result<OwnerResponse> {
        let OwnerRequest { id, action, lock, owner, ttl_ms } = request;
        let (ttl, latch) = (&ttl_ms.to_string(), &format!("redisson_unlock_latch:{{{lock}}}:{id}"));
        let command: &[&str] = match action {
            Action::Lock => &["EVAL", HASH_LOCK, "1", lock, owner, ttl],
            Action::Unlock => &["EVAL", HASH_UNLOCK, "2", lock, latch, owner],
            Action::Extend => &["EVAL", HASH_EXTEND, "1", lock, owner, ttl],
            Action::Read => &["HGET", lock, owner],
        };
        let count = self.call(node, command).await?.map(|reply| reply.parse().expect("the reply is a count"));
        Ok(match (action, count) {
            (Action::Lock, Some(count)) => OwnerResponse::Applied(Change::Locked(count)),
            (Action::Lock, None) => OwnerResponse::Denied,
            (Action::Unlock, Some(count)) => OwnerResponse::Applied(Change::Unlocked(count)),
            (Action::Extend, Some(_)) => OwnerResponse::Applied(Change::Extended),
            (Action::Read, Some(count)) => OwnerResponse::HoldCount(count),
            (_, None) => OwnerResponse::NotHeld,
        })
    }

    /// Returns the text of a status, integer or string reply, or `None` for nil.
    async fn call(&mut self, node: u64, command: &[&str]) -> Result<Option<String>> {
        let mut connection = match self.idle.remove(&node) {
            Some(connection) => connection,
            None => RespConnection::new(self.network.dial(redis_address(node)).await?),
        };
        let reply = String::from_utf8(connection.call(command).await?)?;
        let text = match reply.split_at(1) {
            ("+" | ":", text) => Some(text.trim_end()),
            ("$", text) => text.lines().nth(1),
            _ => bail!("{}", reply.trim_end()),
        };
        self.idle.insert(node, connection);
        Ok(text.map(str::to_owned))
    }
}
