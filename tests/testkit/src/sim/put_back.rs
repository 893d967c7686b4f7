//! Older copies of data folders are put back, after everything else is over and judged.
//!
//! What was granted since the copy can be granted again: nobody can prevent that. But tokens have to rise all the same,
//! and once all nodes are back, they have to agree and serve.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use leasehold_client::ClientOptions;
use leasehold_consensus::Readiness;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use tokio::time::sleep;

use super::disk::Loss;
use super::host::endpoint;
use super::run::Run;
use super::stage::Stage;
use super::world::NODES;
use crate::audit::{Audit, take};
use crate::checker::{Ending, Report, check_progress};
use crate::clock::Moment;

/// Name of the host.
const NAME: &str = "auditor";
/// Grants before the next thing happens.
const GRANTS: std::ops::Range<u64> = 1..30;
/// For so many steps the nodes that are up may try to go on without the last one.
const WITHOUT_LAST_STEPS: std::ops::Range<u64> = 1..8_000;
/// How long it takes to put a copy back. Clocks are right to less than that.
const AWAY_STEPS: std::ops::Range<u64> = 100..3_000;
const PAUSE: Duration = Duration::from_millis(20);

/// Takes one lock after the other, and compares the tokens. Cheap to clone.
#[derive(Clone, Default)]
struct Auditor(Arc<Mutex<(Audit, bool)>>);

impl Auditor {
    /// With whether it is to end.
    fn audit(&self) -> MutexGuard<'_, (Audit, bool)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn grants(&self) -> u64 {
        self.audit().0.grants
    }

    async fn run(self, options: ClientOptions, stage: Stage) -> turmoil::Result {
        let mut number = 0_u64;
        while !self.audit().1 {
            number += 1;
            match take(&options, &format!("audit-{number}")).await {
                Some(token) => {
                    let wrong = self.audit().0.note(token);
                    wrong.into_iter().for_each(|wrong| stage.violation(wrong));
                }
                None => sleep(PAUSE).await,
            }
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Puts older copies back, on one node or on all.
    pub(super) fn put_back(&mut self, seed: u64) -> Result<()> {
        let mut random = StdRng::seed_from_u64(seed.swap_bytes());
        if !self.world.can_go_back() {
            return Ok(());
        }
        self.world.stage.forks();
        let auditor = Auditor::default();
        let options = self.world.options_of_client(&mut random, (1..=NODES).map(endpoint));
        let (host, stage) = (auditor.clone(), self.world.stage.clone());
        self.world.sim.host(NAME, move || host.clone().run(options.clone(), stage.clone()));
        self.audited(&auditor, 1, "before the copies")?;

        let mut nodes: Vec<u64> = self.world.nodes.keys().copied().collect();
        nodes.shuffle(&mut random);
        for id in &nodes {
            self.world.crash_node(*id, Loss::Process, self.step + 1);
            self.world.keep_copy(*id)?;
            self.audited(&auditor, random.random_range(GRANTS), "after a copy")?;
        }
        let (old, away) = (nodes[0], nodes[1]);
        match random.random_range(0..3) {
            0 => {
                self.world.stage.note(format_args!("node {old} gets an older copy while the others go on"));
                self.world.crash_node(old, Loss::Process, self.step + random.random_range(AWAY_STEPS));
                self.world.put_back(old)?;
            }
            1 => {
                self.world.stage.note(format_args!("all nodes get older copies"));
                for id in &nodes {
                    self.world.crash_node(*id, Loss::Process, self.step + random.random_range(AWAY_STEPS));
                    self.world.put_back(*id)?;
                }
            }
            _ => {
                self.world.stage.note(format_args!("node {old} gets an older copy, and node {away} was away"));
                self.world.crash_node(away, Loss::Process, u64::MAX);
                self.audited(&auditor, random.random_range(GRANTS), "without a node")?;
                for id in &nodes {
                    self.world.crash_node(*id, Loss::Process, u64::MAX);
                }
                self.world.put_back(old)?;
                // A majority, of which nobody knows the last grants.
                let (first, last) = nodes.split_at(nodes.len() / 2 + 1);
                for _ in 0..random.random_range(AWAY_STEPS) {
                    self.step()?;
                }
                self.start(first);
                for _ in 0..random.random_range(WITHOUT_LAST_STEPS) {
                    self.step()?;
                }
                self.start(last);
            }
        }
        self.settles(&auditor)
    }

    fn start(&mut self, nodes: &[u64]) {
        for id in nodes {
            if let Some(place) = self.world.nodes.get_mut(id) {
                place.down_until = Some(self.step);
            }
        }
    }

    /// Goes on until so many more locks were taken.
    fn audited(&mut self, auditor: &Auditor, grants: u64, when: &str) -> Result<()> {
        let (since, goal) = (Moment::now(), auditor.grants() + grants);
        while auditor.grants() < goal {
            if since.elapsed() > self.heal_max {
                self.world.stage.violation(format!("C13: no lock is granted within {:?} {when}", self.heal_max));
                return Ok(());
            }
            self.step()?;
        }
        Ok(())
    }

    /// All nodes are back: they serve, and come to agree.
    fn settles(&mut self, auditor: &Auditor) -> Result<()> {
        let healed = Moment::now();
        let is_ready =
            |run: &Self, id: &u64| run.world.stage.node(*id).is_some_and(|node| node.readiness() == Readiness::Ready);
        while healed.elapsed() <= self.heal_max && !self.world.nodes.keys().all(|id| is_ready(self, id)) {
            self.step()?;
        }
        let before = auditor.grants();
        self.audited(auditor, 20, "after older copies were put back")?;
        let fresh_grants = auditor.grants() - before;
        auditor.audit().1 = true;
        loop {
            let nodes = self.world.node_ends();
            let ending = Ending { healed, settled: Moment::now(), within: self.heal_max, fresh_grants, nodes };
            let mut report = Report::default();
            check_progress(&ending, &mut report);
            if report.violations().is_empty() {
                return Ok(());
            }
            if healed.elapsed() > self.heal_max {
                for violation in report.violations() {
                    self.world.stage.violation(format!("after older copies were put back: {violation}"));
                }
                return Ok(());
            }
            self.step()?;
        }
    }
}
