//! Reads the locks and counters of a real Redis.

use bytes::Bytes;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::format_duration_ms;
use leasehold_redis_semantics::{CompanionKey, names};

use super::cluster_side::Limits;
use super::selection::{Selection, matches_any};
use super::server::{Connection, Frame, Server, command, eval};
use super::snapshot::{Latch, Lock, Snapshot};

/// Each `SCAN` costs a round trip. Redis serves no other client meanwhile, which is about 0.1 s for this many keys.
const KEYS_PER_SCAN: &str = "100000";
const KEYS_PER_SCRIPT: usize = 1_000;
const NO_TTL: &str = "has no TTL: set one, allow that with redis.set-without-ttl on the nodes, narrow the patterns, or \
                      list it in --counters if it is a counter";
const UNUSABLE: &str = "matches the patterns, but the lock user may not use it, so it would be left behind: add it to \
                        that user's keys, or narrow the patterns (--allow-unmatched skips this check)";
/// Returns the fields of a [`Row`] for each key. Values are truncated, far above the length of any owner.
pub(super) const READ_SCRIPT: &str = "
    local rows = {}
    for index, key in ipairs(KEYS) do
        local kind, value, count = redis.call('type', key).ok, '', ''
        if kind == 'string' then
            value = redis.call('getrange', key, 0, 1023)
        elseif kind == 'hash' and redis.call('hlen', key) == 1 then
            value, count = unpack(redis.call('hgetall', key))
        end
        rows[index] = {kind, redis.call('pttl', key), value, count}
    end
    return rows";

/// Connects, and checks that the server is a primary with the whole keyspace.
pub(super) async fn connect(server: &Server) -> Result<Connection, Failure> {
    let mut connection = server.connect().await?;
    let info = connection.text(&["INFO"]).await?;
    let has = |field| info.lines().any(|line| line == field);
    let problem = if has("server_name:leasehold") {
        "this is a Leasehold node: pass it as --cluster"
    } else if has("cluster_enabled:1") {
        "Redis Cluster is not supported: use double locking (see docs/migrate.md)"
    } else if !has("role:master") {
        "this is a replica or a Sentinel: use the address of the primary"
    } else {
        return Ok(connection);
    };
    Err(server.failure(Exit::Usage, problem))
}

pub(super) async fn read(redis: &mut Connection, selection: &Selection, limits: &Limits) -> Result<Snapshot, Failure> {
    let mut keys = selection.counters.clone();
    for pattern in selection.scan_patterns() {
        keys.extend(scan(redis, &pattern, selection).await?);
    }
    let keys = Vec::from_iter(keys);
    let scripts: Vec<_> = keys.chunks(KEYS_PER_SCRIPT).map(|page| eval(READ_SCRIPT, page, &[])).collect();
    let mut snapshot = Snapshot::default();
    for (page, rows) in keys.chunks(KEYS_PER_SCRIPT).zip(redis.pipeline(&scripts).await?) {
        let Frame::Array(rows) = rows else { return Err(redis.invalid_reply()) };
        for (key, row) in page.iter().cloned().zip(rows) {
            let row = Row::parse(row).ok_or_else(|| redis.invalid_reply())?;
            match key_role(&key, selection) {
                Some(KeyRole::Counter) => match row.to_counter() {
                    Some(value) => drop(snapshot.counters.insert(key, value)),
                    None => snapshot.insert(key, Err("is not a counter: check --counters".to_owned())),
                },
                Some(KeyRole::Latch { lock }) if row.value == "0" && row.remaining_ms > 0 => {
                    snapshot.latches.push(Latch { key, lock, remaining_ms: row.remaining_ms.unsigned_abs() });
                }
                Some(KeyRole::Lock) if row.kind != "none" => match row.to_lock(&key, limits) {
                    Ok(lock) if row.remaining_ms < 0 => {
                        snapshot.insert(key.clone(), Err(NO_TTL.to_owned()));
                        snapshot.without_ttl.push((key, lock));
                    }
                    lock => snapshot.insert(key, lock),
                },
                Some(KeyRole::Unmatched) if row.to_lock(&key, limits).is_ok() => drop(snapshot.unmatched.insert(key)),
                Some(KeyRole::Unusable) if row.to_lock(&key, limits).is_ok() => {
                    snapshot.insert(key, Err(UNUSABLE.to_owned()))
                }
                _ => {}
            }
        }
    }
    Ok(snapshot)
}

