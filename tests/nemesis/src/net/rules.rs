//! Generates packet filter rules in `nft` syntax.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::{Host, PacketFault};

/// The `tc` class of the slow queue used for reordering.
pub(super) const REORDER_CLASS_ID: &str = "1:2";

/// The active packet faults between all hosts.
#[derive(Debug, Default)]
pub(super) struct PacketRules {
    faults: BTreeMap<(Host, Host), BTreeSet<PacketFault>>,
    /// For each host, how many outbound packets per thousand go through its slow queue.
    reorder_rates: BTreeMap<Host, u32>,
}

impl PacketRules {
    pub(super) fn add_fault(&mut self, from: Host, to: Host, fault: PacketFault) {
        self.faults.entry((from, to)).or_default().insert(fault);
    }

    pub(super) fn add_reordering(&mut self, from: Host, per_mille: u32) {
        self.reorder_rates.insert(from, per_mille);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.faults.is_empty() && self.reorder_rates.is_empty()
    }

    /// Returns an `nft` script that replaces the host's entire table.
    pub(super) fn to_nft_table(&self, host: Host) -> String {
        let (mut input, mut output) = (String::new(), String::new());
        for ((from, to), faults) in &self.faults {
            for fault in faults {
                let source = format!("ip saddr {}", from.address());
                let random_match = |per_mille: u32| format!("numgen random mod 1000 < {per_mille}");
                // Writing to a `String` cannot fail.
                let _ = match fault {
                    PacketFault::Drop if *to == host => writeln!(input, "{source} drop"),
                    PacketFault::Loss(per_mille) if *to == host => {
                        writeln!(input, "{source} {} drop", random_match(*per_mille))
                    }
                    PacketFault::Reset(per_mille) if *to == host => {
                        writeln!(input, "{source} meta l4proto tcp {} reject with tcp reset", random_match(*per_mille))
                    }
                    PacketFault::Duplicate if *from == host => {
                        let to = to.address();
                        writeln!(output, "ip daddr {to} dup to {to} device \"eth0\"")
                    }
                    _ => Ok(()),
                };
            }
        }
        if let Some(per_mille) = self.reorder_rates.get(&host) {
            let _ = writeln!(output, "numgen random mod 1000 < {per_mille} meta priority set {REORDER_CLASS_ID}");
        }
        let mut table = String::from("table ip nemesis {}\ndelete table ip nemesis\ntable ip nemesis {\n");
        for (name, hook, rules) in [("in", "input", input), ("out", "output", output)] {
            // Omit empty chains to avoid their per-packet overhead.
            if !rules.is_empty() {
                let _ = writeln!(table, "chain {name} {{\ntype filter hook {hook} priority 0;\n{rules}}}");
            }
        }
        table.push_str("}\n");
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_rules_are_installed_on_receiving_host() {
        let (one, two) = (Host::Node(1), Host::Node(2));
        let mut rules = PacketRules::default();
        assert!(rules.is_empty());
        rules.add_fault(one, two, PacketFault::Drop);
        rules.add_fault(one, two, PacketFault::Loss(50));
        assert!(!rules.to_nft_table(one).contains("chain"), "the other direction is open");
        let table = rules.to_nft_table(two);
        assert!(table.contains("ip saddr 10.0.0.1 drop"), "{table}");
        assert!(table.contains("numgen random mod 1000 < 50 drop"), "{table}");
    }

    #[test]
    fn reordered_packets_use_senders_slow_queue() {
        let mut rules = PacketRules::default();
        rules.add_reordering(Host::Node(1), 70);
        assert!(!rules.is_empty() && !rules.to_nft_table(Host::Node(2)).contains("chain"));
        let table = rules.to_nft_table(Host::Node(1));
        assert!(table.contains("numgen random mod 1000 < 70 meta priority set 1:2"), "{table}");
    }
}
