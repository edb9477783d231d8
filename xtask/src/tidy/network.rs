//! That every listener and every dial is `weir-net`'s, where TLS, bounds and deadlines are.

use super::crates::Source;

/// Code patterns that open a socket, directly or through a library.
const OPENERS: [&str; 20] = [
    "Conn::new",
    "Conn::from_url",
    "mysql_async::Pool",
    "outbound::resolve",
    "UnixDatagram::",
    "client::conn",
    "connect_plain",
    "TcpListener::bind",
    "TcpStream::connect",
    "TcpSocket::",
    "UdpSocket::",
    "UnixListener::",
    "UnixStream::connect",
    "Socket::new",
    "Server::builder",
    "axum::serve",
    "Endpoint::",
    "Channel::from_",
    "HttpConnector",
    "HttpsConnector",
];

/// The directories that are not part of a server or of the CLI.
const OUTSIDE: [&str; 5] = ["benches/", "crates/testkit/", "integration-tests/", "stream-store/examples/", "xtask/"];

/// The files that may use one of the openers. Connections for tables always involve `weir_net::outbound`.
const EXCEPTIONS: [(&str, &str); 9] = [
    // The MySQL library opens its own socket, to addresses that `weir_net::outbound` has approved.
    ("crates/database-client/src/mysql/mod.rs", "Conn::new"),
    ("crates/database-client/src/mysql/mod.rs", "outbound::resolve"),
    // These check a table's hosts when a job is submitted, and connect to none.
    ("crates/connector-control/src/http.rs", "outbound::resolve"),
    ("crates/connector-control/src/search.rs", "outbound::resolve"),
    // This implements the connector trait of object_store with the HTTP client of `weir_net::outbound`.
    ("crates/storage/src/transport.rs", "HttpConnector"),
    // These check whether a server of the cluster is listening.
    ("cli/src/connect.rs", "connect_plain"),
    ("jobmanager/src/cluster/presence.rs", "connect_plain"),
    // Only tests compile this mock of a registry.
    ("crates/connectors/src/format/registry/mock.rs", "TcpListener::bind"),
    // This sends nothing. It finds the address of this machine on the route to a JobManager.
    ("taskmanager/src/config.rs", "UdpSocket::"),
];

/// Returns a problem if a source file opens sockets without `weir-net`. Tests are exempt, because they act as the peer.
pub(super) fn beside(Source { path, text }: &Source) -> Option<String> {
    let is_test = path.split('/').any(|part| part == "tests" || part.ends_with("tests.rs"));
    let is_free = path.starts_with("crates/net/") || OUTSIDE.iter().any(|outside| path.starts_with(outside));
    if is_test || is_free {
        return None;
    }
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    // The `connect` method of a generated gRPC client opens its own socket.
    let generated = code.split("Client::connect(").collect::<Vec<_>>();
    let is_own = |before: &str| before.ends_with("Store") || before.ends_with("Stateless");
    let dials = generated.iter().rev().skip(1).any(|before| !is_own(before));
    let is_forbidden = |opener: &&str| code.contains(opener) && !EXCEPTIONS.contains(&(path.as_str(), opener));
    let is_connector = ["crates/connector", "crates/kafka-client/", "crates/database-client/"]
        .iter()
        .any(|start| path.starts_with(start));
    if is_connector && code.split("weir_net::").skip(1).any(|item| !item.starts_with("outbound")) {
        return Some(format!("{path}: a connector may use only the module outbound of weir-net"));
    }
    let opener = OPENERS.into_iter().find(is_forbidden).or(dials.then_some("a client's connect"))?;
    Some(format!("{path}: uses {opener}: listen and dial through weir-net, or list it in xtask/src/tidy/network.rs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_found_in_the_product_but_not_in_its_tests() {
        let is_found =
            |path: &str, text: &str| beside(&Source { path: path.to_owned(), text: text.to_owned() }).is_some();
        for text in ["tokio::net::TcpStream::connect(a)", "Endpoint::from_shared(a)", "MembersClient::connect(a)"] {
            assert!(is_found("jobmanager/src/a.rs", text), "{text}");
            assert!(!is_found("crates/net/src/a.rs", text) && !is_found("jobmanager/tests/a.rs", text));
            assert!(!is_found("jobmanager/src/a.rs", &format!("#[cfg(test)]\nmod tests {{ {text} }}")));
        }
        assert!(!is_found("cli/src/a.rs", "StoreClient::connect(a)"));
    }

    #[test]
    fn connectors_may_use_only_the_outbound_path() {
        let is_found = |text: &str| {
            beside(&Source { path: "crates/connectors/src/a.rs".to_owned(), text: text.to_owned() }).is_some()
        };
        assert_eq!(
            ["weir_net::outbound::connect", "weir_net::Dial", "connect_plain(a)"].map(is_found),
            [false, true, true]
        );
    }
}
