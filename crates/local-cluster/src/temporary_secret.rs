//! A temporary cluster secret for the local clusters that `demo` and `bench` start.

use std::io::{self, Write as _};

use leasehold_command_io::exit::Failure;
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ClientTls, ClusterSecret};
use tempfile::NamedTempFile;

/// A newly generated secret, stored in a temporary file that is removed on drop.
#[derive(Debug)]
pub struct TemporarySecret {
    _file: NamedTempFile,
    path: String,
    dialer: Dialer,
}

impl TemporarySecret {
    pub fn new() -> Result<Self, Failure> {
        let secret = ClusterSecret::generate().map_err(Failure::internal)?;
        let failed = |error: io::Error| Failure::internal(format!("cannot create the secret file: {error}"));
        let mut file = tempfile::Builder::new().prefix("leasehold-secret-").tempfile().map_err(failed)?;
        writeln!(file, "{}", secret.line()).map_err(failed)?;
        let path = file.path().to_string_lossy().into_owned();
        let tls = ClientTls::of_secrets(&[secret]).map_err(Failure::internal)?;
        Ok(Self { _file: file, path, dialer: Dialer::tcp().encrypted(&tls) })
    }

    /// Returns the path of the secret file.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns a dialer for nodes that use this secret.
    pub fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }
}
