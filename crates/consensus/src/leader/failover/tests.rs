use super::FailoverAction::{Campaign, Challenge, ProbeLeader, Resign, TransferTo};
use super::FailoverEvent::{LeaderGone, LeaseVoid, StreamBroken, Tick};
use super::*;
use crate::transport::links::ProbeReport;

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
fn view<'a>(links: &'a Links, size: u64, id: u64, reports: &[Report]) -> FailoverView<'a> {
    let voters: BTreeSet<RaftId> = (1..=size).map(RaftId).collect();
    let healthy =
        Progress { stored_index: 9, durable_index: 9, reachable_peers: voters.clone(), ..Progress::default() };
    let mut peers: BTreeMap<_, _> = voters.iter().map(|id| (*id, Evidence::from(healthy.clone()))).collect();
    for report in reports {
        let (Disk(id, _) | LastSync(id, _) | Log(id, _) | Cut(id, _) | Lagging(id) | Missing(id)) = *report;
        let progress = peers.get_mut(&RaftId(id)).unwrap().report.as_mut().unwrap();
        match *report {
            Disk(_, time) => progress.disk_stall = ms(time),
            LastSync(_, time) => progress.last_sync = ms(time),
            Log(_, time) => progress.log_stall = ms(time),
            Cut(_, to) => assert!(progress.reachable_peers.remove(&RaftId(to))),
            Lagging(_) => progress.stored_index = 8,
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
        leader_contact_age: (id != 1).then_some(Duration::ZERO),
        void_time: None,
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
    Failover { tenure: view.led_term.map(|term| (term, Duration::ZERO)), ..Failover::default() }
}

#[test]
fn leader_yields_for_its_own_stall_whatever_the_others_report() {
    let links = Links::default();
    for others in [&[][..], &[Missing(2), Missing(3)], &[Cut(2, 3)], &[Disk(2, 9_000)], &[Log(2, 9_000)]] {
        for (stall, yields) in [(0, false), (1_000, false), (1_100, true)] {
            let reports = [&[Log(1, stall)], others].concat();
            assert_eq!(view(&links, 3, 1, &reports).is_yielding(), yields, "{reports:?}");
        }
    }
    assert!(!view(&links, 3, 2, &[Log(2, 9_000)]).is_yielding());
}

#[test]
fn leader_resigns_once_a_majority_has_had_time_to_replace_it() {
    let links = Links::default();
    for (size, reports, ticks) in
        [(3, &[Cut(2, 1), Cut(3, 1)][..], Some(15)), (3, &[Cut(2, 1)], None), (5, &[Cut(2, 1), Cut(3, 1)], None)]
    {
        let (healthy, mut view) = (view(&links, size, 1, &[]), view(&links, size, 1, reports));
        let mut failover = settled(&healthy);
        assert_eq!(failover.decide(Tick, &healthy), None);
        let resigned_at = (1..100).find(|_| {
            view.now += SAMPLE_INTERVAL;
            failover.decide(Tick, &view) == Some(Resign)
        });
        assert_eq!(resigned_at, ticks, "{size} nodes, {reports:?}");
    }
}

#[test]
fn sick_leader_resigns_only_if_the_others_can_serve() {
    let table: &[(&str, u64, &[Report], bool)] = &[
        ("hung disk", 3, &[Disk(1, 5_000)], true),
        ("disk pause", 3, &[Disk(1, 4_900)], false),
        ("a majority cannot reach it, nor each other", 3, &[Cut(2, 1), Cut(3, 1), Cut(2, 3)], false),
        ("a follower's disk hangs", 3, &[Disk(2, 9_000)], false),
        ("two disks hang", 3, &[Disk(1, 9_000), Disk(2, 9_000)], false),
        ("the followers are cut apart", 3, &[Disk(1, 9_000), Cut(2, 3)], false),
        ("a needed follower lags", 3, &[Disk(1, 9_000), Lagging(2)], false),
        ("a follower does not report", 3, &[Disk(1, 9_000), Missing(2)], false),
        ("enough followers report", 5, &[Disk(1, 9_000), Missing(2)], true),
        ("single node", 1, &[Disk(1, 99_000)], false),
    ];
    let links = Links::default();
    for &(name, size, reports, resigns) in table {
        let view = view(&links, size, 1, reports);
        let mut failover = settled(&view);
        assert_eq!(failover.decide(Tick, &view), resigns.then_some(Resign), "{name}");
        assert_eq!(failover.decide(Tick, &view), None, "{name}: each attempt pauses proposals");
    }
}

#[test]
fn follower_with_hung_disk_stays_out_of_pre_votes_but_one_with_a_slow_disk_does_not() {
    let links = Links::default();
    for (reports, takes_part) in [
        (&[][..], true),
        (&[Disk(2, 1_400)], true),
        (&[Disk(2, 1_500)], false),
        (&[LastSync(2, 6_000)], true),
        (&[LastSync(2, 3_000), Disk(2, 5_900)], true),
        (&[LastSync(2, 3_000), Disk(2, 6_000)], false),
    ] {
        let view = FailoverView { void_time: Some(Duration::ZERO), ..view(&links, 3, 2, reports) };
        assert_eq!(Failover::default().decide(LeaseVoid, &view), takes_part.then_some(Challenge(ms(3))), "{reports:?}");
        assert_eq!(view.supports(RaftId(3)), takes_part, "{reports:?}");
    }
}

#[test]
fn unreachable_candidate_waits_only_while_the_reachable_nodes_could_elect_another() {
    let links = Links::default();
    for (size, reports, contact_age, supports) in [
        (5, &[][..], 0, true),
        (5, &[Cut(2, 3)], 2_900, false),
        (5, &[Cut(2, 3)], 3_000, true),
        (5, &[Cut(2, 3), Cut(2, 4)], 0, true),
        (3, &[Cut(2, 3)], 0, true),
    ] {
        let view = FailoverView { leader_contact_age: Some(ms(contact_age)), ..view(&links, size, 2, reports) };
        assert_eq!(view.supports(RaftId(3)), supports, "{size} nodes, {reports:?}, {contact_age} ms");
    }
}

/// It may have the longest log, and be the only node that can win.
#[test]
fn former_leader_campaigns_like_any_other_node() {
    let (links, mut failover) = (Links::default(), Failover::default());
    let mut view = view(&links, 3, 1, &[Log(1, 1_500)]);
    assert!(!failover.record_step_down(&view));
    (view.leader, view.led_term, view.void_time) = (Some(RaftId(2)), None, Some(Duration::ZERO));
    assert!(failover.record_step_down(&view));
    assert!(failover.step_downs.is_active(view.now));
    assert_eq!(failover.decide(LeaseVoid, &view), Some(Challenge(ms(3))));
}

#[test]
fn leader_backs_off_whatever_made_it_sick() {
    let links = Links::default();
    for reports in [&[Log(1, 1_100)][..], &[Disk(1, 5_000)], &[Cut(2, 1), Cut(3, 1)]] {
        let (mut failover, sick) = (Failover::default(), view(&links, 3, 1, reports));
        assert!(!failover.record_step_down(&sick));
        assert!(failover.record_step_down(&FailoverView { led_term: None, ..sick }), "{reports:?}");
    }
}

#[test]
fn leader_that_commits_again_does_not_back_off() {
    let (links, mut failover) = (Links::default(), Failover::default());
    for (id, stall) in [(1, 9_000), (1, 0), (2, 0)] {
        assert!(!failover.record_step_down(&view(&links, 3, id, &[Log(id, stall)])));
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
fn followers_campaign_in_turns_unless_lagging() {
    let links = Links::default();
    for (id, apply_lag, first) in [(2, 0, &[3, 15, 83][..]), (3, 0, &[43, 55, 123]), (2, APPLY_LAG_MAX + 1, &[])] {
        let view = FailoverView { apply_lag, ..view(&links, 3, id, &[]) };
        let Some(Campaign(times)) = Failover::default().decide(LeaderGone, &view) else { panic!("no campaign") };
        assert_eq!(times.iter().take(3).map(Duration::as_millis).collect::<Vec<_>>(), first);
    }
}

#[test]
fn follower_with_many_unapplied_entries_challenges_once_no_other_has_won() {
    let links = Links::default();
    for (void_time, challenges) in [(1_400, false), (1_500, true)] {
        let view =
            FailoverView { apply_lag: APPLY_LAG_MAX + 1, void_time: Some(ms(void_time)), ..view(&links, 3, 2, &[]) };
        assert_eq!(Failover::default().decide(LeaseVoid, &view), challenges.then_some(Challenge(ms(3))));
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
