//! Closes and opens a Redis for the lock user. Redis neither saves nor replicates a change of a user, so each change is
//! made and saved on the primary and on every replica.

use std::collections::BTreeSet;

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_redis_semantics::COPY_CLIENT_NAME;

use super::lock_user::{LockUser, RedisClient};
use super::selection::MARKER_PREFIX;
use super::server::{Connection, Frame, command};
use super::with_advice;

pub(super) const MANUAL_CUT_ADVICE: &str =
    "if this Redis does not allow that, disconnect the lock clients by other means, and add --cut-manually";

/// Those of Redis 8 and Valkey 9, which `CONFIG REWRITE` leaves out.
const BUILT_IN_MODULES: [&str; 2] = ["vectorset", "lua"];

/// The modules that only the config file loads, according to the operator. Redis does not report that.
pub(super) struct SafeModules {
    pub(super) names: BTreeSet<String>,
    pub(super) accepts_more: bool,
}

/// A primary and its replicas. The primary's connection belongs to the caller, who also copies through it.
///
/// No connection is ever opened again, so [`Self::evict_earlier_commands`] stops a command for good.
pub(super) struct RedisGroup {
    user: String,
    replicas: Vec<Connection>,
    /// The addresses of the unreachable servers.
    pub(super) skipped: Vec<String>,
    pub(super) modules: SafeModules,
}

impl RedisGroup {
    /// Connects to the servers in `pending`, and to their replicas.
    pub(super) async fn connect(
        primary: &mut Connection,
        user: &str,
        mut pending: Vec<String>,
        skips_unreachable: bool,
        modules: SafeModules,
    ) -> Result<Self, Failure> {
        let mut skipped = Vec::new();
        let (mut seen, mut replicas) = (BTreeSet::from([primary.server.url.address.clone()]), Vec::new());
        let mut processes = BTreeSet::from([process_id(primary).await?]);
        while let Some(address) = pending.pop() {
            if !seen.insert(address.clone()) {
                continue;
            }
            let mut server = primary.server.clone();
            server.url.address = address;
            match server.connect().await {
                Ok(mut replica) => {
                    // A server can have several addresses.
                    if processes.insert(process_id(&mut replica).await?) {
                        pending.extend(list_replicas(&mut replica).await?);
                        replicas.push(replica);
                    }
                }
                Err(_) if skips_unreachable => {
                    print_notice(&format!(
                        "warning: skipped the Redis at {}, which is unreachable. Remove it from the proxy now: if it \
                         returns, it can grant locks until you run this command again",
                        server.url.address
                    ));
                    skipped.push(server.url.address);
                }
                Err(failure) => {
                    let advice = "after a failover, this server could grant locks, because it was a replica or the \
                                  primary: start it, or, if it is gone for good, add --force";
                    return Err(with_advice(failure, advice));
                }
            }
        }
        Ok(Self { user: user.to_owned(), replicas, skipped, modules })
    }

    /// After a failover, the old primary can return as a second one, with outdated locks.
    pub(super) async fn ensure_one_primary(&mut self) -> Result<(), Failure> {
        for redis in &mut self.replicas {
            if !redis.text(&["INFO", "replication"]).await?.lines().any(|line| line == "role:slave") {
                let problem = "this server is a second primary: make the one that was replaced in the failover a replica \
                               of the other, and pass that as --redis";
                return Err(redis.server.failure(Exit::Rejected, problem));
            }
        }
        Ok(())
    }

    pub(super) fn replica_addresses(&self) -> impl Iterator<Item = String> {
        self.replicas.iter().map(|replica| replica.server.url.address.clone())
    }

    /// Disconnects every other `prepare` or `move`. One that was suspended could otherwise open Redis, or write to it,
    /// after this command has changed the owner. The record's version fences it only on the cluster.
    pub(super) async fn evict_earlier_commands(&mut self, primary: &mut Connection) -> Result<(), Failure> {
        for redis in self.replicas.iter_mut().chain([primary]) {
            for client in RedisClient::list(redis).await?.iter().filter(|it| it.field("name") == COPY_CLIENT_NAME) {
                redis.call(command(&["CLIENT", "KILL", "ID", client.field("id")])).await?;
            }
        }
        Ok(())
    }

    /// Saves the users unchanged, to find out in time whether a closed Redis would stay closed.
    pub(super) async fn check_can_save(&mut self, primary: &mut Connection) -> Result<(), Failure> {
        for redis in self.replicas.iter_mut().chain([primary]) {
            save_users(redis, &mut self.modules).await?;
        }
        Ok(())
    }

    /// Returns the address of a server on which the user is enabled or connected.
    pub(super) async fn find_open(&mut self, primary: &mut Connection) -> Result<Option<String>, Failure> {
        for redis in self.replicas.iter_mut().chain([primary]) {
            let is_enabled = LockUser::read(redis, &self.user).await?.is_some_and(|user| user.is_enabled);
            // A connection has the name of the default user until it logs in.
            let is_logged_in = |client: &RedisClient| self.user != "default" || client.has_used_a_lock();
            let is_user = |client: &RedisClient| client.field("user") == self.user && is_logged_in(client);
            if is_enabled || RedisClient::list(redis).await?.iter().any(is_user) {
                return Ok(Some(redis.server.url.address.clone()));
            }
        }
        Ok(None)
    }

