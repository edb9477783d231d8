//! Tests of reserved ports.
//!
//! No test in this program may start a process. A child holds a copy of every socket until it executes its program, so
//! a listener that has been dropped could still accept a connection.

#![cfg(test)]

use std::io;

use tokio::net::TcpStream;
use weir_testkit::port::Port;

#[tokio::test]
async fn a_port_is_listened_on_and_left_and_listened_on_again() {
    let port = Port::reserve().unwrap();
    let refused = async || TcpStream::connect(port.address()).await.unwrap_err().kind();
    for _ in 0..3 {
        assert_eq!(refused().await, io::ErrorKind::ConnectionRefused);
        let listener = port.listen().await.unwrap();
        let (connected, accepted) = tokio::join!(TcpStream::connect(port.address()), listener.accept());
        drop((connected.unwrap(), accepted.unwrap()));
    }
}
