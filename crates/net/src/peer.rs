//! The identity of a connection's peer, as established by TLS and the kernel.

use std::net::SocketAddr;
use std::sync::Arc;

use weir_types::{Code, Error, Result};

use crate::holder;
use crate::name::{NodeName, Whom};

/// The other end of a connection. Every request carries it in its extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's address.
    pub address: SocketAddr,
    /// Whether the listener has certificates. A listener without them trusts every peer.
    pub secured: bool,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// The node identity from the peer's verified certificate.
    pub node: Option<NodeName>,
    /// The uid of the peer's process. Set only for loopback connections to secured listeners that trust local users.
    pub os_user: Option<u32>,
    /// An allocation that lives as long as the connection and its calls. A weak reference to it identifies the
    /// connection and shows whether it is still open.
    pub lifetime: Arc<()>,
}

impl Peer {
    /// Returns the peer stored in a request's extensions.
    ///
    /// # Errors
    /// `INTERNAL` if the request did not come through a [`Listener`](crate::Listener), so that such a request is never
    /// trusted.
    pub fn of(extensions: &tonic::Extensions) -> Result<&Self> {
        extensions.get().ok_or_else(|| Error::internal("a request has no peer information"))
    }

    /// Returns whether the peer is connected over loopback.
    pub fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Returns whether the peer is local and runs as root or as this process's user. Such a peer can already read this
    /// process's keys.
    pub fn is_local_admin(&self) -> bool {
        self.is_loopback() && self.os_user.is_some_and(holder::is_admin)
    }

    /// Checks that the peer may act as `whom`. A local admin may act as any node, unless it has presented another
    /// node's certificate.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if the peer has no certificate, or `PERMISSION_DENIED` if it has another node's certificate.
    pub fn require(&self, whom: &Whom) -> Result<()> {
        let refusal = match &self.node {
            Some(node) if whom.includes(node) => return Ok(()),
            None if !self.secured || self.is_local_admin() => return Ok(()),
            Some(node) => Error::new(Code::PermissionDenied, format!("{node} may not act as {whom}")),
            None => Error::new(Code::Unauthenticated, format!("a certificate is required to authenticate as {whom}")),
        };
        metrics::counter!("weir_node_calls_refused_total").increment(1);
        Err(refusal.with_detail(format!("the call came from {}", self.address)).with_hint(
            "Set security.certificate of each server to the certificate issued for its own name; `weir \
             certificates` creates them.",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_speak_as_themselves_and_local_admins_as_any() {
        let own = rustix::process::geteuid().as_raw();
        let stranger = Peer {
            address: "127.0.0.1:9".parse().unwrap(),
            secured: true,
            tls: true,
            node: None,
            os_user: None,
            lifetime: Default::default(),
        };
        let check = |peer: Peer| peer.require(&NodeName::JobManager(2).into()).map_err(|error| error.code);
        let node = |name: &str| Peer { node: name.parse().ok(), os_user: Some(own), ..stranger.clone() };
        let user = |user| Peer { os_user: Some(user), ..stranger.clone() };
        assert_eq!(check(node("jobmanager/2")), Ok(()));
        assert_eq!(check(node("jobmanager/1")), Err(Code::PermissionDenied));
        assert_eq!(check(node("taskmanager/2")), Err(Code::PermissionDenied));
        assert_eq!(check(user(0)), Ok(()));
        assert_eq!(check(user(own + 1)), Err(Code::Unauthenticated));
        assert_eq!(check(Peer { address: "192.0.2.1:9".parse().unwrap(), ..user(0) }), Err(Code::Unauthenticated));
        assert_eq!(check(stranger.clone()), Err(Code::Unauthenticated));
        assert_eq!(check(Peer { secured: false, ..stranger.clone() }), Ok(()));
    }
}
