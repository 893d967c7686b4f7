//! Detects that this node no longer follows its cluster. The other nodes may be making progress without it, so clients
//! that wait here should fail over.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::calls::context::NodeHealth;

/// How often a lag is reported again.
const LAG_REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Lost,
    StillLost,
    Restored,
}

/// Returns how long a normal election leaves a node without a leader: two rounds, in case of a split vote, and the
/// first commit. This is 1 s by default.
pub(super) fn election_duration(election_timeout: Duration) -> Duration {
    election_timeout.saturating_mul(5) / 2
}

/// Calls `report` after every `delay` without a leader, and once there is a leader again.
pub(super) async fn monitor_leader(
    mut leader: watch::Receiver<Option<u64>>,
    delay: impl Fn() -> Duration,
    report: impl Fn(Contact),
) {
    while leader.wait_for(Option::is_none).await.is_ok() {
        let mut contact = Contact::Lost;
        while timeout(delay(), leader.wait_for(Option::is_some)).await.is_err() {
            report(std::mem::replace(&mut contact, Contact::StillLost));
        }
        report(Contact::Restored);
    }
}

/// Calls `report` while this node has a leader but rejects calls, for example because its disk hangs.
pub(super) async fn monitor_lag(mut health: NodeHealth, report: impl Fn(Contact)) {
    while health.changed().await {
        while health.is_lagging() {
            report(Contact::Lost);
            sleep(LAG_REPORT_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn loss_is_reported_only_if_it_outlasts_an_election() {
        use Contact::{Lost, Restored, StillLost};
        let delay = || election_duration(Duration::from_millis(400));
        for (outage_ms, expected) in
            [(900, &[Restored][..]), (1_100, &[Lost, Restored]), (2_100, &[Lost, StillLost, Restored])]
        {
            let (leader, receiver) = watch::channel(None);
            let reports = parking_lot::Mutex::new(Vec::new());
            let elect = async move {
                sleep(Duration::from_millis(outage_ms)).await;
                leader.send_replace(Some(2));
            };
            tokio::join!(monitor_leader(receiver, delay, |contact| reports.lock().push(contact)), elect);
            assert_eq!(reports.into_inner(), expected, "{outage_ms} ms");
        }
    }
}
