//! Reports who holds a lock while a request waits for it, and how the queue advances. Rejects a wait on a lock held by
//! the enclosing `leasehold lock`.

use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Client, LockInfo, LockInfoExt, LockMode, LockSpec};
use leasehold_command_io::broken_pipe;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, sanitize};
use leasehold_platform::settings;

use super::busy_lock::{BusyLock, exceeds};
use super::lock_format::capacity;

/// How long a request must wait before the wait is reported.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// The shortest time between two reads of the queue position.
const POSITION_INTERVAL: Duration = Duration::from_secs(3);
/// Added to that for each waiter, so that all commands in one queue read it at most 20 times a second.
const POSITION_INTERVAL_PER_WAITER: Duration = Duration::from_millis(50);
/// The variable in which an enclosing `leasehold lock` passes its lease id to its command.
const LEASE_VARIABLE: &str = "LEASEHOLD_LEASE";
/// The variable that lists the fencing tokens of every enclosing `leasehold lock`, separated by spaces.
pub(super) const ENCLOSING_TOKENS_VARIABLE: &str = "LEASEHOLD_ENCLOSING_TOKENS";

pub(super) fn enclosing_tokens() -> Vec<u64> {
    let tokens = std::env::var(ENCLOSING_TOKENS_VARIABLE).unwrap_or_default();
    tokens.split(' ').filter_map(|token| token.parse().ok()).collect()
}

/// Reports on a request that may have to wait for locks.
#[derive(Debug, Clone, Copy)]
pub(super) struct WaitReporter<'a> {
    pub(super) client: &'a Client,
    pub(super) locks: &'a [LockSpec],
    /// The request's owner name, used to find its queue position.
    pub(super) owner: &'a str,
    pub(super) is_quiet: bool,
}

impl WaitReporter<'_> {
    /// Awaits `request`. If that takes longer than `REPORT_DELAY`, prints who holds the lock.
    pub(super) async fn report_while_waiting<T>(self, request: impl Future<Output = T>) -> T {
        let started_at = Clock::system().now();
        let report = async {
            tokio::time::sleep(REPORT_DELAY).await;
            let mut last = if self.is_quiet { None } else { self.read_blocker(started_at).await };
            if let Some(blocker) = &last {
                print_notice(&format!("leasehold: waiting: {} (use --try to fail instead)", blocker.text));
            }
            broken_pipe::record_wait_notice();
            if self.is_quiet {
                return std::future::pending().await;
            }
            loop {
                let waiter_count = last.as_ref().map_or(0, |last| last.waiter_count);
                tokio::time::sleep(POSITION_INTERVAL + POSITION_INTERVAL_PER_WAITER * waiter_count).await;
                let Some(blocker) = self.read_blocker(started_at).await else { continue };
                if blocker.position.is_some() && blocker.position != last.and_then(|last| last.position) {
                    print_notice(&format!("leasehold: waiting: {}", blocker.text));
                }
                last = Some(blocker);
            }
        };
        tokio::select! {
            asked = request => asked,
            never = report => never,
        }
    }

    /// Returns the first lock that keeps the request waiting.
    async fn read_blocker(self, started_at: Moment) -> Option<Blocker> {
        for lock in self.locks {
            // Ignore errors: the acquire request itself reports an unavailable cluster.
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            let waited = Clock::system().now().since(started_at);
            if let Some(blocker) = Blocker::new(found, lock.mode, self.owner, waited) {
                return Some(blocker);
            }
        }
        None
    }

    /// Fails if a requested lock is held by a `leasehold lock` that encloses this command. Waiting would deadlock,
    /// because that lock is released only after this command exits.
    pub(super) async fn check_not_held_by_parent(self) -> Result<(), Failure> {
        let Ok(Some(lease)) = settings::read_env_var(LEASE_VARIABLE) else { return Ok(()) };
        let tokens = enclosing_tokens();
        for lock in self.locks {
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            // Other processes in the parent's session may hold permits, and release them independently.
            let wants_permits = matches!(lock.mode, LockMode::Permits { .. });
            let enclosing = found
                .holders
                .iter()
                .filter(|holder| tokens.contains(&holder.token) || (holder.lease == lease.text && !wants_permits));
            let Some(holder) = enclosing.clone().next() else { continue };
            let (name, token) = (sanitize(&lock.name), holder.token);
            if lock.mode.is_compatible_with(enclosing.map(LockMode::from)) {
                // This is not an error, because the request ahead may time out.
                if found.waiters.iter().any(|waiter| waiter.mode != holder.mode) {
                    print_notice(&format!(
                        "leasehold: possible deadlock: a request ahead in the queue of {name} waits for the enclosing \
                         `leasehold lock` (token {token}), which waits for this command"
                    ));
                }
                continue;
            }
            let message = format!(
                "{name} is already held by the enclosing `leasehold lock` (token {token}), so waiting would \
                     deadlock: acquire it in either the outer or the inner command, not both"
            );
            return Err(Failure::new(Exit::NotAcquired, message));
        }
        Ok(())
    }
}

