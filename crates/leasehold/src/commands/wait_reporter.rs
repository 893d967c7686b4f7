//! Reports who holds a lock while a request waits for it, and rejects a wait on a lock held by the enclosing `leasehold
//! lock`.

use std::time::Duration;

use leasehold_cli::broken_pipe;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{print_notice, sanitize};
use leasehold_client::{Client, HeldInfo, LockMode, LockSpec, Mode};
use leasehold_platform::settings;

use super::acquisition::to_held_info;
use super::lock_format::busy_lock_text;

/// How long a request must wait before the wait is reported.
const REPORT_DELAY: Duration = Duration::from_secs(1);
/// The variable in which an enclosing `leasehold lock` passes its lease id to its command.
const LEASE_VARIABLE: &str = "LEASEHOLD_LEASE";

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
            let position =
                found.waiters.iter().filter(|waiter| waiter.owner == self.owner).map(|waiter| waiter.position).max();
            if found.holders.is_empty() && found.delay_left_ms == 0 && position.is_none_or(|position| position <= 1) {
                continue;
            }
            let position = position.map_or(String::new(), |position| format!("; position {position} in the queue"));
            // Omit the waiter count, because it includes this request.
            return Some(busy_lock_text(&HeldInfo { waiters: 0, ..to_held_info(found) }) + &position);
        }
        None
    }

    /// Fails if a requested lock is held by the `leasehold lock` that runs this command. Waiting would deadlock,
    /// because that lock is released only after this command exits.
    pub(super) async fn check_not_held_by_parent(self) -> Result<(), Failure> {
        let Ok(Some(lease)) = settings::read_env_var(LEASE_VARIABLE) else { return Ok(()) };
        for lock in self.locks {
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            let Some(holder) = found.holders.iter().find(|holder| holder.lease == lease.text) else { continue };
            let is_shared = lock.mode == LockMode::Shared && holder.mode() == Mode::Shared;
            if is_shared || matches!(lock.mode, LockMode::Permits { .. }) {
                continue;
            }
            let (name, token) = (sanitize(&lock.name), holder.token);
            let message = format!(
                "{name} is already held by the enclosing `leasehold lock` (token {token}), so waiting would \
                     deadlock: acquire it in either the outer or the inner command, not both"
            );
            return Err(Failure::new(Exit::NotAcquired, message));
        }
        Ok(())
    }
}
