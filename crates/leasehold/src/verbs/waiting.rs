//! Tells the user during a wait who holds the lock, and refuses a wait that could never end.

use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{note, printable};
use leasehold_cli::readers;
use leasehold_client::{Client, HeldInfo, LockMode, LockSpec, Mode};
use leasehold_platform::settings;

use super::acquisition::held_by;
use super::locks::held_text;

/// A shorter wait is not worth a message.
const TELL_AFTER: Duration = Duration::from_secs(1);
/// `leasehold lock` sets this variable for its command.
const LEASE_VARIABLE: &str = "LEASEHOLD_LEASE";

/// A request that may have to wait for locks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waiting<'a> {
    pub(super) client: &'a Client,
    pub(super) locks: &'a [LockSpec],
    /// The owner of the request, as others see it.
    pub(super) owner: &'a str,
    pub(super) is_quiet: bool,
}

impl Waiting<'_> {
    /// Waits for `asking`. If that takes long, it prints who holds the lock.
    pub(super) async fn told<T>(self, asking: impl Future<Output = T>) -> T {
        let telling = async {
            tokio::time::sleep(TELL_AFTER).await;
            if !self.is_quiet
                && let Some(text) = self.who_is_in_the_way().await
            {
                note(&format!("leasehold: waiting: {text} (use --try to fail instead)"));
            }
            readers::note_wait();
            std::future::pending().await
        };
        tokio::select! {
            asked = asking => asked,
            never = telling => never,
        }
    }

    async fn who_is_in_the_way(self) -> Option<String> {
        for lock in self.locks {
            // If the cluster does not answer, `asking` reports the trouble.
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            let place =
                found.waiters.iter().filter(|waiter| waiter.owner == self.owner).map(|waiter| waiter.position).max();
            if found.holders.is_empty() && found.delay_left_ms == 0 && place.is_none_or(|place| place <= 1) {
                continue;
            }
            let place = place.map_or(String::new(), |place| format!("; position {place} in the queue"));
            // The queue is left out, because this request is in it.
            return Some(held_text(&HeldInfo { waiters: 0, ..held_by(found) }) + &place);
        }
        None
    }

    /// Refuses to wait for a lock of the `leasehold lock` that runs this command. That lock is released only after this
    /// command has ended.
    pub(super) async fn check_not_within(self) -> Result<(), Failure> {
        let Ok(Some(lease)) = settings::variable(LEASE_VARIABLE) else { return Ok(()) };
        for lock in self.locks {
            let Ok(found) = self.client.get(&lock.name).await else { continue };
            let Some(holder) = found.holders.iter().find(|holder| holder.lease == lease.text) else { continue };
            let is_shared = lock.mode == LockMode::Shared && holder.mode() == Mode::Shared;
            if is_shared || matches!(lock.mode, LockMode::Permits { .. }) {
                continue;
            }
            let (name, token) = (printable(&lock.name), holder.token);
            return Err(Failure::new(
                Exit::NotAcquired,
                format!(
                    "{name} is already held by the enclosing `leasehold lock` (token {token}), so waiting would \
                     deadlock: acquire it in either the outer or the inner command, not both"
                ),
            ));
        }
        Ok(())
    }
}
