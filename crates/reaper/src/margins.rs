//! Determines how long before the lease expires the command is signaled.

use std::time::Duration;

/// The time remaining on the lease when the command receives SIGTERM and SIGKILL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SignalMargins {
    pub sigterm: Duration,
    pub sigkill: Duration,
}

impl SignalMargins {
    /// SIGTERM is sent with a sixth of the TTL remaining, but at least one second and at most a third of the TTL. The
    /// lease runs that low only if renewals have been failing for a while, not when one is merely due.
    pub fn from_ttl(ttl: Duration) -> Self {
        let sigterm = (ttl / 6).max(Duration::from_secs(1)).min(ttl / 3);
        Self { sigterm, sigkill: (sigterm / 4).min(Duration::from_millis(500)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margins_scale_with_ttl_within_bounds() {
        let margins = |ms| {
            let SignalMargins { sigterm, sigkill } = SignalMargins::from_ttl(Duration::from_millis(ms));
            (sigterm.as_millis(), sigkill.as_millis())
        };
        assert_eq!(margins(30_000), (5_000, 500));
        assert_eq!(margins(3_000), (1_000, 250));
        assert_eq!(margins(900), (300, 75));
    }
}
