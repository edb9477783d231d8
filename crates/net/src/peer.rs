//! Who holds the other end of a connection, as far as TLS and the kernel prove it.

use std::net::SocketAddr;

use weir_types::{Code, Error, Result};

use crate::holder;
use crate::name::{NodeName, Whom};

/// The other end of a connection; every request has it among its extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Where it has connected from.
    pub address: SocketAddr,
    /// Whether the listener has certificates. One that has none believes everybody.
    pub secured: bool,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// The node that its certificate proves it to be.
    pub node: Option<NodeName>,
    /// The user of this machine who holds it: known over loopback, to secured listeners that trust the kernel for that.
    pub os_user: Option<u32>,
}

impl Peer {
    /// The peer of a request with these extensions.
    ///
    /// # Errors
    /// `INTERNAL` if the request has not come through a [`Listener`](crate::Listener): nobody is let in for that.
    pub fn of(extensions: &tonic::Extensions) -> Result<&Self> {
        extensions.get().ok_or_else(|| Error::internal("a request has no peer information"))
    }

    /// Whether it is on this machine, and the connection never leaves it.
    pub fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Whether it is root or the user of this process, on this machine: one who can read this process's keys anyway.
    pub fn is_local_admin(&self) -> bool {
        self.is_loopback() && self.os_user.is_some_and(holder::is_admin)
    }

    /// Checks that it may speak as `whom`. A local admin may speak as any node, unless it has shown the certificate of another.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` without a certificate, `PERMISSION_DENIED` with that of another node.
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
        let stranger =
            Peer { address: "127.0.0.1:9".parse().unwrap(), secured: true, tls: true, node: None, os_user: None };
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
