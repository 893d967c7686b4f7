//! The history of a lock.

use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{HistoryRequest, HistoryResponse};

use super::cluster::{CallKind, call_with_failover};
use crate::error::Error;
use crate::options::ClientOptions;

/// Returns the current and recent holders of the lock `name`. Returns at most `limit` entries, and never more than
/// 1,000. The first node that responds builds the history from the events that it keeps in memory, and from the
/// replicated history of a tracked lock.
pub async fn history(options: &ClientOptions, name: &str, limit: u32) -> Result<HistoryResponse, Error> {
    let request = HistoryRequest { namespace: options.namespace.clone(), name: name.to_owned(), limit };
    let call = |channel| async { LockServiceClient::new(channel).history(request.clone()).await };
    call_with_failover(options, CallKind::Read, call).await
}
