//! Generates the commands that present a lock as another Redis type (a hash with a hold count, an unlock latch, a
//! fencing counter or a signal list), and those with an absolute expiry time.

use std::time::{SystemTime, UNIX_EPOCH};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::generate::{Command, TTLS_MS};
use super::known_differences::KnownDifference::{self, NoWrongType, SignalWhileFree, TokenValue};

const ENTER: &str = "
    local lock, owner = KEYS[1], ARGV[1]
    if redis.call('exists', lock) == 1 and redis.call('hexists', lock, owner) == 0 then return nil end
    local count = redis.call('hincrby', lock, owner, 1)
    redis.call('pexpire', lock, ARGV[2])
    return count";
const ENTER_FENCED: &str = "
    local lock, owner = KEYS[1], ARGV[1]
    if redis.call('exists', lock) == 1 and redis.call('hexists', lock, owner) == 0 then return -1 end
    local token = redis.call('incr', KEYS[2])
    redis.call('hincrby', lock, owner, 1)
    redis.call('pexpire', lock, ARGV[2])
    return token";
/// Returns the remaining hold count. With a second key, records it in that latch for retries, for as long as a node
/// keeps a latch.
const LEAVE: &str = "
    local lock, latch, owner = KEYS[1], KEYS[2], ARGV[1]
    local recorded = latch and redis.call('get', latch)
    if recorded then return tonumber(recorded) end
    if redis.call('hexists', lock, owner) ~= 1 then return nil end
    local count = redis.call('hincrby', lock, owner, -1)
    if count < 1 then redis.call('del', lock) else redis.call('pexpire', lock, ARGV[2]) end
    if latch then redis.call('set', latch, count, 'px', 300000) end
    return count";
const RENEW: &str = "
    local renewed = {}
    for i, lock in ipairs(KEYS) do
      local held = redis.call('hexists', lock, ARGV[i + 1])
      if held == 1 then redis.call('pexpire', lock, ARGV[1]) end
      table.insert(renewed, held)
    end
    return renewed";
const SET_FENCED: &str =
    "if redis.call('set', KEYS[1], ARGV[1], 'nx', 'px', ARGV[2]) then return redis.call('incr', KEYS[2]) end return 0";
const RELEASE_AND_SIGNAL: &str = "
    if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
    redis.call('del', KEYS[2])
    redis.call('lpush', KEYS[2], 1)
    redis.call('pexpire', KEYS[2], 600000)
    return redis.call('del', KEYS[1])";

/// Weighted pipelines. [`LockViewGenerator::next_pipeline`] replaces the words that start with `$`.
const PIPELINES: &[(u32, &[&str])] = &[
    (12, &["EVAL $enter 1 $hash $owner $ttl", "PTTL $hash"]),
    (6, &["EVAL $enter_fenced 2 $hash $counter $owner $ttl", "HGET $hash $owner"]),
    (8, &["EVAL $leave 1 $hash $owner $ttl", "PTTL $hash"]),
    // The latch is reused until it is deleted, so many of these are retries, often on another connection.
    (14, &["EVAL $leave 2 $hash $latch $owner $ttl", "HGET $hash $owner"]),
    (4, &["GET $latch", "EXISTS $latch", "PTTL $latch", "DEL $latch", "EXISTS $latch", "HGET $hash $owner"]),
    (2, &["DEL $latch", "EVAL $leave 2 $hash $latch $owner $ttl"]),
    // This is the longest TTL, because a node never shortens locks that it renews together.
    (5, &["EVAL $renew 2 $hash $other_hash 36000000 $owner w1", "PTTL $hash", "PTTL $other_hash"]),
    (5, &["HEXISTS $hash $owner", "HGET $hash $owner", "EXISTS $hash"]),
    (2, &["MULTI", "HINCRBY $hash $owner 2", "PEXPIRE $hash $ttl", "EXEC"]),
    (2, &["EVAL $enter 1 $hash $owner $ttl", "HINCRBY $hash $owner 1", "PTTL $hash"]),
    (1, &["SET $hash $owner NX PX $ttl", "EXISTS $hash", "DEL $hash"]),
    (1, &["GET $hash"]),
    (1, &["HEXISTS $string $owner"]),
    (3, &["EVAL $set_fenced 2 $string $counter $owner $ttl", "GET $string"]),
    (1, &["INCR $counter"]),
    (2, &["SET $string $owner NX PXAT $unix_ms", "PTTL $string"]),
    (2, &["SET $string $owner EXAT $unix_s NX", "PTTL $string"]),
    (2, &["PEXPIREAT $string $unix_ms", "PTTL $string"]),
    (2, &["EXPIREAT $string $unix_s", "PTTL $string"]),
    (1, &["PEXPIREAT $string 1"]),
    (3, &["DEL $string"]),
    (2, &["SET $signalled w1 NX PX $ttl", "EVAL $release_and_signal 2 $signalled $signal w1", "BLPOP $signal 10"]),
    (1, &["SET $signalled w1 NX PX $ttl", "EVAL $release_and_signal 2 $signalled $signal w2", "BLPOP $signal 0.01"]),
    (1, &["DEL $signalled", "BLPOP $signal 0.01"]),
];

