//! The gRPC ports: their server, and the services on them.
//!
//! The services only read requests and write answers. All else is in [`crate::calls`].

mod access_service;
mod cluster_service;
mod connect;
mod health;
mod hold_service;
mod lock_service;
mod server;
mod unary;

pub(crate) use self::server::{
    KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, client_port, follow_health, health_service, reflection, server,
};

/// A request of a client may have so many bytes. Answers may be longer.
pub(crate) const REQUEST_BYTES_MAX: usize = 1 << 20;
