//! Reads the locks, limits and latest token of the cluster. The Redis port cannot list keys, so this uses the native API.

use futures_util::future::try_join_all;
use leasehold_cli::args::ClientArgs;
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_client::{Client, LockInfo, Mode};
use leasehold_redis::names;

use super::server::Server;
use super::snapshot::{Lock, Selection, Snapshot};
use super::write;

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
        Ok(Self { client, limits })
    }

    /// Returns a token that is above all earlier ones, and below all later ones.
    ///
    /// The probe lock is acquired through `port` and read through the native API, which proves that both lead to the
    /// same cluster and namespace. Otherwise an export would find no locks, and succeed.
    pub(super) async fn probe_token(&self, port: &Server) -> Result<u64, Failure> {
        let probe = [write::probe_lock(None)];
        write::put(port, &probe).await?;
        let lock = self.client.get(&String::from_utf8_lossy(&probe[0].0)).await?;
        write::remove(port, &probe).await?;
        let namespace = &self.client.options().namespace;
        let problem = format!(
            "its locks do not appear in the namespace {namespace:?} at --endpoints: set --namespace to that of the \
             application's credential and database"
        );
        lock.holders.first().map(|holder| holder.token).ok_or_else(|| port.failure(Exit::Usage, problem))
    }

    pub(super) async fn read(&self, selection: &Selection) -> Result<Snapshot, Failure> {
        let mut snapshot = Snapshot::default();
        let prefixes = selection.prefixes();
        for info in try_join_all(prefixes.iter().map(|prefix| self.client.list(prefix))).await?.into_iter().flatten() {
            if selection.matches(info.name.as_bytes()) {
                let lock = to_lock(&info).map_err(|what| format!("{what}: let that end first"));
                snapshot.insert(info.name.into(), lock);
            }
        }
        Ok(snapshot)
    }
}

fn to_lock(info: &LockInfo) -> Result<Lock, &'static str> {
    match &info.holders[..] {
        _ if info.delay_left_ms > 0 => Err("has a lock delay"),
        _ if !info.reservations.is_empty() => Err("has a reservation"),
        _ if info.waiter_count > 0 => Err("has a native client in its queue"),
        [holder] if holder.mode() == Mode::Exclusive && holder.metadata.starts_with("redis ") => Ok(Lock {
            owner: names::owner_to_value(&holder.owner),
            hold_count: names::decode_hold_count(&holder.value),
            remaining_ms: holder.left_ms,
            token: Some(holder.token),
            is_recounted: holder.version > 0,
        }),
        _ => Err("has a holder from another API"),
    }
}
