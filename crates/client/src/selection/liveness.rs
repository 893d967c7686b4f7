//! Detects a stream that has gone silent, independently of any TTL.

use std::time::Duration;

use super::constants::{PING_WAIT, PING_WAIT_ROUND_TRIPS, PING_WAITS, SILENCE};
use crate::clock::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    None,
    Ping,
    Dead,
}

#[derive(Debug)]
pub(crate) struct Liveness {
    /// The shortest time to a response.
    round_trip: Duration,
    due_at: Option<Moment>,
    /// The number of waits completed since the ping, or `None` before the ping.
    waits: Option<u32>,
}

impl Liveness {
    /// Returns the state of an idle stream whose handshake took `round_trip`.
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self { round_trip, due_at: None, waits: None }
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Returns when `check` must be called next, or `None` while the stream is idle.
    pub(crate) fn due_at(&self) -> Option<Moment> {
        self.due_at
    }

    /// Starts the checks, unless they are running.
    pub(crate) fn on_busy(&mut self, now: Moment) {
        if self.due_at.is_none() {
            (self.due_at, self.waits) = (Some(now.after(SILENCE)), None);
        }
    }

    /// Records any message. `round_trip` is the time that a response in it took, if known.
    pub(crate) fn on_message(&mut self, now: Moment, round_trip: Option<Duration>) {
        self.round_trip = self.round_trip.min(round_trip.unwrap_or(Duration::MAX));
        if self.due_at.is_some() {
            (self.due_at, self.waits) = (Some(now.after(SILENCE)), None);
        }
    }

    /// Each wait is measured from the previous check, so a client that was paused has time to read its messages.
    pub(crate) fn check(&mut self, now: Moment, is_busy: bool) -> Action {
        self.due_at = self.due_at.filter(|_| is_busy);
        let Some(due_at) = self.due_at.filter(|due_at| now >= *due_at) else { return Action::None };
        let wait = PING_WAIT + self.round_trip * PING_WAIT_ROUND_TRIPS;
        self.due_at = Some(now.after(wait));
        let Some(waits) = &mut self.waits else {
            self.waits = Some(0);
            return Action::Ping;
        };
        let was_paused = now.since(due_at) > wait;
        *waits += u32::from(!was_paused);
        if *waits < PING_WAITS {
            return Action::None;
        }
        self.due_at = None;
        Action::Dead
    }
}
