//! The network namespace that the driver enters at startup.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::super::shell::run;
use crate::cpu::proc_stat_fields;

/// Environment variable that is set when the process is running inside the driver's namespace.
const DRIVER_NETNS_ENV_VAR: &str = "LEASEHOLD_NEMESIS_HUB";
/// Prefix of all namespace names. It is followed by the pid and start time of the process that created the namespace.
const NAMESPACE_PREFIX: &str = "lhnemesis";

/// Returns the prefix of this process's namespace names, to which the host name is appended.
pub(super) fn namespace_prefix() -> String {
    let pid = std::process::id();
    format!("{NAMESPACE_PREFIX}{pid}.{}", process_start_time(pid).unwrap_or_default())
}

fn driver_netns_name() -> String {
    format!("{}-hub", namespace_prefix())
}

/// Re-executes this program in the driver's namespace, with `environment` added. Returns `Ok` only if the process is
/// already there.
pub fn enter_driver_netns(environment: &[(&str, String)]) -> Result<()> {
    if std::env::var(DRIVER_NETNS_ENV_VAR).is_ok_and(|inside| inside == driver_netns_name()) {
        return Ok(());
    }
    run(&["ip", "netns", "add", &driver_netns_name()])?;
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}", driver_netns_name()));
    command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    command.envs(environment.iter().map(|(name, value)| (name, value))).env(DRIVER_NETNS_ENV_VAR, driver_netns_name());
    let error = command.exec();
    remove_driver_netns();
    Err(error).context("cannot start nsenter")
}

/// Removes the name of the driver's namespace. The namespace itself is destroyed when the process exits.
pub(super) fn remove_driver_netns() {
    // If this fails, the next run cleans up.
    let _ = run(&["ip", "netns", "del", &driver_netns_name()]);
}

/// Removes the processes, namespaces and mounts left behind by killed runs.
pub fn remove_stale_namespaces() -> Result<()> {
    let names = run(&["ip", "netns", "list"])?;
    for name in names.lines().filter_map(|line| line.split_whitespace().next()) {
        if !parse_owner(name).is_some_and(NamespaceOwner::has_exited) {
            continue;
        }
        super::super::print_progress(&format!("removing {name}, left behind by a process that is gone"));
        // Errors are ignored here and below because another run may be cleaning up concurrently.
        for pid in run(&["ip", "netns", "pids", name]).unwrap_or_default().lines() {
            if let Some(pid) = pid.trim().parse().ok().and_then(Pid::from_raw) {
                // The process may already have exited.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        let _ = run(&["ip", "netns", "del", name]);
    }
    let mounts = fs::read_to_string("/proc/mounts")?;
    for mount_point in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        if mount_point.split('/').find_map(parse_owner).is_some_and(NamespaceOwner::has_exited) {
            let _ = run(&["umount", &mount_point.replace("\\040", " ")]);
        }
    }
    Ok(())
}

/// Identifies a process by pid and start time, to guard against pid reuse. The executable's path cannot serve this
/// purpose, because it can change and is unreadable during an exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NamespaceOwner {
    pid: u32,
    start_time: u64,
}

impl NamespaceOwner {
    fn has_exited(self) -> bool {
        process_start_time(self.pid) != Some(self.start_time)
    }
}

/// Returns the start time of a process, in clock ticks since boot. Returns `None` if the process does not exist or is a
/// zombie.
fn process_start_time(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = proc_stat_fields(&stat)?;
    if matches!(*fields.first()?, "Z" | "X") { None } else { fields.get(19)?.parse().ok() }
}

/// Extracts the owning process from a namespace name.
fn parse_owner(name: &str) -> Option<NamespaceOwner> {
    let (pid, started) = name.strip_prefix(NAMESPACE_PREFIX)?.split('-').next()?.split_once('.')?;
    Some(NamespaceOwner { pid: pid.parse().ok()?, start_time: started.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_name_identifies_owner_process() {
        assert_eq!(parse_owner("lhnemesis123.456-n1"), Some(NamespaceOwner { pid: 123, start_time: 456 }));
        assert_eq!(parse_owner("somebody-else"), None);
        let process = parse_owner(&driver_netns_name()).unwrap();
        assert!(process.pid == std::process::id() && !process.has_exited());
        assert!(NamespaceOwner { start_time: process.start_time + 1, ..process }.has_exited(), "the pid was reused");
    }

    #[test]
    fn process_counts_as_alive_during_exec() {
        // The child calls exec repeatedly, as a run does when it enters its namespace.
        let script = "n=$1; test $n = 0 || exec sh -c \"$0\" \"$0\" $((n - 1))";
        let mut child = Command::new("sh").args(["-c", script, script, "300"]).spawn().unwrap();
        let process = NamespaceOwner { pid: child.id(), start_time: process_start_time(child.id()).unwrap() };
        loop {
            let exited = process.has_exited();
            if let Some(status) = child.try_wait().unwrap() {
                break assert!(status.success());
            }
            assert!(!exited);
        }
    }

    #[test]
    fn zombie_process_counts_as_exited() {
        let mut child = Command::new("true").spawn().unwrap();
        while process_start_time(child.id()).is_some() {
            std::thread::yield_now();
        }
        assert!(child.wait().unwrap().success());
    }
}
