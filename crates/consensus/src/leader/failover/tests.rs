use super::FailoverAction::{Campaign, ProbeLeader, StepDown, TransferTo};
use super::FailoverEvent::{CandidateLags, LeaderAlone, LeaderGone, StreamBroken, Tick};
use super::Symptom::{HungDisk, StalledLog, Unreachable};
use super::*;
use crate::transport::links::ProbeReport;

/// A node's report. Times are in ms.
#[derive(Debug, Clone, Copy)]
enum Report {
    Disk(u64, u64),
    LastSync(u64, u64),
    Log(u64, u64),
    Leader(u64, u64),
    Cut(u64, u64),
    /// The node has stepped down, and the next stall must last this long.
    SteppedDown(u64, u64),
    /// The node lacks entries, and last received some this long ago.
    Lagging(u64, u64),
    FullDisk(u64),
    Starved(u64),
    Missing(u64),
    OldBuild(u64),
}
use Report::{Cut, Disk, FullDisk, Lagging, LastSync, Leader, Log, Missing, OldBuild, Starved, SteppedDown};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Returns the view of node `id` in a cluster that node 1 leads.
fn view<'a>(links: &'a Links, size: u64, id: u64, reports: &[Report]) -> FailoverView<'a> {
    let voters: BTreeSet<RaftId> = (1..=size).map(RaftId).collect();
    let healthy =
        Progress { stored_index: 9, durable_index: 9, reachable_peers: voters.clone(), ..Progress::default() };
    let mut peers: BTreeMap<_, _> = voters.iter().map(|id| (*id, Evidence::from(healthy.clone()))).collect();
    for report in reports {
        let (Disk(id, _)
        | LastSync(id, _)
        | Log(id, _)
        | Leader(id, _)
        | Cut(id, _)
        | SteppedDown(id, _)
        | Lagging(id, _)
        | FullDisk(id)
        | OldBuild(id)
        | Missing(id)
        | Starved(id)) = *report;
        let evidence = peers.get_mut(&RaftId(id)).unwrap();
        let progress = evidence.report.as_mut().unwrap();
        match *report {
            Disk(_, time) => progress.disk_stall = ms(time),
            LastSync(_, time) => progress.last_sync = ms(time),
            Log(_, time) => progress.log_stall = ms(time),
            Leader(_, time) => progress.leader_stall = ms(time),
            Cut(_, to) => assert!(progress.reachable_peers.remove(&RaftId(to))),
            SteppedDown(_, delay) => progress.step_down_delay = ms(delay),
            Lagging(_, age) => (progress.stored_index, progress.append_age) = (8, Some(ms(age))),
            FullDisk(_) => progress.lacks_disk_space = true,
            OldBuild(_) => evidence.report = None,
            Starved(_) => progress.lacks_cpu = true,
            Missing(_) => drop(peers.remove(&RaftId(id))),
        }
    }
    FailoverView {
        now: ms(100_000),
        id: RaftId(id),
        leader: Some(RaftId(1)),
        led_term: (id == 1).then_some(1),
        voter_sets: vec![voters],
        own: peers.remove(&RaftId(id)).unwrap().report.unwrap(),
        peers,
        catch_up_index: 9,
        last_log_index: 9,
        may_step_down: true,
        leader_contact_age: (id != 1).then_some(Duration::ZERO),
        apply_lag: 0,
        priority: Some(0),
        links,
        heartbeat: ms(100),
        round_trip: Duration::ZERO,
        limits: StallLimits::new(ms(400), Duration::ZERO),
    }
}

/// Returns the state of a node that has been in its role for a long time.
fn settled(view: &FailoverView<'_>) -> Failover {
    Failover { tenure: view.led_term.map(|term| Tenure { term, ..Tenure::default() }), ..Failover::default() }
}

