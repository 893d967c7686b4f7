//! Binds the listeners that are dedicated to the Dapr API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_platform::names;
use tokio::net::TcpListener;

use crate::options::DaprListener;

/// The bound Dapr listeners. Empty by default.
#[derive(Debug, Default)]
pub struct DaprListeners(pub(super) Vec<BoundListener>);

#[derive(Debug)]
pub(super) struct BoundListener {
    pub(super) grpc: Option<TcpListener>,
    pub(super) http: Option<TcpListener>,
    pub(super) app_id: Option<Arc<str>>,
}

/// A failure to bind a port.
#[derive(Debug, thiserror::Error)]
#[error("{field}: cannot listen on {address}: {source}")]
pub struct ListenError {
    /// The name of the option that configures the port.
    pub field: String,
    /// The value of the option.
    pub address: String,
    /// The underlying I/O error.
    pub source: io::Error,
}

/// The local addresses of one Dapr listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaprAddresses {
    /// The gRPC address.
    pub grpc: Option<SocketAddr>,
    /// The HTTP address.
    pub http: Option<SocketAddr>,
    /// The id of the application that connects to this listener.
    pub app_id: Option<String>,
}

impl DaprListeners {
    /// Binds the ports of all configured listeners.
    pub async fn bind(listeners: &[DaprListener]) -> Result<Self, ListenError> {
        let mut bound = Vec::with_capacity(listeners.len());
        for (i, listener) in listeners.iter().enumerate() {
            bound.push(BoundListener {
                grpc: bind(&format!("dapr.listeners[{i}].grpc"), listener.grpc.as_ref()).await?,
                http: bind(&format!("dapr.listeners[{i}].http"), listener.http.as_ref()).await?,
                app_id: listener.app_id.as_deref().map(Arc::from),
            });
        }
        Ok(Self(bound))
    }

    /// Returns the local addresses, in configuration order.
    pub fn addresses(&self) -> io::Result<Vec<DaprAddresses>> {
        let address = |listener: &Option<TcpListener>| listener.as_ref().map(TcpListener::local_addr).transpose();
        let addresses = |bound: &BoundListener| {
            let app_id = bound.app_id.as_deref().map(str::to_owned);
            Ok(DaprAddresses { grpc: address(&bound.grpc)?, http: address(&bound.http)?, app_id })
        };
        self.0.iter().map(addresses).collect()
    }
}

async fn bind(field: &str, address: Option<&String>) -> Result<Option<TcpListener>, ListenError> {
    let Some(address) = address else { return Ok(None) };
    let to_error = |source| ListenError { field: field.to_owned(), address: address.clone(), source };
    names::bind(address).await.map(Some).map_err(to_error)
}
