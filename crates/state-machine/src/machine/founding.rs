//! Founds a cluster, possibly in the place of a lost one.
//!
//! Holders of the lost cluster may still believe in their locks, and nobody can tell them. So the new one grants
//! nothing for a quiet time. The leader ends it by a command, because only the leader knows whether all nodes have
//! joined.

use super::state::StateMachine;
use crate::tables::own_limits::Own;
use crate::{Found, LEVEL_FIRST, LEVEL_REFOUND, LogTime, Outcome, Refound, Refusal, Replaced};

impl StateMachine {
    /// Founds the cluster. Only the first command counts, and later ones get the same answer.
    pub(super) fn found(&mut self, found: &Found) -> Outcome {
        let header = self.tables.header_mut();
        if header.cluster.is_none() {
            header.cluster = Some(found.cluster);
            header.level = found.level.max(LEVEL_FIRST);
            // Token 0 is never given out.
            header.next_token = found.counter_start.max(1);
            header.next_lease = found.counter_start.max(1);
            header.limits = found.limits.clone();
        }
        Outcome::Founded
    }

    /// Founds the cluster with what was saved of a lost one. Only the first founding counts.
    pub(super) fn refound(&mut self, refound: &Refound) -> Outcome {
        if self.cluster().is_none() {
            self.found(&refound.found);
            let tables = &mut self.tables;
            tables.header_mut().level = tables.header().level.max(LEVEL_REFOUND);
            for (namespace, own) in refound.own_limits.iter().filter(|(_, own)| !own.is_empty()) {
                tables.put_own_limits(namespace, Some(Own::Some(own.clone())));
            }
            tables.found_access(&refound.access, refound.access_required);
            tables.put_origin(tables.now().plus_ms(refound.quiet_ms), refound.replaced.clone());
        }
        Outcome::Founded
    }

    /// Ends the quiet time, if it is over. A repeated command is answered alike.
    pub(super) fn open(&mut self) -> Result<Outcome, Refusal> {
        match self.quiet_left_ms() {
            None => {}
            Some(0) => self.tables.set_quiet_until(None),
            Some(left_ms) => return Err(Refusal::Quiet { left_ms }),
        }
        Ok(Outcome::Done)
    }

    /// Brings the end of the quiet time forward. It cannot be put off, because the cluster may open at any moment.
    pub(super) fn shorten_quiet(&mut self, until: LogTime) -> Outcome {
        if self.quiet_until().is_some_and(|end| until < end) {
            self.tables.set_quiet_until(Some(until));
        }
        Outcome::Done
    }

    pub(super) fn quiet_until(&self) -> Option<LogTime> {
        self.tables.origin().as_ref()?.quiet_until
    }

    /// What is left of the quiet time, in ms of log time. 0: it is over, and the cluster has not opened yet. None: the
    /// cluster is open.
    #[must_use]
    pub fn quiet_left_ms(&self) -> Option<u64> {
        let (now, until) = (self.now(), self.quiet_until()?);
        Some(if now > until { 0 } else { now.ms_until(until).saturating_add(1) })
    }

    /// Refuses what would give somebody a right during the quiet time.
    pub(super) fn check_open(&self) -> Result<(), Refusal> {
        self.quiet_left_ms().map_or(Ok(()), |left_ms| Err(Refusal::Quiet { left_ms }))
    }

    /// The clusters whose place this one took.
    #[must_use]
    pub fn replaced(&self) -> &[Replaced] {
        self.tables.origin().as_ref().map_or(&[], |origin| &origin.replaced)
    }
}
