//! The reuse of connections by the HTTP client, against a scripted server on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use super::*;

/// The server's reaction to a request.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Respond,
    /// Responds, and then closes the connection without having announced that.
    RespondAndClose,
    Close,
    /// Never responds, and waits for the client to close the connection.
    Stall,
}

/// Starts a server that serves one connection at a time. After each step, it reports the number of the connection.
fn server(steps: &'static [Step]) -> (HttpUrl, Receiver<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
    let (sender, connections) = channel();
    std::thread::spawn(move || {
        let mut steps = steps.iter();
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            while (&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let step = *steps.next().unwrap();
                if matches!(step, Step::Respond | Step::RespondAndClose) {
                    stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
                }
                if matches!(step, Step::Close | Step::RespondAndClose) {
                    drop(stream);
                    sender.send(number).unwrap();
                    break;
                }
                sender.send(number).unwrap();
            }
        }
    });
    (url, connections)
}

/// Returns a client whose connections do not expire on a busy machine.
fn client() -> HttpClient {
    let client = HttpClient::new(HostPolicy::parse(["127.0.0.1"]).unwrap(), None, 100);
    HttpClient { idle_time_max: Duration::from_hours(1), unrepeatable_idle_time_max: Duration::from_hours(1), ..client }
}

async fn send(client: &HttpClient, method: Method, url: &HttpUrl) -> Result<Bytes, Code> {
    let response = client.send(method, url, HeaderMap::new(), Bytes::new()).await;
    response.map(hyper::Response::into_body).map_err(|error| error.code)
}

fn next(connections: &Receiver<usize>, count: usize) -> Vec<usize> {
    connections.iter().take(count).collect()
}

const OK: Result<Bytes, Code> = Ok(Bytes::from_static(b"ok"));

#[tokio::test]
async fn requests_of_a_client_and_its_clones_share_one_connection() {
    let (url, connections) = server(&[Step::Respond; 4]);
    let client = client();
    for method in [Method::GET, Method::POST, Method::POST] {
        assert_eq!(send(&client.clone(), method, &url.join(&["path"]).unwrap()).await, OK);
    }
    let request = Request::put(url.to_string()).body(Full::<Bytes>::default()).unwrap();
    assert_eq!(client.transfer(request, Duration::from_hours(1)).await.unwrap().body(), "ok");
    assert_eq!(next(&connections, 4), [0; 4]);
}

#[tokio::test]
async fn a_connection_serves_only_its_own_server_and_policy() {
    let (first, _first_connections) = server(&[Step::Respond]);
    let (second, connections) = server(&[Step::Respond]);
    let client = client();
    assert_eq!(send(&client, Method::GET, &first).await, OK);
    assert_eq!(send(&client, Method::GET, &second).await, OK);
    assert_eq!(next(&connections, 1), [0]);
    let restricted = HttpClient::new(HostPolicy::parse(["127.0.0.1:1"]).unwrap(), None, 100);
    assert_eq!(send(&restricted, Method::GET, &first).await, Err(Code::PermissionDenied));
}

#[tokio::test]
async fn a_connection_that_the_server_has_closed_is_replaced() {
    let (url, connections) = server(&[Step::RespondAndClose; 20]);
    let client = client();
    for number in 0..20 {
        assert_eq!(send(&client, Method::POST, &url).await, OK);
        // This blocks the runtime, which therefore cannot notice the end of the connection.
        assert_eq!(next(&connections, 1), [number]);
    }
}

#[tokio::test]
async fn only_an_idempotent_request_is_repeated_and_only_after_a_reused_connection() {
    use Step::{Close, Respond};
    let (url, connections) = server(&[Respond, Close, Respond, Close, Close, Respond]);
    let client = client();
    assert_eq!(send(&client, Method::GET, &url).await, OK);
    assert_eq!(send(&client, Method::GET, &url).await, OK);
    assert_eq!(send(&client, Method::POST, &url).await, Err(Code::Unavailable));
    assert_eq!(send(&client, Method::GET, &url).await, Err(Code::Unavailable));
    assert_eq!(send(&client, Method::GET, &url).await, OK);
    assert_eq!(next(&connections, 6), [0, 0, 1, 1, 2, 3]);
}

#[tokio::test]
async fn a_request_that_cannot_be_repeated_avoids_a_connection_that_may_be_about_to_expire() {
    let (url, connections) = server(&[Step::Respond; 4]);
    let aging = HttpClient { unrepeatable_idle_time_max: Duration::ZERO, ..client() };
    let expired = HttpClient { idle_time_max: Duration::ZERO, ..aging.clone() };
    for (client, method) in
        [(&aging, Method::GET), (&aging, Method::GET), (&aging, Method::POST), (&expired, Method::GET)]
    {
        assert_eq!(send(client, method, &url).await, OK);
    }
    assert_eq!(next(&connections, 4), [0, 0, 1, 2]);
}

#[tokio::test]
async fn a_cancelled_request_closes_its_connection() {
    let (url, connections) = server(&[Step::Stall, Step::Respond]);
    let client = client();
    let connections = tokio::select! {
        response = send(&client, Method::GET, &url) => panic!("{response:?}"),
        received = tokio::task::spawn_blocking(move || connections.recv().map(|_| connections)) => received,
    };
    assert_eq!(send(&client, Method::GET, &url).await, OK);
    assert_eq!(next(&connections.unwrap().unwrap(), 1), [1]);
}
