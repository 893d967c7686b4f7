//! The number of a node, as settings give it: itself, or by the name of the machine.

use std::str::FromStr;

/// The word for a number that follows from the name of the machine.
const HOSTNAME: &str = "hostname";

/// What `node-id` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeId {
    Number(u64),
    /// The number behind the last dash of the machine's name, plus 1. So all pods of a StatefulSet, which counts from
    /// 0, have the same settings.
    Hostname,
}

impl FromStr for NodeId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case(HOSTNAME) {
            return Ok(Self::Hostname);
        }
        text.parse().map(Self::Number).map_err(|_| format!("use a positive whole number or \"{HOSTNAME}\""))
    }
}

impl NodeId {
    /// The number, on a machine with this name.
    pub(super) fn number(self, machine: &str) -> Result<u64, String> {
        if let Self::Number(number) = self {
            return Ok(number);
        }
        // Some machines have their domain in their name.
        let name = machine.trim().split('.').next().unwrap_or_default();
        let ordinal = name.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u64>().ok());
        ordinal.and_then(|ordinal| ordinal.checked_add(1)).ok_or_else(|| {
            format!(
                "\"{HOSTNAME}\" derives the id from a name such as leasehold-0, but this machine is named {name:?}: \
                 set a numeric node id"
            )
        })
    }
}

/// The name of this machine or container. Empty if the kernel does not tell it.
pub(super) fn machine() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_has_the_number_after_its_ordinal() {
        for (machine, number) in [("leasehold-0\n", 1), ("leasehold-11", 12), ("my-locks-2.locks.shop.svc", 3)] {
            assert_eq!(NodeId::Hostname.number(machine), Ok(number), "{machine}");
        }
        for machine in ["", "leasehold", "leasehold3", "leasehold-", "leasehold-a", "db.shop-1"] {
            let refusal = NodeId::Hostname.number(machine).unwrap_err();
            assert!(refusal.contains("set a numeric node id"), "{refusal}");
        }
        assert_eq!(NodeId::Number(7).number("leasehold-0"), Ok(7));
    }

    #[test]
    fn a_number_or_the_one_word_is_taken() {
        assert_eq!("3".parse(), Ok(NodeId::Number(3)));
        assert_eq!("Hostname".parse(), Ok(NodeId::Hostname));
        assert!("two".parse::<NodeId>().unwrap_err().contains("or \"hostname\""));
    }
}
