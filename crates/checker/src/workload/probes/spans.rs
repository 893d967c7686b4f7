//! Records the times in which a condition holds.

use std::ops::Range;
use std::time::Duration;

use crate::clock::Moment;

#[derive(Default)]
pub(super) struct Spans {
    spans: Vec<Range<Moment>>,
    /// Whether the last span can still be extended.
    is_open: bool,
}

impl Spans {
    /// Extends the open span, or opens one.
    pub(super) fn extend_to(&mut self, now: Moment) {
        match self.spans.last_mut().filter(|_| self.is_open) {
            Some(last) => last.end = now,
            None => self.spans.push(now..now),
        }
        self.is_open = true;
    }

    pub(super) fn close(&mut self) {
        self.is_open = false;
    }

    pub(super) fn since(&self, start: Moment) -> Vec<Range<Duration>> {
        self.spans.iter().map(|span| span.start.duration_since(start)..span.end.duration_since(start)).collect()
    }
}
