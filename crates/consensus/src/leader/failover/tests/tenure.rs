use super::super::backoff;
use super::Action::{Challenge, Resign, TransferTo};
use super::*;
use crate::raft::stance::StuckReason;
use crate::transport::links::ProbeReport;

#[test]
fn leader_is_stuck_for_its_own_stall_whatever_the_others_report() {
    let links = Links::default();
    let stuck =
        |id, reports: &[Report]| Failover::default().step(Event::Tick, &view(&links, 3, id, reports), None).stuck;
    for others in [&[][..], &[Missing(2), Missing(3)], &[Cut(2, 3)], &[Disk(2, 9_000)], &[Log(2, 9_000)]] {
        for (stall, expected) in [(0, None), (1_000, None), (1_100, Some(StuckReason::NoCommit { last_index: 9 }))] {
            let reports = [&[Log(1, stall)], others].concat();
            assert_eq!(stuck(1, &reports), expected, "{reports:?}");
        }
    }
    assert_eq!(stuck(2, &[Log(2, 9_000)]), None);
    let alone = View { has_lost_quorum: true, led_term: None, ..view(&links, 3, 1, &[Log(1, 9_000)]) };
    assert_eq!(Failover::default().step(Event::Tick, &alone, None).stuck, Some(StuckReason::NoQuorum));
}

#[test]
fn leader_resigns_once_a_majority_has_had_time_to_replace_it() {
    let links = Links::default();
    for (size, reports, ticks) in
        [(3, &[Cut(2, 1), Cut(3, 1)][..], Some(15)), (3, &[Cut(2, 1)], None), (5, &[Cut(2, 1), Cut(3, 1)], None)]
    {
        let (healthy, mut view) = (view(&links, size, 1, &[]), view(&links, size, 1, reports));
        let mut failover = settled(&healthy);
        assert_eq!(failover.tick(&healthy), None);
        let resigned_at = (1..100).find(|_| {
            view.now += SAMPLE_INTERVAL;
            failover.tick(&view) == Some(Resign)
        });
        assert_eq!(resigned_at, ticks, "{size} nodes, {reports:?}");
    }
}

#[test]
fn leader_resigns_only_if_the_others_can_serve() {
    let table: &[(&str, u64, &[Report], bool)] = &[
        ("hung disk", 3, &[Disk(1, 5_000)], true),
        ("disk pause", 3, &[Disk(1, 4_900)], false),
        ("a spike on slow storage", 3, &[Disk(1, 6_500), LastSync(2, 2_000), LastSync(3, 2_000)], false),
        ("a hung disk on slow storage", 3, &[Disk(1, 32_000), LastSync(2, 2_000), LastSync(3, 2_000)], true),
        ("a needed follower is slow", 3, &[Disk(1, 9_000), Disk(2, 600)], false),
        ("enough followers are fast", 5, &[Disk(1, 9_000), LastSync(2, 2_000)], true),
        ("out of reach on slow storage", 3, &[Cut(2, 1), Cut(3, 1), LastSync(2, 2_000), LastSync(3, 2_000)], true),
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
        assert_eq!(failover.tick(&view), resigns.then_some(Resign), "{name}");
        assert_eq!(failover.tick(&view), None, "{name}: each attempt pauses proposals");
    }
}

#[test]
fn leader_that_resigns_over_its_disk_prefers_a_successor_with_a_fast_one() {
    let links = Links::default();
    for (own_stall, other_sync, is_suitable) in [(5_000, 300, true), (5_000, 1_400, false), (0, 1_400, true)] {
        let reports = [Disk(1, own_stall), LastSync(2, other_sync)];
        let [own, other] = [1, 2].map(|id| view(&links, 3, id, &reports).disk());
        assert_eq!(other.suits_successor_of(own), is_suitable, "{reports:?}");
    }
}

/// It may have the longest log, and be the only node that can win.
#[test]
fn former_leader_campaigns_like_any_other_node() {
    let (links, mut failover) = (Links::default(), Failover::default());
    let mut view = view(&links, 3, 1, &[Log(1, 1_500)]);
    assert!(!failover.tenure.record_step_down(&view));
    (view.leader, view.led_term, view.void_time) = (Some(RaftId(2)), None, Some(Duration::ZERO));
    assert!(failover.tenure.record_step_down(&view));
    assert!(failover.tenure.step_downs.is_active(view.now));
    assert_eq!(failover.tick(&view), Some(Challenge(ms(3))));
}

#[test]
fn leader_backs_off_whatever_impaired_it() {
    let links = Links::default();
    for reports in [&[Log(1, 1_100)][..], &[Disk(1, 5_000)], &[Cut(2, 1), Cut(3, 1)]] {
        let (mut failover, sick) = (Failover::default(), view(&links, 3, 1, reports));
        assert!(!failover.tenure.record_step_down(&sick));
        assert!(failover.tenure.record_step_down(&View { led_term: None, ..sick }), "{reports:?}");
    }
}

#[test]
fn leader_that_commits_again_does_not_back_off() {
    let (links, mut failover) = (Links::default(), Failover::default());
    for (id, stall) in [(1, 9_000), (1, 0), (2, 0)] {
        assert!(!failover.tenure.record_step_down(&view(&links, 3, id, &[Log(id, stall)])));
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
        let view = View { priority, ..view(&links, 3, 1, &[]) };
        assert_eq!(settled(&view).tick(&view), to.map(|to| TransferTo(RaftId(to))));
    }
}

#[test]
fn transfer_delay_restarts_in_each_term_doubles_and_resets() {
    let links = links_with_priorities([9, 0]);
    let (mut failover, mut view) = (Failover::default(), view(&links, 3, 1, &[]));
    assert_eq!(failover.tick(&view), None);
    view.led_term = Some(2);
    let mut seconds_until_transfer = |pause| {
        let start = view.now + pause;
        (0..1_000).find(|second| {
            view.now = start + Duration::from_secs(*second);
            failover.tick(&view).is_some()
        })
    };
    assert_eq!([ms(4_000); 9].map(&mut seconds_until_transfer), [5, 10, 20, 40, 80, 160, 320, 600, 600].map(Some));
    assert_eq!(seconds_until_transfer(backoff::DELAY_RESET_AFTER), Some(5));
}
