//! Decides whether to forward a stop signal, by matching it with the signals of the [witness](crate::witness). This
//! module reads no clock and sends no signal.

use std::time::Duration;

use leasehold_client::clock::Moment;
use rustix::process::Signal;

use crate::control::StopRequest;

/// How long a request waits for the witness to receive the same signal. systemd signals the main process first, and
/// the others a moment later.
const WITNESS_WAIT: Duration = Duration::from_millis(250);
/// How long a signal of the witness waits for the same request, while `leasehold lock` is running. After that, it was
/// meant for the witness alone, as with `pkill cat`, and must not suppress a later request.
const REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Equal requests that are closer together than this count as one. `timeout` signals its child and then its own process
/// group, and the kernel merges the two for a command that runs without a lock. A second Ctrl-C, which makes many
/// programs skip their cleanup, comes later than this.
const MERGE_WINDOW: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Only `leasehold lock` is known to have received the signal.
    Forward(StopRequest),
    /// The signal was sent to every process.
    Broadcast(StopRequest),
}

#[derive(Debug, Default)]
pub(crate) struct StopMatcher {
    /// The requests in order of arrival, each with the time at which it is forwarded.
    requests: Vec<(StopRequest, Moment)>,
    /// The signals of the witness, each with the time at which it is discarded. That time is set at the next sign of
    /// life from `leasehold lock`, which may be suspended or starved for much longer.
    witnessed: Vec<(Signal, Option<Moment>)>,
}

impl StopMatcher {
    /// Records a signal that `leasehold lock` has received. Each request waits equally long, so the command gets its
    /// signals at the intervals at which they were sent.
    pub(crate) fn on_request(&mut self, request: StopRequest, now: Moment, has_witness: bool) {
        let forward_at = if has_witness { now.after(WITNESS_WAIT) } else { now };
        let is_duplicate =
            self.requests.iter().any(|(pending, at)| *pending == request && forward_at.since(*at) < MERGE_WINDOW);
        if !is_duplicate {
            self.requests.push((request, forward_at));
        }
    }

    pub(crate) fn on_witnessed(&mut self, signal: Signal) {
        self.witnessed.retain(|(earlier, _)| *earlier != signal);
        self.witnessed.push((signal, None));
    }

    /// Records that `leasehold lock` is running, and so would have reported a signal.
    pub(crate) fn on_wrapper_alive(&mut self, now: Moment) {
        self.witnessed.retain_mut(|(_, discard_at)| now < *discard_at.get_or_insert(now.after(REQUEST_WAIT)));
    }

    /// Returns the decision on the oldest request, once there is one.
    pub(crate) fn take_decision(&mut self, now: Moment) -> Option<Decision> {
        let (request, forward_at) = *self.requests.first()?;
        let decision = match self.witnessed.iter().position(|(signal, _)| *signal == request.signal) {
            Some(index) => {
                self.witnessed.remove(index);
                Decision::Broadcast(request)
            }
            None if now >= forward_at => Decision::Forward(request),
            None => return None,
        };
        self.requests.remove(0);
        Some(decision)
    }

    pub(crate) fn has_request(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Returns whether a stop may have begun that [`Self::take_decision`] has not yet returned.
    pub(crate) fn is_undecided(&self) -> bool {
        self.has_request() || !self.witnessed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_client::clock::Clock;

    use super::*;

    const TERM: StopRequest = StopRequest { signal: Signal::TERM, is_for_group: false };
    const FORWARD: Decision = Decision::Forward(TERM);
    const BROADCAST: Decision = Decision::Broadcast(TERM);

    #[derive(Debug, Clone, Copy)]
    enum Event {
        Request,
        RequestWithoutWitness,
        Witnessed(Signal),
        WrapperAlive,
    }

    /// A scenario, its events and its decisions, each with a time in ms.
    type Case = (&'static str, &'static [(u64, Event)], &'static [(u64, Decision)]);

    #[test]
    fn request_is_forwarded_unless_the_witness_has_its_signal() {
        use Event::{Request, RequestWithoutWitness, Witnessed, WrapperAlive};
        const WITNESSED: Event = Witnessed(Signal::TERM);
        let cases: [Case; 12] = [
            ("docker stop", &[(0, Request)], &[(250, FORWARD)]),
            ("no witness", &[(0, RequestWithoutWitness)], &[(0, FORWARD)]),
            ("systemd, main process first", &[(0, Request), (200, WITNESSED)], &[(200, BROADCAST)]),
            ("systemd, witness first", &[(0, WITNESSED), (50, WrapperAlive), (100, Request)], &[(100, BROADCAST)]),
            ("suspended wrapper", &[(0, WITNESSED), (4_000, WrapperAlive), (4_050, Request)], &[(4_050, BROADCAST)]),
            (
                "pkill cat, and later a stop",
                &[(0, WITNESSED), (50, WrapperAlive), (1_050, WrapperAlive), (1_100, Request)],
                &[(1_350, FORWARD)],
            ),
            ("another signal", &[(0, Witnessed(Signal::INT)), (0, Request)], &[(250, FORWARD)]),
            ("a further signal", &[(0, WITNESSED), (0, Request), (50, Request)], &[(0, BROADCAST), (300, FORWARD)]),
            ("timeout(1) signals the process and its group", &[(0, Request), (10, Request)], &[(250, FORWARD)]),
            (
                "an impatient operator",
                &[(0, Request), (20, Request), (120, Request)],
                &[(250, FORWARD), (270, FORWARD), (370, FORWARD)],
            ),
            (
                "systemctl kill, twice",
                &[(0, Request), (10, WITNESSED), (100, Request), (110, WITNESSED)],
                &[(10, BROADCAST), (110, BROADCAST)],
            ),
            (
                "a signal to the wrapper, and then one to every process",
                &[(0, Request), (100, Request), (100, WITNESSED)],
                &[(100, BROADCAST), (350, FORWARD)],
            ),
        ];
        let start = Clock::system().now();
        for (name, events, expected) in cases {
            let (mut matcher, mut decisions) = (StopMatcher::default(), Vec::new());
            for ms in (0..5_000).step_by(10) {
                let now = start.after(Duration::from_millis(ms));
                for (_, event) in events.iter().filter(|(at, _)| *at == ms) {
                    match *event {
                        Request => matcher.on_request(TERM, now, true),
                        RequestWithoutWitness => matcher.on_request(TERM, now, false),
                        Witnessed(signal) => matcher.on_witnessed(signal),
                        WrapperAlive => matcher.on_wrapper_alive(now),
                    }
                }
                decisions.extend(matcher.take_decision(now).map(|decision| (ms, decision)));
            }
            assert_eq!(decisions, expected, "{name}");
        }
    }
}
