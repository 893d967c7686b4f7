//! The namespace that a driver moves into before it does anything else.

use std::convert::Infallible;
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::super::shell::run;
use crate::processors::fields_of_process;

/// Says that the process is in its hub.
const INSIDE: &str = "LEASEHOLD_CHAOS_HUB";
/// All namespaces of all runs begin so; then comes whose they are.
const PREFIX: &str = "lhchaos";

/// Name of the namespaces of this process, up to the host.
pub(super) fn prefix() -> String {
    let pid = std::process::id();
    format!("{PREFIX}{pid}.{}", started(pid).unwrap_or_default())
}

fn hub() -> String {
    format!("{}-hub", prefix())
}

/// Becomes the same program in the hub, with these words in its environment. Returns when it is there already.
pub fn enter(environment: &[(&str, String)]) -> Result<()> {
    if std::env::var(INSIDE).is_ok_and(|inside| inside == hub()) {
        return Ok(());
    }
    run(&["ip", "netns", "add", &hub()])?;
    replaced_by_itself(environment).map(|_never| ())
}

fn replaced_by_itself(environment: &[(&str, String)]) -> Result<Infallible> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}", hub())).arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    command.envs(environment.iter().map(|(name, value)| (name, value))).env(INSIDE, hub());
    let error = command.exec();
    leave();
    Err(error).context("nsenter does not start")
}

/// Removes the hub's name; the namespace goes with the process.
pub(super) fn leave() {
    // What cannot be removed now is removed by the next run.
    let _ = run(&["ip", "netns", "del", &hub()]);
}

/// Removes what runs have left behind that were killed: their processes, namespaces and mounts.
pub fn remove_leftovers() -> Result<()> {
    let names = run(&["ip", "netns", "list"])?;
    for name in names.lines().filter_map(|line| line.split_whitespace().next()) {
        if !owner(name).is_some_and(Owner::is_gone) {
            continue;
        }
        super::super::say(&format!("removing {name}, left behind by a process that is gone"));
        // Another run may be faster, here and below.
        for inside in run(&["ip", "netns", "pids", name]).unwrap_or_default().lines() {
            if let Some(inside) = inside.trim().parse().ok().and_then(Pid::from_raw) {
                // It may have ended by now.
                let _ = kill_process(inside, Signal::KILL);
            }
        }
        let _ = run(&["ip", "netns", "del", name]);
    }
    let mounts = fs::read_to_string("/proc/mounts")?;
    for at in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        if at.split('/').find_map(owner).is_some_and(Owner::is_gone) {
            let _ = run(&["umount", &at.replace("\\040", " ")]);
        }
    }
    Ok(())
}

/// A process, told from a later one that has its id. What it runs may change, and cannot be read while it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Owner {
    pid: u32,
    started: u64,
}

impl Owner {
    fn is_gone(self) -> bool {
        started(self.pid) != Some(self.started)
    }
}

/// When a process began, in ticks since the machine did. None: there is none, or it has ended and waits for its parent.
fn started(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields = fields_of_process(&stat)?;
    if matches!(*fields.first()?, "Z" | "X") { None } else { fields.get(19)?.parse().ok() }
}

/// The process that a name belongs to.
fn owner(name: &str) -> Option<Owner> {
    let (pid, started) = name.strip_prefix(PREFIX)?.split('-').next()?.split_once('.')?;
    Some(Owner { pid: pid.parse().ok()?, started: started.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_whose_they_are() {
        assert_eq!(owner("lhchaos123.456-n1"), Some(Owner { pid: 123, started: 456 }));
        assert_eq!(owner("somebody-else"), None);
        let own = owner(&hub()).unwrap();
        assert!(own.pid == std::process::id() && !own.is_gone());
        assert!(Owner { started: own.started + 1, ..own }.is_gone(), "a later process has its id");
    }

    #[test]
    fn one_that_becomes_another_program_is_not_gone() {
        // It replaces itself by another program again and again, as a run does on its way into the hub.
        let script = "n=$1; test $n = 0 || exec sh -c \"$0\" \"$0\" $((n - 1))";
        let mut child = Command::new("sh").args(["-c", script, script, "300"]).spawn().unwrap();
        let own = Owner { pid: child.id(), started: started(child.id()).unwrap() };
        loop {
            let gone = own.is_gone();
            if let Some(status) = child.try_wait().unwrap() {
                break assert!(status.success());
            }
            assert!(!gone);
        }
    }

    #[test]
    fn one_that_nobody_has_waited_for_is_gone() {
        let mut child = Command::new("true").spawn().unwrap();
        while started(child.id()).is_some() {
            std::thread::yield_now();
        }
        assert!(child.wait().unwrap().success());
    }
}
