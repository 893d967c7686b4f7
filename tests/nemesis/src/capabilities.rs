//! Probes which fault injection capabilities this machine has.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};
use leasehold_testkit::disk::check_disk_support;

use super::fault::{Capability, NemesisFault};
use super::print_progress;
use super::target::Target;

/// If this variable is `1`, an unsupported fault is an error instead of being skipped.
pub const STRICT_ENV_VAR: &str = "LEASEHOLD_NEMESIS_REQUIRED";

/// The capabilities that are available for injecting faults.
#[derive(Debug, Clone, Default)]
pub struct Capabilities {
    available: BTreeSet<Capability>,
    /// Path to libfaketime, if it is installed.
    pub faketime_library: Option<PathBuf>,
}

impl Capabilities {
    /// Probes the capabilities of this machine and of `target`.
    #[must_use]
    pub fn probe(target: &Target) -> Self {
        let mut capabilities = Self { faketime_library: find_faketime_library(), ..Self::default() };
        let duplication_script = output_rule_script("ip daddr 127.0.0.1 dup to 127.0.0.1 device lo");
        let rate_limit_script = "tc qdisc add dev lo root tbf rate 1mbit burst 10kb latency 50ms";
        let probes = [
            (Capability::PacketFilter, succeeds_in_netns("nft add table inet t")),
            (Capability::PacketDuplication, succeeds_in_netns(&duplication_script)),
            (Capability::RateLimit, succeeds_in_netns(rate_limit_script)),
            (Capability::TrafficClasses, succeeds_in_netns(&traffic_class_script())),
            (Capability::TimeNamespaces, command_succeeds("unshare", &["--time", "--monotonic", "1000", "true"])),
            (Capability::FakeTime, capabilities.faketime_library.is_some()),
            (Capability::PowerCuts, check_disk_support().is_ok()),
            (Capability::Failpoints, target.has_failpoints()),
            (Capability::FormatLevels, true),
        ];
        capabilities.available.extend(probes.into_iter().filter(|(_, works)| *works).map(|(capability, _)| capability));
        capabilities
    }

    pub fn remove(&mut self, capability: Capability) {
        self.available.remove(&capability);
    }

    #[must_use]
    pub fn has(&self, capability: Capability) -> bool {
        self.available.contains(&capability)
    }

    /// Returns whether all capabilities that `fault` requires are available.
    #[must_use]
    pub fn supports(&self, fault: NemesisFault) -> bool {
        fault.required_capabilities().iter().all(|capability| self.has(*capability))
    }

    /// Returns each unsupported fault with a description of the missing capability.
    #[must_use]
    pub fn unsupported_faults(&self) -> Vec<(NemesisFault, &'static str)> {
        let missing =
            |fault: NemesisFault| fault.required_capabilities().iter().find(|capability| !self.has(**capability));
        NemesisFault::all().filter_map(|fault| Some((fault, missing(fault)?.requirement()))).collect()
    }

    /// Prints the faults that are skipped. If [`STRICT_ENV_VAR`] is `1`, a skipped fault is an error unless it requires
    /// a target-specific capability.
    pub fn report_unsupported(&self) -> Result<()> {
        let unsupported = self.unsupported_faults();
        for (fault, missing) in &unsupported {
            print_progress(&format!("SKIPPED: {fault}: it needs {missing}"));
        }
        print_progress("SKIPPED: adding and removing voters: only the simulation does that");
        let required = std::env::var_os(STRICT_ENV_VAR).is_some_and(|value| value == "1");
        let missing = unsupported
            .iter()
            .find(|(fault, _)| !fault.required_capabilities().iter().any(|capability| capability.is_target_specific()));
        match missing.filter(|_| required) {
            Some((fault, missing)) => {
                bail!("cannot inject {fault}, although {STRICT_ENV_VAR} is 1: it needs {missing}")
            }
            None => Ok(()),
        }
    }
}

fn command_succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Runs `script` in an anonymous network namespace, which disappears when the script exits.
fn succeeds_in_netns(script: &str) -> bool {
    command_succeeds("unshare", &["--net", "sh", "-c", &format!("ip link set lo up && {script}")])
}

fn output_rule_script(rule: &str) -> String {
    format!("nft 'add table ip t; add chain ip t c {{ type filter hook output priority 0; }}; add rule ip t c {rule}'")
}

/// Returns a script that sets up HTB classes and a packet filter rule that selects one of them.
fn traffic_class_script() -> String {
    let queue = "tc qdisc add dev lo root handle 1: htb default 1";
    let class = "tc class add dev lo parent 1: classid 1:2 htb rate 64kbit";
    format!("{queue} && {class} && {}", output_rule_script("numgen random mod 1000 < 9 meta priority set 1:2"))
}

fn find_faketime_library() -> Option<PathBuf> {
    let dirs = ["/usr/lib/x86_64-linux-gnu/faketime", "/usr/lib/aarch64-linux-gnu/faketime", "/usr/lib/faketime"];
    dirs.iter().map(|dir| Path::new(dir).join("libfaketimeMT.so.1")).find(|path| path.exists())
}