#[test]
fn leader_steps_down_only_if_majority_can_do_better() {
    let table: &[(&str, u64, &[Report], Option<Symptom>)] = &[
        ("healthy", 3, &[], None),
        ("closed ports", 3, &[Leader(2, 1_500), Leader(3, 1_500)], Some(Unreachable)),
        ("retransmissions", 3, &[Leader(2, 1_400), Leader(3, 9_000)], None),
        ("one follower cannot reach it", 3, &[Leader(2, 9_000)], None),
        ("a minority cannot reach it", 5, &[Leader(2, 9_000), Leader(3, 9_000)], None),
        ("a majority cannot reach it", 5, &[Leader(2, 1_500), Leader(3, 1_500), Leader(4, 1_500)], Some(Unreachable)),
        ("entries do not arrive", 3, &[Log(1, 1_500)], Some(StalledLog)),
        ("slow commit", 3, &[Log(1, 1_400)], None),
        ("hung disk", 3, &[Disk(1, 5_000)], Some(HungDisk)),
        ("disk pause, while the followers commit", 3, &[Disk(1, 4_900)], None),
        ("a follower's disk hangs", 3, &[Disk(2, 9_000)], None),
        ("two disks hang", 3, &[Log(1, 9_000), Disk(1, 9_000), Disk(2, 9_000)], None),
        ("all disks are slow", 3, &[Log(1, 3_000), LastSync(2, 1_500), LastSync(3, 1_500)], None),
        ("slow disks beat no service", 3, &[Log(1, 6_000), LastSync(2, 1_500), LastSync(3, 1_500)], Some(StalledLog)),
        ("all nodes are overloaded", 3, &[Log(1, 2_000), Log(2, 600), Log(3, 600)], None),
        ("a follower is starved", 3, &[Log(1, 5_900), Starved(2)], None),
        ("a starved follower beats no service", 3, &[Log(1, 6_000), Starved(2)], Some(StalledLog)),
        ("a full disk still takes the next entry", 3, &[Log(1, 1_500), FullDisk(2)], Some(StalledLog)),
        ("two catch up", 5, &[Log(1, 90_000), Missing(3), Lagging(4, 1_400), Lagging(5, 1_400)], None),
        ("one of two catches up", 5, &[Log(1, 90_000), Missing(3), Lagging(4, 0), Lagging(5, 9_000)], None),
        ("both are stuck", 5, &[Log(1, 1_500), Missing(3), Lagging(4, 1_500), Lagging(5, 1_500)], Some(StalledLog)),
        ("the catch-up is not needed", 5, &[Log(1, 1_500), Lagging(5, 0)], Some(StalledLog)),
        ("a follower runs an older build", 3, &[Log(1, 9_000), OldBuild(2)], None),
        ("the followers are cut apart", 3, &[Log(1, 9_000), Cut(2, 3)], None),
        ("a follower does not report", 3, &[Log(1, 9_000), Missing(2)], None),
        ("enough followers report", 5, &[Log(1, 1_500), Missing(2)], Some(StalledLog)),
        ("a step-down has not helped", 5, &[Log(1, 5_900), SteppedDown(2, 3_000), SteppedDown(3, 6_000)], None),
        ("even so, the stall lasts", 5, &[Log(1, 6_000), SteppedDown(3, 6_000)], Some(StalledLog)),
        ("a slow catch-up gets more time, too", 3, &[Log(1, 9_000), SteppedDown(2, 6_000), Lagging(3, 5_900)], None),
        ("two nodes", 2, &[Log(1, 9_000)], None),
        ("single node", 1, &[Log(1, 99_000), Disk(1, 99_000)], None),
    ];
    let links = Links::default();
    for &(name, size, reports, symptom) in table {
        let view = view(&links, size, 1, reports);
        assert_eq!(settled(&view).decide(Tick, &view), symptom.map(StepDown), "{name}");
    }
}

#[test]
fn new_leader_ignores_reports_about_its_predecessor() {
    let links = Links::default();
    assert_eq!(Failover::default().decide(Tick, &view(&links, 3, 1, &[Leader(2, 9_000), Leader(3, 9_000)])), None);
}

#[test]
fn leader_that_is_not_replaced_steps_down_at_growing_intervals() {
    let links = Links::default();
    let mut view = view(&links, 3, 1, &[Log(1, 900_000)]);
    let mut failover = settled(&view);
    let seconds = (100..2_000).filter(|second| {
        view.now = Duration::from_secs(*second);
        failover.decide(Tick, &view).is_some()
    });
    assert_eq!(seconds.collect::<Vec<_>>(), [100, 104, 111, 124, 149, 198, 295, 488, 873, 1_474]);
}

#[test]
fn step_down_that_helped_does_not_delay_the_next() {
    let links = Links::default();
    let mut view = view(&links, 3, 1, &[Log(1, 1_500)]);
    let (mut failover, start) = (settled(&view), view.now);
    assert_eq!(failover.decide(Tick, &view), Some(StepDown(StalledLog)));
    for (elapsed, delay) in [(12_900, 3_000), (13_000, 0)] {
        view.now = start + ms(elapsed);
        assert_eq!(failover.step_down_delay(&view), ms(delay));
    }
}

