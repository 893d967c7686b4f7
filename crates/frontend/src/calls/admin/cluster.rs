//! Cluster status and administration calls.

use std::time::Duration;

use leasehold_consensus::{ReadError, Readiness, RemoveError, SubmitError};
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_state_machine::{Outcome, Rejection, Role};
use rand::RngExt;

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::{ALL_NAMESPACES, CallTiming};
use crate::convert;
use crate::error::{CallError, CallResult};

const ADDRESS_CHANGE_WAIT_MAX: Duration = Duration::from_secs(60);
/// Responses to clients that wait for an address change are spread over this period, so that they are not all sent at
/// the same time.
const ADDRESS_CHANGE_JITTER: Duration = Duration::from_millis(500);
/// Maximum number of addresses echoed to a client without a valid token. No cluster has more nodes than this.
const ECHOED_ADDRESSES_MAX: usize = 64;

impl AdminCalls {
    /// Collects the status of all members. Never fails: unavailable information is omitted.
    pub(crate) async fn cluster_status(&self) -> v1::StatusResponse {
        let (http_port, redis_port) =
            (self.context.options().http_port.into(), self.context.options().redis_port.into());
        v1::StatusResponse { http_port, redis_port, ..convert::cluster_status(self.context.node().status().await) }
    }

    /// Denies the full status to a client without a valid token if tokens are required. The check uses the local state,
    /// so that the status is available without a quorum.
    pub(crate) fn authorize_status(&self, client: &ClientContext) -> CallResult<()> {
        let state = self.context.state();
        if state.is_token_required() { client.check_authenticated(&state) } else { Ok(()) }
    }

    /// Returns the status for a client without a valid token: this node's readiness and its cluster. Does not contact
    /// other nodes.
    ///
    /// The node list only echoes the addresses that the client sent. It is not left empty because a client replaces its
    /// discovered nodes with this list, and must not lose them while its token is being rotated.
    pub(crate) fn public_status(&self, known_addresses: Vec<String>) -> v1::StatusResponse {
        let (cluster, level) = {
            let state = self.context.state();
            (state.cluster(), state.level())
        };
        let is_ready = self.context.health().readiness() == Readiness::Ready;
        let echo = |address| v1::NodeStatus { address, ..Default::default() };
        v1::StatusResponse {
            cluster_id: cluster.map(|id| id.to_string()).unwrap_or_default(),
            node_id: self.context.node().id(),
            leader: *self.context.node().watch_leader().borrow(),
            level,
            nodes: known_addresses.into_iter().take(ECHOED_ADDRESSES_MAX).map(echo).collect(),
            trouble: if is_ready { String::new() } else { "this node is not ready".to_owned() },
            advice: "listing the nodes requires a valid token or the cluster secret (--token-file, --secret-file)"
                .to_owned(),
            ..Default::default()
        }
    }

    /// Waits up to `wait_ms` until some node has an address that is not in the request's `known_addresses`.
    pub(crate) async fn wait_for_address_change(&self, request: &v1::StatusRequest) {
        let wait = Duration::from_millis(request.wait_ms.into()).min(ADDRESS_CHANGE_WAIT_MAX);
        let is_new = |address: &String| !request.known_addresses.contains(address);
        let mut address_changes = self.context.node().watch_addresses();
        let changed = async {
            // Many clients wait here, so query the members only if this node has seen a new address.
            while !(self.context.node().client_addresses().iter().any(is_new)
                && self.cluster_status().await.nodes.iter().any(|node| is_new(&node.address)))
            {
                if address_changes.changed().await.is_err() {
                    return;
                }
                tokio::time::sleep(ADDRESS_CHANGE_JITTER.mul_f64(random::rng().random())).await;
            }
        };
        // A timeout is not an error.
        let _result = tokio::time::timeout(wait.min(self.context.options().call_max), changed).await;
    }