    fn marker_key(&self) -> String {
        format!("{MARKER_PREFIX}{}", self.user)
    }

    /// Returns the id that was passed to [`Self::close`], unless Redis has lost it.
    pub(super) async fn closed_by(&self, primary: &mut Connection) -> Result<Option<u32>, Failure> {
        let Frame::BulkString(id) = primary.call(command(&["GET", &self.marker_key()])).await? else { return Ok(None) };
        Ok(String::from_utf8_lossy(&id).parse().ok())
    }

    /// Closes the primary last, because that starts the pause.
    pub(super) async fn close(&mut self, primary: &mut Connection, id: u32) -> Result<(), Failure> {
        primary.call(command(&["SET", &self.marker_key(), &id.to_string()])).await?;
        for redis in self.replicas.iter_mut().chain([&mut *primary]) {
            if LockUser::read(redis, &self.user).await?.is_some() {
                let kill = command(&["CLIENT", "KILL", "USER", &self.user]);
                redis.pipeline(&[command(&["ACL", "SETUSER", &self.user, "off"]), kill]).await?;
            }
            save_users(redis, &mut self.modules).await?;
        }
        match self.find_open(primary).await? {
            Some(address) => Err(super::rejected(format!("{address} is still open: something enables the lock user"))),
            None => Ok(()),
        }
    }

    /// Opens the primary first, because that ends the pause. A Redis that cannot save must not prolong the pause, so that
    /// is not checked first: at worst, a restart closes it again.
    pub(super) async fn open(&mut self, primary: &mut Connection) -> Result<(), Failure> {
        for redis in [&mut *primary].into_iter().chain(&mut self.replicas) {
            if LockUser::read(redis, &self.user).await?.is_some() {
                redis.call(command(&["ACL", "SETUSER", &self.user, "on"])).await?;
                save_users(redis, &mut self.modules).await?;
            }
        }
        primary.call(command(&["DEL", &self.marker_key()])).await.map(drop)
    }
}

pub(super) async fn list_replicas(redis: &mut Connection) -> Result<Vec<String>, Failure> {
    // For example `slave0:ip=10.0.0.10,port=6379,state=online`.
    let to_address = |line: &str| {
        let (host, rest) = line.strip_prefix("slave")?.split_once(":ip=")?.1.split_once(",port=")?;
        let port = rest.split(',').next()?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    };
    Ok(redis.text(&["INFO", "replication"]).await?.lines().filter_map(to_address).collect())
}

async fn process_id(redis: &mut Connection) -> Result<String, Failure> {
    let info = redis.text(&["INFO", "server"]).await?;
    Ok(info.lines().find_map(|line| line.strip_prefix("run_id:")).unwrap_or(&redis.server.url.address).to_owned())
}

impl SafeModules {
    /// Returns a module that Redis might load twice after `CONFIG REWRITE`.
    async fn find_other(&mut self, redis: &mut Connection) -> Result<Option<String>, Failure> {
        let info = redis.text(&["INFO", "modules"]).await?;
        let names = info.lines().filter_map(|line| line.strip_prefix("module:name=")?.split(',').next());
        let mut loaded = names.filter(|name| !BUILT_IN_MODULES.contains(name)).map(str::to_owned);
        if self.accepts_more {
            for name in loaded.by_ref().filter(|name| self.names.insert(name.clone())) {
                leasehold_command_io::output::print_notice(&format!(
                    "leasehold: --force adds the module {name:?} to the config file of Redis: if its command line or an \
                     included file loads it too, remove that line before Redis restarts"
                ));
            }
        }
        Ok(loaded.find(|name| !self.names.contains(name)))
    }
}

async fn save_users(redis: &mut Connection, modules: &mut SafeModules) -> Result<(), Failure> {
    let saved = match redis.call(command(&["ACL", "SAVE"])).await {
        // If there is an ACL file, the config file cannot hold users. Only the text shows that there is none: a file that
        // cannot be written has the code `ERR` too, and the documented permissions do not include `CONFIG GET`. With any
        // other text, the command fails.
        Err(failure) if failure.message.contains("not configured to use an ACL file") => {
            if let Some(module) = modules.find_other(redis).await? {
                let problem = format!(
                    "saving the users would add the module {module:?} to the config file, and Redis does not start if \
                     its command line or an included file loads it too, as in the official images: give Redis an \
                     aclfile, or add --cut-manually and close Redis yourself with ACL SETUSER and CLIENT KILL USER (if \
                     only the config file itself loads modules, run `prepare` with --force)"
                );
                return Err(redis.server.failure(Exit::Rejected, problem));
            }
            redis.call(command(&["CONFIG", "REWRITE"])).await
        }
        saved => saved,
    };
    saved.map(drop).map_err(|failure| match failure.exit {
        Exit::Rejected => with_advice(
            failure,
            format!("a restart could reopen this Redis, unless it can save its users: give it a writable aclfile, or, {MANUAL_CUT_ADVICE}"),
        ),
        _ => failure,
    })
}
