//! The number of a node, as settings give it: itself, or by the name of the machine.

use std::str::FromStr;

/// The word for a number that follows from the name of the machine.
const HOSTNAME_KEYWORD: &str = "hostname";

/// What `node-id` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeIdSetting {
    Number(u64),
    /// The number behind the last dash of the machine's name, plus 1. So all pods of a StatefulSet, which counts from
    /// 0, have the same settings.
    Hostname,
}

impl FromStr for NodeIdSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case(HOSTNAME_KEYWORD) {
            return Ok(Self::Hostname);
        }
        text.parse().map(Self::Number).map_err(|_| format!("use a positive whole number or \"{HOSTNAME_KEYWORD}\""))
    }
}

impl NodeIdSetting {
    /// The number, on a machine with this name.
    pub(super) fn resolve(self, hostname: &str) -> Result<u64, String> {
        if let Self::Number(number) = self {
            return Ok(number);
        }
        // Some machines have their domain in their name.
        let name = hostname.trim().split('.').next().unwrap_or_default();
        let ordinal = name.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u64>().ok());
        ordinal.and_then(|ordinal| ordinal.checked_add(1)).ok_or_else(|| {
            format!(
                "\"{HOSTNAME_KEYWORD}\" derives the id from a name such as leasehold-0, but this machine is named {name:?}: \
                 set a numeric node id"
            )
        })
    }
}

/// The name of this machine or container. Empty if the kernel does not tell it.
pub(super) fn hostname() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_id_from_hostname_is_ordinal_plus_one() {
        for (hostname, number) in [("leasehold-0\n", 1), ("leasehold-11", 12), ("my-locks-2.locks.shop.svc", 3)] {
            assert_eq!(NodeIdSetting::Hostname.resolve(hostname), Ok(number), "{hostname}");
        }
        for hostname in ["", "leasehold", "leasehold3", "leasehold-", "leasehold-a", "db.shop-1"] {
            let error = NodeIdSetting::Hostname.resolve(hostname).unwrap_err();
            assert!(error.contains("set a numeric node id"), "{error}");
        }
        assert_eq!(NodeIdSetting::Number(7).resolve("leasehold-0"), Ok(7));
    }

    #[test]
    fn node_id_parses_number_or_hostname_keyword() {
        assert_eq!("3".parse(), Ok(NodeIdSetting::Number(3)));
        assert_eq!("Hostname".parse(), Ok(NodeIdSetting::Hostname));
        assert!("two".parse::<NodeIdSetting>().unwrap_err().contains("or \"hostname\""));
    }
}
