//! A cluster that took the place of a lost one.
//!
//! Holders of the lost cluster may still believe in their locks, and nobody can tell them. So the new one grants
//! nothing for a quiet time. The leader ends it by a command, because only the leader knows whether all nodes have
//! joined.

use serde::{Deserialize, Serialize};

use super::StateMachine;
use crate::tables::keys::RowKey;
use crate::tables::ledger::Stamp;
use crate::tables::own_limits::Own;
use crate::{LEVEL_REFOUND, LogTime, Outcome, Refound, Refusal, Replaced, codec};

/// What the cluster remembers of its founding. One that took nobody's place has no such row.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The last moment of the quiet time. None once the cluster has opened.
    quiet_until: Option<LogTime>,
    replaced: Vec<Replaced>,
    #[serde(skip)]
    pub(crate) stamp: Stamp,
}

impl StateMachine {
    /// Founds the cluster with what was saved of a lost one. Only the first founding counts.
    pub(crate) fn refound(&mut self, refound: &Refound) -> Outcome {
        if self.cluster().is_none() {
            self.found(&refound.found);
            let tables = &mut self.tables;
            tables.header.level = tables.header.level.max(LEVEL_REFOUND);
            for (namespace, own) in refound.own_limits.iter().filter(|(_, own)| !own.is_empty()) {
                tables.put_own_limits(namespace, Some(Own::Some(own.clone())));
            }
            tables.found_access(&refound.access, refound.access_required);
            let quiet_until = Some(tables.now().plus_ms(refound.quiet_ms));
            let stamp = tables.ledger.note_added(RowKey::Origin);
            tables.origin = Some(Origin { quiet_until, replaced: refound.replaced.clone(), stamp });
        }
        Outcome::Founded
    }

    /// Ends the quiet time, if it is over. A repeated command is answered alike.
    pub(crate) fn open(&mut self) -> Result<Outcome, Refusal> {
        match self.quiet_left_ms() {
            None => {}
            Some(0) => {
                let tables = &mut self.tables;
                let origin = tables.origin.as_mut().expect("a cluster in its quiet time has an origin");
                origin.stamp = tables.ledger.note_change(origin.stamp, || RowKey::Origin, || codec::encode(&*origin));
                origin.quiet_until = None;
            }
            Some(left_ms) => return Err(Refusal::Quiet { left_ms }),
        }
        Ok(Outcome::Done)
    }

    /// Brings the end of the quiet time forward. It cannot be put off, because the cluster may open at any moment.
    pub(crate) fn shorten_quiet(&mut self, until: LogTime) -> Outcome {
        let tables = &mut self.tables;
        if let Some(origin) = tables.origin.as_mut().filter(|origin| origin.quiet_until.is_some_and(|end| until < end))
        {
            origin.stamp = tables.ledger.note_change(origin.stamp, || RowKey::Origin, || codec::encode(&*origin));
            origin.quiet_until = Some(until);
        }
        Outcome::Done
    }

    pub(crate) fn quiet_until(&self) -> Option<LogTime> {
        self.tables.origin.as_ref()?.quiet_until
    }

    /// What is left of the quiet time, in ms of log time. 0: it is over, and the cluster has not opened yet. None: the
    /// cluster is open.
    #[must_use]
    pub fn quiet_left_ms(&self) -> Option<u64> {
        let (now, until) = (self.now(), self.quiet_until()?);
        Some(if now > until { 0 } else { now.ms_until(until).saturating_add(1) })
    }

    /// Refuses what would give somebody a right during the quiet time.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        self.quiet_left_ms().map_or(Ok(()), |left_ms| Err(Refusal::Quiet { left_ms }))
    }

    /// The clusters whose place this one took.
    #[must_use]
    pub fn replaced(&self) -> &[Replaced] {
        self.tables.origin.as_ref().map_or(&[], |origin| &origin.replaced)
    }
}
