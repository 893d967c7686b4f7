//! The flags that select a cluster, a namespace and the credentials.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Args, Command};
use leasehold_client::ClientOptions;
use leasehold_command_io::args::parse_nonzero_duration;
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::tls::{ClientTls, ClusterSecret, ca_certificates_pem, parse_secrets, read_secrets};
use leasehold_platform::token::AccessToken;

use crate::settings::{ConnectionSettings, TlsSettings};

/// The default client listen address of a node, and therefore the default endpoint of a client.
pub const ENDPOINT_DEFAULT: &str = "127.0.0.1:7400";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// How to reach the cluster.
#[derive(Debug, Clone, Args)]
pub struct ConnectionArgs {
    /// Node addresses, comma-separated
    #[arg(
        long,
        env = "LEASEHOLD_ENDPOINTS",
        default_value = ENDPOINT_DEFAULT,
        value_delimiter = ',',
        value_name = "HOST:PORT"
    )]
    pub endpoints: Vec<String>,
    /// Timeout for connecting and getting a response, excluding time queued for a lock (default: 10s, or 1s if the
    /// connection is refused)
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    timeout: Option<Duration>,
    /// Whether to fail over to other cluster members when the nodes in --endpoints fail
    #[arg(
        long,
        env = "LEASEHOLD_DISCOVER",
        default_value = "true",
        value_name = "BOOL",
        value_parser = BoolishValueParser::new(),
        action = ArgAction::Set
    )]
    pub discover: bool,
    /// File with the cluster secret; enables TLS
    // `leasehold serve` has a flag with the same name but a different value type, so this one needs its own clap id.
    // The environment variable may contain the secret itself, so its value is hidden in the help output.
    #[arg(
        id = "trusted_secret",
        long = "secret-file",
        env = "LEASEHOLD_SECRET_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = FileValueParser(read_secret_lines)
    )]
    secret_file: Option<FileContents>,
    /// CA certificate for verifying the nodes, such as the output of `leasehold secret ca`; enables TLS
    #[arg(
        id = "trusted_authority",
        long = "tls-ca",
        env = "LEASEHOLD_TLS_CA",
        value_name = "FILE",
        value_parser = FileValueParser(read_ca_certificate)
    )]
    tls_ca: Option<FileContents>,
    /// Client certificate issued for a node name such as node-1 by the CA in --tls-ca; grants the same access as the
    /// cluster secret
    #[arg(
        id = "own_certificate",
        long = "tls-cert",
        env = "LEASEHOLD_TLS_CERT",
        value_name = "FILE",
        requires_all = ["own_key", "trusted_authority"]
    )]
    tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert
    #[arg(
        id = "own_key",
        long = "tls-key",
        env = "LEASEHOLD_TLS_KEY",
        value_name = "FILE",
        requires_all = ["own_certificate", "trusted_authority"]
    )]
    tls_key: Option<PathBuf>,
    /// File with your access token, from `leasehold access grant`
    #[arg(
        long,
        env = "LEASEHOLD_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = FileValueParser(read_token)
    )]
    token_file: Option<FileContents>,
    #[arg(skip)]
    tls: OnceLock<Box<TlsSettings>>,
}

/// The path and contents of a file.
#[derive(Clone)]
struct FileContents {
    path: PathBuf,
    content: String,
}

impl fmt::Debug for FileContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Read").field(&display_path(&self.path)).finish_non_exhaustive()
    }
}

/// A clap parser that reads the file named by a flag. Clap's built-in parsers are not used because they print a
/// rejected value, which may be a secret.
#[derive(Clone)]
struct FileValueParser(fn(&Path) -> Result<String, String>);

impl TypedValueParser for FileValueParser {
    type Value = FileContents;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<FileContents, clap::Error> {
        let path = PathBuf::from(value);
        let content = self.0(&path).map_err(|why| {
            let flag = flag.and_then(Arg::get_long).unwrap_or_default();
            command.clone().error(ErrorKind::ValueValidation, format!("--{flag}: {} {why}", display_path(&path)))
        })?;
        Ok(FileContents { path, content })
    }
}

fn read_secret_lines(path: &Path) -> Result<String, String> {
    Ok(read_secrets(path)?.iter().map(ClusterSecret::line).collect::<Vec<_>>().join("\n"))
}