/// The start of each command whose reply may differ although the node accepts it.
const ALLOWED_DIFFERENCES: [(&str, KnownDifference); 4] = [
    ("EVAL $enter_fenced", TokenValue),
    ("EVAL $set_fenced", TokenValue),
    ("GET $hash", NoWrongType),
    ("HEXISTS $string", NoWrongType),
];

pub(crate) struct LockViewGenerator {
    seed: u64,
    deleted_latch_count: usize,
}

impl LockViewGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, deleted_latch_count: 0 }
    }

    pub(crate) fn next_pipeline(&mut self, rng: &mut StdRng) -> Vec<Command> {
        let lines = PIPELINES.choose_weighted(rng, |(weight, _)| *weight).map_or(&[][..], |(_, lines)| lines);
        let (seed, hash_number) = (self.seed, rng.random_range(0..2));
        let owner = if rng.random_ratio(3, 4) { "w1" } else { "w2" };
        let ttl_ms = TTLS_MS[rng.random_range(0..TTLS_MS.len())];
        let unix_ms = unix_time_ms() + u128::from(ttl_ms);
        let lock = |word: &str| match word {
            "$hash" => Some(format!("d{seed}-hash-{hash_number}")),
            "$other_hash" => Some(format!("d{seed}-hash-{}", 1 - hash_number)),
            "$string" => Some(format!("d{seed}-string")),
            "$signalled" => Some(format!("lock:d{seed}")),
            _ => None,
        };
        let expand = |word: &str| match word {
            "$latch" => format!("redisson_unlock_latch:{{d{seed}}}:{}", self.deleted_latch_count),
            "$counter" => format!("d{seed}-counter"),
            "$signal" => format!("lock-signal:d{seed}"),
            "$owner" => owner.into(),
            "$ttl" => ttl_ms.to_string(),
            "$unix_ms" => unix_ms.to_string(),
            "$unix_s" => (unix_ms / 1000).to_string(),
            "$enter" => ENTER.into(),
            "$enter_fenced" => ENTER_FENCED.into(),
            "$leave" => LEAVE.into(),
            "$renew" => RENEW.into(),
            "$set_fenced" => SET_FENCED.into(),
            "$release_and_signal" => RELEASE_AND_SIGNAL.into(),
            _ => lock(word).unwrap_or_else(|| word.into()),
        };
        let to_command = |line: &&str| {
            let (args, keys) = (line.split(' ').map(expand).collect(), line.split(' ').filter_map(lock).collect());
            let allowed = ALLOWED_DIFFERENCES.iter().find(|(start, _)| line.starts_with(start)).map(|entry| entry.1);
            let allowed_difference = allowed.or(lines.contains(&"DEL $signalled").then_some(SignalWhileFree));
            Command { allowed_difference, ..Command::new(args, keys, line.starts_with("PTTL")) }
        };
        let commands = lines.iter().map(to_command).collect();
        self.deleted_latch_count += usize::from(lines.contains(&"DEL $latch"));
        commands
    }
}

#[expect(clippy::disallowed_methods, reason = "PXAT and EXAT take a wall-clock time")]
fn unix_time_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}
