//! Translates Dapr lock API calls into native calls. Shared by gRPC and HTTP.

use std::collections::HashMap;
use std::sync::Arc;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::{dapr, v1};
use leasehold_state_machine::{Limit, Principal, Rejection};

use super::client::DaprClient;
use super::error::{DaprError, LockFailure, quote_truncated};
use crate::auth::{PasswordPrincipal, find_token, principal_for_token};
use crate::calls::context::{CallContext, CallTiming};
use crate::calls::locks::{CancelGuard, LockCalls, UnlockOutcome};
use crate::error::CallError;
use crate::options::{DaprOptions, DaprStore, DaprToken, KeyPrefix, SEPARATOR, lowercase_per_char};
use crate::validate;

const LOCK_NAME_PREFIX: &str = "lock";
/// The component type reported for each store in the metadata response.
const COMPONENT_TYPE: &str = "lock.leasehold";
/// The component version reported for each store in the metadata response.
const COMPONENT_VERSION: &str = "v1";
const MS_PER_SECOND: u64 = 1_000;

/// The transport-independent implementation of Dapr's lock API.
pub(crate) struct DaprLocks {
    options: DaprOptions,
    pub(crate) context: Arc<CallContext>,
    lock_calls: Arc<LockCalls>,
}

/// The identity of a client that passed authentication.
#[derive(Debug, Default)]
pub(super) struct DaprIdentity {
    pub(super) principal: Option<Principal>,
    /// The app id configured for the client's token.
    pub(super) app_id: Option<String>,
}

/// The outcome of a `TryLock`. Dropping it before it is delivered releases the lock.
pub(crate) struct TryLockOutcome {
    /// Whether the lock was acquired.
    pub(super) success: bool,
    cancel_guard: Option<CancelGuard>,
}

impl TryLockOutcome {
    /// Disarms the cancel guard and returns whether the lock was acquired. The lock is then held until it expires or is
    /// unlocked.
    pub(crate) fn mark_delivered(self) -> bool {
        if let Some(guard) = self.cancel_guard {
            guard.disarm();
        }
        self.success
    }
}

impl DaprLocks {
    pub(crate) fn new(context: Arc<CallContext>, lock_calls: Arc<LockCalls>) -> Arc<Self> {
        let options = context.options().dapr.clone();
        Arc::new(Self { options, context, lock_calls })
    }

    /// Resolves a token to an identity. Returns `None` if this node can already determine that the token is invalid.
    pub(super) async fn authenticate(&self, presented: Option<&[u8]>, time: CallTiming) -> Option<DaprIdentity> {
        let presented = presented.unwrap_or_default();
        let tokens = &self.options.tokens;
        if let Some(DaprToken { token, app_id }) = find_token(tokens, presented) {
            let password = PasswordPrincipal::from_dapr(app_id.as_deref(), token, &self.options);
            let principal = self.context.passwords().principal(password.hash, time.deadline()).await;
            return Some(DaprIdentity { principal, app_id: app_id.clone() });
        }
        let principal = if presented.is_empty() { None } else { principal_for_token(presented, &self.context.state()) };
        let is_accepted = match &principal {
            // No Dapr tokens are configured. Any other token is verified later, by the command or the read.
            _ if tokens.is_empty() => true,
            Some(principal) => self.context.principal_exists(principal, time).await,
            None => false,
        };
        is_accepted.then_some(DaprIdentity { principal, app_id: None })
    }

