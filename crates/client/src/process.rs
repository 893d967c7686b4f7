//! The identity of this process as shown to other clients: user, host and process id.

use leasehold_platform::{settings, simulation};

const USER_VARIABLE: &str = if cfg!(windows) { "USERNAME" } else { "USER" };

/// Returns `user@host:pid` for this process.
#[must_use]
pub fn default_owner() -> String {
    let user = env_var(USER_VARIABLE).unwrap_or_else(process_user);
    format!("{user}@{}:{}", host_name(), process_id())
}

/// Returns the process id, or a fixed value in a simulation so that runs are deterministic.
pub(crate) fn process_id() -> u32 {
    if simulation::is_running() { 1 } else { std::process::id() }
}

/// Returns the host name, or `localhost` if it cannot be determined.
pub(crate) fn host_name() -> String {
    let host = system_host_name().unwrap_or_default();
    let host = host.trim();
    if host.is_empty() { "localhost".to_owned() } else { host.to_owned() }
}

#[cfg(not(any(windows, target_vendor = "apple")))]
fn system_host_name() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/hostname").ok()
}

#[cfg(target_vendor = "apple")]
fn system_host_name() -> Option<String> {
    Some(rustix::system::uname().nodename().to_string_lossy().into_owned())
}

#[cfg(windows)]
fn system_host_name() -> Option<String> {
    env_var("COMPUTERNAME")
}

/// Returns the user that this process runs as. Needed because `USER` is unset in services and containers.
#[cfg(unix)]
fn process_user() -> String {
    let uid = rustix::process::getuid().as_raw();
    user_name(uid).unwrap_or_else(|| format!("uid{uid}"))
}

#[cfg(windows)]
fn process_user() -> String {
    "unknown".to_owned()
}

/// Looks up a user name in `/etc/passwd`.
#[cfg(unix)]
fn user_name(uid: u32) -> Option<String> {
    let users = std::fs::read_to_string("/etc/passwd").ok()?;
    let found = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then_some(name)
    });
    found.map(str::to_owned)
}

fn env_var(name: &str) -> Option<String> {
    settings::read_env_var(name).ok().flatten().map(|setting| setting.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_owner_contains_user_host_and_pid() {
        let owner = default_owner();
        assert!(owner.contains('@'), "{owner}");
        assert!(owner.ends_with(&format!(":{}", std::process::id())), "{owner}");
    }
}
