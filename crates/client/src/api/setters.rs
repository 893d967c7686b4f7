//! The setters that `LockBuilder`, `LockSetBuilder` and `RawAcquire` share.
//!
//! They are macros, because callers would have to import a trait. Each expands inside an `impl` of a type whose field
//! `builder` is an `AcquireBuilder`.

use std::time::Duration;

use crate::connection::call::ceil_millis;

/// The setters for locks that are attached to a session. `Actor` must be in scope.
macro_rules! session_setters {
    () => {
        /// Identifies the requesting task within the session. The cluster detects deadlocks for named tasks, both among
        /// themselves and with other clients.
        pub fn actor(mut self, actor: impl Into<Actor>) -> Self {
            self.builder.spec.actor = actor.into().name().to_owned();
            self
        }
    };
}

/// The setters for guarded locks with their own lease.
macro_rules! own_lease_setters {
    () => {
        /// Sets the TTL of the lease. The default is 30 s. If this process stops while it is queued, its grant lasts
        /// for at most 30 s, whatever the TTL.
        pub fn ttl(mut self, ttl: Duration) -> Self {
            self.builder.set_ttl(ttl);
            self
        }

        /// Sets a maximum hold, so that work that hangs cannot hold a lock forever. That long after the grant, the
        /// guard is lost ([`Loss::is_max_hold`](crate::Loss::is_max_hold)), and renewals stop. The work may still be
        /// running, so the lock is free only once the guard is dropped, or within one TTL. The default is zero, for no
        /// maximum. [`Guard::release`](crate::Guard::release) reports only the cluster's response, so check
        /// [`Guard::loss`](crate::Guard::loss) first.
        pub fn max_hold(mut self, max_hold: Duration) -> Self {
            self.builder.spec.max_hold = (!max_hold.is_zero()).then_some(max_hold);
            self
        }
    };
}

/// The setters for every request.
macro_rules! common_setters {
    () => {
        /// Sets the owner label, which is shown to other clients and is not authenticated. The default is the session's
        /// owner, or the client's for a lock with its own lease.
        pub fn owner(mut self, owner: impl Into<String>) -> Self {
            self.builder.spec.owner = owner.into();
            self
        }

        /// Sets the holder's metadata, which is shown to other clients.
        pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
            self.builder.spec.metadata = metadata.into();
            self
        }

        /// Sets the value published with each grant, as version 0; see [`Guard::set_value`](crate::Guard::set_value).
        pub fn value(mut self, value: impl Into<Vec<u8>>) -> Self {
            self.builder.spec.value = value.into();
            self
        }

        /// Sets a minimum hold: if a grant is released or expires sooner than this after it was made, the cluster
        /// reserves its lock (or its permits and slot) for the remainder. No client can acquire it meanwhile, including
        /// this one. Releasing does not wait, and a force-release overrides the minimum.
        ///
        /// The minimum must not exceed the cluster's `ttl-max`. The grant cannot be upgraded or downgraded.
        pub fn min_hold(mut self, min_hold: Duration) -> Self {
            self.builder.spec.min_hold_ms = $crate::api::setters::millis_or_zero(min_hold);
            self
        }

        /// Sets the priority, from -1,000 to 1,000. The request goes ahead of all waiters with a lower one, which can
        /// starve them, but never displaces a holder. The default is 0.
        pub fn priority(mut self, priority: i32) -> Self {
            self.builder.spec.priority = priority;
            self
        }

        /// Sets a lock delay: after a grant expires or is force-released, its lock cannot be acquired for this long.
        /// The default is none.
        pub fn lock_delay(mut self, delay: Duration) -> Self {
            self.builder.spec.lock_delay_ms = $crate::api::setters::millis_or_zero(delay);
            self
        }
    };
}

pub(super) use {common_setters, own_lease_setters, session_setters};

/// Rounds up to milliseconds. Zero stays zero, which turns the option off.
pub(super) fn millis_or_zero(duration: Duration) -> u64 {
    if duration.is_zero() { 0 } else { ceil_millis(duration) }
}
