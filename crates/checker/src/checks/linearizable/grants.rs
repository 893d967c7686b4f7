//! The grants of one lock that clients have observed.

use std::collections::BTreeMap;

use super::super::facts::{Facts, TokenHistory};
use crate::clock::Moment;
use crate::history::{Mode, Record, Response, are_compatible};

/// A grant that appeared in the response to an acquire or a read.
pub(super) struct ReportedGrant<'a> {
    pub(super) token: u64,
    pub(super) mode: Mode,
    pub(super) lease: Option<&'a str>,
    pub(super) replaced_token: Option<u64>,
    pub(super) earliest_grant_time: Moment,
    /// Upper bound on the time of the grant.
    pub(super) latest_grant_time: Moment,
    pub(super) token_history: Option<&'a TokenHistory<'a>>,
}

/// Returns all grants of the lock that any client observed, in token order.
pub(super) fn reported_grants<'a>(facts: &'a Facts<'a>, records: &[&'a Record]) -> Vec<ReportedGrant<'a>> {
    let mut known: BTreeMap<u64, ReportedGrant<'a>> = BTreeMap::new();
    for record in records {
        let Some(((acquire, token, lease), latest_grant_time)) = record.as_grant().zip(record.completed_at) else {
            continue;
        };
        let grant = known.entry(token).or_insert(ReportedGrant {
            token,
            mode: acquire.mode,
            lease: Some(lease),
            replaced_token: acquire.replaces,
            earliest_grant_time: record.invoked_at,
            latest_grant_time,
            token_history: facts.tokens.get(&token),
        });
        (grant.earliest_grant_time, grant.latest_grant_time) =
            (grant.earliest_grant_time.min(record.invoked_at), grant.latest_grant_time.min(latest_grant_time));
    }
    for record in records {
        let Response::Read { holders, .. } = &record.response else { continue };
        let Some(completed_at) = record.completed_at else { continue };
        for holder in holders {
            let grant = known.entry(holder.token).or_insert(ReportedGrant {
                token: holder.token,
                mode: holder.mode,
                lease: None,
                replaced_token: None,
                earliest_grant_time: Moment::default(),
                latest_grant_time: completed_at,
                token_history: facts.tokens.get(&holder.token),
            });
            grant.latest_grant_time = grant.latest_grant_time.min(completed_at);
        }
    }
    known.into_values().collect()
}

/// Returns, for each grant, the time by which it had ended because a later conflicting grant had completed.
pub(super) fn superseded_times(known: &[ReportedGrant<'_>]) -> Vec<Option<Moment>> {
    let mut earliest: BTreeMap<Mode, Moment> = BTreeMap::new();
    let mut superseded_at = vec![None; known.len()];
    for (grant, superseded_at) in known.iter().zip(&mut superseded_at).rev() {
        let others = earliest.iter().filter(|(mode, _)| !are_compatible(**mode, grant.mode));
        *superseded_at = others.map(|(_, granted)| *granted).min();
        let own = earliest.entry(grant.mode).or_insert(grant.latest_grant_time);
        *own = grant.latest_grant_time.min(*own);
    }
    superseded_at
}
