//! What clients need to reach a local cluster: its addresses and its secret.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use leasehold_command_io::exit::Failure;
use leasehold_platform::settings::display_path;
use leasehold_platform::tls::{ClusterSecret, ca_certificates_pem, read_secrets};

use crate::files;
use crate::node::NodeAddresses;

/// The secret of an encrypted local cluster. It has no tokens, so by default the secret only encrypts.
#[derive(Debug, Clone)]
pub struct LocalSecret {
    /// Absolute.
    pub file: PathBuf,
    /// The certificate with which clients verify the nodes.
    pub ca_file: PathBuf,
}

impl LocalSecret {
    /// The variable that lets a new cluster with TLS serve clients that have no token.
    pub const REQUIRE_TOKENS_VARIABLE: &str = "LEASEHOLD_BOOTSTRAP_REQUIRE_TOKENS";

    /// Generates a secret in `file` if there is no such file, and writes its CA certificate to the cluster's directory.
    pub fn prepare(file: &Path, cluster_dir: &Path) -> Result<Self, Failure> {
        let unusable = |error| Failure::usage(format!("cannot create the secret file {}: {error}", display_path(file)));
        match File::options().write(true).create_new(true).mode(0o600).open(file) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => {
                let line = ClusterSecret::generate().map_err(Failure::internal)?.line();
                created.and_then(|mut file| writeln!(file, "{line}")).map_err(unusable)?;
            }
        }
        let secret = Self::at(std::path::absolute(file).map_err(unusable)?, cluster_dir);
        files::replace(&secret.ca_file, &ca_certificates_pem(&secret.read()?).map_err(Failure::internal)?)?;
        Ok(secret)
    }

    pub(crate) fn at(file: PathBuf, cluster_dir: &Path) -> Self {
        Self { file, ca_file: cluster_dir.join("ca.pem") }
    }

    pub fn read(&self) -> Result<Vec<ClusterSecret>, Failure> {
        let invalid = |why| Failure::usage(format!("the secret file {} {why}", display_path(&self.file)));
        read_secrets(&self.file).map_err(invalid)
    }
}

/// Returns the environment variables that point every kind of client at `nodes`. Clients that accept only one address
/// get `single`.
pub fn client_variables(
    nodes: &[NodeAddresses],
    single: &NodeAddresses,
    secret: Option<&LocalSecret>,
) -> Vec<(&'static str, String)> {
    let list = |address: fn(&NodeAddresses) -> Option<&str>| nodes.iter().filter_map(address).collect::<Vec<_>>();
    let mut variables = vec![
        ("LEASEHOLD_ENDPOINTS", list(|node| Some(&node.client)).join(",")),
        ("LEASEHOLD_HTTP", list(|node| Some(&node.http)).join(",")),
    ];
    if let Some(secret) = secret {
        variables.push(("LEASEHOLD_SECRET_FILE", secret.file.display().to_string()));
        variables.push(("LEASEHOLD_TLS_CA", secret.ca_file.display().to_string()));
    }
    let [redis_scheme, grpc_prefix, http_scheme] =
        if secret.is_some() { ["rediss", "https://", "https"] } else { ["redis", "", "http"] };
    if let Some(redis) = &single.redis {
        variables.push(("LEASEHOLD_REDIS_URL", format!("{redis_scheme}://{redis}")));
        variables.push(("LEASEHOLD_REDIS_SENTINELS", list(|node| node.redis.as_deref()).join(",")));
    }
    variables.push(("DAPR_GRPC_ENDPOINT", format!("{grpc_prefix}{}", single.client)));
    variables.push(("DAPR_HTTP_ENDPOINT", format!("{http_scheme}://{}", single.http)));
    variables
}
