//! Ports that serve only Dapr's API.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_platform::names;
use tokio::net::TcpListener;

use crate::options::DaprListener;

/// The listeners of the options, bound. The default is none.
#[derive(Debug, Default)]
pub struct DaprListeners(pub(super) Vec<BoundListener>);

#[derive(Debug)]
pub(super) struct BoundListener {
    pub(super) grpc: Option<TcpListener>,
    pub(super) http: Option<TcpListener>,
    pub(super) app_id: Option<Arc<str>>,
}

/// A port that cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("{field}: cannot listen on {address}: {source}")]
pub struct ListenError {
    /// The option that names the port.
    pub field: String,
    /// The value of the option.
    pub address: String,
    /// What went wrong.
    pub source: io::Error,
}

/// The addresses of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DaprAddresses {
    /// Of gRPC.
    pub grpc: Option<SocketAddr>,
    /// Of HTTP.
    pub http: Option<SocketAddr>,
    /// The application that connects there.
    pub app_id: Option<String>,
}

impl DaprListeners {
    /// Binds the ports.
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

    /// The addresses, in the order of the options.
    pub fn addresses(&self) -> io::Result<Vec<DaprAddresses>> {
        let address = |listener: &Option<TcpListener>| listener.as_ref().map(TcpListener::local_addr).transpose();
        let addresses = |bound: &BoundListener| {
            Ok(DaprAddresses {
                grpc: address(&bound.grpc)?,
                http: address(&bound.http)?,
                app_id: bound.app_id.as_deref().map(str::to_owned),
            })
        };
        self.0.iter().map(addresses).collect()
    }
}

async fn bind(field: &str, address: Option<&String>) -> Result<Option<TcpListener>, ListenError> {
    let Some(address) = address else { return Ok(None) };
    match names::bind(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(source) => Err(ListenError { field: field.to_owned(), address: address.clone(), source }),
    }
}
