//! Tests peer authentication on both the client and the server side.

use axum::Extension;
use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;
use weir_net::{Credentials, Dial, Listener, NodeName, Peer, Security, Whom, connect_plain};
use weir_types::Code;

use crate::support::{Ca, Server, open};

#[tokio::test]
async fn one_port_knows_nodes_by_certificate_and_local_admins_by_the_kernel() {
    let ca = Ca::new();
    let server = Server::start(Some(&ca.node("store"))).await;
    // A silent connection does not block other clients.
    let _silent = connect_plain(&server.address).await.unwrap();
    let (node, _) = server.sees(ca.node("jobmanager/2").credentials()).await;
    assert_eq!((node.secured, node.tls, node.node), (true, true, Some(NodeName::JobManager(2))));
    let (client, token) = server.sees(ca.client().with_token("secret").unwrap()).await;
    assert_eq!((client.tls, client.node, token.as_deref()), (true, None, Some("Bearer secret")));
    let (plain, token) = server.sees(Credentials::NONE).await;
    assert_eq!((plain.tls, plain.is_local_admin(), token), (false, true, None));
}

#[tokio::test]
async fn local_users_are_unauthenticated_behind_a_proxy() {
    let ca = Ca::new();
    let distrustful = open(&Security { trust_local_users: false, ..ca.issue("store") });
    let (peer, _) = Server::start(Some(&distrustful)).await.sees(Credentials::NONE).await;
    assert_eq!(peer.require(&Whom::JobManagers).unwrap_err().code, Code::Unauthenticated);

    let unsecured = Server::start(None).await;
    let error = unsecured.dial(Whom::Nodes, distrustful.credentials()).await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("the server at that address does not use TLS"));
    let (peer, _) = unsecured.sees(ca.node("jobmanager/1").credentials()).await;
    assert_eq!((peer.secured, peer.tls), (false, false), "who trusts local admins reaches their servers");
}

#[tokio::test]
async fn dialing_rejects_a_server_with_the_wrong_identity() {
    let ca = Ca::new();
    let server = Server::start(Some(&ca.node("taskmanager/tm-1"))).await;
    let other = NodeName::TaskManager("tm-2".to_owned());
    for (whom, called) in [(Whom::JobManagers, "a JobManager"), (other.into(), "TaskManager tm-2")] {
        let error = server.dial(whom, ca.client()).await.unwrap_err();
        assert_eq!(error.message, format!("could not reach {called} at {}", server.address));
        assert_eq!(error.detail.as_deref(), Some("the server at that address has the certificate of taskmanager/tm-1"));
        assert!(Dial::is_distrust(&error));
    }
}

#[tokio::test]
async fn another_clusters_certificates_count_at_neither_end() {
    let ours = Ca::new();
    let theirs = Ca::new();
    let server = Server::start(Some(&ours.node("store"))).await;
    let error = server.dial(Whom::STORE, theirs.client()).await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("invalid peer certificate: UnknownIssuer"));

    let both = [&theirs, &ours].map(|ca| std::fs::read_to_string(ca.layout.ca()).unwrap()).concat();
    std::fs::write(theirs.layout.ca(), both).unwrap();
    let error = server.dial(Whom::STORE, theirs.node("jobmanager/1").credentials()).await.unwrap_err();
    assert_eq!(error.detail.as_deref(), Some("the server rejected the certificate of this process: UnknownCA"));
}

#[tokio::test]
async fn http_requests_bear_their_peer_and_have_heads_of_a_bounded_size() {
    let ca = Ca::new();
    let listener = Listener::bind("http.address", "127.0.0.1:0", Some(&ca.node("store"))).await.unwrap();
    let address = listener.address().unwrap();
    let tell = async |Extension(peer): Extension<Peer>| peer.is_local_admin().to_string();
    let shutdown = CancellationToken::new();
    let server =
        tokio::spawn(weir_net::http::serve(listener, axum::Router::new().route("/", get(tell)), shutdown.clone()));
    let ask = async |head: String| {
        let mut stream = connect_plain(address).await.unwrap();
        let mut answer = Vec::new();
        stream.write_all(head.as_bytes()).await.unwrap();
        // Request bytes that the server did not read cause a connection reset after the response.
        let _reset = stream.read_to_end(&mut answer).await;
        String::from_utf8(answer).unwrap()
    };
    assert!(ask("GET / HTTP/1.1\r\nConnection: close\r\n\r\n".to_owned()).await.ends_with("true"));
    assert!(ask(format!("GET / HTTP/1.1\r\nLong: {}", "x".repeat(32 << 10))).await.starts_with("HTTP/1.1 431"));
    shutdown.cancel();
    server.await.unwrap();
}
