//! The binary under test, and the requests to its nodes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use leasehold_client::ClientOptions;
use leasehold_local_cluster::LocalNode;
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::StatusResponse;
use leasehold_testkit::cluster::{StatusClient, dialer_from_secret};

#[derive(Debug)]
pub struct Target {
    pub(super) binary: PathBuf,
    /// Set if the cluster is encrypted.
    pub(super) secret_file: Option<PathBuf>,
    dialer: Dialer,
}

impl Target {
    #[must_use]
    pub fn new(binary: &Path) -> Self {
        Self { binary: binary.to_owned(), secret_file: None, dialer: Dialer::tcp() }
    }

    /// Encrypts all connections with the secret in `secret_file`.
    pub fn with_encryption(self, secret_file: &Path) -> Result<Self> {
        Ok(Self { secret_file: Some(secret_file.canonicalize()?), dialer: dialer_from_secret(secret_file)?, ..self })
    }

    /// Searches the binary for the HTTP route of the failpoints. The name of their environment variable would not work:
    /// `leasehold dev` forwards that variable, so every build contains the name.
    #[must_use]
    pub fn has_failpoints(&self) -> bool {
        let route = b"/failpoints/{name}";
        fs::read(&self.binary).unwrap_or_default().windows(route.len()).any(|window| window == route)
    }

    pub(super) fn display_name(&self) -> String {
        if self.secret_file.is_some() { "Leasehold, encrypted" } else { "Leasehold" }.into()
    }

    pub(super) fn operator_options(&self, nodes: &[LocalNode]) -> ClientOptions {
        let endpoints = nodes.iter().map(|node| node.addresses.client.clone());
        ClientOptions { dialer: self.dialer.clone(), ..ClientOptions::new(endpoints) }
    }

    /// Returns `None` if the node with this client address does not respond.
    pub(super) async fn status(&self, address: &str) -> Option<StatusResponse> {
        StatusClient::fetch_with_dialer(&self.dialer, address).await
    }

    /// Returns whether a node that was started with an empty data directory has rejoined the cluster.
    pub(super) async fn has_joined(&self, node: &LocalNode) -> bool {
        let Some(status) = self.status(&node.addresses.client).await else { return false };
        let local = status.nodes.iter().find(|state| state.id == node.id);
        let is_caught_up = local.is_some_and(|local| local.catching_up.is_none());
        status.leader.is_some() && status.trouble.is_empty() && is_caught_up
    }

    /// Returns whether all nodes report the same leader and the same applied index.
    pub(super) async fn has_converged(&self, nodes: &[LocalNode]) -> bool {
        let mut states = BTreeSet::new();
        for node in nodes {
            let status = self.status(&node.addresses.client).await.unwrap_or_default();
            let Some(leader) = status.leader else { return false };
            states.insert((leader, StatusClient::applied_index(&status, node.id).unwrap_or(0)));
        }
        states.len() == 1
    }

    pub(super) async fn raise_level(&self, nodes: &[LocalNode]) -> Result<()> {
        Ok(leasehold_client::raise_level(&self.operator_options(nodes), None).await.map(drop)?)
    }
}
