//! The options of a client.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::tls::{CertificateFiles, ClientTls, read_secrets};
use leasehold_platform::token::{AccessToken, TokenSource};
use tracing::warn;

use crate::clock::Clock;
use crate::error::Error;
use crate::observer::Observer;
use crate::process::default_owner;

/// The maximum number of endpoints for one client. A cluster has only a few nodes.
pub const ENDPOINTS_MAX: usize = 64;

/// The default TTL of leases and sessions.
pub const TTL_DEFAULT: Duration = Duration::from_secs(30);

const ENDPOINTS_VARIABLE: &str = "LEASEHOLD_ENDPOINTS";
const ENDPOINT_DEFAULT: &str = "127.0.0.1:7400";
const NAMESPACE_VARIABLE: &str = "LEASEHOLD_NAMESPACE";
const DISCOVER_VARIABLE: &str = "LEASEHOLD_DISCOVER";
const SECRET_VARIABLE: &str = "LEASEHOLD_SECRET_FILE";
const CA_VARIABLE: &str = "LEASEHOLD_TLS_CA";
const CERTIFICATE_VARIABLE: &str = "LEASEHOLD_TLS_CERT";
const KEY_VARIABLE: &str = "LEASEHOLD_TLS_KEY";
const TOKEN_VARIABLE: &str = "LEASEHOLD_TOKEN_FILE";

const TOKEN_FIELD: &str = "token-file";

/// The options of a [`Client`](crate::Client).
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// The nodes, as `HOST:PORT`. One is enough, and all must belong to the same cluster.
    pub endpoints: Vec<String>,
    /// The namespace of the lock names.
    pub namespace: String,
    /// The owner label on this client's locks. It is shown to other clients, and is not authenticated.
    pub owner: String,
    /// The timeout for one connection attempt.
    pub connect_timeout: Duration,
    /// How long an operation or [`Client::connect`](crate::Client::connect) is retried, across all nodes. A queued
    /// request also survives this long without a reachable node.
    pub call_timeout: Duration,
    /// The TTL of the client's sessions. It also applies to a lock that is granted to a waiter that has stopped, so
    /// give a lock that needs a long TTL its own lease.
    pub session_ttl: Duration,
    /// A note that is shown in the metadata of the client's sessions, next to the host and process id.
    pub session_note: String,
    /// The fraction of a TTL that the client deducts to allow for drift of its own clock, in parts per million. The
    /// leader allows for drift of its clock separately, by running it slightly slow.
    pub drift_max_ppm: u32,
    /// The source of real time.
    pub clock: Clock,
    /// The dialer that opens connections to nodes.
    pub dialer: Dialer,
    /// Receives every request and response.
    pub observer: Option<Arc<dyn Observer>>,
}

