//! What Redis allows although it makes a lock unsafe. The configuration decides, and each use is counted and logged.

use leasehold_consensus::AUDIT;
use leasehold_redis::Effect;
use leasehold_state_machine::Limits;
use tracing::warn;

use super::errors::Failure;
use super::execute::Caller;
use crate::metrics::{self, Door};
use crate::options::{DelWithoutOwnerCheck, RedisOptions, SetWithoutTtl};

/// What a policy allowed, as it is counted and logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowed(pub(super) &'static str);

/// What a policy allowed, and for which keys.
pub(super) type AllowedFor<'a> = Option<(Allowed, &'a [usize])>;

const SET_WITHOUT_TTL: Allowed = Allowed("set_without_ttl");
const DEL_WITHOUT_OWNER_CHECK: Allowed = Allowed("del_without_owner_check");
const EXPIRE_WITHOUT_OWNER_CHECK: Allowed = Allowed("expire_without_owner_check");

/// The time to live of an acquire, and what a policy allowed for it.
pub(super) fn ttl(
    asked: Option<u64>,
    options: &RedisOptions,
    limits: &Limits,
) -> Result<(u64, Option<Allowed>), Failure> {
    let given = match (asked, options.set_without_ttl) {
        (Some(ttl_ms), _) => return Ok((ttl_ms, None)),
        (None, SetWithoutTtl::Cap(cap)) => u64::try_from(cap.as_millis()).unwrap_or(u64::MAX),
        (None, SetWithoutTtl::Allow) => limits.ttl_ms_max,
        (None, SetWithoutTtl::Refuse) => {
            return Err(Failure::refused(
                SET_WITHOUT_TTL.0,
                "a lock without a TTL is not allowed: it would never be released if its holder crashed. Set a TTL (PX \
                 or EX), or change redis.set-without-ttl on the server",
            ));
        }
    };
    Ok((given.clamp(limits.ttl_ms_min, limits.ttl_ms_max), Some(SET_WITHOUT_TTL)))
}

/// The keys of an effect whose owner was not compared. An error: the policy refuses that.
pub(super) fn unchecked<'a>(effect: &'a Effect, options: &RedisOptions) -> Result<AllowedFor<'a>, Failure> {
    let (what, keys, verb) = match effect {
        Effect::Release { unchecked, .. } => (DEL_WITHOUT_OWNER_CHECK, unchecked, "deleting"),
        Effect::Extend { unchecked, .. } => (EXPIRE_WITHOUT_OWNER_CHECK, unchecked, "shortening the TTL of"),
        Effect::None | Effect::Acquire { .. } => return Ok(None),
    };
    match options.del_without_owner_check {
        _ if keys.is_empty() => Ok(None),
        DelWithoutOwnerCheck::Allow => Ok(Some((what, keys))),
        DelWithoutOwnerCheck::Refuse => Err(Failure::refused(
            what.0,
            format!(
                "{verb} a lock without comparing its owner is not allowed: another client may have acquired it. Use a \
                 script that compares the value first, or change redis.del-without-owner-check on the server"
            ),
        )),
    }
}

/// Counts and logs what a policy allowed, after it was done.
pub(super) fn audit(allowed: Allowed, caller: &Caller<'_>, lock: &str, token: u64, owner: &str) {
    metrics::redis_unchecked(allowed.0);
    warn!(
        target: AUDIT,
        act = "skip_check",
        door = Door::Redis.name(),
        namespace = %caller.account.namespace,
        lock,
        token,
        owner,
        peer = %caller.peer,
        user = %caller.account.user,
        what = allowed.0,
        "allowed by policy"
    );
}
