//! Policies for operations that Redis allows but that make a lock unsafe. The configuration determines whether they are
//! allowed, and each use is counted and logged.

use leasehold_consensus::AUDIT_TARGET;
use leasehold_redis_semantics::{Effect, OWN_CONNECTION_HINT};
use leasehold_state_machine::Limits;
use tracing::warn;

use super::errors::{CommandError, Result};
use super::execute::CommandContext;
use crate::metrics::{self, Api};
use crate::options::{DelWithoutOwnerCheck, RedisOptions, SetWithoutTtl};

/// An unsafe operation that a policy allowed, identified by its label in metrics and the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PolicyWaiver(pub(super) &'static str);

/// A waiver and the indices of the keys that it applies to.
pub(super) type WaivedKeys<'a> = Option<(PolicyWaiver, &'a [usize])>;

const SET_WITHOUT_TTL: PolicyWaiver = PolicyWaiver("set_without_ttl");
const DEL_WITHOUT_OWNER_CHECK: PolicyWaiver = PolicyWaiver("del_without_owner_check");
const EXPIRE_WITHOUT_OWNER_CHECK: PolicyWaiver = PolicyWaiver("expire_without_owner_check");

/// Returns the TTL for an acquire. If none was requested, applies the policy and also returns the waiver.
pub(super) fn resolve_ttl(
    requested_ms: Option<u64>,
    options: &RedisOptions,
    limits: &Limits,
) -> Result<(u64, Option<PolicyWaiver>)> {
    let default_ms = match (requested_ms, options.set_without_ttl) {
        (Some(ttl_ms), _) => return Ok((ttl_ms, None)),
        (None, SetWithoutTtl::Cap(cap)) => u64::try_from(cap.as_millis()).unwrap_or(u64::MAX),
        (None, SetWithoutTtl::Allow) => limits.ttl_ms_max,
        (None, SetWithoutTtl::Reject) => {
            return Err(CommandError::rejected(
                SET_WITHOUT_TTL.0,
                format!(
                    "a lock without a TTL is not allowed: it would never be released if its holder crashed. \
                     {OWN_CONNECTION_HINT}. For a lock, set a TTL (PX or EX), or change redis.set-without-ttl on the \
                     server"
                ),
            ));
        }
    };
    Ok((default_ms.clamp(limits.ttl_ms_min, limits.ttl_ms_max), Some(SET_WITHOUT_TTL)))
}

/// Applies the policy to the keys that an effect modifies without comparing their owner. Returns those keys if the
/// policy allows it, and an error otherwise.
pub(super) fn enforce_owner_check<'a>(effect: &'a Effect, options: &RedisOptions) -> Result<WaivedKeys<'a>> {
    let (waiver, keys, verb) = match effect {
        Effect::Release { unchecked_keys, .. } => (DEL_WITHOUT_OWNER_CHECK, unchecked_keys, "deleting"),
        Effect::Extend { unchecked_keys, .. } => (EXPIRE_WITHOUT_OWNER_CHECK, unchecked_keys, "shortening the TTL of"),
        Effect::None | Effect::Acquire { .. } | Effect::Recount { .. } | Effect::DeleteLatch { .. } => return Ok(None),
    };
    match options.del_without_owner_check {
        _ if keys.is_empty() => Ok(None),
        DelWithoutOwnerCheck::Allow => Ok(Some((waiver, keys))),
        DelWithoutOwnerCheck::Reject => Err(CommandError::rejected(
            waiver.0,
            format!(
                "{verb} a lock without comparing its owner is not allowed: another client may have acquired it. \
                 {OWN_CONNECTION_HINT}. For a lock, use a script that compares the value first, or change \
                 redis.del-without-owner-check on the server"
            ),
        )),
    }
}

/// Counts and logs a waiver, after the operation has been applied.
pub(super) fn audit_waiver(waiver: PolicyWaiver, context: &CommandContext<'_>, lock: &str, token: u64, owner: &str) {
    metrics::record_redis_unsafe_operation(waiver.0);
    warn!(
        target: AUDIT_TARGET,
        act = "skip_check",
        api = Api::Redis.name(),
        namespace = %context.account.namespace,
        lock,
        token,
        owner,
        peer = %context.peer,
        user = %context.account.user,
        operation = waiver.0,
        "allowed by policy"
    );
}
