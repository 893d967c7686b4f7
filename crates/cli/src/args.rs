//! Flags that several verbs take, and how their values are read.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Args, Command};
use leasehold_client::ClientOptions;
use leasehold_platform::settings::{self, shown_path};
use leasehold_platform::tls::{CertificateFiles, ClientTls, read_secrets};
use leasehold_platform::token::TokenSource;

use crate::output::Format;

/// Where a node listens for clients by default, and so where clients connect by default.
pub const ENDPOINT_DEFAULT: &str = "127.0.0.1:7400";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// How to reach the cluster.
#[derive(Debug, Clone, Args)]
pub struct ReachArgs {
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
    #[arg(long, value_parser = longer_than_nothing, value_name = "DUR")]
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
    // A node has a flag of this name, too, and reads another value from it. So the id is another one. The variable may
    // have the secret itself, which help must not show.
    #[arg(
        id = "trusted_secret",
        long = "secret-file",
        env = "LEASEHOLD_SECRET_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = Reader(trust_secret)
    )]
    secret_file: Option<Read<ClientTls>>,
    /// CA certificate for verifying the nodes, such as the output of `leasehold secret ca`; enables TLS
    #[arg(
        id = "trusted_authority",
        long = "tls-ca",
        env = "LEASEHOLD_TLS_CA",
        value_name = "FILE",
        value_parser = Reader(ClientTls::of_authority_file)
    )]
    tls_ca: Option<Read<ClientTls>>,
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
        value_parser = Reader(TokenSource::of_file)
    )]
    token_file: Option<Read<TokenSource>>,
}

/// What a file says, and the file.
#[derive(Debug, Clone)]
struct Read<T> {
    path: PathBuf,
    content: T,
}

/// Reads the file that a flag names. The parsers of clap show a value that they refuse, and that may be a secret.
#[derive(Clone)]
struct Reader<T>(fn(&Path) -> Result<T, String>);

impl<T: Clone + Send + Sync + 'static> TypedValueParser for Reader<T> {
    type Value = Read<T>;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<Read<T>, clap::Error> {
        let path = PathBuf::from(value);
        match self.0(&path) {
            Ok(content) => Ok(Read { path, content }),
            Err(why) => {
                let flag = flag.and_then(Arg::get_long).unwrap_or_default();
                let problem = format!("--{flag}: {} {why}", shown_path(&path));
                Err(command.clone().error(ErrorKind::ValueValidation, problem))
            }
        }
    }
}

fn trust_secret(path: &Path) -> Result<ClientTls, String> {
    ClientTls::of_secrets(&read_secrets(path)?)
}

/// The flags of all verbs on locks.
#[derive(Debug, Clone, Args)]
pub struct ClientArgs {
    #[command(flatten)]
    pub reach: ReachArgs,
    /// Namespace of the locks
    #[arg(long, env = "LEASEHOLD_NAMESPACE", default_value = "default", value_parser = namespace)]
    pub namespace: String,
}

#[derive(Debug, Clone, Args)]
pub struct OutputArgs {
    /// Output format
    #[arg(short, long, value_enum, ignore_case = true, default_value_t = Format::Table)]
    pub output: Format,
}

impl ReachArgs {
    pub fn options(&self) -> ClientOptions {
        let mut options = ClientOptions::new(&self.endpoints);
        options.call_timeout = self.timeout();
        options.connect_timeout = options.connect_timeout.min(self.timeout());
        options.dialer = match (&self.secret_file, &self.tls_ca, &self.tls_cert, &self.tls_key) {
            (None, Some(Read { path, .. }), Some(certificate), Some(key)) => {
                let (certificate, key, authority) = (certificate.clone(), key.clone(), path.clone());
                match ClientTls::of_files(&CertificateFiles { certificate, key, authority }) {
                    Ok(tls) => options.dialer.encrypted(&tls),
                    Err(why) => options.dialer.unusable(format!("--tls-cert: {why}")),
                }
            }
            (Some(trusted), ..) | (None, Some(trusted), ..) => options.dialer.encrypted(&trusted.content),
            (None, None, ..) => options.dialer,
        };
        if let Some(token) = &self.token_file {
            options.dialer = options.dialer.naming(token.content.clone());
        }
        if self.discover { options } else { options.without_discovery() }
    }

    /// Whether a secret is named.
    pub fn has_secret(&self) -> bool {
        self.secret_file.is_some()
    }

    /// The variables by which other clients trust the same nodes, and are known to them.
    pub fn files(&self) -> [(&'static str, Option<PathBuf>); 5] {
        let path = |trusted: &Option<Read<ClientTls>>| trusted.as_ref().map(|trusted| trusted.path.clone());
        [
            ("LEASEHOLD_SECRET_FILE", path(&self.secret_file)),
            ("LEASEHOLD_TLS_CA", path(&self.tls_ca)),
            ("LEASEHOLD_TLS_CERT", self.tls_cert.clone()),
            ("LEASEHOLD_TLS_KEY", self.tls_key.clone()),
            ("LEASEHOLD_TOKEN_FILE", self.token_file.as_ref().map(|token| token.path.clone())),
        ]
    }

    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// The value of --timeout, if it is set.
    pub fn patience(&self) -> Option<Duration> {
        self.timeout
    }
}

impl ClientArgs {
    pub fn options(&self) -> ClientOptions {
        ClientOptions { namespace: self.namespace.clone(), ..self.reach.options() }
    }
}

/// Removes blanks around the name. Quotes stay, because a shell has removed its own.
fn namespace(text: &str) -> Result<String, Infallible> {
    Ok(settings::trimmed(text).to_owned())
}

/// A span of time, in lower or upper case.
pub fn duration(text: &str) -> Result<Duration, String> {
    // Quotes around a span are never part of it.
    let text = settings::clean_address(text);
    let advice = "use a value such as 500ms, 30s or 2m";
    // Some programs read M as a month, others as a minute.
    if !text.starts_with('P') && text.split(|c: char| !c.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("has an ambiguous unit: M could mean minutes or months; {advice}"));
    }
    let spelled = text.to_lowercase().replace("milliseconds", "ms").replace("millisecond", "ms");
    humantime::parse_duration(&spelled).map_err(|error| match error {
        // This error names the known units, or says that the unit is missing.
        humantime::DurationError::UnknownUnit { .. } => format!("{error}; {advice}"),
        _ => format!("is not a valid duration; {advice}"),
    })
}

/// A span above zero. A ttl of zero would end at once.
pub fn longer_than_nothing(text: &str) -> Result<Duration, String> {
    let span = duration(text)?;
    if span.is_zero() { Err("must not be zero: use at least 100ms".to_owned()) } else { Ok(span) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_understood_as_people_write_them() {
        let millis = |text| duration(text).map(|span| span.as_millis());
        for text in
            ["90s", "90S", "1m30s", "1min 30sec", " 90 s ", "1 Min 30 Sec", "90000MS", "'90s'", "90000 milliseconds"]
        {
            assert_eq!(millis(text), Ok(90_000), "{text}");
        }
        for text in ["5M", "1h 5M", "90", "-1s", "1,5s", "soon", "PT1M30S", ""] {
            assert!(duration(text).unwrap_err().ends_with("use a value such as 500ms, 30s or 2m"), "{text}");
        }
    }
}
