//! Continuously changes access control in a simulated cluster while faults are injected. An admin with the cluster
//! secret grants access to clients, rotates and revokes their tokens, and turns required authentication on and off.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::{
    AccessChange, AccessRole, CancellationToken, ClientOptions, DropOldAccess, RequireAccess, RevokeAccess,
    RotateAccess,
};
use leasehold_platform::token::AccessToken;
use leasehold_testkit::access_changes::{change_access_with_retry, grant_access_change};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use turmoil::Sim;

use super::clock::HostClock;
use super::host::client_options;
use super::monitor::Monitor;
use super::revocation_probe::{self, RevocationProbe};
use crate::random::SeededRng;

/// Delay between changes, in ms.
const CHANGE_INTERVAL_MS: Range<u64> = 50..1_200;
/// How long the revocation probe keeps sending requests with a token, both before and after the token is invalidated.
const REVOCATION_PROBE_MARGIN: Duration = Duration::from_millis(300);

pub(super) const HOST_NAME: &str = "admin";

/// A kind of access control change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessChangeKind {
    /// A client was granted access.
    Granted,
    /// A client received a new token, or its old token was dropped.
    Rotated,
    /// A client's access was revoked.
    Revoked,
    /// Authentication became required.
    AuthRequired,
    /// Authentication became optional.
    AuthOptional,
}

/// A client that has an access token.
#[derive(Clone)]
struct SimPrincipal {
    number: u32,
    name: String,
    /// The file from which the client reads its token.
    token_file: PathBuf,
    token: AccessToken,
}

/// Applies the access changes. Reasonably cheap to clone.
#[derive(Clone)]
pub(super) struct AccessAdmin {
    random: SeededRng,
    client_options: ClientOptions,
    monitor: Monitor,
    stop: CancellationToken,
    principals: Vec<SimPrincipal>,
    revocation_probe: RevocationProbe,
    is_auth_required: bool,
    change_counts: Arc<Mutex<BTreeMap<AccessChangeKind, u64>>>,
}

impl AccessAdmin {
    /// Creates tokens for the clients and stores the token files in `dir`. If there are several clients, one stays
    /// anonymous.
    pub(super) fn new(
        mut random: SeededRng,
        clients: u32,
        dir: &Path,
        monitor: Monitor,
        stop: CancellationToken,
    ) -> Self {
        let anonymous = (clients > 1).then(|| random.random_range(0..clients));
        let principal = |number: u32| {
            let token_file = dir.join(format!("token-{number}"));
            SimPrincipal { number, name: format!("client-{number}"), token_file, token: AccessToken::generate() }
        };
        let principals = (0..clients).filter(|number| Some(*number) != anonymous).map(principal).collect();
        let mut options = client_options(HostClock::default());
        options.call_timeout = Duration::from_secs(2);
        let admin = Self {
            random,
            client_options: options,
            monitor,
            stop,
            principals,
            revocation_probe: RevocationProbe::default(),
            is_auth_required: false,
            change_counts: Arc::default(),
        };
        admin.principals.iter().for_each(|principal| admin.write_token_file(principal));
        admin
    }

    /// Returns the path of a client's token file, or `None` if the client is anonymous.
    pub(super) fn token_file(&self, number: u32) -> Option<PathBuf> {
        Some(self.principals.iter().find(|principal| principal.number == number)?.token_file.clone())
    }

