//! Tracks which cells of the fault × role × phase matrix have been hit, across any number of runs.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use leasehold_testkit::phase::Phase;
use serde::{Deserialize, Serialize};

use super::fault::{NemesisFault, VictimRole};

/// One combination of fault, victim role and lock phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CoverageCell {
    pub fault: NemesisFault,
    /// The role of the victim.
    pub role: VictimRole,
    /// The phase that a lock was in during the fault.
    pub phase: Phase,
}

/// Hit counts per cell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<CoverageCell, u64>);

#[derive(Serialize, Deserialize)]
struct CellHits {
    #[serde(flatten)]
    cell: CoverageCell,
    hits: u64,
}

impl Coverage {
    /// Returns all cells whose fault applies to their role.
    pub fn all_cells() -> impl Iterator<Item = CoverageCell> {
        let pairs = NemesisFault::all().flat_map(|fault| fault.roles().into_iter().map(move |role| (fault, role)));
        pairs.flat_map(|(fault, role)| Phase::ALL.into_iter().map(move |phase| CoverageCell { fault, role, phase }))
    }

    pub fn record_hit(&mut self, cell: CoverageCell) {
        *self.0.entry(cell).or_default() += 1;
    }

    #[must_use]
    pub fn hits(&self, cell: CoverageCell) -> u64 {
        self.0.get(&cell).copied().unwrap_or(0)
    }

    /// Adds the hit counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (cell, hits) in &other.0 {
            *self.0.entry(*cell).or_default() += hits;
        }
    }

    /// Returns the cells that were never hit, considering only faults for which `include` returns true.
    pub fn missing_cells(&self, include: impl Fn(NemesisFault) -> bool) -> Vec<CoverageCell> {
        Self::all_cells().filter(|cell| include(cell.fault) && self.hits(*cell) == 0).collect()
    }

    /// Reads a file written by [`Coverage::save`]. A missing file yields empty coverage.
    pub fn load(path: &Path) -> Result<Self> {
        if !path.exists() {
            return Ok(Self::default());
        }
        let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let rows: Vec<CellHits> = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        Ok(Self(rows.into_iter().map(|row| (row.cell, row.hits)).collect()))
    }

    /// Writes the coverage to `path` atomically.
    pub fn save(&self, path: &Path) -> Result<()> {
        let rows: Vec<CellHits> = self.0.iter().map(|(cell, hits)| CellHits { cell: *cell, hits: *hits }).collect();
        let temporary = path.with_extension("partial");
        fs::write(&temporary, serde_json::to_string_pretty(&rows)?)?;
        fs::rename(&temporary, path).with_context(|| path.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_round_trips_and_lists_missing_cells() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("coverage.json");
        let mut coverage = Coverage::load(&path).unwrap();
        let all = coverage.missing_cells(|_| true).len();
        assert_eq!(all, Coverage::all_cells().count());
        let cell = CoverageCell { fault: NemesisFault::Kill, role: VictimRole::Leader, phase: Phase::Renewing };
        coverage.record_hit(cell);
        coverage.save(&path).unwrap();
        let mut read = Coverage::load(&path).unwrap();
        assert_eq!(read, coverage);
        read.merge(&coverage);
        assert_eq!(read.hits(cell), 2);
        assert_eq!(read.missing_cells(|_| true).len(), all - 1);
        assert!(!read.missing_cells(|_| true).contains(&cell));
    }

    #[test]
    fn every_fault_has_a_role_and_every_cell_is_applicable() {
        for fault in NemesisFault::all() {
            assert!(!fault.roles().is_empty(), "{fault} targets no role");
        }
        assert!(Coverage::all_cells().all(|cell| cell.fault.inapplicable_reason(cell.role).is_none()));
    }
}
