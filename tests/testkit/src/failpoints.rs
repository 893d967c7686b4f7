//! Controls the failpoints of a running node over HTTP. Requires a binary built with the `failpoints` feature.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use tokio::io::AsyncReadExt;

use crate::cluster::send_http;

/// The environment variable that enables failpoints at startup, in the form `NAME=ACTION;NAME=ACTION`.
pub const FAILPOINTS_ENV_VAR: &str = "LEASEHOLD_FAILPOINTS";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// The state of a failpoint, as reported by a node.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Failpoint {
    /// `area::step::before` or `area::step::after`.
    pub name: String,
    /// The configured [action](FailpointClient::set), or `off`.
    pub action: String,
    /// Number of times that the failpoint was reached since the node started.
    pub hits: u64,
    /// Number of times that the action was triggered since it was set.
    pub fired: u64,
    /// Number of callers currently blocked by the `pause` action.
    pub paused: u64,
}

/// Sets and reads the failpoints of one node.
#[derive(Debug, Clone)]
pub struct FailpointClient {
    address: String,
}

impl FailpointClient {
    /// Creates a client for the node whose HTTP listener is at `address`.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self { address: address.into() }
    }

    /// Returns all failpoints compiled into the binary.
    pub async fn list(&self) -> Result<Vec<Failpoint>> {
        let text = self.request("GET", "/failpoints", "").await?;
        serde_json::from_str(&text).with_context(|| format!("a list of failpoints: {text}"))
    }

    pub async fn get(&self, name: &str) -> Result<Failpoint> {
        let found = self.list().await?.into_iter().find(|point| point.name == name);
        found.with_context(|| format!("there is no failpoint {name}"))
    }

    /// Returns how many times the failpoint was reached since the node started.
    pub async fn hits(&self, name: &str) -> Result<u64> {
        Ok(self.get(name).await?.hits)
    }

    /// Sets a failpoint's action, which is one of:
    ///
    /// - `off`
    /// - `abort`: exits immediately, as if killed by SIGKILL
    /// - `error(EIO)` or `error(ENOSPC)`
    /// - `delay(250ms)`
    /// - `pause`: blocks until another action is set
    /// - `skip`: omits the step but reports success, like an fsync that does nothing
    ///
    /// Append `,after=N` to ignore the first N hits, or `,times=N` to fire at most N times. The node rejects `error`
    /// where it cannot return an error, and `skip` where the step cannot be omitted.
    pub async fn set(&self, name: &str, action: &str) -> Result<()> {
        self.request("PUT", &format!("/failpoints/{name}"), action).await.map(drop)
    }

    /// Disables all failpoints and resumes anything that is paused.
    pub async fn clear(&self) -> Result<()> {
        self.request("DELETE", "/failpoints", "").await.map(drop)
    }

    async fn request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let call = self.send_request(method, path, body);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
        response.with_context(|| format!("no answer to {method} {path} within {RESPONSE_TIMEOUT:?}"))?
    }

    async fn send_request(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let stream = send_http(&self.address, &format!("{method} {path}"), "", body).await?;
        let mut response = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
        let response = String::from_utf8_lossy(&response).into_owned();
        let parts = response.split_once("\r\n\r\n");
        let (head, body) = parts.with_context(|| format!("{method} {path}: no whole answer: {response}"))?;
        let status = head.lines().next().unwrap_or_default();
        let is_success = status.split(' ').nth(1).is_some_and(|code| code.starts_with('2'));
        ensure!(is_success, "{method} {path}: {status}: {body}");
        Ok(body.to_owned())
    }
}
