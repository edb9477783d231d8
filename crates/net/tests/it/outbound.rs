//! Outbound connections and requests, against servers that the tests start on loopback.

use hyper::body::Bytes;
use hyper::{HeaderMap, Method};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use weir_net::Listener;
use weir_net::outbound::{HostPolicy, HttpClient, connect};
use weir_types::Code;

/// Starts a server that sends `response` to one request, and returns its port.
async fn mock(response: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(response.as_bytes()).await.unwrap();
    });
    port
}

async fn get(allowed: &str, port: u16) -> Result<(u16, Bytes), Code> {
    let client = HttpClient::new(HostPolicy::parse([allowed]).unwrap(), None, 100);
    let url = format!("http://localhost:{port}").parse().unwrap();
    let response = client.send(Method::GET, &url, HeaderMap::new(), Bytes::new()).await.map_err(|error| error.code)?;
    Ok((response.status().as_u16(), response.into_body()))
}

#[tokio::test]
async fn a_port_of_weir_is_denied_even_if_it_is_listed() {
    let listener = Listener::bind("http.address", "127.0.0.1:0", None).await.unwrap();
    let port = listener.address().unwrap().port();
    tokio::spawn(weir_net::http::serve(listener, axum::Router::new(), CancellationToken::new()));
    for host in ["localhost", "127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0"] {
        let error = connect(&HostPolicy::parse(["127.0.0.1"]).unwrap(), host, port).await.unwrap_err();
        assert_eq!(error.message, format!("port {port} of {host} belongs to Weir itself"));
    }
}

#[tokio::test]
async fn a_server_of_weir_rejects_an_outbound_request_that_reaches_it() {
    // This listener has no marker, like one on another machine.
    let listener = Listener::from(TcpListener::bind("127.0.0.1:0").await.unwrap());
    let port = listener.address().unwrap().port();
    tokio::spawn(weir_net::http::serve(listener, axum::Router::new(), CancellationToken::new()));
    assert_eq!(get("127.0.0.1", port).await.unwrap().0, 403);
}

#[tokio::test]
async fn a_redirect_does_not_lead_to_an_unlisted_server() {
    let unlisted = mock("HTTP/1.1 200 OK\r\n\r\n".to_owned()).await;
    let listed = mock(format!("HTTP/1.1 307 Moved\r\nLocation: http://127.0.0.1:{unlisted}/\r\n\r\n")).await;
    let allowed = format!("127.0.0.1:{listed}");
    assert_eq!(get(&allowed, listed).await, Ok((307, Bytes::new())));
    assert_eq!(get(&allowed, unlisted).await, Err(Code::PermissionDenied));
}

#[tokio::test]
async fn truncated_and_oversized_responses_are_rejected() {
    let fetch = async |response: &str| get("127.0.0.1", mock(response.to_owned()).await).await;
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2;x\r\nbc\r\n0\r\n\r\n";
    assert_eq!(fetch(chunked).await, Ok((200, Bytes::from("abc"))));
    for length in 0..chunked.len() {
        assert_eq!(fetch(&chunked[..length]).await, Err(Code::Unavailable), "{length}");
    }
    assert_eq!(fetch(&format!("HTTP/1.1 200 OK\r\n\r\n{}", "a".repeat(101))).await, Err(Code::Unavailable));
}