    /// Acquires a lock if it is free.
    pub(super) async fn try_lock(
        &self,
        client: &DaprClient,
        request: dapr::TryLockRequest,
        time: CallTiming,
    ) -> Result<TryLockOutcome, DaprError> {
        client.identity.count_if_anonymous();
        let dapr::TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds } = request;
        let expiry = u64::try_from(expiry_in_seconds).ok().filter(|seconds| *seconds > 0);
        let expiry = expiry.ok_or_else(|| DaprError::ExpiryNotPositive { store: quote_truncated(&store_name) })?;
        let store = self.validate_and_find_store(&store_name, &resource_id, &lock_owner)?;
        let app = self.app_id(client, store, time).await.map_err(DaprError::TryLockFailed)?;
        let name = lock_name(store, app.as_deref(), &resource_id).map_err(DaprError::TryLockFailed)?;
        let message = v1::AcquireRequest {
            namespace: store.namespace.clone(),
            locks: vec![v1::LockRequest { name, ..Default::default() }],
            owner: lock_owner,
            ttl_ms: expiry * MS_PER_SECOND,
            metadata: self.grant_metadata(client, store, app.as_deref()),
            ..Default::default()
        };
        let to_dapr_error = |error| DaprError::TryLockFailed(LockFailure::Call(error));
        let (response, cancel_guard) = self
            .lock_calls
            .acquire(message, Default::default(), time, client.identity)
            .await
            .map_err(to_dapr_error)?
            .into_parts();
        match response.result {
            Some(AcquireResult::Granted(_)) => Ok(TryLockOutcome { success: true, cancel_guard }),
            Some(AcquireResult::Busy(_)) => Ok(TryLockOutcome { success: false, cancel_guard }),
            // The command was retried, and the grant from its first attempt has since ended.
            Some(AcquireResult::Ended(_)) => Err(to_dapr_error(SubmitError::OutcomeUnknown.into())),
            // The remaining results apply only to waits, and a try-lock never waits.
            _ => Err(to_dapr_error(CallError::UnexpectedOutcome { command: "Acquire" })),
        }
    }

    /// Releases a lock if the owner in the request holds it.
    pub(super) async fn unlock(
        &self,
        client: &DaprClient,
        request: dapr::UnlockRequest,
        time: CallTiming,
    ) -> Result<UnlockOutcome, DaprError> {
        client.identity.count_if_anonymous();
        let dapr::UnlockRequest { store_name, resource_id, lock_owner } = request;
        let store = self.validate_and_find_store(&store_name, &resource_id, &lock_owner)?;
        let app = self.app_id(client, store, time).await.map_err(DaprError::UnlockFailed)?;
        let name = lock_name(store, app.as_deref(), &resource_id).map_err(DaprError::UnlockFailed)?;
        let (length, max) = (lock_owner.len(), validate::limit_upper_bound(Limit::OwnerBytesMax));
        if length > max as usize {
            let problem = format!("is {length} bytes long, but the limit is {max}");
            return Err(DaprError::UnlockFailed(LockFailure::InvalidField { field: "lock_owner", problem }));
        }
        let unlocked =
            self.lock_calls.unlock_by_owner(&store.namespace, &name, &lock_owner, time, client.identity).await;
        unlocked.map_err(|error| DaprError::UnlockFailed(LockFailure::Call(error)))
    }

    /// Returns the app id under which the client locks.
    ///
    /// A sidecar puts its application's id into the lock name, and an SDK that connects directly sends none. With an
    /// assumed id, a replica with a sidecar and one without would both get the lock.
    async fn app_id(
        &self,
        client: &DaprClient,
        store: &DaprStore,
        time: CallTiming,
    ) -> Result<Option<String>, LockFailure> {
        if store.is_app_id_assumed && client.validated_header_app_id()?.is_none() {
            // The first entry decides, so a node that has applied it agrees with all others.
            if self.context.state().cluster().is_none() {
                self.context.read_barrier(time).await.map_err(LockFailure::Call)?;
            }
            let state = self.context.state();
            if state.cluster().is_none() {
                return Err(LockFailure::Call(Rejection::NotBootstrapped.into()));
            }
            if state.is_dapr_app_id_required() {
                return Err(LockFailure::AppIdNotSet);
            }
        }
        client.app_id(store)
    }

    /// Returns the stores configured on this node and the client's effective app id.
    pub(super) fn metadata(&self, client: &DaprClient) -> dapr::GetMetadataResponse {
        let component = |store: &DaprStore| dapr::RegisteredComponents {
            name: store.name.clone(),
            r#type: COMPONENT_TYPE.into(),
            version: COMPONENT_VERSION.into(),
            capabilities: Vec::new(),
        };
        let is_required = self.context.state().is_dapr_app_id_required();
        let store = self.options.stores.first().filter(|store| !(store.is_app_id_assumed && is_required));
        let store_app_id = store.and_then(|store| client.app_id(store).ok().flatten());
        let app_id = store_app_id.or_else(|| client.validated_header_app_id().ok().flatten());
        dapr::GetMetadataResponse {
            id: app_id.unwrap_or_else(|| "leasehold".into()),
            registered_components: self.options.stores.iter().map(component).collect(),
            extended_metadata: HashMap::from([("leaseholdNodeId".into(), self.context.node().id().to_string())]),
            runtime_version: env!("CARGO_PKG_VERSION").into(),
        }
    }

    /// Validates the request fields in the same order as Dapr, and looks up the store.
    fn validate_and_find_store(&self, name: &str, resource: &str, owner: &str) -> Result<&DaprStore, DaprError> {
        if self.options.stores.is_empty() {
            return Err(DaprError::NotConfigured);
        }
        if resource.is_empty() {
            return Err(DaprError::EmptyResourceId { store: quote_truncated(name) });
        }
        if owner.is_empty() {
            return Err(DaprError::EmptyOwner { store: quote_truncated(name) });
        }
        let store = self.options.stores.iter().find(|store| store.name == name);
        store.ok_or_else(|| DaprError::StoreNotFound { store: quote_truncated(name) })
    }

    /// Builds the grant's metadata, which records the holder's API, store, app id and address.
    fn grant_metadata(&self, client: &DaprClient, store: &DaprStore, app: Option<&str>) -> String {
        let mut text = format!("{} store={}", client.identity.api.name(), store.name);
        if let Some(app) = app {
            text += &format!(" app={app}");
        }
        if let Some(peer) = client.identity.address {
            text += &format!(" {peer}");
        }
        let max = self.context.limits(&store.namespace).metadata_bytes_max as usize;
        while text.len() > max {
            text.pop();
        }
        text
    }
}

