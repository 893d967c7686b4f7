//! Reports who holds a lock while a request waits for it, and rejects a wait on a lock held by the enclosing `leasehold
//! lock`.

use std::time::Duration;

use leasehold_client::{Client, LockInfo, LockInfoExt, LockMode, LockSpec};
use leasehold_command_io::broken_pipe;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, sanitize};
use leasehold_platform::settings;

use super::busy_lock::BusyLock;

/// How long a request must wait before the wait is reported.
const REPORT_DELAY: Duration = Duration::from_secs(1);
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
        let report = async {
            tokio::time::sleep(REPORT_DELAY).await;
            if !self.is_quiet
                && let Some(text) = self.describe_blocker().await
            {
                print_notice(&format!("leasehold: waiting: {text} (use --try to fail instead)"));
            }
            broken_pipe::record_wait_notice();
            std::future::pending().await
        };
        tokio::select! {
            asked = request => asked,
            never = report => never,
        }
    }

    async fn describe_blocker(self) -> Option<String> {
        for lock in self.locks {
            // Ignore errors: the acquire request itself reports an unavailable cluster.
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            if let Some(text) = describe_wait(found, self.owner) {
                return Some(text);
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

/// Returns `None` unless `lock` keeps a request of `owner` waiting.
fn describe_wait(lock: LockInfo, owner: &str) -> Option<String> {
    let position = lock.waiters.iter().filter(|waiter| waiter.owner == owner).map(|waiter| waiter.position).max();
    let is_occupied = lock.is_held() || !lock.reservations.is_empty() || lock.delay_left_ms > 0;
    let is_blocked = match position {
        Some(position) => is_occupied || position > 1,
        // The request may be queued under its session's owner, or be granted already, with the response in flight.
        None => is_occupied && lock.waiter_count > 0 && lock.holders.iter().all(|holder| holder.owner != owner),
    };
    let position = position.map_or(String::new(), |position| format!("; position {position} in the queue"));
    // Omit the waiter count, because it includes this request.
    is_blocked.then(|| BusyLock::from(LockInfo { waiter_count: 0, ..lock }).to_string() + &position)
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
            assert_eq!(describe_wait(lock, "me").is_some(), is_reported, "{holder}, {waiter:?}");
        }
    }
}
