//! What Redis reports about the user of the lock connections, and whether the arguments agree with that.

use leasehold_command_io::exit::{Exit, Failure};
use sha2::{Digest, Sha256};

use super::plan::Problem;
use super::server::{Connection, Frame, command};
use super::url::RedisUrl;

const OTHER_LOGIN_OVERRIDE: &str = "(--allow-other-login skips this check)";
/// The last command of a connection that has used a lock, and is therefore no health check.
const LOCK_COMMANDS: [&str; 5] = ["eval", "evalsha", "set", "del", "exec"];
/// An access token identifies a client whatever its user name.
const ACCESS_TOKEN_PREFIX: &str = "lht_";

/// The result of `ACL GETUSER`.
#[derive(Debug, Default)]
pub(super) struct LockUser {
    pub(super) is_enabled: bool,
    /// SHA-256, in hexadecimal. Empty if the user needs no password.
    password_hashes: Vec<String>,
    pub(super) key_patterns: Vec<String>,
}

impl LockUser {
    /// Returns `None` if there is no such user.
    pub(super) async fn read(redis: &mut Connection, name: &str) -> Result<Option<Self>, Failure> {
        let Frame::Array(fields) = redis.call(command(&["ACL", "GETUSER", name])).await? else { return Ok(None) };
        let mut user = Self { is_enabled: true, ..Self::default() };
        user.add_fields(&fields);
        Ok(Some(user))
    }

    pub(super) async fn read_existing(redis: &mut Connection, name: &str) -> Result<Self, Failure> {
        let problem = format!("there is no user {name:?}: check --lock-user");
        Self::read(redis, name).await?.ok_or_else(|| redis.server.failure(Exit::Usage, problem))
    }

    fn add_fields(&mut self, fields: &[Frame]) {
        for pair in fields.chunks(2) {
            match (to_text(&pair[0]).as_deref(), pair.get(1)) {
                (Some("flags"), Some(Frame::Array(flags))) => {
                    self.is_enabled = !flags.contains(&Frame::BulkString("off".into()));
                }
                (Some("passwords"), Some(Frame::Array(hashes))) => {
                    self.password_hashes.extend(hashes.iter().filter_map(to_text));
                }
                // Redis 6.
                (Some("keys"), Some(Frame::Array(keys))) => self.key_patterns.extend(keys.iter().filter_map(to_text)),
                (Some("keys"), Some(rules)) => {
                    let rules = to_text(rules).unwrap_or_default();
                    let writable = rules.split(' ').filter_map(|rule| rule.split_once('~')).filter(|it| it.0 != "%R");
                    self.key_patterns.extend(writable.map(|(_, pattern)| pattern.to_owned()));
                }
                (Some("selectors"), Some(Frame::Array(selectors))) => {
                    for selector in selectors {
                        if let Frame::Array(fields) = selector {
                            self.add_fields(fields);
                        }
                    }
                }
                _ => {}
            }
        }
    }
}

fn to_text(frame: &Frame) -> Option<String> {
    let Frame::BulkString(bytes) = frame else { return None };
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// A line of `CLIENT LIST`.
#[derive(Debug)]
pub(super) struct RedisClient(String);

impl RedisClient {
    /// Returns the clients other than this connection, replication and Sentinel.
    pub(super) async fn list(redis: &mut Connection) -> Result<Vec<Self>, Failure> {
        let Frame::Integer(own_id) = redis.call(command(&["CLIENT", "ID"])).await? else {
            return Err(redis.invalid_reply());
        };
        let is_client = |client: &Self| {
            let name = client.field("name");
            let is_sentinel = name.starts_with("sentinel-") && (name.ends_with("-cmd") || name.ends_with("-pubsub"));
            client.field("id") != own_id.to_string() && !client.field("flags").contains(['S', 'M']) && !is_sentinel
        };
        Ok(redis.text(&["CLIENT", "LIST"]).await?.lines().map(|line| Self(line.to_owned())).filter(is_client).collect())
    }

    pub(super) fn field(&self, name: &str) -> &str {
        self.0.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
    }

    pub(super) fn is_health_check(&self) -> bool {
        ["auth", "quit"].contains(&self.field("cmd"))
    }

    pub(super) fn has_used_a_lock(&self) -> bool {
        LOCK_COMMANDS.contains(&self.field("cmd"))
    }
}

/// Compares the arguments with the application's login. Behind a proxy, that is the same on both sides.
pub(super) struct LoginCheck<'a> {
    pub(super) redis: &'a RedisUrl,
    pub(super) cluster: &'a RedisUrl,
    pub(super) lock_user: Option<&'a str>,
    pub(super) rules: Option<&'a LockUser>,
    pub(super) clients: &'a [RedisClient],
}

impl LoginCheck<'_> {
    pub(super) fn problems(&self) -> Vec<Problem> {
        let problems = [("--redis", self.check_database()), ("--cluster", self.check_credential())];
        let to_problem = |(flag, reason): (&str, Option<String>)| {
            Some(Problem::new(flag.as_bytes(), format!("{} {OTHER_LOGIN_OVERRIDE}", reason?)))
        };
        problems.into_iter().filter_map(to_problem).collect()
    }

    fn check_database(&self) -> Option<String> {
        let (ours, on_cluster) = (self.redis.database, self.cluster.database);
        let elsewhere = self.clients.iter().find(|client| {
            let database = client.field("db");
            Some(client.field("user")) == self.lock_user
                && database != ours.to_string()
                && (database != "0" || client.has_used_a_lock())
        });
        let (other, database) = match elsewhere {
            Some(client) => (format!("the lock client at {}", client.field("addr")), client.field("db").to_owned()),
            None if ours != on_cluster => ("--cluster".to_owned(), on_cluster.to_string()),
            None => return None,
        };
        Some(format!("has database {ours}, but {other} uses {database}: end both URLs with the application's database"))
    }

    fn check_credential(&self) -> Option<String> {
        let (name, hashes) = (self.lock_user?, self.rules.map_or(&[][..], |rules| &rules.password_hashes));
        let is_lock_user = match &self.cluster.password {
            None => name == "default" && hashes.is_empty(),
            Some(password) => {
                let hash = hex::encode(Sha256::digest(password));
                (hashes.is_empty() || hashes.contains(&hash))
                    && (password.starts_with(ACCESS_TOKEN_PREFIX)
                        || self.cluster.user.as_deref().unwrap_or("default") == name)
            }
        };
        (!is_lock_user).then(|| {
            format!(
                "does not log in as the Redis user {name:?} does, so the application could not use the copied locks: \
                 give it that user and its password"
            )
        })
    }
}
