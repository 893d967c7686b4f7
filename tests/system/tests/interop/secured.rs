//! A cluster as in docs/production.md: it uses TLS, and requires tokens.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Error, Result, ensure};
use leasehold_platform::tls::{ClusterSecret, ca_certificates_pem};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};

pub(crate) struct SecuredCluster {
    pub(crate) cluster: Cluster,
    pub(crate) secret_file: PathBuf,
    pub(crate) ca_file: PathBuf,
}

impl SecuredCluster {
    /// Writes the secret and the CA certificate to `dir`.
    pub(crate) async fn start(dir: &Path, options: ClusterOptions) -> Result<Self> {
        let secret = ClusterSecret::generate().map_err(Error::msg)?;
        let (secret_file, ca_file) = (dir.join("secret"), dir.join("ca.pem"));
        fs::write(&secret_file, secret.line())?;
        fs::write(&ca_file, ca_certificates_pem(&[secret]).map_err(Error::msg)?)?;
        let cluster =
            Cluster::start(ClusterOptions { redis: true, secret_file: Some(secret_file.clone()), ..options }).await?;
        let secured = Self { cluster, secret_file, ca_file };
        secured.run_as_admin("access require on")?;
        Ok(secured)
    }

    /// Runs `leasehold` with the secret, and returns its standard output.
    pub(crate) fn run_as_admin(&self, arguments: &str) -> Result<String> {
        let mut command = Command::new(leasehold_binary()?);
        command.args(arguments.split(' ')).env("LEASEHOLD_SECRET_FILE", &self.secret_file);
        let output = command.env("LEASEHOLD_ENDPOINTS", self.cluster.endpoints().join(",")).output()?;
        ensure!(output.status.success(), "{arguments}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }
}
