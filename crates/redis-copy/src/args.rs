//! The flags of `leasehold redis import` and `export`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::exit::Failure;
use leasehold_platform::net::Dialer;
use leasehold_platform::settings::{self, Secret, display_path};
use leasehold_platform::tls::{CertificateFiles, ClientTls};

use super::server::Server;
use super::snapshot::Selection;
use super::url::RedisUrl;

#[derive(Debug, clap::Args)]
pub struct CopyArgs {
    /// Keys of the locks, as Redis glob patterns such as 'lock:*'
    #[arg(required = true, value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    patterns: Vec<String>,
    /// URL of the Redis primary, such as redis://admin@10.0.0.9:6379/0; the scheme rediss enables TLS
    // URLs are parsed later, because clap would print a rejected one with its password.
    #[arg(long, value_name = "URL")]
    redis: String,
    /// File with the password for --redis
    #[arg(long, value_name = "FILE")]
    redis_password_file: Option<PathBuf>,
    /// CA certificate for verifying --redis
    #[arg(long, value_name = "FILE")]
    redis_tls_ca: Option<PathBuf>,
    /// Client certificate for --redis
    #[arg(long, value_name = "FILE", requires_all = ["redis_tls_key", "redis_tls_ca"])]
    redis_tls_cert: Option<PathBuf>,
    /// Private key for --redis-tls-cert
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert")]
    redis_tls_key: Option<PathBuf>,
    /// URL of a node's Redis port, with the application's user and database; the scheme rediss enables TLS
    #[arg(long, value_name = "URL")]
    cluster: String,
    /// File with the application's password or access token for --cluster
    #[arg(long, value_name = "FILE")]
    cluster_password_file: Option<PathBuf>,
    /// Redis user of the lock connections, which must be disabled (default: Redis must have no other clients)
    #[arg(long, value_name = "NAME")]
    pub(super) lock_user: Option<String>,
    /// File with the key of every fencing counter, one per line, including those of free locks
    #[arg(long, value_name = "FILE", conflicts_with = "no_counters")]
    counters: Option<PathBuf>,
    /// Confirm that the application uses neither INCR nor RFencedLock for fencing tokens
    #[arg(long)]
    pub(super) no_counters: bool,
    /// List what cannot be copied, and predict the pause; changes only probe locks of its own
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Remove the matching locks at the target that the source does not have, such as those of an earlier move
    #[arg(long)]
    pub(super) replace: bool,
    /// Export although Redis clients are connected to the nodes, because they belong to other applications
    #[arg(long)]
    pub(super) allow_other_clients: bool,
    /// Copy even if clients seem to be connected, or a Redisson unlock could be counted twice
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) client: ClientArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

impl CopyArgs {
    pub(super) fn selection(&self) -> Result<Selection, Failure> {
        let counters = match &self.counters {
            Some(path) => read_file("--counters", path, |path| parse_counters(&settings::read_text(path)?))?,
            None if self.no_counters => BTreeSet::new(),
            None => {
                return Err(Failure::usage(
                    "cannot keep fencing tokens rising: the cluster does not record which counters an application \
                     uses. List their keys with --counters FILE, or pass --no-counters if it has none",
                ));
            }
        };
        Ok(Selection { patterns: self.patterns.clone(), counters })
    }

    pub(super) fn redis_server(&self) -> Result<Server, Failure> {
        let tls = match (&self.redis_tls_ca, self.redis_tls_cert.clone().zip(self.redis_tls_key.clone())) {
            (Some(authority), Some((certificate, key))) => {
                let tls = ClientTls::of_files(&CertificateFiles { certificate, key, authority: authority.clone() });
                Some(tls.map_err(|why| Failure::usage(format!("--redis-tls-cert: {why}")))?)
            }
            (Some(authority), None) => Some(read_file("--redis-tls-ca", authority, ClientTls::of_authority_file)?),
            (None, _) => None,
        };
        let server = self.server("--redis", &self.redis, self.redis_password_file.as_deref())?;
        match (server.url.is_tls, tls) {
            (true, Some(tls)) => Ok(Server { dialer: Dialer::tcp().encrypted(&tls), ..server }),
            (false, None) => Ok(server),
            _ => Err(Failure::usage("--redis: TLS needs both the scheme rediss and --redis-tls-ca")),
        }
    }

    pub(super) fn cluster_server(&self) -> Result<Server, Failure> {
        let server = self.server("--cluster", &self.cluster, self.cluster_password_file.as_deref())?;
        let dialer = self.client.options().dialer;
        match (server.url.is_tls, dialer.is_encrypted()) {
            (true, true) => Ok(Server { dialer, ..server }),
            (true, false) => Err(Failure::usage("--cluster: the scheme rediss needs --tls-ca or --secret-file")),
            (false, _) => Ok(server),
        }
    }

    fn server(&self, flag: &'static str, url: &str, password_file: Option<&Path>) -> Result<Server, Failure> {
        let mut url = RedisUrl::parse(url).map_err(|why| Failure::usage(format!("{flag}: {why}")))?;
        if let Some(path) = password_file {
            let Secret { raw, cleaned } = read_file(&format!("{flag}-password-file"), path, Secret::read)?;
            url.password = Some(cleaned.unwrap_or(raw));
        }
        if url.user.is_some() && url.password.is_none() {
            return Err(Failure::usage(format!(
                "{flag}: the URL has a user but no password: set {flag}-password-file"
            )));
        }
        Ok(Server { flag, url, dialer: Dialer::tcp(), timeout: self.client.connection.timeout() })
    }
}

fn read_file<T>(flag: &str, path: &Path, read: impl FnOnce(&Path) -> Result<T, String>) -> Result<T, Failure> {
    read(path).map_err(|why| Failure::usage(format!("{flag}: {} {why}", display_path(path))))
}

fn parse_counters(text: &str) -> Result<BTreeSet<Bytes>, String> {
    let keys = text.lines().map(settings::trim_quotes_and_whitespace).filter(|key| !key.is_empty());
    if let Some(pattern) = keys.clone().find(|key| key.contains('*')) {
        return Err(format!(
            "has the pattern {pattern:?}: list each key, because a counter may not exist on Redis yet"
        ));
    }
    let keys: BTreeSet<_> = keys.map(|key| Bytes::from(key.to_owned())).collect();
    if keys.is_empty() { Err("is empty: list the counters, or pass --no-counters".to_owned()) } else { Ok(keys) }
}