/// Maps a resource id in a store to a lock name.
pub(super) fn lock_name(store: &DaprStore, app: Option<&str>, resource: &str) -> Result<String, LockFailure> {
    if resource.contains(SEPARATOR) {
        return Err(LockFailure::ContainsSeparator);
    }
    let lowered;
    let prefix = match &store.key_prefix {
        KeyPrefix::AppId => app.ok_or(LockFailure::MissingAppId { origin: store.app_id_source })?,
        KeyPrefix::StoreName => &store.name,
        KeyPrefix::Literal(text) => {
            lowered = lowercase_per_char(text);
            &lowered
        }
        KeyPrefix::None => return Ok(format!("{LOCK_NAME_PREFIX}{SEPARATOR}{resource}")),
    };
    Ok(format!("{LOCK_NAME_PREFIX}{SEPARATOR}{prefix}{SEPARATOR}{resource}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::AppIdSource;

    #[test]
    fn lock_name_uses_key_prefix_of_store() {
        let mut store = DaprStore::with_dev_defaults("locks");
        let name = |store: &DaprStore, app| lock_name(store, app, "r1");
        assert_eq!(name(&store, Some("orders")), Ok("lock||orders||r1".into()));
        assert_eq!(name(&store, None), Err(LockFailure::MissingAppId { origin: AppIdSource::Header }));
        store.key_prefix = KeyPrefix::StoreName;
        assert_eq!(name(&store, None), Ok("lock||locks||r1".into()));
        store.key_prefix = KeyPrefix::None;
        assert_eq!(name(&store, None), Ok("lock||r1".into()));
        store.key_prefix = KeyPrefix::from("shared".to_owned());
        assert_eq!(name(&store, None), Ok("lock||shared||r1".into()));
        assert_eq!(lock_name(&store, None, "a||b"), Err(LockFailure::ContainsSeparator));
    }

    /// The expected names are those that a Dapr sidecar derives from its component's `keyPrefix`.
    #[test]
    fn key_prefix_case_handling_matches_dapr_sidecar() {
        let mut store = DaprStore::with_dev_defaults("Locks");
        let mut name = |prefix: &str| {
            store.key_prefix = KeyPrefix::from(prefix.to_owned());
            lock_name(&store, Some("Orders"), "Job").unwrap()
        };
        for (prefix, expected) in [
            ("appid", "lock||Orders||Job"),
            ("AppID", "lock||Orders||Job"),
            ("APPID", "lock||Orders||Job"),
            ("Name", "lock||Locks||Job"),
            ("None", "lock||Job"),
            ("Shared", "lock||shared||Job"),
            ("Team-A_1", "lock||team-a_1||Job"),
            (" Shared", "lock|| shared||Job"),
            ("ÄPFEL", "lock||äpfel||Job"),
            // A sidecar lowercases each character separately. Lowercasing the whole string would produce a final sigma
            // in the first case and a combining dot in the second.
            ("ΌΣ", "lock||όσ||Job"),
            ("İ", "lock||i||Job"),
        ] {
            assert_eq!(name(prefix), expected, "{prefix:?}");
        }
        store.key_prefix = KeyPrefix::Literal("Shared".into());
        assert_eq!(lock_name(&store, None, "Job").unwrap(), "lock||shared||Job");
    }
}
