//! Logs a warning while the node's certificate is about to expire.

use std::time::Duration;

use leasehold_platform::tls::{NodeTls, expiry_warning};
use tracing::warn;

const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
const WARNING_INTERVAL: Duration = Duration::from_secs(86_400);

/// Never returns.
pub(crate) async fn run(node: u64, tls: NodeTls) {
    loop {
        let warning = tls.expires_in().and_then(|left| expiry_warning(node, left));
        if let Some(warning) = &warning {
            warn!("{warning}");
        }
        tokio::time::sleep(if warning.is_some() { WARNING_INTERVAL } else { CHECK_INTERVAL }).await;
    }
}
