//! Measurements of this node's peers: round trips, clock offsets and health. `leader::probe` records them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use leasehold_platform::duration;
use leasehold_proto::peer as pb;
use parking_lot::Mutex;

use crate::types::{NodeNumber, RaftId};

/// The round trip to a peer is the median of this many samples.
const ROUND_TRIP_SAMPLES: usize = 5;
/// Scheduling delay that a busy machine may add to any round-trip sample.
const JITTER_ALLOWANCE: Duration = Duration::from_millis(5);

/// Clock skew above this threshold is reported. The alert in `deploy/monitoring` uses the same value.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(2);

/// The round trips and clock skew measured by one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkStats {
    /// The round trip to each reachable member, by node number.
    pub round_trips: BTreeMap<NodeNumber, Duration>,
    /// This node's wall clock minus the median of the voters' wall clocks, or `None` if no other voter reports its
    /// clock.
    pub clock_skew_ms: Option<i64>,
}

impl LinkStats {
    pub(crate) fn from_response(response: &pb::IdentifyResponse) -> Self {
        let round_trips = response.round_trips.iter().map(|to| (to.node, Duration::from_micros(to.micros)));
        Self { round_trips: round_trips.collect(), clock_skew_ms: response.clock_skew_ms }
    }

    pub(crate) fn round_trips_to_pb(&self) -> Vec<pb::RoundTrip> {
        let micros = |time: &Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.round_trips.iter().map(|(node, time)| pb::RoundTrip { node: *node, micros: micros(time) }).collect()
    }

    /// Describes the clock skew if it exceeds [`CLOCK_SKEW_MAX`], for example "is 5s ahead of the other nodes".
    pub(crate) fn describe_clock_skew(&self) -> Option<String> {
        let skew_ms = self.clock_skew_ms?;
        let skew = Duration::from_millis(skew_ms.unsigned_abs());
        let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
        let rounded = duration::format(Duration::from_secs((skew + Duration::from_millis(500)).as_secs()));
        (skew > CLOCK_SKEW_MAX).then(|| format!("is {rounded} {direction} the other nodes"))
    }
}

/// The result of a successful probe of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProbeReport {
    /// The member's wall clock minus this node's. `None` for learners and for builds that do not report their clock.
    pub(crate) clock_offset_ms: Option<i64>,
    pub(crate) leader_priority: u32,
    /// Whether the member is a voter, has caught up, follows the same leader as this node, and is healthy.
    pub(crate) can_lead: bool,
}

/// The links from this node to its peers.
#[derive(Debug, Default)]
pub(crate) struct Links(Mutex<BTreeMap<RaftId, Link>>);

#[derive(Debug, Default)]
struct Link {
    /// Round-trip samples, oldest first. They are kept while the peer is down, so that timeouts are suitable when it
    /// returns.
    samples: VecDeque<Duration>,
    was_probed: bool,
    /// `None` if the last probe failed.
    report: Option<ProbeReport>,
    /// Monotonic time since which every report has had `can_lead` set.
    eligible_since: Option<Duration>,
}

impl Link {
    fn round_trip(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied()
    }
}

impl Links {
    /// Starts tracking new peers, and stops tracking those not in `peers`.
    pub(crate) fn set_peers(&self, peers: &[RaftId]) {
        let mut links = self.0.lock();
        links.retain(|id, _| peers.contains(id));
        for id in peers {
            links.entry(*id).or_default();
        }
    }

    /// Returns whether a sample is far above the round trip measured so far.
    pub(crate) fn is_outlier(&self, id: RaftId, sample: Duration) -> bool {
        let known = self.0.lock().get(&id).and_then(Link::round_trip).unwrap_or_default();
        sample > known + known / 2 + JITTER_ALLOWANCE
    }

    pub(crate) fn add_sample(&self, id: RaftId, sample: Duration) {
        if let Some(link) = self.0.lock().get_mut(&id) {
            if link.samples.len() == ROUND_TRIP_SAMPLES {
                link.samples.pop_front();
            }
            link.samples.push_back(sample);
        }
    }

