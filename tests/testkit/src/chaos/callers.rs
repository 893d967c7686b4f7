//! Clients that need a token: one of them is revoked in the middle of a run, and let in again.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Error, Result};
use leasehold_client::{AccessChange, AccessRole, ClientOptions, RequireAccess, RevokeAccess};
use leasehold_platform::tls::{ClusterSecret, authorities_pem};
use leasehold_platform::token::AccessToken;
use tokio::time::sleep;

use super::target::{NodePlace, Target};
use crate::callers::{grant, insist};

/// Who is revoked.
const REVOKED: u32 = 1;
/// After so long it is let in again.
const SHUT_OUT: Duration = Duration::from_millis(1_500);

/// The client processes of a run, as its cluster knows them.
#[derive(Debug)]
pub(super) struct Callers {
    operator: ClientOptions,
    folder: PathBuf,
    clients: u32,
}

/// Writes the secret of a new cluster and its public half into a folder. Returns the file of the secret.
pub fn write_secret(folder: &Path) -> Result<PathBuf> {
    fs::create_dir_all(folder)?;
    let secret = ClusterSecret::generate().map_err(Error::msg)?;
    let file = folder.join("secret");
    fs::write(&file, secret.line())?;
    fs::write(authority(folder), authorities_pem(&[secret]).map_err(Error::msg)?)?;
    Ok(file)
}

/// The file with the public half of the secret.
fn authority(folder: &Path) -> PathBuf {
    folder.join("ca.pem")
}

fn token_file(folder: &Path, client: u32) -> PathBuf {
    folder.join(format!("token-{client}"))
}

fn name(client: u32) -> String {
    format!("client-{client}")
}

/// What a client process is told.
pub(super) fn words(folder: &Path, client: u32) -> Vec<String> {
    let (authority, token) = (authority(folder), token_file(folder, client));
    vec!["--authority".into(), authority.display().to_string(), "--token".into(), token.display().to_string()]
}

impl Callers {
    /// Lets all clients in, and nobody else.
    pub(super) async fn admit(target: &dyn Target, nodes: &[NodePlace], folder: &Path, clients: u32) -> Result<Self> {
        let endpoints = nodes.iter().map(NodePlace::client_address);
        let operator = ClientOptions { dialer: target.dialer(), ..ClientOptions::new(endpoints) };
        let callers = Self { operator, folder: folder.to_owned(), clients };
        for client in 1..=callers.clients {
            callers.let_in(client).await?;
        }
        callers.change(AccessChange::Require(RequireAccess { on: true, dry_run: false })).await?;
        Ok(callers)
    }

    async fn change(&self, change: AccessChange) -> Result<()> {
        insist(&self.operator, change).await.map_err(Error::msg)
    }

    async fn let_in(&self, client: u32) -> Result<()> {
        let token = AccessToken::generate();
        self.change(grant(&name(client), &token, AccessRole::Admin)).await?;
        Ok(fs::write(token_file(&self.folder, client), token.text())?)
    }

    /// Revokes one of them after this time.
    pub(super) async fn revoke_one(&self, after: Duration) -> Result<()> {
        sleep(after).await;
        self.change(AccessChange::Revoke(RevokeAccess { name: name(REVOKED) })).await?;
        sleep(SHUT_OUT).await;
        self.let_in(REVOKED).await
    }
}
