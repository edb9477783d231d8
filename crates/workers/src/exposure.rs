//! Decides whether a server may run user code, given who can reach it.
//!
//! Invariant: a server that accepts unauthenticated connections from other machines starts no worker, unless its
//! configuration allows that.

use std::net::SocketAddr;

use weir_types::{Code, Error, Result};

use crate::config::WorkerConfig;

/// Who can use a server without authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// At most the users of its own machine.
    Restricted,
    /// Everyone who can reach this listen address.
    Network(SocketAddr),
}

impl Exposure {
    /// Returns the exposure of a server that listens on `addresses`. `is_secured` says whether it has certificates.
    pub fn of(is_secured: bool, addresses: &[SocketAddr]) -> Self {
        match addresses.iter().find(|address| !address.ip().to_canonical().is_loopback()) {
            Some(address) if !is_secured => Self::Network(*address),
            _ => Self::Restricted,
        }
    }

    /// Checks that the server may start a worker.
    pub(crate) fn check(self, config: &WorkerConfig) -> Result<()> {
        match self {
            Self::Network(address) if !config.allow_unsecured => Err(Error::new(
                Code::FailedPrecondition,
                format!(
                    "Python and Java functions are disabled on a server that listens on {address} without certificates"
                ),
            )
            .with_hint(
                "Give the servers certificates with `weir certificates`. If everyone who can reach them may run \
                 programs on their machines, set functions.allow_unsecured = true on every JobManager and \
                 TaskManager instead.",
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsecured_server_beyond_loopback_needs_permission() {
        let allowed = WorkerConfig { allow_unsecured: true, ..WorkerConfig::default() };
        for (address, is_local) in [
            ("127.0.0.2:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("192.0.2.1:1", false),
        ] {
            let addresses = ["127.0.0.1:1".parse().unwrap(), address.parse().unwrap()];
            let unsecured = Exposure::of(false, &addresses);
            assert_eq!(unsecured.check(&WorkerConfig::default()).is_ok(), is_local, "{address}");
            assert_eq!(unsecured.check(&allowed), Ok(()), "{address}");
            assert_eq!(Exposure::of(true, &addresses), Exposure::Restricted, "{address}");
        }
    }
}
