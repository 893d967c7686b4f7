//! `cluster init`: receives the request with its backup, and passes it to the node.

use std::time::Duration;

use futures_util::{Stream, StreamExt};
use leasehold_consensus::{Backup, InitError, RestoreOptions};
use leasehold_proto::v1;
use leasehold_proto::v1::init_request::Kind;

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::CallTiming;
use crate::error::{CallError, CallResult};

/// The largest backup that the client library can fetch.
const BACKUP_BYTES_MAX: usize = 16 << 20;

/// An operator who omits `peers` on three machines, and initializes each, would get three clusters.
const PEERS_REQUIRED: &str = "this node listens beyond loopback, but has no peers, so it would form a cluster of its \
     own: set node-id and peers on every node, with the same list, and restart them. For a single node, use \
     --node-id 1 --peers 1=HOST:PORT, with its peer address";

impl AdminCalls {
    /// `messages` is read only after the client is authorized, so that no other client can make the node buffer a
    /// backup.
    pub(crate) async fn init(
        &self,
        messages: impl Stream<Item = tonic::Result<v1::InitRequest>> + Unpin,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::InitResponse> {
        let audit = self.context.begin_audit(client, AuditAction::Init);
        let initialized = async {
            self.context.check_secret_if_set(&client)?;
            let request = tokio::time::timeout_at(time.deadline(), receive(messages)).await;
            let restore = parse(request.map_err(|_| incomplete_request("timed out"))??)?;
            if self.context.options().is_exposed_without_peers && !self.context.node().has_cluster() {
                return Err(InitError::Rejected(PEERS_REQUIRED.to_owned()).into());
            }
            let backup = restore.as_ref().and_then(|restore| restore.backup.as_ref());
            if backup.is_some_and(|backup| backup.access_required) && self.context.options().security.is_none() {
                let problem = "the backup requires tokens, but this node has no TLS: restart the nodes with \
                               secret-file (generate one with `leasehold secret`)";
                return Err(InitError::Rejected(problem.to_owned()).into());
            }
            let outcome = self.context.node().init(restore, time.deadline()).await?;
            Ok(v1::InitResponse {
                cluster_id: outcome.cluster.to_string(),
                changed: outcome.is_changed,
                restored: outcome.cluster.is_restored(),
                rehearsal: outcome.cluster.is_rehearsal(),
            })
        };
        audit.finish(initialized.await, |response| if response.changed { "done" } else { "no_effect" })
    }
}

/// Returns the first message, with the whole backup.
async fn receive(
    mut messages: impl Stream<Item = tonic::Result<v1::InitRequest>> + Unpin,
) -> CallResult<v1::InitRequest> {
    let mut request: Option<v1::InitRequest> = None;
    while let Some(message) = messages.next().await {
        let message = message.map_err(|status| incomplete_request(status.message()))?;
        match &mut request {
            None => request = Some(message),
            Some(first) if first.backup.len() + message.backup.len() > BACKUP_BYTES_MAX => {
                return Err(CallError::invalid("backup", format!("is larger than {BACKUP_BYTES_MAX} bytes")));
            }
            Some(first) => first.backup.extend(message.backup),
        }
    }
    Ok(request.unwrap_or_default())
}

fn incomplete_request(reason: &str) -> CallError {
    InitError::Unavailable(format!("the request did not arrive in full: {reason}")).into()
}

/// Returns `None` for a cluster that has never served. A field that the kind does not use is an error, because ignoring
/// it could turn an intended restore into an empty cluster.
fn parse(request: v1::InitRequest) -> CallResult<Option<RestoreOptions>> {
    let grace_period = request.grace_period_ms.map(Duration::from_millis);
    match request.kind() {
        Kind::Unspecified => Err(CallError::invalid("kind", "required")),
        Kind::FromBackup => {
            let mut backup = Backup::parse(&String::from_utf8_lossy(&request.backup))
                .map_err(|error| CallError::invalid("backup", error.to_string()))?;
            backup.remove_admins(&request.keep_admins).map_err(|problem| CallError::invalid("keep_admins", problem))?;
            Ok(Some(RestoreOptions { backup: Some(backup), grace_period }))
        }
        _ if !request.backup.is_empty() || !request.keep_admins.is_empty() => {
            Err(CallError::invalid("kind", "must be KIND_FROM_BACKUP if `backup` or `keep_admins` is set"))
        }
        Kind::WithoutBackup => Ok(Some(RestoreOptions { backup: None, grace_period })),
        Kind::New if grace_period.is_some() => Err(CallError::invalid("grace_period_ms", "requires a restore")),
        Kind::New => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn message(kind: Kind, backup: &[u8]) -> v1::InitRequest {
        v1::InitRequest { kind: kind.into(), backup: backup.to_vec(), ..Default::default() }
    }

    #[tokio::test]
    async fn backup_is_joined_from_its_parts_up_to_the_limit() {
        let parts = [message(Kind::FromBackup, b"ab"), message(Kind::New, b"c")];
        assert_eq!(receive(stream::iter(parts).map(Ok)).await, Ok(message(Kind::FromBackup, b"abc")));
        let endless = stream::repeat(message(Kind::FromBackup, &[0; 1 << 16])).map(Ok);
        assert!(receive(endless).await.unwrap_err().to_string().starts_with("backup: is larger than"));
    }

    #[test]
    fn incomplete_restore_never_counts_as_a_new_cluster() {
        let with_grace_period = v1::InitRequest { grace_period_ms: Some(1), ..message(Kind::New, b"") };
        let requests =
            [v1::InitRequest::default(), message(Kind::FromBackup, b""), message(Kind::New, b"#"), with_grace_period];
        for request in requests {
            assert!(matches!(parse(request.clone()), Err(CallError::InvalidField { .. })), "{request:?}");
        }
    }
}
