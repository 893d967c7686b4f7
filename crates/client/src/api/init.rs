//! Forms or restores a cluster.

use std::time::Duration;

use leasehold_proto::v1::init_request::Kind;
use leasehold_proto::v1::{InitRequest, InitResponse};

use crate::api::cluster::{CallKind, ClusterClient, call_with_failover_detailed};
use crate::api::detailed_error::DetailedError;
use crate::connection::grpc_channel::GrpcChannel;
use crate::error::Error;
use crate::options::ClientOptions;

/// The part of a backup that one message carries. A node accepts messages of up to 1 MiB.
const CHUNK_BYTES: usize = 256 << 10;

/// How [`init_cluster`] replaces a lost cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreRequest {
    /// The text from [`cluster_backup`](crate::cluster_backup). Without it, limits and principals are reset.
    pub backup: Option<String>,
    /// The principals with the `admin` role that are restored. All other admins are dropped.
    pub keep_admins: Vec<String>,
    /// How long the cluster grants nothing. Defaults to the longest time that a lease of the lost cluster can last.
    pub grace_period: Option<Duration>,
}

/// Forms a cluster from nodes that are all empty. Pass `restore` unless the cluster has never served. Endpoints are tried
/// in turn. After [`Error::Unavailable`], the cluster may have been formed: repeat the call, which then reports that it
/// changed nothing.
pub async fn init_cluster(options: &ClientOptions, restore: Option<&RestoreRequest>) -> Result<InitResponse, Error> {
    init_cluster_detailed(options, restore).await.map_err(|detailed| detailed.error)
}

/// Like [`init_cluster`], with the cause of each endpoint's failure. Only for `leasehold cluster init`.
#[doc(hidden)]
pub async fn init_cluster_detailed(
    options: &ClientOptions,
    restore: Option<&RestoreRequest>,
) -> Result<InitResponse, DetailedError> {
    let call = |channel: GrpcChannel| {
        let mut node = ClusterClient::new(channel);
        let messages = tokio_stream::iter(to_messages(restore));
        async move { node.init(messages).await }
    };
    // As for a read, a rejection holds for all attempts: had an earlier one formed the cluster, a retry would succeed.
    call_with_failover_detailed(options, CallKind::Init, call).await
}

fn to_messages(restore: Option<&RestoreRequest>) -> Vec<InitRequest> {
    let Some(restore) = restore else { return vec![InitRequest { kind: Kind::New.into(), ..Default::default() }] };
    let first = InitRequest {
        kind: if restore.backup.is_some() { Kind::FromBackup } else { Kind::WithoutBackup }.into(),
        backup: Vec::new(),
        keep_admins: restore.keep_admins.clone(),
        grace_period_ms: restore.grace_period.map(|length| length.as_millis().try_into().unwrap_or(u64::MAX)),
    };
    let chunks = restore.backup.as_deref().unwrap_or_default().as_bytes().chunks(CHUNK_BYTES);
    [first]
        .into_iter()
        .chain(chunks.map(|chunk| InitRequest { backup: chunk.to_vec(), ..Default::default() }))
        .collect()
}
