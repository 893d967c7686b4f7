//! The addresses that a node advertises for Redis clients.

/// The addresses of a node's Redis listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RedisAddresses {
    /// The port that serves locks.
    pub data: AdvertisedAddress,
    /// The dedicated Sentinel port, if the node has one.
    pub sentinel: Option<AdvertisedAddress>,
}

/// The address of one listener, as announced to clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AdvertisedAddress {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the operator configured the host. Otherwise the node derived it from its other addresses.
    pub is_configured: bool,
}
