//! Settings for connecting to a cluster, including the contents of the credential files.
//!
//! A file may be a pipe, or may be deleted later. Each file is therefore read once, and its contents rather than its
//! path are passed to other processes.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_command_io::exit::CLIENT_CERTIFICATE_ERROR;
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{CertificateFiles, ClientTls, parse_secrets};
use leasehold_platform::token::{AccessToken, TokenSource};
use serde::{Deserialize, Serialize};

/// All settings needed to connect as specified on the command line. The serialized form contains credentials.
#[derive(Clone, Serialize, Deserialize)]
pub struct ConnectionSettings {
    pub(crate) endpoints: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) discover: bool,
    pub(crate) tls: TlsSettings,
    /// The path of the token file, and the token that it contained at startup.
    pub(crate) token: Option<(OsString, String)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum TlsSettings {
    Off,
    /// The lines of a secret file.
    Secrets(String),
    /// PEM-encoded CA certificates.
    #[serde(rename = "Authority")]
    CaCertificate(String),
    /// The paths and PEM contents of the client certificate, its key and the CA certificate, in this order.
    Certificate {
        paths: [OsString; 3],
        pem: [Vec<u8>; 3],
    },
    /// The certificate or its key cannot be used, for the given reason.
    Unusable(String),
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl fmt::Debug for ConnectionSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionSettings").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl ConnectionSettings {
    pub fn client_options(&self) -> ClientOptions {
        let mut options = ClientOptions::new(&self.endpoints);
        options.call_timeout = self.timeout;
        options.connect_timeout = options.connect_timeout.min(self.timeout);
        options.dialer = self.dialer().unwrap_or_else(|why| Dialer::tcp().unusable(why));
        if self.discover { options } else { options.without_discovery() }
    }

    fn dialer(&self) -> Result<Dialer, String> {
        let dialer = match &self.tls {
            TlsSettings::Off => Dialer::tcp(),
            TlsSettings::Secrets(lines) => Dialer::tcp().encrypted(&ClientTls::of_secrets(&parse_secrets(lines)?)?),
            TlsSettings::CaCertificate(pem) => Dialer::tcp().encrypted(&ClientTls::of_authority_pem(pem)?),
            TlsSettings::Certificate { paths, pem } => {
                let [certificate, key, authority] = paths.clone().map(Into::into);
                let files = CertificateFiles { certificate, key, authority };
                let tls = ClientTls::of_pem(&files, pem.clone()).map_err(|why| format!("--tls-cert: {why}"))?;
                if let Err(why) = files.check_for_client(pem.clone()) {
                    CLIENT_CERTIFICATE_ERROR.get_or_init(|| why);
                }
                Dialer::tcp().encrypted(&tls)
            }
            TlsSettings::Unusable(why) => return Err(why.clone()),
        };
        let Some((path, token)) = &self.token else { return Ok(dialer) };
        Ok(dialer.naming(TokenSource::following(Path::new(path), AccessToken::parse(token)?)))
    }
}
