//! Changes the target. The scripts are valid on Redis and on a node, and each can be repeated.
//!
//! The cluster is written through its Redis port, so that the locks belong to the application's principal even if that
//! is a Redis password.

use std::collections::BTreeMap;

use bytes::Bytes;
use leasehold_command_io::exit::Failure;
use leasehold_platform::random;
use rand::RngExt;

use super::selection::PROBE_PREFIX;
use super::server::{Command, Connection, Frame, Server, eval};
use super::snapshot::{Latch, Lock};

/// The scripts that put a lock never shorten it, because a delayed one may follow a renewal.
const PUT_STRING: &str = "local owner = redis.call('get', KEYS[1])
    if owner and owner ~= ARGV[1] then return 0 end
    if owner and redis.call('pttl', KEYS[1]) >= tonumber(ARGV[2]) then return 1 end
    redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2]) return 1";
const PUT_HASH: &str = "if redis.call('exists', KEYS[1]) == 0 then redis.call('hincrby', KEYS[1], ARGV[1], ARGV[3])
    elseif redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return 0
    elseif redis.call('pttl', KEYS[1]) >= tonumber(ARGV[2]) then return 1 end
    redis.call('pexpire', KEYS[1], ARGV[2]) return 1";
const REMOVE_STRING: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end";
const REMOVE_HASH: &str = "if redis.call('hexists', KEYS[1], ARGV[1]) == 1 then redis.call('del', KEYS[1]) end";
/// A node stores a latch only together with a change of its lock.
const PUT_LATCH: &str = "if redis.call('hexists', KEYS[1], ARGV[1]) == 1 and redis.call('exists', KEYS[2]) == 0 then
    redis.call('hincrby', KEYS[1], ARGV[1], 0) redis.call('pexpire', KEYS[1], ARGV[2])
    redis.call('set', KEYS[2], 0, 'px', ARGV[3]) end";
const RAISE_COUNTER: &str =
    "if tonumber(redis.call('get', KEYS[1]) or 0) < tonumber(ARGV[1]) then redis.call('set', KEYS[1], ARGV[1]) end";

/// The only TTL that every setting of `ttl-min` and `ttl-max` allows.
const PROBE_TTL_MS: u64 = 30_000;

pub(super) enum Target<'a> {
    /// Only this connection is used, so that a later command can end the copy by closing it.
    Redis(&'a mut Connection),
    Cluster(Box<Server>),
}

impl Target<'_> {
    async fn run_all(&mut self, commands: &[Command]) -> Result<Vec<Frame>, Failure> {
        match self {
            Self::Redis(connection) => connection.pipeline(commands).await,
            Self::Cluster(port) => port.run_all(commands).await,
        }
    }
}

/// Returns a lock with an unused key.
pub(super) fn probe_lock(hold_count: Option<i64>) -> (Bytes, Lock) {
    let key = format!("{PROBE_PREFIX}{:032x}", random::rng().random::<u128>());
    (key.into(), Lock { owner: "leasehold".into(), hold_count, remaining_ms: PROBE_TTL_MS, ..Lock::default() })
}

/// Returns the command that acquires a lock, or extends it if its owner already holds it.
pub(super) fn put_command((key, lock): &(Bytes, Lock)) -> Command {
    let script = if lock.hold_count.is_some() { PUT_HASH } else { PUT_STRING };
    let args = [lock.owner.clone(), to_arg(lock.remaining_ms), to_arg(lock.hold_count.unwrap_or_default())];
    eval(script, std::slice::from_ref(key), &args)
}

/// Acquires each lock, or extends it if its owner already holds it.
pub(super) async fn put(target: &mut Target<'_>, locks: &[(Bytes, Lock)]) -> Result<(), Failure> {
    let replies = target.run_all(&locks.iter().map(put_command).collect::<Vec<_>>()).await?;
    let Some(((key, _), _)) = locks.iter().zip(replies).find(|(_, reply)| *reply != Frame::Integer(1)) else {
        return Ok(());
    };
    let problem =
        format!("a client acquired {:?} at the target during the copy: disconnect it", String::from_utf8_lossy(key));
    Err(super::rejected(problem))
}

/// Releases each lock if it still has this owner.
pub(super) async fn remove(target: &mut Target<'_>, locks: &[(Bytes, Lock)]) -> Result<(), Failure> {
    let to_command = |(key, lock): &(Bytes, Lock)| {
        let script = if lock.hold_count.is_some() { REMOVE_HASH } else { REMOVE_STRING };
        eval(script, std::slice::from_ref(key), std::slice::from_ref(&lock.owner))
    };
    target.run_all(&locks.iter().map(to_command).collect::<Vec<_>>()).await.map(drop)
}

/// Stores the latches of `locks`, and ignores all others.
pub(super) async fn put_latches(
    target: &mut Target<'_>,
    latches: &[Latch],
    locks: &[(Bytes, Lock)],
) -> Result<(), Failure> {
    let locks: BTreeMap<_, _> = locks.iter().map(|(key, lock)| (key, lock)).collect();
    let to_command = |latch: &Latch| {
        let lock = locks.get(&latch.lock)?;
        let args = [lock.owner.clone(), to_arg(lock.remaining_ms), to_arg(latch.remaining_ms)];
        Some(eval(PUT_LATCH, &[latch.lock.clone(), latch.key.clone()], &args))
    };
    target.run_all(&latches.iter().filter_map(to_command).collect::<Vec<_>>()).await.map(drop)
}

pub(super) async fn raise_counters(
    redis: &mut Target<'_>,
    keys: impl Iterator<Item = &Bytes>,
    to: u64,
) -> Result<(), Failure> {
    let commands: Vec<_> = keys.map(|key| eval(RAISE_COUNTER, std::slice::from_ref(key), &[to_arg(to)])).collect();
    redis.run_all(&commands).await.map(drop)
}

fn to_arg(number: impl ToString) -> Bytes {
    number.to_string().into()
}