impl ClientOptions {
    /// Returns the default options, configured from the environment:
    ///
    /// - `LEASEHOLD_ENDPOINTS`: the nodes, separated by commas (default `127.0.0.1:7400`).
    /// - `LEASEHOLD_NAMESPACE`: the namespace (default `default`).
    /// - `LEASEHOLD_DISCOVER=false`: see [`Self::without_discovery`].
    /// - `LEASEHOLD_SECRET_FILE`: see [`Self::with_secret_file`].
    /// - `LEASEHOLD_TLS_CA`: see [`Self::with_authority_file`].
    /// - `LEASEHOLD_TLS_CERT` and `LEASEHOLD_TLS_KEY`, with `LEASEHOLD_TLS_CA`: see [`Self::with_certificate_files`].
    /// - `LEASEHOLD_TOKEN_FILE`: see [`Self::with_token_file`].
    ///
    /// As in the `leasehold` command, quotes and spaces around a value are ignored, and an empty variable counts as
    /// unset.
    pub fn from_env() -> Result<Self, Error> {
        let endpoints = std::env::var(ENDPOINTS_VARIABLE).unwrap_or_default();
        let mut options = Self::new(endpoints.split(','));
        if options.endpoints.is_empty() {
            options.endpoints.push(ENDPOINT_DEFAULT.to_owned());
        }
        let namespace = settings::read_env_var(NAMESPACE_VARIABLE);
        let reject = |error| Error::Options { field: "namespace", problem: format!("{NAMESPACE_VARIABLE}: {error}") };
        if let Some(namespace) = namespace.map_err(reject)? {
            if let Some(removed) = namespace.removed {
                warn!(namespace = namespace.text, "ignoring the {removed} around the value of {NAMESPACE_VARIABLE}");
            }
            options.namespace = namespace.text;
        }
        let reject = |problem| Error::Options { field: "discover", problem: format!("{DISCOVER_VARIABLE}: {problem}") };
        if let Some(setting) = settings::read_env_var(DISCOVER_VARIABLE).map_err(|error| reject(error.to_string()))? {
            let discover = parse_bool(&setting.text);
            if !discover.ok_or_else(|| reject(format!("must be true or false, not {:?}", setting.text)))? {
                options = options.without_discovery();
            }
        }
        let path = |name| match settings::read_env_var(name) {
            Ok(path) => path.map(|path| path.text.into()),
            // The value was rejected as a setting, but may still be a real file name, so use it unchanged. If there is
            // no such file, the error from opening it reveals no secret.
            Err(_) => std::env::var_os(name),
        };
        if let Some(token) = path(TOKEN_VARIABLE) {
            options = options.with_token_file(token)?;
        }
        if let Some(secret) = path(SECRET_VARIABLE) {
            return options.with_secret_file(secret);
        }
        match (path(CA_VARIABLE), path(CERTIFICATE_VARIABLE), path(KEY_VARIABLE)) {
            (None, None, None) => Ok(options),
            (Some(authority), None, None) => options.with_authority_file(authority),
            (Some(authority), Some(certificate), Some(key)) => {
                options.with_certificate_files(certificate, key, authority)
            }
            _ => {
                let problem = format!("{CERTIFICATE_VARIABLE}, {KEY_VARIABLE} and {CA_VARIABLE} must be set together");
                Err(Error::Options { field: "tls-cert", problem })
            }
        }
    }

