//! A table for each decision. None of them needs openraft, a clock or a network.

mod decision;
mod election;
mod leader_lease;
mod tenure;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::decision::{Action, Event, Failover};
use super::limits::{Limits, SAMPLE_INTERVAL};
use super::view::{RaftTimeouts, View};
use crate::raft::progress::{Evidence, Progress};
use crate::transport::links::Links;
use crate::types::RaftId;

/// A node's report. Times are in ms.
#[derive(Debug, Clone, Copy)]
enum Report {
    Disk(u64, u64),
    LastSync(u64, u64),
    Log(u64, u64),
    Cut(u64, u64),
    Lagging(u64),
    Missing(u64),
}
use Report::{Cut, Disk, Lagging, LastSync, Log, Missing};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns the view of node `id` in a cluster that node 1 leads.
fn view<'a>(links: &'a Links, size: u64, id: u64, reports: &[Report]) -> View<'a> {
    let voters: BTreeSet<RaftId> = (1..=size).map(RaftId).collect();
    let healthy =
        Progress { stored_index: 9, applied_index: 9, reachable_peers: voters.clone(), ..Progress::default() };
    let mut peers: BTreeMap<_, _> = voters.iter().map(|id| (*id, Evidence::from(healthy.clone()))).collect();
    for report in reports {
        let (Disk(id, _) | LastSync(id, _) | Log(id, _) | Cut(id, _) | Lagging(id) | Missing(id)) = *report;
        let progress = &mut peers.get_mut(&RaftId(id)).unwrap().report;
        match *report {
            Disk(_, time) => progress.disk_stall = ms(time),
            LastSync(_, time) => progress.last_sync = ms(time),
            Log(_, time) => progress.log_stall = ms(time),
            Cut(_, to) => assert!(progress.reachable_peers.remove(&RaftId(to))),
            Lagging(_) => progress.stored_index = 8,
            Missing(_) => drop(peers.remove(&RaftId(id))),
        }
    }
    View {
        now: ms(100_000),
        id: RaftId(id),
        leader: Some(RaftId(1)),
        led_term: (id == 1).then_some(1),
        voter_sets: vec![voters],
        own: peers.remove(&RaftId(id)).unwrap().report,
        peers,
        catch_up_index: 9,
        leader_contact_age: (id != 1).then_some(Duration::ZERO),
        void_time: None,
        apply_lag: 0,
        priority: Some(0),
        links,
        last_index: Some(9),
        has_lost_quorum: false,
        renewal_age: None,
        timeouts: RaftTimeouts { heartbeat: ms(100), leader_lease: ms(400), election_min: ms(200) },
        round_trip: Duration::ZERO,
        limits: Limits::new(ms(400), Duration::ZERO),
    }
}

/// Returns the state of a node that has been in its role for a long time.
fn settled(view: &View<'_>) -> Failover {
    let mut failover = Failover::default();
    failover.tenure.start = view.led_term.map(|term| (term, Duration::ZERO));
    failover
}

impl Failover {
    /// Returns the action that a tick causes while no other is running.
    fn tick(&mut self, view: &View<'_>) -> Option<Action> {
        self.step(Event::Tick, view, None).action
    }
}
