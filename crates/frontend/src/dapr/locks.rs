//! Translates the calls of Dapr's lock API, the same for gRPC and HTTP.

use std::collections::HashMap;
use std::sync::Arc;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::{dapr, v1};
use leasehold_state_machine::{Limit, Principal};

use super::caller::Caller;
use super::error::{DaprError, Failure, shown};
use crate::auth::{Password, find_token, named_by};
use crate::calls::{CallTime, Calls, CancelGuard, Unlocked};
use crate::error::CallError;
use crate::options::{DaprOptions, DaprStore, DaprToken, KeyPrefix, SEPARATOR, lower_case};
use crate::validate;

/// The first part of all lock names.
const LOCK: &str = "lock";
/// The type of our stores in the metadata.
const COMPONENT_TYPE: &str = "lock.leasehold";
/// The version of our stores in the metadata.
const COMPONENT_VERSION: &str = "v1";
const MS_PER_SECOND: u64 = 1_000;

/// Dapr's locks on one node.
pub(crate) struct Locks {
    options: DaprOptions,
    calls: Arc<Calls>,
    node_id: u64,
}

/// A caller that may go on.
#[derive(Debug, Default)]
pub(super) struct Authenticated {
    pub(super) principal: Option<Principal>,
    /// The application of its token.
    pub(super) app: Option<String>,
}

/// The answer to a `TryLock`. Until it is handed out, dropping it gives up the lock.
pub(crate) struct TryLocked {
    success: bool,
    guard: Option<CancelGuard>,
}

impl TryLocked {
    /// Whether the lock was taken.
    pub(crate) fn success(&self) -> bool {
        self.success
    }

    /// The answer. From here on, the expiry or an unlock ends the hold.
    pub(crate) fn hand_out(self) -> bool {
        if let Some(guard) = self.guard {
            guard.disarm();
        }
        self.success
    }
}

impl Locks {
    pub(crate) fn new(calls: Arc<Calls>, node_id: u64) -> Arc<Self> {
        let options = calls.options().dapr.clone();
        Arc::new(Self { options, calls, node_id })
    }

    pub(crate) fn calls(&self) -> &Arc<Calls> {
        &self.calls
    }

    /// Whom a token names. None: this node knows at once that nobody has it.
    pub(super) async fn authenticate(&self, sent: Option<&[u8]>, time: CallTime) -> Option<Authenticated> {
        let sent = sent.unwrap_or_default();
        let tokens = &self.options.tokens;
        if let Some(DaprToken { token, app_id }) = find_token(tokens, sent) {
            let password = Password::of_dapr(app_id.as_deref(), token, &self.options);
            let principal = self.calls.passwords().principal(password.hash, time.deadline()).await;
            return Some(Authenticated { principal, app: app_id.clone() });
        }
        let principal = if sent.is_empty() { None } else { named_by(sent, &self.calls.node().state()) };
        let is_let_in = match &principal {
            // The command or the read will tell whether somebody has this token.
            _ if tokens.is_empty() => true,
            Some(principal) => self.calls.knows(principal, time).await,
            None => false,
        };
        is_let_in.then_some(Authenticated { principal, app: None })
    }

