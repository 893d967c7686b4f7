//! The grants of one lock that clients have observed, and the bounds on when each was made.

use std::collections::BTreeMap;

use crate::clock::Moment;
use crate::history::{Mode, Record, Response, are_compatible};

/// A grant that appeared in the response to an acquire or a read.
pub(super) struct ReportedGrant<'a> {
    pub(super) token: u64,
    pub(super) mode: Mode,
    /// `None` if only a read has shown the grant.
    pub(super) lease: Option<&'a str>,
    /// For a conversion that a client received, the token that it replaced.
    pub(super) replaced_token: Option<u64>,
    /// The start of the first acquire that returned the grant, or the start of time if none did.
    pub(super) earliest_grant_time: Moment,
    /// When the first response that shows the grant arrived.
    pub(super) latest_grant_time: Moment,
}

/// Returns all grants of the lock that any client observed, in token order.
pub(super) fn reported_grants<'a>(records: &[&'a Record]) -> Vec<ReportedGrant<'a>> {
    let mut grants = BTreeMap::new();
    // Acquires come first, because a read shows neither the lease of a grant nor when it was requested.
    for record in records {
        add_acquired_grant(&mut grants, record);
    }
    for record in records {
        add_read_grants(&mut grants, record);
    }
    grants.into_values().collect()
}

/// Retries and duplicates of a request return the same token. The grant was made once: after the first of these calls
/// began, and before the first of them completed.
fn add_acquired_grant<'a>(grants: &mut BTreeMap<u64, ReportedGrant<'a>>, record: &'a Record) {
    let Some((acquire, token, lease)) = record.as_grant() else { return };
    let Some(completed_at) = record.completed_at else { return };
    let grant = grants.entry(token).or_insert(ReportedGrant {
        token,
        mode: acquire.mode,
        lease: Some(lease),
        replaced_token: acquire.replaces,
        earliest_grant_time: record.invoked_at,
        latest_grant_time: completed_at,
    });
    grant.earliest_grant_time = grant.earliest_grant_time.min(record.invoked_at);
    grant.latest_grant_time = grant.latest_grant_time.min(completed_at);
}

/// Every holder that a read returns was granted before that read completed. If no acquire returned its token, its
/// client never received the response or is not recorded, and nothing bounds how early the grant was made.
fn add_read_grants(grants: &mut BTreeMap<u64, ReportedGrant<'_>>, record: &Record) {
    let Response::Read { holders, .. } = &record.response else { return };
    let Some(completed_at) = record.completed_at else { return };
    for holder in holders {
        let grant = grants.entry(holder.token).or_insert(ReportedGrant {
            token: holder.token,
            mode: holder.mode,
            lease: None,
            replaced_token: None,
            earliest_grant_time: Moment::default(),
            latest_grant_time: completed_at,
        });
        grant.latest_grant_time = grant.latest_grant_time.min(completed_at);
    }
}

/// Returns, for each grant, the earliest time by which a conflicting grant with a higher token had been made. The grant
/// must have ended by then. `grants` must be in token order.
pub(super) fn superseded_times(grants: &[ReportedGrant<'_>]) -> Vec<Option<Moment>> {
    let mut times = vec![None; grants.len()];
    // For each mode, the earliest time by which one of the higher tokens had been granted in that mode.
    let mut granted_by: BTreeMap<Mode, Moment> = BTreeMap::new();
    for (index, grant) in grants.iter().enumerate().rev() {
        let conflicting = granted_by.iter().filter(|(mode, _)| !are_compatible(**mode, grant.mode));
        times[index] = conflicting.map(|(_, time)| *time).min();
        let earliest = granted_by.entry(grant.mode).or_insert(grant.latest_grant_time);
        *earliest = grant.latest_grant_time.min(*earliest);
    }
    times
}
