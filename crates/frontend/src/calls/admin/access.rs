//! Calls that list and change principals and their permissions. They require the cluster secret.

use leasehold_consensus::clock::Clock;
use leasehold_proto::v1;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_state_machine::{ChangeAccess, LEVEL_ACCESS_VERSIONS, Operation, Outcome, Rejection, Role, TokenHash};

use super::AdminCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::CallTiming;
use crate::calls::listing::pages;
use crate::calls::listing::pages::Page;
use crate::error::{CallError, CallResult};
use crate::{convert, metrics, validate};

impl AdminCalls {
    /// Returns a page of the principals, including configured passwords.
    pub(crate) async fn list_access(
        &self,
        message: v1::ListAccessRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListAccessResponse> {
        self.context.check_secret(&client)?;
        let size = validate::page_size(message.page_size)?;
        let after = pages::decode_token(&message.page_token)?;
        self.access_barrier(time).await?;
        let names: Vec<String> = {
            let state = self.context.state();
            state.access_entries_by_name(after.as_deref()).take(size + 1).map(|entry| entry.name.clone()).collect()
        };
        let read = |name: &str| {
            let state = self.context.state();
            state.access_entry_by_name(name).map(|entry| convert::access_entry(entry, state.now()))
        };
        let mut page = Page::new(size);
        let last = page.fill(&names, |name| std::future::ready(Ok(read(name)))).await?.or(names.get(size));
        let (entries, next) = (page.into_items(), last.map(|last| pages::encode_token(last)));
        let state = self.context.state();
        let anonymous = after.is_none().then(|| v1::UnnamedUse {
            node_id: self.context.node().id(),
            calls: anonymous_call_counts(),
            counted_ms: u64::try_from((Clock::system().monotonic() - self.started_at).as_millis()).unwrap_or(u64::MAX),
            leases: state.anonymous_lease_count() as u64,
        });
        let required = state.is_token_required();
        Ok(v1::ListAccessResponse { entries, next_page_token: next.unwrap_or_default(), required, unnamed: anonymous })
    }

    pub(crate) async fn get_access_version(
        &self,
        _message: v1::GetAccessVersionRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::GetAccessVersionResponse> {
        self.context.check_secret(&client)?;
        self.access_barrier(time).await?;
        Ok(v1::GetAccessVersionResponse { version: self.context.state().access_version() })
    }

    pub(crate) async fn change_access(
        &self,
        message: v1::ChangeAccessRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ChangeAccessResponse> {
        let change = message.change.ok_or_else(|| CallError::invalid("change", "required"))?;
        let is_dry_run = matches!(&change, Change::Require(require) if require.dry_run);
        let change = parse_change(change)?;
        let name = principal_name_of(&change).map(str::to_owned);
        if is_dry_run {
            self.context.check_secret(&client).inspect_err(|error| client.audit_if_denied(error, "change_access"))?;
            self.check_can_require_tokens(&change, time).await?;
            return Ok(v1::ChangeAccessResponse::default());
        }
        let audit = self.context.begin_audit(client, AuditAction::ChangeAccess(change.clone()));
        let changed = async {
            self.context.check_secret(&client)?;
            self.check_can_require_tokens(&change, time).await?;
            match self.submit_access_change(&change, message.version, time, &client).await? {
                Outcome::AccessChanged => Ok(()),
                Outcome::Rejected(rejection) => Err(self.classify_rejection(rejection, &change, time).await),
                _ => Err(CallError::UnexpectedOutcome { command: "ChangeAccess" }),
            }
        };
        audit.finish(changed.await, |()| "done")?;
        let Some(name) = name else { return Ok(v1::ChangeAccessResponse::default()) };
        // The change is committed, so the call must not fail. If the barrier fails, the response may lack the entry.
        let _best_effort = self.access_barrier(time).await;
        let state = self.context.state();
        let entry = state.access_entry_by_name(&name);
        Ok(v1::ChangeAccessResponse { entry: entry.map(|entry| convert::access_entry(entry, state.now())) })
    }

    /// A read barrier that also passes during the grace period. Only the holders of locks are unknown then, and it is
    /// the time to replace the tokens that a restore has dropped or revived.
    pub(super) async fn access_barrier(&self, time: CallTiming) -> CallResult<()> {
        if self.context.state().grace_period_left_ms().is_some() {
            self.context.node().read_barrier(time.deadline()).await?;
        } else {
            self.context.read_barrier(time).await?;
        }
        Ok(())
    }

    /// Submits a change with the version that its client read (M135).
    ///
    /// If the client names none, this node reads the version instead. Such a client cannot handle an outdated version,
    /// so the node also repeats the change, until the call's deadline rejects it.
    async fn submit_access_change(
        &self,
        change: &ChangeAccess,
        client_version: Option<u64>,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<Outcome> {
        loop {
            // A node that has yet to apply a raised level would otherwise drop the client's version.
            self.access_barrier(time).await?;
            let operation = {
                let (state, change) = (self.context.state(), change.clone());
                if state.level() < LEVEL_ACCESS_VERSIONS {
                    Operation::ChangeAccess(change)
                } else {
                    Operation::ConditionalChangeAccess {
                        change,
                        version: client_version.unwrap_or(state.access_version()),
                    }
                }
            };
            match self.context.submit_audited(client, operation, time.deadline()).await?.into_certain()? {
                Outcome::Rejected(Rejection::OutdatedAccessVersion { .. }) if client_version.is_none() => {}
                outcome => return Ok(outcome),
            }
        }
    }

    /// Distinguishes a change that conflicts with the existing principals from one that is invalid in itself.
    async fn classify_rejection(&self, rejection: Rejection, change: &ChangeAccess, time: CallTiming) -> CallError {
        let Rejection::Invalid { field, problem } = rejection else { return rejection.into() };
        let _best_effort = self.access_barrier(time).await;
        let exists =
            principal_name_of(change).is_some_and(|name| self.context.state().access_entry_by_name(name).is_some());
        match (field.as_str(), change) {
            (
                "name",
                ChangeAccess::Rotate { .. } | ChangeAccess::FinishRotation { .. } | ChangeAccess::Revoke { .. },
            ) if !exists => CallError::UnknownPrincipal(format!("{problem}; nothing was done")),
            ("token", _) => CallError::PrincipalConflict(problem),
            ("name", _) if exists => CallError::PrincipalConflict(problem),
            _ => CallError::InvalidField { field, problem },
        }
    }

    /// Rejects a change that would require tokens while a peer port accepts plaintext, because that port allows writing
    /// to the log without a token.
    async fn check_can_require_tokens(&self, change: &ChangeAccess, time: CallTiming) -> CallResult<()> {
        let ChangeAccess::RequireToken { enabled: true } = change else { return Ok(()) };
        self.access_barrier(time).await?;
        let nodes = self.context.node().status().await.nodes.into_iter().filter(|node| node.encryption != "required");
        let nodes: Vec<String> =
            nodes.map(|node| format!("node {}{}", node.id, encryption_suffix(&node.encryption))).collect();
        if nodes.is_empty() { Ok(()) } else { Err(CallError::PlaintextPeers { nodes: nodes.join(", ") }) }
    }
}

fn encryption_suffix(encryption: &str) -> &'static str {
    match encryption {
        "optional" => " (also accepts plaintext)",
        "none" => " (has no secret)",
        _ => " (unknown)",
    }
}

fn anonymous_call_counts() -> Vec<v1::UnnamedCalls> {
    let calls = metrics::ANONYMOUS_CALLS.counts().filter(|(_, calls)| *calls > 0);
    calls.map(|(api, calls)| v1::UnnamedCalls { door: api.to_owned(), calls }).collect()
}

fn principal_name_of(change: &ChangeAccess) -> Option<&str> {
    match change {
        ChangeAccess::Grant { name, .. }
        | ChangeAccess::RegisterPassword { name, .. }
        | ChangeAccess::Rotate { name, .. }
        | ChangeAccess::FinishRotation { name }
        | ChangeAccess::Revoke { name } => Some(name),
        ChangeAccess::RequireToken { .. } => None,
    }
}

fn parse_change(change: Change) -> CallResult<ChangeAccess> {
    Ok(match change {
        Change::Grant(v1::GrantAccess { name, token_sha256, role, namespaces }) => {
            let role = match v1::AccessRole::try_from(role) {
                Ok(v1::AccessRole::Read) => Role::Read,
                Ok(v1::AccessRole::Use) => Role::Use,
                Ok(v1::AccessRole::Admin) => Role::Admin,
                Ok(v1::AccessRole::Unspecified) | Err(_) => {
                    return Err(CallError::invalid("role", "must be one of read, use, admin"));
                }
            };
            ChangeAccess::Grant { name, token: token_hash(&token_sha256)?, role, namespaces }
        }
        Change::Rotate(v1::RotateAccess { name, token_sha256 }) => {
            ChangeAccess::Rotate { name, token: token_hash(&token_sha256)? }
        }
        Change::DropOld(v1::DropOldAccess { name }) => ChangeAccess::FinishRotation { name },
        Change::Revoke(v1::RevokeAccess { name }) => ChangeAccess::Revoke { name },
        Change::Require(v1::RequireAccess { on: enabled, dry_run: _ }) => ChangeAccess::RequireToken { enabled },
    })
}

fn token_hash(bytes: &[u8]) -> CallResult<TokenHash> {
    let problem = || format!("got {} bytes, but the SHA-256 of a token is 32 bytes", bytes.len());
    bytes.try_into().map(TokenHash).map_err(|_| CallError::invalid("token_sha256", problem()))
}
