//! Explains why a lock cannot be acquired.

use std::fmt;
use std::time::Duration;

use leasehold_client::{
    BusyInfo, Client, Holder, LockInfo, LockInfoExt, LockMode, LockSpec, Mode, Reservation, SemaphoreInfo,
};
use leasehold_command_io::output::{format_duration, format_duration_ms, sanitize};

use super::lock_format::{capacity, semaphore_text};

/// The holders, reservation, lock delay and queue of a busy lock.
#[derive(Debug)]
pub(super) struct BusyLock {
    pub(super) held: BusyInfo,
    /// The reservation that ends first.
    pub(super) reservation: Option<Reservation>,
    semaphore: Option<SemaphoreInfo>,
}

impl BusyLock {
    /// Reads the lock's reservations and stored limit, which a denied try-lock does not return. Errors from the cluster are ignored.
    pub(super) async fn after_try_lock(client: &Client, held: BusyInfo) -> Self {
        let may_be_reserved = held.holders.iter().all(|holder| holder.mode() != Mode::Exclusive);
        let lock = if may_be_reserved { client.get(&held.name).await.ok() } else { None };
        Self { held, ..lock.unwrap_or_default().into() }
    }

    /// Returns the first of `locks` that is not free. Errors from the cluster are ignored.
    pub(super) async fn first_of(client: &Client, locks: &[LockSpec]) -> Self {
        for LockSpec { name, mode } in locks {
            if let Ok(lock) = client.get(name).await
                && (!lock.is_free() || capacity(&lock).is_some_and(|capacity| exceeds(*mode, capacity)))
            {
                return lock.into();
            }
        }
        let names: Vec<&str> = locks.iter().map(|lock| lock.name.as_str()).collect();
        LockInfo { name: names.join(", "), ..LockInfo::default() }.into()
    }
}

pub(super) fn exceeds(mode: LockMode, capacity: u32) -> bool {
    matches!(mode, LockMode::Permits { permits, .. } if permits > capacity)
}

impl From<LockInfo> for BusyLock {
    fn from(lock: LockInfo) -> Self {
        let LockInfo { name, holders, waiter_count: waiters, delay_left_ms, reservations, semaphore, .. } = lock;
        let delay_left = Duration::from_millis(delay_left_ms);
        let reservation = reservations.into_iter().min_by_key(|reservation| reservation.left_ms);
        let mut held = BusyInfo::default();
        (held.name, held.holders, held.waiters, held.delay_left) = (name, holders, waiters, delay_left);
        Self { held, reservation, semaphore }
    }
}

impl fmt::Display for BusyLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BusyInfo { name, holders, waiters, by_self, delay_left, .. } = &self.held;
        f.write_str(&sanitize(name))?;
        if let [Holder { owner, token, left_ms, .. }, others @ ..] = holders.as_slice() {
            write!(f, " is held by {} (token {token}, {} left)", sanitize(owner), format_duration_ms(*left_ms))?;
            if !others.is_empty() {
                write!(f, " and {} more", others.len())?;
            }
            if *by_self {
                f.write_str("; this session already holds it")?;
            }
        } else if self.reservation.is_none() && self.semaphore.is_some() {
            f.write_str(" has no holders")?;
        } else if self.reservation.is_none() {
            f.write_str(" was not acquired")?;
        }
        if let Some(Reservation { owner, token, left_ms, .. }) = &self.reservation {
            let (owner, left) = (sanitize(owner), format_duration_ms(*left_ms));
            let verb = if holders.is_empty() { " is" } else { "; it is also" };
            write!(f, "{verb} reserved for another {left} by the minimum hold of {owner} (token {token})")?;
        }
        if !delay_left.is_zero() {
            write!(f, "; lock delay ends in {}", format_duration(*delay_left))?;
        }
        if let Some(semaphore) = &self.semaphore {
            write!(f, "; {}", semaphore_text(semaphore))?;
        }
        if *waiters > 0 {
            write!(f, "; {waiters} queued")?;
        }
        Ok(())
    }
}
