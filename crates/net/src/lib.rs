//! Networking for Weir's processes and their clients: all listeners and outgoing connections, with TLS, limits and
//! deadlines.
//!
//! A [`Listener`] identifies the other end of each connection and attaches a [`Peer`] to every request. A [`Dial`]
//! specifies the expected node with [`Whom`] and rejects any other. Nodes are identified by the [`NodeName`] in their
//! certificates, never by their addresses.
//!
//! Without certificates ([`Security`]), connections use plaintext and every peer is trusted.

pub mod authority;
pub mod child;
pub mod grpc;
pub mod http;
pub mod outbound;
pub mod postgres;

mod budget;
mod connection;
mod dial;
mod holder;
mod limits;
mod listener;
mod name;
mod own_ports;
mod peer;
mod rates;
mod security;
mod tls;

pub use budget::Budgeted;
pub use connection::Connection;
pub use dial::{Channel, Credentials, Dial, connect_plain};
pub use limits::{OriginLimits, OriginPermit};
pub use listener::Listener;
pub use name::{NodeName, Whom};
pub use peer::Peer;
pub use security::{Secured, Security};
pub use tls::crypto_provider;
