//! The TLS of a run with a secret.
//!
//! A copy's proxies must read the responses of the nodes, to replace the addresses in them. So they present a node's
//! certificate to the copy, and open an encrypted connection of their own to the node.

use std::io;
use std::path::Path;

use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::LocalSecret;
use leasehold_platform::net::{ByteStream, Dialer, PlaintextMode, Socket, TlsPolicy};
use leasehold_platform::tls::{ClientTls, NodeTls, Protocol};
use tokio::net::TcpStream;

#[derive(Debug, Clone)]
pub(super) struct Encryption {
    pub(super) secret: LocalSecret,
    as_node: TlsPolicy,
    as_client_with_secret: ClientTls,
    as_anonymous_client: ClientTls,
}

impl Encryption {
    pub(super) fn new(secret_file: &Path, cluster_dir: &Path) -> Result<Self, Failure> {
        let secret = LocalSecret::prepare(secret_file, cluster_dir)?;
        let secrets = secret.read()?;
        let node = NodeTls::from_secrets(&secrets, Vec::new()).map_err(Failure::internal)?;
        Ok(Self {
            // The node itself decides what to do with plaintext.
            as_node: TlsPolicy::new(node, PlaintextMode::Allowed),
            as_client_with_secret: ClientTls::of_secrets(&secrets).map_err(Failure::internal)?,
            as_anonymous_client: ClientTls::of_authority_file(&secret.ca_file).map_err(Failure::internal)?,
            secret,
        })
    }

    /// Returns the dialer of an operator.
    pub(super) fn dialer(encryption: Option<&Self>) -> Dialer {
        encryption.map_or_else(Dialer::tcp, |encryption| Dialer::tcp().encrypted(&encryption.as_client_with_secret))
    }

    /// Returns both connections in plaintext. The node sees the same credentials that the copy has presented.
    pub(super) async fn intercept(
        &self,
        protocol: Protocol,
        copy: TcpStream,
        node: TcpStream,
    ) -> io::Result<[Box<dyn ByteStream>; 2]> {
        let port = self.as_node.port(protocol, "proxy");
        let copy = port.clone().handshake(copy).await?;
        let node: Box<dyn ByteStream> = match &copy {
            Socket::Plain(_) => Box::new(node),
            copy if port.has_cluster_secret(copy) => self.as_client_with_secret.handshake(node).await?,
            Socket::Encrypted(_) => self.as_anonymous_client.handshake(node).await?,
        };
        Ok([Box::new(copy), node])
    }
}