    /// Takes a lock, if it is free.
    pub(super) async fn try_lock(
        &self,
        caller: &Caller,
        request: dapr::TryLockRequest,
        time: CallTime,
    ) -> Result<TryLocked, DaprError> {
        caller.who.count();
        let dapr::TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds } = request;
        let expiry = u64::try_from(expiry_in_seconds).ok().filter(|seconds| *seconds > 0);
        let expiry = expiry.ok_or_else(|| DaprError::ExpiryNotPositive { store: shown(&store_name) })?;
        let store = self.store(&store_name, &resource_id, &lock_owner)?;
        let app = caller.app_id(store).map_err(DaprError::TryLock)?;
        let name = lock_name(store, app.as_deref(), &resource_id).map_err(DaprError::TryLock)?;
        let message = v1::AcquireRequest {
            namespace: store.namespace.clone(),
            locks: vec![v1::LockRequest { name, ..Default::default() }],
            owner: lock_owner,
            ttl_ms: expiry * MS_PER_SECOND,
            metadata: self.description(caller, store, app.as_deref()),
            ..Default::default()
        };
        let failed = |error| DaprError::TryLock(Failure::Call(error));
        let (response, guard) = self.calls.acquire(message, time, caller.who).await.map_err(failed)?.into_parts();
        match response.result {
            Some(AcquireResult::Granted(_)) => Ok(TryLocked { success: true, guard }),
            Some(AcquireResult::Held(_)) => Ok(TryLocked { success: false, guard }),
            // The command was resent, and the grant of its first attempt has ended since.
            Some(AcquireResult::Ended(_)) => Err(failed(SubmitError::FateUnknown.into())),
            // The others end waits, and this is a try-lock.
            _ => Err(failed(CallError::ForeignOutcome { command: "Acquire" })),
        }
    }

    /// Releases a lock, if the owner in the request holds it.
    pub(super) async fn unlock(
        &self,
        caller: &Caller,
        request: dapr::UnlockRequest,
        time: CallTime,
    ) -> Result<Unlocked, DaprError> {
        caller.who.count();
        let dapr::UnlockRequest { store_name, resource_id, lock_owner } = request;
        let store = self.store(&store_name, &resource_id, &lock_owner)?;
        let app = caller.app_id(store).map_err(DaprError::Unlock)?;
        let name = lock_name(store, app.as_deref(), &resource_id).map_err(DaprError::Unlock)?;
        let (long, max) = (lock_owner.len(), validate::longest(Limit::OwnerBytesMax));
        if long > max as usize {
            let problem = format!("is {long} bytes long, but the limit is {max}");
            return Err(DaprError::Unlock(Failure::Field { field: "lock_owner", problem }));
        }
        let unlocked = self.calls.unlock_by_owner(&store.namespace, &name, &lock_owner, time, caller.who).await;
        unlocked.map_err(|error| DaprError::Unlock(Failure::Call(error)))
    }

    /// The stores of this node, and the application that this caller counts as.
    pub(super) fn metadata(&self, caller: &Caller) -> dapr::GetMetadataResponse {
        let component = |store: &DaprStore| dapr::RegisteredComponents {
            name: store.name.clone(),
            r#type: COMPONENT_TYPE.into(),
            version: COMPONENT_VERSION.into(),
            capabilities: Vec::new(),
        };
        let of_store = || self.options.stores.first().and_then(|store| caller.app_id(store).ok().flatten());
        let id =
            of_store().or_else(|| caller.checked_header_app().ok().flatten()).unwrap_or_else(|| "leasehold".into());
        dapr::GetMetadataResponse {
            id,
            registered_components: self.options.stores.iter().map(component).collect(),
            extended_metadata: HashMap::from([("leaseholdNodeId".into(), self.node_id.to_string())]),
            runtime_version: env!("CARGO_PKG_VERSION").into(),
        }
    }

    /// The store of a request. Checks the fields in the order in which Dapr does.
    fn store(&self, name: &str, resource: &str, owner: &str) -> Result<&DaprStore, DaprError> {
        if self.options.stores.is_empty() {
            return Err(DaprError::NotConfigured);
        }
        if resource.is_empty() {
            return Err(DaprError::ResourceEmpty { store: shown(name) });
        }
        if owner.is_empty() {
            return Err(DaprError::OwnerEmpty { store: shown(name) });
        }
        let store = self.options.stores.iter().find(|store| store.name == name);
        store.ok_or_else(|| DaprError::StoreNotFound { store: shown(name) })
    }

    /// The metadata of a grant: where its holder came from.
    fn description(&self, caller: &Caller, store: &DaprStore, app: Option<&str>) -> String {
        let mut text = format!("{} store={}", caller.who.door.name(), store.name);
        if let Some(app) = app {
            text += &format!(" app={app}");
        }
        if let Some(peer) = caller.who.address {
            text += &format!(" {peer}");
        }
        let max = self.calls.limits(&store.namespace).metadata_bytes_max as usize;
        while text.len() > max {
            text.pop();
        }
        text
    }
}

/// The name of the lock that a resource of a store stands for.
pub(super) fn lock_name(store: &DaprStore, app: Option<&str>, resource: &str) -> Result<String, Failure> {
    if resource.contains(SEPARATOR) {
        return Err(Failure::Separator);
    }
    let lowered;
    let prefix = match &store.key_prefix {
        KeyPrefix::AppId => app.ok_or(Failure::NoAppId { from: store.app_id_from })?,
        KeyPrefix::Name => &store.name,
        KeyPrefix::Text(text) => {
            lowered = lower_case(text);
            &lowered
        }
        KeyPrefix::None => return Ok(format!("{LOCK}{SEPARATOR}{resource}")),
    };
    Ok(format!("{LOCK}{SEPARATOR}{prefix}{SEPARATOR}{resource}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::AppIdFrom;

    #[test]
    fn the_prefix_is_the_stores_choice() {
        let mut store = DaprStore::open_to_all("locks");
        let name = |store: &DaprStore, app| lock_name(store, app, "r1");
        assert_eq!(name(&store, Some("orders")), Ok("lock||orders||r1".into()));
        assert_eq!(name(&store, None), Err(Failure::NoAppId { from: AppIdFrom::Header }));
        store.key_prefix = KeyPrefix::Name;
        assert_eq!(name(&store, None), Ok("lock||locks||r1".into()));
        store.key_prefix = KeyPrefix::None;
        assert_eq!(name(&store, None), Ok("lock||r1".into()));
        store.key_prefix = KeyPrefix::from("shared".to_owned());
        assert_eq!(name(&store, None), Ok("lock||shared||r1".into()));
        assert_eq!(lock_name(&store, None, "a||b"), Err(Failure::Separator));
    }

    /// The expected names are those that a sidecar makes of its component's `keyPrefix`.
    #[test]
    fn every_spelling_of_a_prefix_is_the_lock_that_a_sidecar_takes() {
        let mut store = DaprStore::open_to_all("Locks");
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
            // A sidecar lowers character by character. Lowering the whole text would change the last letter, and add a
            // dot.
            ("ΌΣ", "lock||όσ||Job"),
            ("İ", "lock||i||Job"),
        ] {
            assert_eq!(name(prefix), expected, "{prefix:?}");
        }
        store.key_prefix = KeyPrefix::Text("Shared".into());
        assert_eq!(lock_name(&store, None, "Job").unwrap(), "lock||shared||Job");
    }
}
