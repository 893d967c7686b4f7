//! The leases of a lock's holders.

use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{GetLeasesRequest, HolderLease};

use super::cluster::{CallKind, call_with_failover};
use crate::error::Error;
use crate::options::ClientOptions;

/// Returns the leases of the first 1,000 holders of the lock `name`. The read is linearizable. Older nodes do not
/// support this call.
pub async fn holder_leases(options: &ClientOptions, name: &str) -> Result<Vec<HolderLease>, Error> {
    let request = GetLeasesRequest { namespace: options.namespace.clone(), name: name.to_owned() };
    let call = |channel| async { LockServiceClient::new(channel).get_leases(request.clone()).await };
    Ok(call_with_failover(options, CallKind::Read, call).await?.leases)
}
