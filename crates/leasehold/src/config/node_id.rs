//! The `node-id` setting: a node number, given explicitly or derived from the hostname.

use std::str::FromStr;

const HOSTNAME_KEYWORD: &str = "hostname";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeIdSetting {
    Number(u64),
    /// The number after the last dash in the hostname, plus 1. This lets all pods of a StatefulSet, whose ordinals
    /// start at 0, share one configuration.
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
    /// Returns the node number for a machine with the given hostname.
    pub(super) fn resolve(self, hostname: &str) -> Result<u64, String> {
        if let Self::Number(number) = self {
            return Ok(number);
        }
        // The hostname may be fully qualified.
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