    /// Records the result of a probe. `report` is `None` if the member did not respond.
    pub(crate) fn set_report(&self, id: RaftId, report: Option<ProbeReport>, now: Duration) {
        if let Some(link) = self.0.lock().get_mut(&id) {
            let can_lead = report.is_some_and(|report| report.can_lead);
            link.eligible_since = can_lead.then(|| link.eligible_since.unwrap_or(now));
            (link.was_probed, link.report) = (true, report);
        }
    }

    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.0.lock().values().filter_map(Link::round_trip).max().unwrap_or_default()
    }

    /// Returns whether the first probe of any peer is still in flight.
    pub(crate) fn is_measuring(&self) -> bool {
        self.0.lock().values().any(|link| !link.was_probed)
    }

    /// Returns the priority and id of each peer that has been eligible for leadership continuously since the monotonic
    /// time `since`.
    pub(crate) fn leader_candidates(&self, since: Duration) -> Vec<(u32, RaftId)> {
        let links = self.0.lock();
        let stable = links.iter().filter(|(_, link)| link.eligible_since.is_some_and(|from| from <= since));
        stable.filter_map(|(id, link)| Some((link.report?.leader_priority, *id))).collect()
    }

    pub(crate) fn stats(&self) -> LinkStats {
        let links = self.0.lock();
        let reachable = links.iter().filter(|(_, link)| link.report.is_some());
        LinkStats {
            round_trips: reachable.filter_map(|(id, link)| Some((id.number(), link.round_trip()?))).collect(),
            clock_skew_ms: clock_skew_ms(links.values().filter_map(|link| link.report?.clock_offset_ms).collect()),
        }
    }
}

/// Returns the local clock minus the median of all clocks, given the offsets of the other clocks from the local one.
///
/// With an even number of clocks, the middle one that is further from the local clock is used. Two nodes that disagree
/// therefore both report the difference, because neither can determine which clock is wrong.
fn clock_skew_ms(mut offsets: Vec<i64>) -> Option<i64> {
    if offsets.is_empty() {
        return None;
    }
    offsets.push(0);
    offsets.sort_unstable();
    let middle = [offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]];
    middle.into_iter().max_by_key(|offset| offset.unsigned_abs()).map(i64::saturating_neg)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn only_the_wrong_clock_has_skew_unless_there_is_no_majority() {
        assert_eq!(clock_skew_ms(vec![]), None);
        assert_eq!(clock_skew_ms(vec![0, 9_000]), Some(0));
        assert_eq!(clock_skew_ms(vec![-9_000, -9_001]), Some(9_000));
        assert_eq!(clock_skew_ms(vec![0, 0, 9_000]), Some(0));
        assert_eq!(clock_skew_ms(vec![9_000]), Some(-9_000));
        assert_eq!(clock_skew_ms(vec![0, 9_000, 9_000]), Some(-9_000));
    }

    #[test]
    fn clock_skew_description_has_amount_and_direction() {
        let text = |ms| LinkStats { clock_skew_ms: Some(ms), ..LinkStats::default() }.describe_clock_skew();
        assert_eq!(text(-2_000), None);
        assert_eq!(text(59_990).unwrap(), "is 1m ahead of the other nodes");
        assert_eq!(text(-3_000).unwrap(), "is 3s behind the other nodes");
    }

    #[test]
    fn two_slow_samples_do_not_change_the_round_trip() {
        let links = Links::default();
        links.set_peers(&[RaftId(2)]);
        let after = [1, 1, 1, 300, 300, 300].map(|sample| {
            links.add_sample(RaftId(2), ms(sample));
            links.longest_round_trip()
        });
        assert_eq!(after, [1, 1, 1, 1, 1, 300].map(ms));
        assert!(!links.is_outlier(RaftId(2), ms(400)) && links.is_outlier(RaftId(2), ms(900)));
    }

    #[test]
    fn one_failed_probe_restarts_the_wait_for_leadership() {
        let links = Links::default();
        links.set_peers(&[RaftId(2)]);
        let healthy = ProbeReport { clock_offset_ms: None, leader_priority: 7, can_lead: true };
        for interruption in [None, Some(ProbeReport { can_lead: false, ..healthy })] {
            links.set_report(RaftId(2), interruption, ms(0));
            assert_eq!(links.leader_candidates(ms(10)), []);
            links.set_report(RaftId(2), Some(healthy), ms(1));
            links.set_report(RaftId(2), Some(healthy), ms(2));
            assert_eq!(
                (links.leader_candidates(ms(0)), links.leader_candidates(ms(1))),
                (vec![], vec![(7, RaftId(2))])
            );
        }
    }
}
