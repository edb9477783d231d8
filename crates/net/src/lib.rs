//! The network between Weir's processes and their clients: every listener and every dial, with TLS, bounds and deadlines.
//!
//! A [`Listener`] says who holds the other end of each connection: every request bears a [`Peer`]. A [`Dial`] says [`Whom`] it wants
//! to reach, and reaches nobody else. Nodes are known by the [`NodeName`] in their certificates, never by their addresses.
//!
//! Without certificates ([`Security`]) connections are plain, and everybody is believed.

pub mod authority;
pub mod grpc;
pub mod http;

mod budget;
mod connection;
mod dial;
mod holder;
mod limits;
mod listener;
mod name;
mod peer;
mod rates;
mod security;
mod tls;

pub use budget::Budgeted;
pub use connection::Connection;
pub use dial::{Channel, Credentials, Dial, connect_plain};
pub use listener::Listener;
pub use name::{NodeName, Whom};
pub use peer::Peer;
pub use security::{Secured, Security};