/// A lock that keeps the request waiting.
struct Blocker {
    text: String,
    position: Option<u32>,
    waiter_count: u32,
}

impl Blocker {
    /// Returns `None` unless `lock` keeps the request of `owner` waiting. If the owner has several, the one that has
    /// been queued for about as long as `waited` is this command's.
    fn new(lock: LockInfo, mode: LockMode, owner: &str, waited: Duration) -> Option<Self> {
        let own = lock.waiters.iter().filter(|waiter| waiter.owner == owner);
        let own = own.min_by_key(|waiter| Duration::from_millis(waiter.waited_ms).abs_diff(waited));
        let position = own.map(|waiter| waiter.position);
        let is_too_small = capacity(&lock).is_some_and(|capacity| exceeds(mode, capacity));
        let is_occupied = lock.is_held() || !lock.reservations.is_empty() || lock.delay_left_ms > 0 || is_too_small;
        let is_blocked = match position {
            Some(position) => is_occupied || position > 1,
            // The request may be queued under its session's owner, or be granted already, with the response in flight.
            None => is_occupied && lock.waiter_count > 0 && lock.holders.iter().all(|holder| holder.owner != owner),
        };
        let waiter_count = lock.waiter_count;
        // Omit the waiter count, because it includes this request.
        let mut text = BusyLock::from(LockInfo { waiter_count: 0, ..lock }).to_string();
        text.extend(position.map(|position| format!("; position {position} in the queue")));
        if is_too_small {
            text.push_str("; others go first until the semaphore has enough permits for this request");
        }
        is_blocked.then_some(Self { text, position, waiter_count })
    }
}

#[cfg(test)]
mod tests {
    use leasehold_proto::v1::{Holder, Waiter};

    use super::*;

    #[test]
    fn granted_request_is_not_reported_as_waiting() {
        for (holder, waiter, is_reported) in [
            ("me", None, false),
            ("me", Some("other"), false),
            ("my session", None, false),
            ("me", Some("me"), true),
            ("other", Some("me"), true),
            ("other", Some("my session"), true),
        ] {
            let first_waiter = waiter.map(|owner| Waiter { owner: owner.to_owned(), position: 1, ..Waiter::default() });
            let lock = LockInfo {
                holders: vec![Holder { owner: holder.to_owned(), ..Holder::default() }],
                holder_count: 1,
                waiters: Vec::from_iter(first_waiter),
                waiter_count: waiter.is_some().into(),
                ..LockInfo::default()
            };
            let blocker = Blocker::new(lock, LockMode::Exclusive, "me", Duration::ZERO);
            assert_eq!(blocker.is_some(), is_reported, "{holder}, {waiter:?}");
        }
    }
}
