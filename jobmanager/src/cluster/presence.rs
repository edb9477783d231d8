//! Probes whether a process that has stopped communicating has exited.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::lookup_host;

/// The delay between two probes.
const PAUSE: Duration = Duration::from_millis(5);
/// The delay between probes if the address is unreachable, which does not show whether the process is alive.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(200);

/// Waits until connections to `address` are refused, which shows that the process has exited and the kernel has closed
/// its listener. Keeps waiting while the address is unreachable or accepts connections.
///
/// A refusal counts only if it comes from `from`, the machine from which the process had connected. A load balancer
/// also refuses connections for a live process that is not ready.
pub(crate) async fn until_gone(address: &str, from: Option<IpAddr>) {
    loop {
        let found: Vec<SocketAddr> = lookup_host(address).await.map(Iterator::collect).unwrap_or_default();
        match weir_net::connect_plain(&*found).await {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused && speaks_for(&found, from) => return,
            Err(_) => tokio::time::sleep(UNREACHABLE_PAUSE).await,
            Ok(mut listening) => {
                // An exiting process may still have its listener. In that case, this connection breaks when it exits.
                let mut greeting = [0; 256];
                while listening.read(&mut greeting).await.is_ok_and(|read| read > 0) {}
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Returns whether all `found` addresses belong to `from`, the machine from which the process had connected. A process
/// that connected over loopback is on this machine, regardless of its advertised address.
fn speaks_for(found: &[SocketAddr], from: Option<IpAddr>) -> bool {
    from.map(|from| from.to_canonical())
        .is_none_or(|from| from.is_loopback() || found.iter().all(|address| address.ip().to_canonical() == from))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncWriteExt;
    use weir_testkit::port::Port;

    use super::*;

    #[tokio::test]
    async fn process_counts_as_alive_while_its_port_has_a_listener() {
        let port = Port::reserve().unwrap();
        let listener = port.listen().await.unwrap();
        let address = port.to_string();
        let looking = tokio::spawn(async move { until_gone(&address, Some(Ipv4Addr::LOCALHOST.into())).await });
        for _ in 0..3 {
            // A live listener may send a greeting and close idle connections.
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(b"hello").await.unwrap();
        }
        let (last, _) = listener.accept().await.unwrap();
        assert!(!looking.is_finished());
        drop((listener, last));
        looking.await.unwrap();
    }

    #[test]
    fn connection_refused_by_a_proxy_does_not_prove_that_a_process_is_gone() {
        let at = |address: &str| vec![address.parse::<SocketAddr>().unwrap()];
        let from = |address: &str| Some(address.parse::<IpAddr>().unwrap());
        // A pod, and the service in front of it.
        assert!(speaks_for(&at("10.1.2.3:6124"), from("10.1.2.3")));
        assert!(speaks_for(&at("10.1.2.3:6124"), from("::ffff:10.1.2.3")));
        assert!(!speaks_for(&at("10.96.0.7:6124"), from("10.1.2.3")));
        assert!(speaks_for(&at("192.168.1.5:6124"), from("127.0.0.1")));
    }
}
