//! Encryption and authentication of connections.
//!
//! A cluster has a secret, which is the key of a CA ([`ClusterSecret`]). Each node issues its own certificate from it
//! in memory, so there is no certificate file that can expire. Alternatively, a node can use certificate files from a
//! custom CA ([`CertificateFiles`]).
//!
//! This module never runs in a simulation, so it may read the real clock, which it needs only for certificates.

mod certificates;
mod client;
mod error_messages;
mod expiry;
mod files;
mod foreign;
mod node;
mod port_config;
mod secret;
mod self_check;
mod source;
mod verify;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

pub use self::client::{ClientTls, has_all_authorities_of};
pub(crate) use self::error_messages::describe_tls_error;
pub use self::expiry::expiry_warning;
pub use self::files::CertificateFiles;
pub use self::foreign::{ForeignTls, Verification};
pub(crate) use self::node::VerifiedChain;
pub use self::node::{NodeTls, Protocol};
pub use self::secret::{ClusterSecret, parse_secrets, read_secrets};

#[expect(deprecated, reason = "the recommended provider needs more than a C compiler to build")]
fn crypto_provider() -> Arc<CryptoProvider> {
    // A client sends a key for the first group. `PortConfig` explains why that is not P-384.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

/// Returns the CA certificates of the secrets in PEM format. They are sufficient to verify the cluster's nodes, but not
/// to act as one.
pub fn ca_certificates_pem(secrets: &[ClusterSecret]) -> Result<String, String> {
    let pem = secrets.iter().map(|secret| certificates::ca_certificate(secret).map(|authority| authority.pem()));
    pem.collect::<Result<_, _>>().map_err(|error| error.to_string())
}
