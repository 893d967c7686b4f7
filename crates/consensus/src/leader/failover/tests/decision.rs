use super::super::decision::PROBES_MAX;
use super::Action::{Campaign, Challenge, ProbeLeader};
use super::Event::{LeaderGone, StreamBroken, Tick};
use super::*;

#[test]
fn follower_probes_after_broken_stream_or_missed_heartbeats() {
    let links = Links::default();
    let (mut failover, mut view) = (Failover::default(), view(&links, 3, 2, &[]));
    assert_eq!(failover.step(StreamBroken, &view, None).action, Some(ProbeLeader { probes_max: PROBES_MAX }));
    let ticks = (1..=9).filter(|tick| {
        (view.now, view.leader_contact_age) = (view.now + ms(100), Some(ms(100 * tick)));
        failover.tick(&view) == Some(ProbeLeader { probes_max: 1 })
    });
    assert_eq!(ticks.collect::<Vec<_>>(), [3, 6, 9]);
}

#[test]
fn node_with_hung_disk_exits_once_others_have_formed_quorum_for_a_minute() {
    let (links, mut failover) = (Links::default(), Failover::default());
    let phases: [(&[Report], _, _); 6] = [
        (&[Disk(2, 9_000)], 599, false),
        (&[], 1, false),
        (&[Disk(2, 99_000), Disk(3, 2_000)], 999, false),
        (&[Disk(2, 99_000), Missing(3)], 999, false),
        (&[Disk(2, 99_000), LastSync(1, 4_000), LastSync(3, 4_000)], 599, false),
        (&[Disk(2, 99_000)], 1, true),
    ];
    for (reports, ticks, exits) in phases {
        let view = view(&links, 3, 2, reports);
        assert_eq!((0..ticks).any(|_| failover.must_exit(Tick, &view)), exits, "{reports:?}");
    }
}

#[test]
fn only_an_exit_or_a_challenge_interrupts_a_running_action() {
    let links = Links::default();
    let (probe, challenge, campaign) = (ProbeLeader { probes_max: 1 }, Challenge(ms(3)), Campaign(Vec::new()));
    for (event, is_void, running, expected) in [
        (Tick, true, None, Some(&challenge)),
        (Tick, true, Some(&probe), Some(&challenge)),
        (Tick, true, Some(&challenge), None),
        (Tick, true, Some(&campaign), None),
        (Tick, false, None, Some(&probe)),
        (Tick, false, Some(&probe), None),
        (StreamBroken, true, None, Some(&challenge)),
        (LeaderGone { is_current: true }, true, Some(&challenge), Some(&campaign)),
        (LeaderGone { is_current: false }, true, None, None),
    ] {
        let void_time = is_void.then_some(Duration::ZERO);
        let view = View { void_time, leader_contact_age: Some(ms(300)), ..view(&links, 3, 2, &[]) };
        let action = Failover::default().step(event, &view, running).action;
        let kind = std::mem::discriminant::<Action>;
        assert_eq!(action.as_ref().map(kind), expected.map(kind), "{event:?}, {running:?}: {action:?}");
    }
}
