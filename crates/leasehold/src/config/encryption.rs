//! The TLS settings of a node.

use std::path::{Path, PathBuf};

use leasehold_consensus::is_data_dir;
use leasehold_platform::net::{PlaintextMode, TlsPolicy, is_loopback};
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::tls::{CertificateFiles, NodeTls, read_secrets};
use serde::Deserialize;

use super::ConfigError;
use super::raw::RawSettings;

/// A marker file in the data directory. It records that the node has accepted only TLS since its first start.
const TLS_ONLY_MARKER_FILE: &str = "only-tls";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, clap::ValueEnum)]
pub(super) enum PlaintextPolicy {
    /// Accept both plaintext and TLS connections
    #[serde(rename = "allow")]
    Allow,
    /// Reject plaintext connections with an error; /livez, /readyz, /metrics and /version still respond
    #[serde(rename = "deny")]
    Deny,
}

impl RawSettings {
    /// Returns the files that [`Self::load_tls`] reads.
    pub(super) fn tls_files(&self) -> impl Iterator<Item = &PathBuf> {
        let authority = self.tls_cert.as_ref().and(self.tls_ca.as_ref());
        self.secret_file.iter().chain(&self.tls_cert).chain(&self.tls_key).chain(authority)
    }

    /// Returns the entries of `tls-names`, followed by the hosts of `addresses`.
    pub(super) fn host_names<'a>(&'a self, addresses: impl Iterator<Item = &'a String>) -> Vec<String> {
        let names = self.tls_names.as_deref().unwrap_or_default();
        let names =
            names.split([',', ';', ' ']).map(settings::trim_quotes_and_whitespace).filter(|name| !name.is_empty());
        let hosts = addresses.filter_map(|address| address.rsplit_once(':'));
        names.chain(hosts.map(|(host, _)| host.trim_matches(['[', ']']))).map(str::to_owned).collect()
    }

    /// Loads the cluster secret or the certificates. Returns `None` if TLS is not configured, which requires
    /// `insecure` unless all addresses in `listen` are on loopback. The hosts of `advertised` are added to the names
    /// in the certificate.
    pub(super) fn load_tls(
        &self,
        data_dir: &Path,
        listen: &[&String],
        advertised: &[&String],
        warnings: &mut Vec<String>,
    ) -> Result<Option<TlsPolicy>, ConfigError> {
        let certificate_files =
            [("tls-cert", self.tls_cert.clone()), ("tls-key", self.tls_key.clone()), ("tls-ca", self.tls_ca.clone())];
        let tls = match (&self.secret_file, certificate_files) {
            // Ignore `tls-ca`: its variable may be set for a client on the same machine.
            (Some(path), [(_, None), (_, None), _]) => {
                let invalid = |reason| ConfigError::new("secret-file", format!("{} {reason}", display_path(path)));
                read_secrets(path).map_err(invalid)?;
                let names = self.host_names(advertised.iter().copied());
                NodeTls::from_secret_file(path, names).map_err(|reason| ConfigError::new("tls-names", reason))?
            }
            (None, [(_, Some(certificate)), (_, Some(key)), (_, Some(authority))]) => {
                NodeTls::from_files(CertificateFiles { certificate, key, authority })
                    .map_err(|reason| ConfigError::new("tls-cert", reason))?
            }
            (None, [(_, None), (_, None), _]) => {
                if self.plaintext == Some(PlaintextPolicy::Deny) {
                    let problem = "\"deny\" requires TLS: set --secret-file";
                    return Err(ConfigError::new("plaintext", problem));
                }
                let is_insecure = self.insecure.unwrap_or_default();
                if !is_insecure && let Some(address) = listen.iter().find(|address| !is_loopback(address)) {
                    let problem = format!(
                        "required, because other machines can reach {address}: give all nodes the same secret-file \
                         (generate one with `leasehold secret`). To run without TLS, so that anyone who reaches the \
                         ports controls the cluster, set `insecure = true` or pass --insecure"
                    );
                    return Err(ConfigError::new("secret-file", problem));
                }
                return Ok(None);
            }
            (Some(_), _) => {
                let problem = "conflicts with secret-file: both provide the node's certificate, so set only one";
                return Err(ConfigError::new("tls-cert", problem));
            }
            (None, certificate_files) => {
                let missing: Vec<&str> =
                    certificate_files.iter().filter(|(_, path)| path.is_none()).map(|(name, _)| *name).collect();
                let field = missing.first().copied().unwrap_or("tls-cert");
                let missing = missing.join(" and ");
                let problem =
                    format!("required: tls-cert, tls-key and tls-ca must be set together (missing: {missing})");
                return Err(ConfigError::new(field, problem));
            }
        };
        let denies_plaintext_by_default = !is_data_dir(data_dir) || data_dir.join(TLS_ONLY_MARKER_FILE).exists();
        let plaintext = match self.plaintext {
            Some(PlaintextPolicy::Allow) => PlaintextMode::Allowed,
            Some(PlaintextPolicy::Deny) => PlaintextMode::Rejected,
            None if denies_plaintext_by_default => PlaintextMode::Rejected,
            None => PlaintextMode::Allowed,
        };
        if plaintext == PlaintextMode::Allowed {
            warnings.push(
                "plaintext connections are still allowed: once all nodes and clients use TLS, set --plaintext deny"
                    .to_owned(),
            );
        }
        Ok(Some(TlsPolicy::new(tls, plaintext)))
    }
}

/// Returns whether any of `listen_addresses` is reachable from other machines and accepts plaintext.
pub(super) fn is_exposed_in_plaintext(security: Option<&TlsPolicy>, listen_addresses: &[&String]) -> bool {
    let allows_plaintext = security.is_none_or(|security| security.plaintext == PlaintextMode::Allowed);
    allows_plaintext && listen_addresses.iter().any(|address| !is_loopback(address))
}

/// Marks a new data directory as TLS-only if the node denies plaintext, so that later starts deny it by default.
pub(crate) fn write_tls_only_marker(data_dir: &Path, security: Option<&TlsPolicy>) -> std::io::Result<()> {
    let denies_plaintext = security.is_some_and(|security| security.plaintext == PlaintextMode::Rejected);
    if denies_plaintext && !is_data_dir(data_dir) {
        std::fs::write(data_dir.join(TLS_ONLY_MARKER_FILE), "")?;
    }
    Ok(())
}
