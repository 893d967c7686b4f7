//! Encryption of connections, and who may be at their other ends.
//!
//! A cluster has a secret, which is the key of an authority for certificates ([`ClusterSecret`]). Each node makes its
//! certificate from it in memory, so there is no file that runs out. In its place a node can have the files of a
//! company's own authority ([`CertificateFiles`]).
//!
//! Nothing here runs in a simulation, so it may read the real time, which only certificates need.

mod certificates;
mod client;
mod error_messages;
mod expiry;
mod files;
mod node;
mod secret;
mod self_check;
mod source;
mod verify;

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

pub use self::client::ClientTls;
pub(crate) use self::error_messages::describe_tls_error;
pub use self::files::CertificateFiles;
pub(crate) use self::node::VerifiedChain;
pub use self::node::{NodeTls, Protocol};
pub use self::secret::{ClusterSecret, parse_secrets, read_secrets};

#[expect(deprecated, reason = "the provider that is recommended takes much more than a C compiler to build")]
fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Returns the public half of secrets, in the form that other programs read (PEM). Who has it can check that a node is
/// one of the cluster, and can be none.
pub fn ca_certificates_pem(secrets: &[ClusterSecret]) -> Result<String, String> {
    let pem = secrets.iter().map(|secret| certificates::ca_certificate(secret).map(|authority| authority.pem()));
    pem.collect::<Result<_, _>>().map_err(|error| error.to_string())
}