    /// Enables TLS, and connects only to nodes that have the secret in this file. The client also proves to the nodes
    /// that it has the secret. If you set `dialer`, do so first.
    pub fn with_secret_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let tls = read_secrets(path).and_then(|secrets| ClientTls::of_secrets(&secrets));
        self.with_tls("secret-file", path, tls)
    }

    /// Enables TLS, and connects only to nodes whose certificates are signed by a CA in this file.
    /// `leasehold secret ca` prints the CA certificate of a secret. The file does not allow anyone to act as a node. If
    /// you set `dialer`, do so first.
    pub fn with_authority_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        self.with_tls("tls-ca", path, ClientTls::of_authority_file(path))
    }

    /// Like [`Self::with_authority_file`], but also presents a client certificate (PEM). If the certificate names a
    /// node, such as `node-1`, this client has the same rights as one with the secret.
    pub fn with_certificate_files(
        mut self,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        authority: impl AsRef<Path>,
    ) -> Result<Self, Error> {
        let [certificate, key, authority] =
            [certificate.as_ref(), key.as_ref(), authority.as_ref()].map(Path::to_owned);
        let tls = ClientTls::of_files(&CertificateFiles { certificate, key, authority });
        let tls = tls.map_err(|problem| Error::Options { field: "tls-cert", problem })?;
        self.dialer = self.dialer.encrypted(&tls);
        Ok(self)
    }

    fn with_tls(mut self, field: &'static str, path: &Path, tls: Result<ClientTls, String>) -> Result<Self, Error> {
        let tls = tls.map_err(|why| Error::Options { field, problem: format!("{} {why}", display_path(path)) })?;
        // Stored in the dialer, because a new field would break code that uses an exhaustive struct literal.
        self.dialer = self.dialer.encrypted(&tls);
        Ok(self)
    }

    /// Authenticates with the access token in this file, as printed by `leasehold access grant`. If the cluster rejects
    /// the token and the file contains a new one by then, the client switches to it. If you set `dialer`, do so first.
    ///
    /// Tokens are sent only over encrypted connections, or to local addresses.
    pub fn with_token_file(self, path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let reject = |why| Error::Options { field: TOKEN_FIELD, problem: format!("{} {why}", display_path(path)) };
        Ok(self.with_token_source(TokenSource::of_file(path).map_err(reject)?))
    }

    /// Authenticates with a fixed access token instead of a file.
    pub fn with_token(self, token: &str) -> Result<Self, Error> {
        let token = AccessToken::parse(token).map_err(|problem| Error::Options { field: "token", problem })?;
        Ok(self.with_token_source(token.into()))
    }

    fn with_token_source(mut self, token: TokenSource) -> Self {
        // Stored in the dialer, because a new field would break code that uses an exhaustive struct literal.
        self.dialer = self.dialer.naming(token);
        self
    }

    /// Disables discovery of the cluster's other nodes, which the client otherwise uses while none of `endpoints` is
    /// available. If you set `dialer`, do so first.
    #[must_use]
    pub fn without_discovery(mut self) -> Self {
        // Stored in the dialer, because a new field would break code that uses an exhaustive struct literal.
        self.dialer = self.dialer.to_given_addresses();
        self
    }

    /// Keeps the client on a randomly chosen endpoint. By default it moves to the leader once it has released a lock, if
    /// the leader is one of `endpoints`. That saves a round trip per operation. If you set `dialer`, do so first.
    #[must_use]
    pub fn without_leader_preference(mut self) -> Self {
        self.dialer = self.dialer.without_leader_preference();
        self
    }

    /// Returns the default options for these nodes. Each string can be a list separated by commas, semicolons or
    /// spaces. Quotes around an address, `http://`, a trailing slash and empty items are ignored.
    pub fn new<I: IntoIterator<Item = S>, S: Into<String>>(endpoints: I) -> Self {
        Self {
            endpoints: endpoints.into_iter().flat_map(|list| parse_addresses(&list.into())).collect(),
            namespace: "default".to_owned(),
            owner: default_owner(),
            connect_timeout: Duration::from_secs(5),
            call_timeout: Duration::from_secs(10),
            session_ttl: TTL_DEFAULT,
            session_note: String::new(),
            drift_max_ppm: 2_000,
            clock: Clock::system(),
            dialer: Dialer::tcp(),
            observer: None,
        }
    }

    /// Returns [`Error::Options`] if an option is invalid.
    pub fn validate(&self) -> Result<(), Error> {
        let reject = |field, problem: String| Err(Error::Options { field, problem });
        if self.endpoints.is_empty() {
            return reject("endpoints", "at least one HOST:PORT is required".into());
        }
        if self.endpoints.len() > ENDPOINTS_MAX {
            return reject("endpoints", format!("{} given, but the limit is {ENDPOINTS_MAX}", self.endpoints.len()));
        }
        if let Some(reason) = self.dialer.unusable_reason() {
            return reject("dialer", reason.to_owned());
        }
        for endpoint in &self.endpoints {
            if !is_host_and_port(endpoint) {
                return reject("endpoints", describe_invalid_endpoint(endpoint));
            }
            if let Err(why) = self.dialer.check_token_for(endpoint) {
                return reject(TOKEN_FIELD, why);
            }
        }
        let durations = [
            ("connect-timeout", self.connect_timeout),
            ("call-timeout", self.call_timeout),
            ("session-ttl", self.session_ttl),
        ];
        for (field, duration) in durations {
            if duration.is_zero() {
                return reject(field, "must be greater than zero".into());
            }
        }
        if self.drift_max_ppm > 100_000 {
            return reject("drift-max-ppm", format!("{} is above 100000 (10 %)", self.drift_max_ppm));
        }
        Ok(())
    }

    /// Returns how long to look for a node with a leader before using one without. A node's status takes 500 ms while a
    /// member is unreachable, and two may be needed in turn.
    pub(crate) fn search_timeout(&self) -> Duration {
        Duration::from_secs(2).min(self.call_timeout / 2)
    }

    pub(crate) fn has_default_endpoints(&self) -> bool {
        self.endpoints == [ENDPOINT_DEFAULT]
    }

    /// Returns `duration` minus the margin for clock drift.
    pub(crate) fn minus_drift(&self, duration: Duration) -> Duration {
        duration.mul_f64(1.0 - f64::from(self.drift_max_ppm) / 1e6)
    }
}

