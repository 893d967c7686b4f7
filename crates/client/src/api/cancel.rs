//! Cancels the waiters of an owner.

use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{CancelWaitersRequest, CancelWaitersResponse};

use super::cluster::{CallKind, call_with_failover};
use crate::error::Error;
use crate::options::ClientOptions;

/// Removes the waiters of `owner` from the queue of the lock `name`, and never affects a holder. Their acquires fail
/// with [`Error::Refused`] and the reason `WAIT_CANCELLED`. A principal may cancel its own waiters, and an admin all.
pub async fn cancel_waiters(options: &ClientOptions, name: &str, owner: &str) -> Result<CancelWaitersResponse, Error> {
    let request =
        CancelWaitersRequest { namespace: options.namespace.clone(), name: name.to_owned(), owner: owner.to_owned() };
    let call = |channel| async { LockServiceClient::new(channel).cancel_waiters(request.clone()).await };
    call_with_failover(options, CallKind::Idempotent, call).await
}