    /// Returns the number of changes made, by kind.
    pub(super) fn change_counts(&self) -> BTreeMap<AccessChangeKind, u64> {
        self.change_counts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds the hosts of the admin and the revocation probe.
    pub(super) fn add_hosts(&self, sim: &mut Sim<'_>) {
        let admin = self.clone();
        sim.host(HOST_NAME, move || admin.clone().run());
        let (probe, options, monitor) =
            (self.revocation_probe.clone(), self.client_options.clone(), self.monitor.clone());
        sim.host(revocation_probe::HOST_NAME, move || probe.clone().run(options.clone(), monitor.clone()));
    }

    async fn run(mut self) -> turmoil::Result {
        let stop = self.stop.clone();
        stop.run_until_cancelled(Box::pin(self.change_access_forever())).await;
        Ok(())
    }

    async fn change_access_forever(&mut self) {
        for index in 0..self.principals.len() {
            self.grant_access(index).await;
        }
        loop {
            self.sleep_between_changes().await;
            let index = self.random.random_range(0..self.principals.len());
            match self.random.random_range(0..8) {
                0..4 => {
                    self.revoke_access(index).await;
                    self.sleep_between_changes().await;
                    self.grant_access(index).await;
                }
                4..6 => self.rotate_token(index).await,
                _ => self.set_auth_required(!self.is_auth_required).await,
            }
        }
    }

    async fn sleep_between_changes(&mut self) {
        sleep(Duration::from_millis(self.random.random_range(CHANGE_INTERVAL_MS))).await;
    }

    fn write_token_file(&self, principal: &SimPrincipal) {
        if let Err(error) = std::fs::write(&principal.token_file, principal.token.text()) {
            self.monitor.record_violation(format!("the token of {} cannot be written: {error}", principal.name));
        }
    }

    async fn grant_access(&mut self, index: usize) {
        let role = if self.random.random_ratio(1, 3) { AccessRole::Admin } else { AccessRole::Use };
        let SimPrincipal { name, token, .. } = &self.principals[index];
        self.apply_change(grant_access_change(name, token, role), AccessChangeKind::Granted).await;
        self.write_token_file(&self.principals[index]);
    }

    async fn revoke_access(&mut self, index: usize) {
        let SimPrincipal { name, token, .. } = self.principals[index].clone();
        self.invalidate_token(&token, AccessChange::Revoke(RevokeAccess { name }), AccessChangeKind::Revoked).await;
        // Sometimes keep the old token. Granting access again creates a new principal either way.
        if self.random.random_ratio(3, 4) {
            self.principals[index].token = AccessToken::generate();
        }
    }

    async fn rotate_token(&mut self, index: usize) {
        let (name, new) = (self.principals[index].name.clone(), AccessToken::generate());
        let rotate = RotateAccess { name: name.clone(), token_sha256: new.sha256().to_vec() };
        self.apply_change(AccessChange::Rotate(rotate), AccessChangeKind::Rotated).await;
        let old = std::mem::replace(&mut self.principals[index].token, new);
        self.write_token_file(&self.principals[index]);
        self.sleep_between_changes().await;
        self.invalidate_token(&old, AccessChange::DropOld(DropOldAccess { name }), AccessChangeKind::Rotated).await;
    }

    /// Turns required authentication on or off. Turning it on may be rejected: all nodes must first confirm that they
    /// accept no plaintext connections, and some may be down.
    async fn set_auth_required(&mut self, on: bool) {
        let kind = if on { AccessChangeKind::AuthRequired } else { AccessChangeKind::AuthOptional };
        if self.apply_change(AccessChange::Require(RequireAccess { on, dry_run: false }), kind).await {
            self.is_auth_required = on;
        }
    }

    /// Returns false if the change is rejected.
    async fn apply_change(&self, change: AccessChange, kind: AccessChangeKind) -> bool {
        self.monitor.log(format_args!("callers: {kind:?} begins"));
        let result = change_access_with_retry(&self.client_options, change).await;
        self.monitor.log(format_args!("callers: {kind:?}: {result:?}"));
        match &result {
            Ok(()) => *self.change_counts.lock().unwrap_or_else(PoisonError::into_inner).entry(kind).or_default() += 1,
            Err(_) if kind == AccessChangeKind::AuthRequired => {}
            Err(reason) => self.monitor.record_violation(format!("{kind:?} is refused: {reason}")),
        }
        result.is_ok()
    }

    /// Invalidates a token while the revocation probe keeps using it.
    async fn invalidate_token(&mut self, token: &AccessToken, change: AccessChange, kind: AccessChangeKind) {
        self.revocation_probe.set_token(Some(token.clone()));
        sleep(REVOCATION_PROBE_MARGIN).await;
        self.apply_change(change, kind).await;
        sleep(REVOCATION_PROBE_MARGIN).await;
        self.revocation_probe.set_token(None);
    }
}
