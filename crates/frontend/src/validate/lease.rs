//! Validates lease and session requests.

use leasehold_proto::v1::{self, OpenSessionRequest};
use leasehold_state_machine::{FencingToken, Limits, OpenSession, RENEWALS_MAX, RenewLease};

use super::{lease_id, rules, session_id, ttl_or_default};
use crate::error::CallResult;

pub(crate) fn open_session_request(
    message: OpenSessionRequest,
    namespace: String,
    limits: &Limits,
) -> CallResult<OpenSession> {
    let session = session_id("session", &message.session)?;
    let OpenSessionRequest { owner, metadata, ttl_ms, .. } = message;
    let open = OpenSession { session, namespace, ttl_ms: ttl_or_default(ttl_ms), owner, metadata };
    rules::check_open_session(&open, limits)?;
    Ok(open)
}

/// Validates the leases of a renewal request, preserving their order.
pub(crate) fn renewals(leases: &[v1::RenewLease]) -> CallResult<Vec<RenewLease>> {
    // Check the count before doing any per-item work.
    rules::check_count("leases", leases.len(), RENEWALS_MAX)?;
    let to_renewal = |(i, renewal): (usize, &v1::RenewLease)| {
        Ok(RenewLease {
            lease: lease_id(&format!("leases[{i}].lease"), &renewal.lease)?,
            ttl_ms: (renewal.ttl_ms != 0).then_some(renewal.ttl_ms),
            exact_for_token: (renewal.exact_for_token != 0).then_some(FencingToken(renewal.exact_for_token)),
        })
    };
    let leases: Vec<_> = leases.iter().enumerate().map(to_renewal).collect::<CallResult<_>>()?;
    rules::check_renewals(&leases)?;
    Ok(leases)
}
