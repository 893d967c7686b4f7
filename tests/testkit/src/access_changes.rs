//! Changes a cluster's access control settings while faults are being injected.

use std::time::Duration;

use leasehold_client::{AccessChange, AccessRole, ClientOptions, Error, GrantAccess, change_access};
use leasehold_platform::token::AccessToken;

/// Delay before retrying a change whose outcome is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Builds a change that grants a principal access to all namespaces.
pub fn grant_access_change(name: &str, token: &AccessToken, role: AccessRole) -> AccessChange {
    let (name, token_sha256) = (name.to_owned(), token.sha256().to_vec());
    AccessChange::Grant(GrantAccess { name, token_sha256, role: role.into(), namespaces: vec!["*".to_owned()] })
}

/// Applies a change, retrying until the cluster responds. Returns an error only if the change is rejected.
pub async fn change_access_with_retry(options: &ClientOptions, change: AccessChange) -> Result<(), String> {
    let mut outcome_unknown = false;
    loop {
        match change_access(options, change.clone()).await {
            Ok(_) => return Ok(()),
            // If an earlier attempt already revoked the principal, the retry is rejected because the principal is
            // unknown.
            Err(Error::Refused { message, .. }) if outcome_unknown || message.contains("may have been applied") => {
                return Ok(());
            }
            Err(Error::Refused { message, .. }) => return Err(message),
            Err(_) => outcome_unknown = true,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