/// Splits a list of addresses on commas, semicolons and whitespace, and strips quotes and URL syntax.
fn parse_addresses(list: &str) -> Vec<String> {
    let items =
        list.split(|c: char| c == ',' || c == ';' || c.is_whitespace()).map(settings::trim_quotes_and_whitespace);
    let strip_url_parts = |item: &str| item.strip_prefix("http://").unwrap_or(item).trim_end_matches('/').to_owned();
    items.map(strip_url_parts).filter(|item| !item.is_empty()).collect()
}

/// Accepts the same boolean spellings as the `leasehold` command.
fn parse_bool(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Explains why `endpoint` is invalid, and suggests the correct form where possible.
fn describe_invalid_endpoint(endpoint: &str) -> String {
    if let Some(rest) = endpoint.strip_prefix("https://") {
        format!("{endpoint:?} is a URL: use {rest}, and enable TLS with the cluster's secret or CA certificate")
    } else if is_host_and_port(&format!("{endpoint}:7400")) {
        format!("{endpoint:?} has no port: use {endpoint}:7400")
    } else {
        format!("{endpoint:?} is not HOST:PORT: use an address such as 10.0.0.1:7400 or [::1]:7400")
    }
}

pub(crate) fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let host_is_valid = if let Some(inner) = host.strip_prefix('[') {
        inner.strip_suffix(']').is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok())
    } else {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    };
    host_is_valid && port.parse::<u16>().is_ok_and(|port| port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_error_names_invalid_field() {
        let check = |change: fn(&mut ClientOptions)| {
            let mut options = ClientOptions::new(["127.0.0.1:7400"]);
            change(&mut options);
            match options.validate() {
                Err(Error::Options { field, .. }) => field,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(check(|o| o.endpoints.clear()), "endpoints");
        assert_eq!(check(|o| o.endpoints.push("nonsense".into())), "endpoints");
        assert_eq!(check(|o| o.endpoints.push("host:0".into())), "endpoints");
        assert_eq!(check(|o| o.endpoints.push("http://host:1".into())), "endpoints");
        assert_eq!(check(|o| o.call_timeout = Duration::ZERO), "call-timeout");
        assert_eq!(check(|o| o.drift_max_ppm = 200_000), "drift-max-ppm");
    }

    #[test]
    fn endpoint_list_tolerates_quotes_separators_and_urls() {
        let endpoints = |raw: &str| ClientOptions::new(raw.split(',')).endpoints;
        for raw in [
            "\"a:1,b:2\"",
            "a:1, b:2,",
            "'a:1','b:2'",
            "\u{feff}a:1,b:2\r\n",
            "a:1;b:2",
            "a:1 b:2",
            "http://a:1/,http://b:2",
        ] {
            assert_eq!(endpoints(raw), ["a:1", "b:2"], "{raw:?}");
        }
        assert!(ClientOptions::new(["", " "]).validate().unwrap_err().to_string().starts_with("endpoints:"));
    }

    #[test]
    fn parse_bool_accepts_common_spellings() {
        for (text, expected) in [("false", Some(false)), ("OFF", Some(false)), ("1", Some(true)), ("maybe", None)] {
            assert_eq!(parse_bool(text), expected, "{text}");
        }
    }

    #[test]
    fn invalid_endpoint_error_suggests_correct_form() {
        for (endpoint, advice) in [
            ("node-1", "has no port: use node-1:7400"),
            ("[::1]", "has no port: use [::1]:7400"),
            ("https://node-1:7400", "use node-1:7400, and enable TLS with the cluster's secret or CA certificate"),
            ("node-1:seven", "is not HOST:PORT: use an address such as 10.0.0.1:7400 or [::1]:7400"),
        ] {
            let error = ClientOptions::new([endpoint]).validate().unwrap_err().to_string();
            assert!(error.ends_with(advice), "{error}");
        }
    }

    #[test]
    fn host_names_ipv4_and_ipv6_are_valid_endpoints() {
        for endpoint in ["localhost:7400", "10.0.0.1:1", "[::1]:7400", "node-1.example.org:65535"] {
            ClientOptions::new([endpoint]).validate().unwrap();
        }
    }
}
