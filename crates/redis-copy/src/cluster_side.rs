//! Reads the locks, limits and latest token of the cluster. The Redis port cannot list keys, so this uses the native API.

use leasehold_client::{Client, ClientOptions, Holder, LockInfo, Mode};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_redis_semantics::names;

use super::selection::{PROBE_PREFIX, Selection};
use super::server::{Command, Server};
use super::snapshot::{Lock, Snapshot};
use super::write::{self, Target};

/// The error code of a namespace that is closed to Redis clients. A node that is stopping sends it too, but only for
/// Redisson's scripts.
const CLOSED_NAMESPACE_CODE: &str = "TRYAGAIN";

#[derive(Debug)]
pub(super) struct Limits {
    pub(super) ttl_ms_min: u64,
    pub(super) ttl_ms_max: u64,
    pub(super) name_bytes_max: u64,
    pub(super) owner_bytes_max: u64,
}

pub(super) struct ClusterSide {
    client: Client,
    pub(super) limits: Limits,
    /// The name of the application's principal, as of the last probe. Empty if it has none.
    principal: String,
    ttl_by_policy: Option<u64>,
}

impl ClusterSide {
    pub(super) async fn connect(args: &ClientArgs) -> Result<Self, Failure> {
        let client = connectivity::connect(args).await?;
        let all = leasehold_client::limits(client.options(), Some(&args.namespace)).await?.limits;
        let limit = |name: &str| match all.iter().find(|limit| limit.name == name) {
            Some(limit) => Ok(limit.value),
            None => Err(Failure::internal(format!("the cluster did not report the limit {name:?}"))),
        };
        let limits = Limits {
            ttl_ms_min: limit("ttl_ms_min")?,
            ttl_ms_max: limit("ttl_ms_max")?,
            name_bytes_max: limit("name_bytes_max")?,
            owner_bytes_max: limit("owner_bytes_max")?,
        };
        Ok(Self { client, limits, principal: String::new(), ttl_by_policy: None })
    }

    pub(super) fn options(&self) -> &ClientOptions {
        self.client.options()
    }

    /// Returns a token that is above all earlier ones, and below all later ones.
    ///
    /// The probe lock is acquired through `port` and read through the native API, which proves that both lead to the
    /// same cluster and namespace. Otherwise a move to Redis would find no locks, and succeed.
    pub(super) async fn probe(&mut self, port: &Server) -> Result<u64, Failure> {
        let namespace = &self.options().namespace;
        let problem = format!(
            "its locks do not appear in the namespace {namespace:?} at --endpoints: set --namespace to that of the \
             application's credential and database"
        );
        let elsewhere = port.failure(Exit::Usage, problem);
        let probe = [write::probe_lock(None)];
        let mut target = Target::Cluster(port.clone().into());
        if let Err(error) = port.connect().await?.try_call(write::put_command(&probe[0])).await? {
            // The port's namespace is closed. Had it been the one at --endpoints, its record would have let the probe in.
            return Err(if error.code == CLOSED_NAMESPACE_CODE { elsewhere } else { error.failure });
        }
        let lock = self.client.get(&String::from_utf8_lossy(&probe[0].0)).await?;
        write::remove(&mut target, &probe).await?;
        let holder = lock.holders.into_iter().next().ok_or(elsewhere)?;
        self.principal = holder.principal;
        Ok(holder.token)
    }

    /// Returns the TTL that the node's policy gives to a lock without one, or `None` if it rejects such a lock.
    pub(super) async fn ttl_by_policy(&mut self, port: &Server) -> Result<Option<u64>, Failure> {
        if self.ttl_by_policy.is_none() {
            let probe = [write::probe_lock(None)];
            let [(key, lock)] = &probe;
            let mut target = Target::Cluster(port.clone().into());
            let without_ttl: Command = vec!["SETNX".into(), key.clone(), lock.owner.clone()];
            let is_acquired = port.connect().await?.try_call(without_ttl).await?.is_ok();
            if is_acquired {
                let holders = self.client.get(&String::from_utf8_lossy(key)).await?.holders;
                self.ttl_by_policy =
                    holders.first().map(|holder| (holder.held_ms + holder.left_ms).min(self.limits.ttl_ms_max));
            } else {
                // The policy's error has the same code as an outage. Only an outage also rejects the lock with a TTL.
                write::put(&mut target, &probe).await?;
            }
            write::remove(&mut target, &probe).await?;
        }
        Ok(self.ttl_by_policy)
    }

    /// If `is_user_only` is set, only the locks of the application's principal are reported as unmatched.
    pub(super) async fn read(&self, selection: &Selection, is_user_only: bool) -> Result<Snapshot, Failure> {
        let mut snapshot = Snapshot::default();
        let is_own = |holder: &Holder| !holder.principal.is_empty() && holder.principal == self.principal;
        let is_of_application = |holder: &Holder| is_from_redis_port(holder) && (!is_user_only || is_own(holder));
        for info in self.client.list("").await? {
            if selection.matches(info.name.as_bytes()) {
                let lock = to_lock(&info).map_err(|what| format!("{what}: let that end first"));
                snapshot.insert(info.name.into(), lock);
            } else if !info.name.starts_with(PROBE_PREFIX) && info.holders.iter().any(is_of_application) {
                snapshot.unmatched.insert(info.name.into());
            }
        }
        Ok(snapshot)
    }
}

fn is_from_redis_port(holder: &Holder) -> bool {
    holder.metadata.starts_with("redis ")
}

fn to_lock(info: &LockInfo) -> Result<Lock, &'static str> {
    match &info.holders[..] {
        _ if info.delay_left_ms > 0 => Err("has a lock delay"),
        _ if !info.reservations.is_empty() => Err("has a reservation"),
        _ if info.waiter_count > 0 => Err("has a native client in its queue"),
        [holder] if holder.mode() == Mode::Exclusive && is_from_redis_port(holder) => Ok(Lock {
            owner: names::owner_to_value(&holder.owner),
            hold_count: names::decode_hold_count(&holder.value),
            remaining_ms: holder.left_ms,
            token: Some(holder.token),
            is_recounted: holder.version > 0,
        }),
        _ => Err("has a holder from another API"),
    }
}
