//! The flags of the commands that move locks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::Failure;
use leasehold_platform::net::Dialer;
use leasehold_platform::settings::{self, Secret, display_path};
use leasehold_platform::tls::{ClientTls, ForeignTls, Verification};

use super::selection::Selection;
use super::server::Server;
use super::url::RedisUrl;
use super::{Side, counters};

const CERTIFICATE_REMEDY: &str = "check --redis-tls-ca, or verify less with --redis-tls-verify ca or none";

#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    /// Side that gets the locks
    #[arg(long, value_enum, ignore_case = true, value_name = "SIDE")]
    pub(super) to: Side,
    #[command(flatten)]
    pub(super) copy: CopyArgs,
}

#[derive(Debug, clap::Args)]
pub struct OpenArgs {
    /// Open the move of this Redis user, if several applications share the namespace
    #[arg(long, value_name = "NAME")]
    pub(super) lock_user: Option<String>,
    /// Confirm that no client can lock on Redis, and that its locks have expired
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) client: ClientArgs,
}

#[derive(Debug, clap::Args)]
pub struct FinishArgs {
    /// Finish the move of this Redis user, if several applications share the namespace
    #[arg(long, value_name = "NAME")]
    pub(super) lock_user: Option<String>,
    #[command(flatten)]
    pub(super) client: ClientArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum TlsVerify {
    Full,
    Ca,
    None,
}

#[derive(Debug, clap::Args)]
pub(super) struct CopyArgs {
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
    /// CA certificate for verifying --redis (default: those of the system)
    #[arg(long, value_name = "FILE")]
    redis_tls_ca: Option<PathBuf>,
    /// What to verify about the certificate of --redis; `ca` accepts any host name and a self-signed one, as redis-cli does
    #[arg(long, value_enum, ignore_case = true, value_name = "MODE", default_value = "full")]
    redis_tls_verify: TlsVerify,
    /// Client certificate for --redis
    #[arg(long, value_name = "FILE", requires = "redis_tls_key")]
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
    /// Redis user of the lock connections, which a move disables to close Redis
    #[arg(long, value_name = "NAME")]
    pub(super) lock_user: Option<String>,
    /// File with the key of every fencing counter, one per line, including those of free locks
    #[arg(long, value_name = "FILE", conflicts_with = "no_counters")]
    counters: Option<PathBuf>,
    /// Confirm that the application uses neither INCR nor RFencedLock for fencing tokens
    #[arg(long)]
    pub(super) no_counters: bool,
    /// List what cannot be copied, and predict how long the copy takes; changes only probe locks of its own
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Remove the matching locks at the target that the source does not have, such as those of an earlier move
    #[arg(long)]
    pub(super) replace: bool,
    /// Confirm that you disconnect the lock clients from Redis yourself, because it blocks ACL or CLIENT
    #[arg(long)]
    pub(super) cut_manually: bool,
    /// Close only the application's user on the nodes, because other applications share the namespace
    #[arg(long)]
    pub(super) allow_other_clients: bool,
    /// Continue although the source has no matching lock
    #[arg(long)]
    pub(super) allow_empty: bool,
    /// Continue although keys outside the patterns may be locks or counters
    #[arg(long)]
    pub(super) allow_unmatched: bool,
    /// Continue although the database or credential seems to differ from the application's
    #[arg(long)]
    pub(super) allow_other_login: bool,
    /// Read each line of --counters as a key, even if it looks like a comment or a list
    #[arg(long)]
    allow_odd_counters: bool,
    /// Continue although the pause is long, or outlasts the TTL of a lock that is being renewed
    #[arg(long)]
    pub(super) allow_long_pause: bool,
    /// Copy even if clients seem to be connected, a replica is unreachable, or a Redisson unlock could be counted
    /// twice; for `prepare`, also if Redis has modules and no aclfile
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
            Some(path) => read_file("--counters", path, |path| {
                counters::parse(&settings::read_text(path)?, self.allow_odd_counters)
            })?,
            None if self.no_counters => BTreeSet::new(),
            None => {
                return Err(Failure::usage(
                    "cannot keep fencing tokens rising: the cluster does not record which counters an application \
                     uses. List their keys with --counters FILE, or pass --no-counters if it has none",
                ));
            }
        };
        Ok(Selection { patterns: self.patterns.clone(), counters, ..Selection::default() })
    }

    pub(super) fn redis_server(&self) -> Result<Server, Failure> {
        let server = self.server("--redis", &self.redis, self.redis_password_file.as_deref())?;
        if server.url.is_tls {
            return Ok(Server { dialer: Dialer::tcp().encrypted(&self.redis_tls()?), ..server });
        }
        if self.redis_tls_ca.is_some() || self.redis_tls_cert.is_some() {
            return Err(Failure::usage("--redis: TLS needs the scheme rediss"));
        }
        Ok(server)
    }

    fn redis_tls(&self) -> Result<ClientTls, Failure> {
        let parse_authorities = |path: &Path| ForeignTls::parse_authorities(&settings::read_text(path)?);
        let authorities = match &self.redis_tls_ca {
            Some(path) => read_file("--redis-tls-ca", path, parse_authorities)?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let identity = match (&self.redis_tls_cert, &self.redis_tls_key) {
            (Some(certificate), Some(key)) => Some([
                read_file("--redis-tls-cert", certificate, settings::read_text)?,
                read_file("--redis-tls-key", key, settings::read_text)?,
            ]),
            _ => None,
        };
        let verification = match self.redis_tls_verify {
            TlsVerify::Full => Verification::IssuerAndName,
            TlsVerify::Ca => Verification::Issuer,
            TlsVerify::None => Verification::Nothing,
        };
        ClientTls::for_foreign_server(ForeignTls { authorities, identity, verification, remedy: CERTIFICATE_REMEDY })
            .map_err(|why| Failure::usage(format!("--redis-tls-cert or --redis-tls-key {why}")))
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
        let mut verbatim_password = None;
        if let Some(path) = password_file {
            let Secret { raw, cleaned } = read_file(&format!("{flag}-password-file"), path, Secret::read)?;
            verbatim_password = cleaned.is_some().then(|| raw.clone());
            url.password = Some(cleaned.unwrap_or(raw));
        }
        if url.password.is_none() {
            // redis-cli reads the only word before the `@` as a password.
            url.password = url.user.take();
        }
        Ok(Server {
            flag,
            url,
            verbatim_password,
            dialer: Dialer::tcp(),
            timeout: self.client.connection.timeout(),
            client_name: None,
        })
    }
}

fn read_file<T>(flag: &str, path: &Path, read: impl FnOnce(&Path) -> Result<T, String>) -> Result<T, Failure> {
    read(path).map_err(|why| Failure::usage(format!("{flag}: {} {why}", display_path(path))))
}
