//! Access tokens for the client processes. One client's token is revoked in the middle of a run and then replaced.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Error, Result};
use leasehold_client::{AccessChange, AccessRole, ClientOptions, RequireAccess, RevokeAccess};
use leasehold_platform::tls::{ClusterSecret, ca_certificates_pem};
use leasehold_platform::token::AccessToken;
use leasehold_testkit::access_changes::{change_access_with_retry, grant_access_change};
use tokio::time::sleep;

/// Number of the client whose access is revoked.
const REVOKED_CLIENT: u32 = 1;
/// Time until the revoked client regains access.
const REVOCATION_DURATION: Duration = Duration::from_millis(1_500);

/// The principals of a run's client processes.
#[derive(Debug)]
pub(super) struct ClientPrincipals {
    operator_options: ClientOptions,
    dir: PathBuf,
    client_count: u32,
}

/// Writes a new cluster secret and its CA certificate to `dir`. Returns the path of the secret.
pub fn write_secret(dir: &Path) -> Result<PathBuf> {
    fs::create_dir_all(dir)?;
    let secret = ClusterSecret::generate().map_err(Error::msg)?;
    let file = dir.join("secret");
    fs::write(&file, secret.line())?;
    fs::write(ca_file(dir), ca_certificates_pem(&[secret]).map_err(Error::msg)?)?;
    Ok(file)
}

fn ca_file(dir: &Path) -> PathBuf {
    dir.join("ca.pem")
}

fn token_file(dir: &Path, client: u32) -> PathBuf {
    dir.join(format!("token-{client}"))
}

fn principal_name(client: u32) -> String {
    format!("client-{client}")
}

/// Returns the command-line arguments that a client process needs to authenticate.
pub(super) fn client_auth_args(dir: &Path, client: u32) -> Vec<String> {
    let (authority, token) = (ca_file(dir), token_file(dir, client));
    vec!["--authority".into(), authority.display().to_string(), "--token".into(), token.display().to_string()]
}

impl ClientPrincipals {
    /// Grants access to every client, then makes the cluster require access tokens.
    pub(super) async fn provision(operator_options: ClientOptions, dir: &Path, client_count: u32) -> Result<Self> {
        let principals = Self { operator_options, dir: dir.to_owned(), client_count };
        for client in 1..=principals.client_count {
            principals.grant_access(client).await?;
        }
        principals.apply_change(AccessChange::Require(RequireAccess { on: true, dry_run: false })).await?;
        Ok(principals)
    }

    async fn apply_change(&self, change: AccessChange) -> Result<()> {
        change_access_with_retry(&self.operator_options, change).await.map_err(Error::msg)
    }

    async fn grant_access(&self, client: u32) -> Result<()> {
        let token = AccessToken::generate();
        self.apply_change(grant_access_change(&principal_name(client), &token, AccessRole::Admin)).await?;
        Ok(fs::write(token_file(&self.dir, client), token.text())?)
    }

    /// Revokes one client's access after the given delay, and restores it `REVOCATION_DURATION` later.
    pub(super) async fn revoke_and_regrant(&self, after: Duration) -> Result<()> {
        sleep(after).await;
        self.apply_change(AccessChange::Revoke(RevokeAccess { name: principal_name(REVOKED_CLIENT) })).await?;
        sleep(REVOCATION_DURATION).await;
        self.grant_access(REVOKED_CLIENT).await
    }
}