    /// Raises the format level if all members support the new one.
    pub(crate) async fn raise_level(
        &self,
        message: v1::RaiseLevelRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::RaiseLevelResponse> {
        let level = (message.level != 0).then_some(message.level);
        let audit = self.context.begin_audit(client, AuditAction::RaiseLevel(level));
        let raised = async {
            self.context.check_secret_if_set(&client)?;
            self.context.check_health()?;
            Ok(convert::raise_level_response(self.context.node().raise_level(level, time.deadline()).await?))
        };
        audit.finish(raised.await, |_| "done")
    }

    pub(crate) async fn transfer_leader(
        &self,
        message: v1::TransferLeaderRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::TransferLeaderResponse> {
        let node = (message.node != 0).then_some(message.node);
        let audit = self.context.begin_audit(client, AuditAction::TransferLeader(node));
        let transferred = async {
            self.context.check_secret_if_set(&client)?;
            Ok(self.context.node().transfer_leader(node, time.deadline()).await?)
        };
        let transferred = audit.finish(transferred.await, |_| "done")?;
        Ok(v1::TransferLeaderResponse { leader: transferred.leader, leader_before: transferred.previous_leader })
    }

    /// Returns a backup of the cluster. It includes all principals, so it requires the `admin` role in all namespaces.
    pub(crate) async fn backup(&self, time: CallTiming, client: ClientContext) -> CallResult<v1::BackupResponse> {
        self.context.authorize(&client, Role::Admin, ALL_NAMESPACES, time).await?;
        if let Some(reason) = self.context.node().awaiting_init_reason() {
            return Err(CallError::NotReady { reason });
        }
        let backup = self.context.node().backup(time.deadline()).await?.ok_or(Rejection::NotBootstrapped)?;
        client.check_role(&self.context.state(), Role::Admin, ALL_NAMESPACES)?;
        self.context.check_may_administer(&client, ALL_NAMESPACES)?;
        Ok(v1::BackupResponse { text: backup.to_text() })
    }

    pub(crate) async fn shorten_grace_period(
        &self,
        message: v1::ShortenGracePeriodRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ShortenGracePeriodResponse> {
        let length_ms = message.length_ms.ok_or_else(|| CallError::invalid("length_ms", "required"))?;
        let audit = self.context.begin_audit(client, AuditAction::ShortenGracePeriod { length_ms });
        let shortened = async {
            self.context.check_secret_if_set(&client)?;
            let length = Duration::from_millis(length_ms);
            match self.context.node().shorten_grace_period(client.principal, length, time.deadline()).await? {
                Outcome::Done => self.context.node().wait_for_catch_up(time.deadline()).await?,
                other => return Err(CallError::from_outcome(other, "ShortenGracePeriod")),
            }
            let state = self.context.state();
            // The period lasts through its last millisecond.
            let remaining_ms = state.grace_period_left_ms().unwrap_or(0).saturating_sub(1);
            let restored = remaining_ms > 0 || state.cluster().is_some_and(|cluster| cluster.is_restored());
            Ok(v1::ShortenGracePeriodResponse { remaining_ms, restored })
        };
        audit.finish(shortened.await, |response| if response.restored { "done" } else { "no_effect" })
    }

    pub(crate) async fn remove_node(
        &self,
        message: v1::RemoveNodeRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::RemoveNodeResponse> {
        let audit = self.context.begin_audit(client, AuditAction::RemoveNode(message.node));
        let removed = async {
            self.context.check_secret_if_set(&client)?;
            match self.context.node().remove(message.node, message.force, time.deadline()).await {
                Ok(()) => Ok(v1::RemoveNodeResponse {}),
                Err(RemoveError::Rejected(reason)) => Err(CallError::RemoveNode(reason)),
                Err(RemoveError::OutcomeUnknown) => Err(SubmitError::OutcomeUnknown.into()),
                Err(RemoveError::NoLeader { retry_after }) => {
                    Err(ReadError::NoLeader { retry_after, reason: None }.into())
                }
            }
        };
        audit.finish(removed.await, |_| "done")
    }
}