fn read_ca_certificate(path: &Path) -> Result<String, String> {
    let pem = settings::read_text(path)?;
    ClientTls::of_authority_pem(&pem)?;
    Ok(pem)
}

fn read_token(path: &Path) -> Result<String, String> {
    Ok(AccessToken::parse(&settings::read_text(path)?)?.text().to_owned())
}

fn read_client_certificate(certificate: &Path, key: &Path, authority: &FileContents) -> Result<TlsSettings, String> {
    let read = |path| settings::read_bytes(path).map_err(|why| format!("--tls-cert: {} {why}", display_path(path)));
    let pem = [read(certificate)?, read(key)?, authority.content.clone().into_bytes()];
    Ok(TlsSettings::Certificate { paths: [certificate, key, authority.path.as_path()].map(Into::into), pem })
}

/// The flags of all verbs on locks.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Namespace of the locks
    #[arg(long, env = "LEASEHOLD_NAMESPACE", default_value = "default", value_parser = parse_namespace)]
    pub namespace: String,
}

impl ConnectionArgs {
    pub fn client_options(&self) -> ClientOptions {
        self.settings().client_options()
    }

    /// Returns the connection settings. The first call reads the client certificate and its key.
    pub fn settings(&self) -> ConnectionSettings {
        let tls = self.tls.get_or_init(|| {
            Box::new(match (&self.secret_file, &self.tls_ca, &self.tls_cert, &self.tls_key) {
                (Some(secret), ..) => TlsSettings::Secrets(secret.content.clone()),
                (None, Some(authority), Some(certificate), Some(key)) => {
                    read_client_certificate(certificate, key, authority).unwrap_or_else(TlsSettings::Unusable)
                }
                (None, Some(authority), None, None) => TlsSettings::CaCertificate(authority.content.clone()),
                (None, None, None, None) => TlsSettings::Off,
                // clap enforces this only for flags, not for environment variables.
                _ => TlsSettings::Unusable("--tls-cert, --tls-key and --tls-ca must be set together".to_owned()),
            })
        });
        ConnectionSettings {
            endpoints: self.endpoints.clone(),
            timeout: self.timeout(),
            discover: self.discover,
            tls: TlsSettings::clone(tls),
            token: self.token_file.clone().map(|token| (token.path.into(), token.content)),
        }
    }

    /// Returns whether a secret file is configured.
    pub fn has_secret(&self) -> bool {
        self.secret_file.is_some()
    }

    /// Returns the CA certificates with which a client verifies the nodes, or `None` if TLS is not configured.
    pub fn ca_certificates(&self) -> Result<Option<String>, String> {
        match &self.secret_file {
            Some(secret) => ca_certificates_pem(&parse_secrets(&secret.content)?).map(Some),
            None => Ok(self.tls_ca.as_ref().map(|authority| authority.content.clone())),
        }
    }

    /// Returns the environment variables that give another client the same TLS settings and credentials.
    pub fn credential_env_vars(&self) -> [(&'static str, Option<PathBuf>); 5] {
        let path = |file: &Option<FileContents>| file.as_ref().map(|file| file.path.clone());
        [
            ("LEASEHOLD_SECRET_FILE", path(&self.secret_file)),
            ("LEASEHOLD_TLS_CA", path(&self.tls_ca)),
            ("LEASEHOLD_TLS_CERT", self.tls_cert.clone()),
            ("LEASEHOLD_TLS_KEY", self.tls_key.clone()),
            ("LEASEHOLD_TOKEN_FILE", self.token_file.as_ref().map(|token| token.path.clone())),
        ]
    }

    pub fn credential_files(&self) -> impl Iterator<Item = PathBuf> {
        self.credential_env_vars().into_iter().filter_map(|(_, path)| path)
    }

    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Returns the value of `--timeout`, if it was set.
    pub fn explicit_timeout(&self) -> Option<Duration> {
        self.timeout
    }
}

impl ClientArgs {
    pub fn options(&self) -> ClientOptions {
        ClientOptions { namespace: self.namespace.clone(), ..self.connection.client_options() }
    }
}

/// Trims whitespace around the name. Quotes are kept, because the shell has already removed its own quoting.
fn parse_namespace(text: &str) -> Result<String, Infallible> {
    Ok(settings::trim_whitespace(text).to_owned())
}