/// Found by simulation seed 1296.
#[test]
fn predecessor_delays_no_step_down_once_the_cluster_has_fully_recovered() {
    let links = Links::default();
    for (before, last_log_index, steps_down) in [
        (&[][..], 9, true),
        (&[], 10, false),
        (&[Log(1, 100)], 9, false),
        (&[Disk(1, 100)], 9, false),
        (&[LastSync(1, 6_000)], 9, false),
        (&[Lagging(3, 0)], 9, false),
        (&[Missing(3)], 9, false),
        (&[Cut(3, 1)], 9, false),
        (&[Cut(1, 3)], 9, false),
    ] {
        let mut failover = Failover::default();
        let elected = FailoverView { last_log_index, now: ms(90_000), ..view(&links, 3, 1, before) };
        assert_eq!(failover.decide(Tick, &elected), None);
        let stalled = view(&links, 3, 1, &[SteppedDown(2, 3_000), Log(1, 1_500)]);
        assert_eq!(failover.decide(Tick, &stalled).is_some(), steps_down, "{before:?}, {last_log_index}");
    }
}

#[test]
fn step_downs_slow_down_even_if_every_leader_recovers_first() {
    let (links, mut delay, mut stalls) = (Links::default(), 0, Vec::new());
    for _ in 0..5 {
        let mut failover = Failover::default();
        let view_at =
            |stall| FailoverView { now: ms(stall), ..view(&links, 3, 1, &[SteppedDown(2, delay), Log(1, stall)]) };
        let stall = (0..60_000).step_by(100).find(|stall| failover.decide(Tick, &view_at(*stall)).is_some()).unwrap();
        delay = failover.step_down_delay(&view_at(stall)).as_millis().try_into().unwrap();
        stalls.push(stall);
    }
    assert_eq!(stalls, [1_500, 1_500, 1_500, 12_000, 24_000]);
}

/// The followers have every committed entry, but the leader has a backlog from earlier terms.
#[test]
fn transfer_of_uncommitted_entries_is_progress() {
    let links = Links::default();
    let view = FailoverView { catch_up_index: 5, ..view(&links, 3, 1, &[Log(1, 9_000), Lagging(2, 0)]) };
    assert_eq!(settled(&view).decide(Tick, &view), None);
}

#[test]
fn former_leader_campaigns_only_if_no_other_node_wins() {
    let links = Links::default();
    let mut view = view(&links, 3, 1, &[Log(1, 1_500)]);
    let (mut failover, start) = (settled(&view), view.now);
    assert_eq!(failover.decide(Tick, &view), Some(StepDown(StalledLog)));
    (view.leader, view.led_term) = (Some(RaftId(2)), None);
    for (elapsed, contact_age, may_campaign) in [
        (1_400, None, false),
        (1_500, None, true),
        (9_000, Some(900), false),
        (9_000, Some(1_500), true),
        (10_000, Some(0), true),
    ] {
        (view.now, view.leader_contact_age) = (start + ms(elapsed), contact_age.map(ms));
        assert_eq!(failover.may_campaign(&view), may_campaign, "{elapsed} ms, {contact_age:?}");
        assert_eq!(failover.decide(LeaderGone, &view) != Some(Campaign(Vec::new())), may_campaign);
    }
}

#[test]
fn follower_probes_after_broken_stream_or_missed_heartbeats() {
    let links = Links::default();
    let (mut failover, mut view) = (Failover::default(), view(&links, 3, 2, &[]));
    assert_eq!(failover.decide(StreamBroken, &view), Some(ProbeLeader { probes_max: PROBES_MAX }));
    let ticks = (1..=9).filter(|tick| {
        (view.now, view.leader_contact_age) = (view.now + ms(100), Some(ms(100 * tick)));
        failover.decide(Tick, &view) == Some(ProbeLeader { probes_max: 1 })
    });
    assert_eq!(ticks.collect::<Vec<_>>(), [3, 6, 9]);
}

#[test]
fn follower_campaigns_against_leader_that_stays_without_quorum() {
    let links = Links::default();
    for (contact_age, campaigns) in [(None, false), (Some(300), false), (Some(400), true)] {
        let view = FailoverView { leader_contact_age: contact_age.map(ms), ..view(&links, 3, 2, &[]) };
        assert_eq!(matches!(Failover::default().decide(LeaderAlone, &view), Some(Campaign(_))), campaigns);
    }
}

