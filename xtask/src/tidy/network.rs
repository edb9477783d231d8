//! That every listener and every dial is `weir-net`'s, where TLS, bounds and deadlines are.

use super::crates::Source;

/// How code opens a socket, or has a library do so.
const OPENERS: [&str; 13] = [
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

/// What is no part of a server or of the command line.
const OUTSIDE: [&str; 5] = ["benches/", "crates/testkit/", "integration-tests/", "stream-store/examples/", "xtask/"];

/// Who else may. They reach other people's servers, by the CAs, logins and deadlines that their users configure, and must never show
/// a node's certificate there.
const EXCEPTIONS: [&str; 6] = [
    // Kafka's brokers, and whoever gives tokens for them.
    "crates/kafka-client/src/connection/mod.rs",
    "crates/kafka-client/src/connection/token.rs",
    // Schema registries.
    "crates/connectors/src/format/registry/mod.rs",
    // Only tests compile this mock of a registry.
    "crates/connectors/src/format/registry/mock.rs",
    // The keys of whoever issues people's tokens.
    "jobmanager/src/access/issuer.rs",
    // Sends nothing: it asks the system which address this machine has towards a JobManager.
    "taskmanager/src/config.rs",
];

/// Whether a source opens sockets beside `weir-net`. Tests may play the other side anywhere.
pub(super) fn beside(Source { path, text }: &Source) -> Option<String> {
    let is_test = path.split('/').any(|part| part == "tests" || part.ends_with("tests.rs"));
    let is_free = path.starts_with("crates/net/") || OUTSIDE.iter().any(|outside| path.starts_with(outside));
    if is_test || is_free || EXCEPTIONS.contains(&path.as_str()) {
        return None;
    }
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    // The clients that are generated for services dial by themselves, if they are asked to.
    let generated = code.split("Client::connect(").collect::<Vec<_>>();
    let dials = generated.iter().rev().skip(1).any(|before| !before.ends_with("Store"));
    let opener = OPENERS.into_iter().find(|opener| code.contains(opener)).or(dials.then_some("a client's connect"))?;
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
}
