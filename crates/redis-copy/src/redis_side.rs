//! Reads the locks, counters and clients of a real Redis.

use bytes::Bytes;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::format_duration_ms;
use leasehold_redis::{CompanionKey, names};

use super::cluster_side::Limits;
use super::server::{Connection, Frame, Server, command, eval};
use super::snapshot::{Latch, Lock, Selection, Snapshot};

/// Keys per `SCAN` and per script. Redis serves no other client meanwhile.
const PAGE_SIZE: usize = 1_000;
/// Returns the fields of a [`Row`] for each key. Values are truncated, far above the length of any owner.
const READ_SCRIPT: &str = "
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

pub(super) struct RedisSide<'a>(Connection<'a>);

impl<'a> RedisSide<'a> {
    /// Connects, and checks that the server is a primary with the whole keyspace.
    pub(super) async fn connect(server: &'a Server) -> Result<Self, Failure> {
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
            return Ok(Self(connection));
        };
        Err(server.failure(Exit::Usage, problem))
    }

    /// Returns why lock clients may still reach Redis, if they may.
    pub(super) async fn find_clients(&mut self, lock_user: Option<&str>) -> Result<Option<String>, Failure> {
        // This precedes the search for clients, so that a dry run also sends it while the application is connected.
        let enabled_user = match lock_user {
            Some(user) => self.is_enabled(user).await?.then_some(user),
            None => None,
        };
        let Frame::Integer(own_id) = self.0.call(command(&["CLIENT", "ID"])).await? else {
            return Err(self.0.invalid_reply());
        };
        let own_id = own_id.to_string();
        for client in self.0.text(&["CLIENT", "LIST"]).await?.lines() {
            let field = |name| client.split(' ').find_map(|field| field.strip_prefix(name)).unwrap_or_default();
            let is_replica = field("flags=").contains('S');
            if field("id=") != own_id && !is_replica && lock_user.is_none_or(|user| user == field("user=")) {
                let hint = if lock_user.is_none() { ", or name their user with --lock-user" } else { "" };
                return Ok(Some(format!("Redis has a client at {}: close the lock connections{hint}", field("addr="))));
            }
        }
        Ok(enabled_user.map(|user| format!("the Redis user {user:?} is enabled: run ACL SETUSER {user} off")))
    }

    async fn is_enabled(&mut self, user: &str) -> Result<bool, Failure> {
        let Frame::Array(rules) = self.0.call(command(&["ACL", "GETUSER", user])).await? else {
            return Err(self.0.server.failure(Exit::Usage, format!("there is no user {user:?}: check --lock-user")));
        };
        let is_disabled =
            |flags: &Frame| matches!(flags, Frame::Array(flags) if flags.contains(&Frame::BulkString("off".into())));
        Ok(!rules.get(1).is_some_and(is_disabled))
    }

    pub(super) async fn read(&mut self, selection: &Selection, limits: &Limits) -> Result<Snapshot, Failure> {
        let mut keys = self.scan(selection).await?;
        keys.extend(selection.counters.iter().cloned());
        let mut snapshot = Snapshot::default();
        for page in keys.chunks(PAGE_SIZE) {
            let Frame::Array(rows) = self.0.call(eval(READ_SCRIPT, page, &[])).await? else {
                return Err(self.0.invalid_reply());
            };
            for (key, row) in page.iter().cloned().zip(rows) {
                let row = Row::parse(row).ok_or_else(|| self.0.invalid_reply())?;
                match key_role(&key, selection) {
                    Some(KeyRole::Counter) => match row.to_counter() {
                        Some(value) => drop(snapshot.counters.insert(key, value)),
                        None => snapshot.insert(key, Err("is not a counter: check --counters".to_owned())),
                    },
                    Some(KeyRole::Latch { lock }) if row.value == "0" && row.remaining_ms > 0 => {
                        snapshot.latches.push(Latch { key, lock, remaining_ms: row.remaining_ms.unsigned_abs() });
                    }
                    Some(KeyRole::Lock) if row.kind != "none" => {
                        snapshot.insert(key.clone(), row.to_lock(&key, limits))
                    }
                    _ => {}
                }
            }
        }
        Ok(snapshot)
    }

    /// Filters the keys here, because `MATCH` would need one pass over the keyspace for each pattern.
    async fn scan(&mut self, selection: &Selection) -> Result<Vec<Bytes>, Failure> {
        let (mut keys, mut cursor) = (Vec::new(), "0".to_owned());
        loop {
            let reply = self.0.call(command(&["SCAN", &cursor, "COUNT", &PAGE_SIZE.to_string()])).await?;
            let Frame::Array(reply) = reply else { return Err(self.0.invalid_reply()) };
            let [Frame::BulkString(next), Frame::Array(page)] = &reply[..] else { return Err(self.0.invalid_reply()) };
            for key in page {
                let Frame::BulkString(key) = key else { return Err(self.0.invalid_reply()) };
                // Copied, so that the key does not keep the whole reply in memory.
                keys.extend(key_role(key, selection).map(|_| Bytes::copy_from_slice(key)));
            }
            if next == "0" {
                return Ok(keys);
            }
            cursor = String::from_utf8_lossy(next).into_owned();
        }
    }
}

enum KeyRole {
    Lock,
    Counter,
    Latch { lock: Bytes },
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
        None => selection.matches(key).then_some(KeyRole::Lock),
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
        } else if self.remaining_ms < 0 {
            "has no TTL: set one, narrow the patterns, or list it in --counters if it is a counter".to_owned()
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