#[test]
fn follower_replaces_lagging_candidate_only_if_majority_works_and_leader_does_not_respond() {
    let table: &[(&str, &[Report], bool, usize)] = &[
        ("the leader does not respond", &[Leader(2, 1_500), Lagging(3, 0), Lagging(4, 0), Missing(5)], false, 2),
        ("the leader responds", &[Leader(2, 1_400)], false, 0),
        ("its own disk hangs", &[Leader(2, 1_500), Disk(2, 1_500)], false, 0),
        ("a needed follower's disk is slow", &[Leader(2, 1_500), LastSync(3, 1_500), Missing(5)], false, 0),
        ("it reaches only one follower", &[Leader(2, 1_500), Cut(2, 3), Missing(5)], false, 0),
        ("only one follower reaches it", &[Leader(2, 1_500), Cut(3, 2), Cut(4, 2)], false, 0),
        ("it is backing off", &[Leader(2, 2_900)], true, 0),
        ("no other node has won", &[Leader(2, 3_000)], true, 2),
    ];
    let links = Links::default();
    for (name, reports, has_stepped_down, expected) in table {
        let (view, mut failover) = (view(&links, 5, 2, &[reports, &[Cut(2, 1)][..]].concat()), Failover::default());
        if *has_stepped_down {
            let at = view.now - ms(4_000);
            failover.step_downs.record_use(at);
            failover.last_step_down = Some((at, ms(3_000)));
        }
        let pre_votes = if let Some(Campaign(times)) = failover.decide(CandidateLags, &view) { times.len() } else { 0 };
        assert_eq!(pre_votes, *expected, "{name}");
    }
}

#[test]
fn followers_campaign_in_turns_unless_lagging() {
    let links = Links::default();
    for (id, apply_lag, first) in [(2, 0, &[3, 15, 83][..]), (3, 0, &[43, 55, 123]), (2, APPLY_LAG_MAX + 1, &[])] {
        let view = FailoverView { apply_lag, ..view(&links, 3, id, &[]) };
        let Some(Campaign(times)) = Failover::default().decide(LeaderGone, &view) else { panic!("no campaign") };
        assert_eq!(times.iter().take(3).map(Duration::as_millis).collect::<Vec<_>>(), first);
    }
}

#[test]
fn node_with_hung_disk_exits_once_others_have_formed_quorum_for_a_minute() {
    let (links, mut failover) = (Links::default(), Failover::default());
    let phases: [(&[Report], _, _); 6] = [
        (&[Disk(2, 9_000)], 599, false),
        (&[], 1, false),
        (&[Disk(2, 99_000), Disk(3, 2_000)], 999, false),
        (&[Disk(2, 99_000), Missing(3)], 999, false),
        (&[Disk(2, 99_000)], 599, false),
        (&[Disk(2, 99_000)], 1, true),
    ];
    for (reports, ticks, exits) in phases {
        let view = view(&links, 3, 2, reports);
        assert_eq!((0..ticks).any(|_| failover.should_exit(&view)), exits, "{reports:?}");
    }
}

fn links_with_priorities(priorities: [u32; 2]) -> Links {
    let (links, peers) = (Links::default(), [RaftId(2), RaftId(3)]);
    links.set_peers(&peers);
    for (id, leader_priority) in peers.into_iter().zip(priorities) {
        links.set_report(id, Some(ProbeReport { clock_offset_ms: None, leader_priority, can_lead: true }), ms(0));
    }
    links
}

#[test]
fn only_higher_priority_causes_transfer() {
    for (priority, others, to) in
        [(Some(0), [0, 0], None), (Some(5), [5, 1], None), (Some(1), [9, 5], Some(2)), (None, [9, 5], None)]
    {
        let links = links_with_priorities(others);
        let view = FailoverView { priority, ..view(&links, 3, 1, &[]) };
        assert_eq!(settled(&view).decide(Tick, &view), to.map(|to| TransferTo(RaftId(to))));
    }
}

#[test]
fn transfer_delay_restarts_in_each_term_doubles_and_resets() {
    let links = links_with_priorities([9, 0]);
    let (mut failover, mut view) = (Failover::default(), view(&links, 3, 1, &[]));
    assert_eq!(failover.decide(Tick, &view), None);
    view.led_term = Some(2);
    let mut seconds_until_transfer = |pause| {
        let start = view.now + pause;
        (0..1_000).find(|second| {
            view.now = start + Duration::from_secs(*second);
            failover.decide(Tick, &view).is_some()
        })
    };
    assert_eq!([ms(4_000); 9].map(&mut seconds_until_transfer), [5, 10, 20, 40, 80, 160, 320, 600, 600].map(Some));
    assert_eq!(seconds_until_transfer(backoff::DELAY_RESET_AFTER), Some(5));
}
