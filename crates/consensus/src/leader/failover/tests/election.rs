use openraft::raft::VoteResponse;

use super::super::election::{self, APPLY_LAG_MAX, delays_campaign, supports};
use super::Action::{Campaign, Challenge};
use super::*;
use crate::testing::follower::{log_id, vote};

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
        let view = View { void_time: Some(Duration::ZERO), ..view(&links, 3, 2, reports) };
        assert_eq!(Failover::default().tick(&view), takes_part.then_some(Challenge(ms(3))), "{reports:?}");
        assert_eq!(supports(&view, RaftId(3)), takes_part, "{reports:?}");
        assert_eq!(delays_campaign(&view), !takes_part, "{reports:?}");
    }
}

#[test]
fn unreachable_candidate_waits_only_while_the_reachable_nodes_could_elect_another() {
    let links = Links::default();
    for (size, reports, contact_age, expected) in [
        (5, &[][..], 0, true),
        (5, &[Cut(2, 3)], 2_900, false),
        (5, &[Cut(2, 3)], 3_000, true),
        (5, &[Cut(2, 3), Cut(2, 4)], 0, true),
        (3, &[Cut(2, 3)], 0, true),
    ] {
        let view = View { leader_contact_age: Some(ms(contact_age)), ..view(&links, size, 2, reports) };
        assert_eq!(supports(&view, RaftId(3)), expected, "{size} nodes, {reports:?}, {contact_age} ms");
    }
}

#[test]
fn followers_campaign_in_turns_unless_lagging() {
    let links = Links::default();
    for (id, apply_lag, first) in [(2, 0, &[3, 15, 83][..]), (3, 0, &[43, 55, 123]), (2, APPLY_LAG_MAX + 1, &[])] {
        let view = View { apply_lag, ..view(&links, 3, id, &[]) };
        let outcome = Failover::default().step(Event::LeaderGone { is_current: true }, &view, None);
        let Some(Campaign(times)) = outcome.action else { panic!("no campaign") };
        assert_eq!(times.iter().take(3).map(Duration::as_millis).collect::<Vec<_>>(), first);
    }
}

#[test]
fn follower_with_many_unapplied_entries_challenges_once_no_other_has_won() {
    let links = Links::default();
    for (void_time, challenges) in [(1_400, false), (1_500, true)] {
        let view = View { apply_lag: APPLY_LAG_MAX + 1, void_time: Some(ms(void_time)), ..view(&links, 3, 2, &[]) };
        assert_eq!(Failover::default().tick(&view), challenges.then_some(Challenge(ms(3))));
    }
}

#[test]
fn append_renews_a_revoked_leader_lease() {
    let links = Links::default();
    for (renewal_age, void_time, is_supported, is_delayed) in [
        (None, None, true, false),
        (Some(399), None, false, true),
        (Some(400), None, true, true),
        (Some(600), None, true, false),
        (Some(400), Some(0), true, false),
    ] {
        let view = View { renewal_age: renewal_age.map(ms), void_time: void_time.map(ms), ..view(&links, 3, 2, &[]) };
        let verdicts = (supports(&view, RaftId(3)), delays_campaign(&view));
        assert_eq!(verdicts, (is_supported, is_delayed), "{renewal_age:?}, {void_time:?}");
    }
}

#[test]
fn challenge_needs_a_majority_that_is_reached_and_has_no_longer_log() {
    // Each response has its voter, whether it is granted, the voter's last index, and whether node 2 reaches the voter.
    let yes = |voter| (voter, true, 9, true);
    for (name, responses, has_succeeded) in [
        ("three of five", &[yes(3), yes(4)][..], true),
        ("two of five", &[yes(3)], false),
        ("one rejects", &[yes(3), (4, false, 9, true)], false),
        ("one has a longer log", &[yes(3), (4, true, 10, true)], false),
        ("one has a shorter log", &[yes(3), (4, true, 8, true)], true),
        ("one loses large packets", &[yes(3), (4, true, 9, false)], false),
        ("one is no voter", &[yes(3), yes(6)], false),
    ] {
        let mut challenge = election::Challenge::new(RaftId(2), vec![(1..=5).map(RaftId).collect()]);
        for &(voter, is_granted, last_index, is_reached) in responses {
            let response = VoteResponse::new(vote(1), Some(log_id(1, last_index)), is_granted);
            challenge.record(RaftId(voter), &response, Some(log_id(1, 9)), is_reached);
        }
        assert_eq!(challenge.has_succeeded(), has_succeeded, "{name}");
    }
}