async fn scan(redis: &mut Connection, pattern: &str, selection: &Selection) -> Result<Vec<Bytes>, Failure> {
    let (mut keys, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let reply = redis.call(command(&["SCAN", &cursor, "MATCH", pattern, "COUNT", KEYS_PER_SCAN])).await?;
        let Frame::Array(reply) = reply else { return Err(redis.invalid_reply()) };
        let [Frame::BulkString(next), Frame::Array(page)] = &reply[..] else { return Err(redis.invalid_reply()) };
        for key in page {
            let Frame::BulkString(key) = key else { return Err(redis.invalid_reply()) };
            // Copied, so that the key does not keep the whole reply in memory.
            keys.extend(key_role(key, selection).map(|_| Bytes::copy_from_slice(key)));
        }
        if next == "0" {
            return Ok(keys);
        }
        cursor = String::from_utf8_lossy(next).into_owned();
    }
}

enum KeyRole {
    Lock,
    Counter,
    Latch {
        lock: Bytes,
    },
    /// See [`Snapshot::unmatched`].
    Unmatched,
    /// It matches the patterns, but the lock user cannot have written it.
    Unusable,
}

pub(super) fn is_lock_key(key: &[u8], selection: &Selection) -> bool {
    matches!(key_role(key, selection), Some(KeyRole::Lock | KeyRole::Unusable))
}

/// Returns `None` for a key that is not copied.
fn key_role(key: &[u8], selection: &Selection) -> Option<KeyRole> {
    // Redisson puts a lock's name in braces, unless it already has some.
    let selected_lock = |tagged: &str| {
        let bare = tagged.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        let name = bare.into_iter().chain([tagged]).find(|name| selection.matches(name.as_bytes()))?;
        Some(Bytes::from(name.to_owned()))
    };
    match CompanionKey::parse(key) {
        _ if selection.counters.contains(key) => Some(KeyRole::Counter),
        Some(CompanionKey::TokenCounter(tagged)) => selected_lock(tagged).map(|_| KeyRole::Counter),
        Some(CompanionKey::Latch) => {
            // The key is PREFIX:LOCK:REQUEST_ID.
            let (tagged, _) = std::str::from_utf8(key).ok()?.split_once(':')?.1.rsplit_once(':')?;
            selected_lock(tagged).map(|lock| KeyRole::Latch { lock })
        }
        Some(CompanionKey::Channel | CompanionKey::SignalList(_)) => None,
        None if selection.usable.as_ref().is_some_and(|usable| !matches_any(usable, key)) => {
            selection.must_report_unusable(key).then_some(KeyRole::Unusable)
        }
        None if selection.matches(key) => Some(KeyRole::Lock),
        None => matches_any(&selection.watched, key).then_some(KeyRole::Unmatched),
    }
}

struct Row {
    /// The result of `TYPE`.
    kind: Bytes,
    /// Negative if the key has no TTL.
    remaining_ms: i64,
    /// The value of a string, or the only field of a hash.
    value: Bytes,
    /// The value of that field.
    count: Bytes,
}

impl Row {
    fn parse(row: Frame) -> Option<Self> {
        use Frame::{Array, BulkString, Integer};
        let Array(fields) = row else { return None };
        let [BulkString(kind), Integer(remaining_ms), BulkString(value), BulkString(count)] =
            <[Frame; 4]>::try_from(fields).ok()?
        else {
            return None;
        };
        Some(Self { kind, remaining_ms, value, count })
    }

    fn to_counter(&self) -> Option<u64> {
        if self.kind == "none" { Some(0) } else { parse_number(&self.value).filter(|_| self.kind == "string") }
    }

    fn to_lock(&self, key: &[u8], limits: &Limits) -> Result<Lock, String> {
        let hold_count = parse_number::<i64>(&self.count).filter(|count| *count > 0);
        let remaining_ms = self.remaining_ms.unsigned_abs();
        let problem = if self.kind != "string" && hold_count.is_none() {
            format!("is a {} and not a supported lock: narrow the patterns", self.kind.escape_ascii())
        } else if key.is_empty() || key.len() as u64 > limits.name_bytes_max || names::key_to_lock_name(key).is_err() {
            format!("is not a valid lock name: use 1 to {} bytes of printable UTF-8", limits.name_bytes_max)
        } else if names::value_to_owner(&self.value).len() as u64 > limits.owner_bytes_max {
            format!("has a value above owner-max ({} bytes): narrow the patterns", limits.owner_bytes_max)
        } else if remaining_ms > limits.ttl_ms_max {
            format!("has a TTL above ttl-max ({}): raise that limit", format_duration_ms(limits.ttl_ms_max))
        } else {
            return Ok(Lock { owner: self.value.clone(), hold_count, remaining_ms, ..Lock::default() });
        };
        Err(problem)
    }
}

fn parse_number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}
