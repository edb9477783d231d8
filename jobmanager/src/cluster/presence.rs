//! Whether a process is still there that does not speak any more.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::lookup_host;

/// Between two looks.
const PAUSE: Duration = Duration::from_millis(5);
/// The same where the process cannot be reached, which says nothing about it.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(200);

/// Returns once the machine at `address` says that nobody listens there: the kernel closes the listener of a process that
/// dies. Where no answer comes, or one listens on, this does not return. Neither does it where somebody else than the machine `from`
/// which the process has spoken refuses for it: a load balancer does so, too, for a process that is not ready.
pub(crate) async fn until_gone(address: &str, from: Option<IpAddr>) {
    loop {
        let found: Vec<SocketAddr> = lookup_host(address).await.map(Iterator::collect).unwrap_or_default();
        match weir_net::connect_plain(&*found).await {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused && speaks_for(&found, from) => return,
            Err(_) => tokio::time::sleep(UNREACHABLE_PAUSE).await,
            Ok(mut listening) => {
                // A process that is about to end may still have its listener; then this connection breaks with it.
                let mut greeting = [0; 256];
                while listening.read(&mut greeting).await.is_ok_and(|read| read > 0) {}
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Whether whoever answers at these addresses is the machine `from` which a process has spoken. One that speaks over the loopback is
/// on this machine, whatever it is called by others.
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
    async fn a_process_is_there_as_long_as_somebody_listens() {
        let port = Port::reserve().unwrap();
        let listener = port.listen().await.unwrap();
        let address = port.to_string();
        let looking = tokio::spawn(async move { until_gone(&address, Some(Ipv4Addr::LOCALHOST.into())).await });
        for _ in 0..3 {
            // Whoever listens may greet, and may close connections that say nothing.
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(b"hello").await.unwrap();
        }
        let (last, _) = listener.accept().await.unwrap();
        assert!(!looking.is_finished());
        drop((listener, last));
        looking.await.unwrap();
    }

    #[test]
    fn who_refuses_for_another_machine_says_nothing_about_a_process_there() {
        let at = |address: &str| vec![address.parse::<SocketAddr>().unwrap()];
        let from = |address: &str| Some(address.parse::<IpAddr>().unwrap());
        // A pod, and the service in front of it.
        assert!(speaks_for(&at("10.1.2.3:6124"), from("10.1.2.3")));
        assert!(speaks_for(&at("10.1.2.3:6124"), from("::ffff:10.1.2.3")));
        assert!(!speaks_for(&at("10.96.0.7:6124"), from("10.1.2.3")));
        assert!(speaks_for(&at("192.168.1.5:6124"), from("127.0.0.1")));
    }
}
