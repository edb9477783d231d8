//! Records the ports on which Weir's processes listen on this machine, so that tables cannot connect to them.
//!
//! Each listener holds a Unix socket in Linux's abstract namespace, named after the listener's address. Such a name is
//! visible to exactly the processes that share a loopback interface, and the kernel removes it when its process ends.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};

/// Marks an address as one of Weir's until it is dropped.
#[derive(Debug)]
pub(crate) struct PortMarker {
    _socket: UnixDatagram,
}

impl PortMarker {
    pub(crate) fn new(address: SocketAddr) -> io::Result<Self> {
        let socket = UnixDatagram::bind_addr(&name(address.ip(), address.port())?)?;
        socket.shutdown(Shutdown::Read)?;
        Ok(Self { _socket: socket })
    }
}

/// Returns whether a connection to `address` would reach a Weir process on this machine. It sends nothing.
pub(crate) fn contains(address: SocketAddr) -> io::Result<bool> {
    let is_marked = |ip: IpAddr| match UnixDatagram::unbound()?.connect_addr(&name(ip, address.port())?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(false),
        result => result.map(|()| true),
    };
    if is_marked(address.ip())? {
        return Ok(true);
    }
    // A listener on all IPv6 addresses also accepts IPv4.
    let has_wildcard_listener =
        is_marked(Ipv6Addr::UNSPECIFIED.into())? || (address.is_ipv4() && is_marked(Ipv4Addr::UNSPECIFIED.into())?);
    Ok(has_wildcard_listener && is_local(address)?)
}

/// Only an address of this machine can be bound.
fn is_local(mut address: SocketAddr) -> io::Result<bool> {
    address.set_port(0);
    match UdpSocket::bind(address) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Ok(false),
        result => result.map(|_| true),
    }
}

/// Processes of different releases must agree on this name.
fn name(ip: IpAddr, port: u16) -> io::Result<UnixAddress> {
    UnixAddress::from_abstract_name(format!("weir/listener/{}/{port}", ip.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_of_the_wildcard_address_covers_loopback_until_it_is_dropped() {
        let reserved = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = reserved.local_addr().unwrap();
        let marker = PortMarker::new((Ipv4Addr::UNSPECIFIED, address.port()).into()).unwrap();
        assert!(contains(address).unwrap());
        drop(marker);
        assert!(!contains(address).unwrap());
    }
}
