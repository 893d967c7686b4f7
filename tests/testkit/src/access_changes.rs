//! Changes of who may use a cluster, in the middle of faults.

use std::time::Duration;

use leasehold_client::{AccessChange, AccessRole, ClientOptions, Error, GrantAccess, change_access};
use leasehold_platform::token::AccessToken;

/// Before a change is made again of which nobody knows whether it was made.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Lets a caller in, to all namespaces.
pub(crate) fn grant_access_change(name: &str, token: &AccessToken, role: AccessRole) -> AccessChange {
    let (name, token_sha256) = (name.to_owned(), token.sha256().to_vec());
    AccessChange::Grant(GrantAccess { name, token_sha256, role: role.into(), namespaces: vec!["*".to_owned()] })
}

/// Makes a change, whatever hinders it. An error is a refusal.
pub(crate) async fn change_access_with_retry(options: &ClientOptions, change: AccessChange) -> Result<(), String> {
    let mut outcome_unknown = false;
    loop {
        match change_access(options, change.clone()).await {
            Ok(_) => return Ok(()),
            // Who was revoked by the call before is unknown to this one.
            Err(Error::Refused { message, .. }) if outcome_unknown || message.contains("may have been applied") => {
                return Ok(());
            }
            Err(Error::Refused { message, .. }) => return Err(message),
            Err(_) => outcome_unknown = true,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
