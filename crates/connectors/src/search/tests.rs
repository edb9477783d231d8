//! Tests the search sink against a scripted HTTPS server, for responses that a real server does not give on demand.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use weir_connector_kinds::search::OPENSEARCH;
use weir_testkit::kafka::{CA, SERVER};
use weir_types::connector::settings::HOSTS;

use super::*;
use crate::testing::{Table, barrier};

const INSECURE: (&str, &str) = ("allow-insecure", "true");

/// The status of a request, and those of its actions.
type Response = (u16, &'static [u16]);

fn respond(socket: TcpStream, (status, items): Response, requests: &mpsc::Sender<String>) -> io::Result<()> {
    let certificate = CertificateDer::from_pem_slice(SERVER.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(weir_net::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::from_pem_slice(SERVER.as_bytes()).unwrap());
    let mut stream =
        BufReader::new(StreamOwned::new(ServerConnection::new(Arc::new(config.unwrap())).unwrap(), socket));
    let mut request = String::new();
    while stream.read_line(&mut request)? > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    requests.send(request).map_err(io::Error::other)?;
    let items: Vec<_> = items.iter().map(|status| json!({"update": {"status": status}})).collect();
    let body = json!({"items": items}).to_string();
    let head = format!("HTTP/1.1 {status} Status\r\nConnection: close\r\nContent-Length: {}", body.len());
    write!(stream.get_mut(), "{head}\r\n\r\n{body}")?;
    stream.get_mut().flush()
}

/// Writes `a=1 b=2 a=3`, deletes `c`, and takes a checkpoint. Returns its outcome and the requests.
async fn write(options: &[(&str, &str)], responses: &[Response]) -> (Result<()>, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    let responses = responses.to_vec();
    std::thread::spawn(move || {
        responses.into_iter().try_for_each(|response| respond(listener.accept()?.0, response, &sender))
    });
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "a", "c"]));
    let rows = RecordBatch::try_from_iter([("k", keys), ("v", Arc::new(Int32Array::from(vec![1, 2, 3, 4])))]).unwrap();
    let options = [&[("hosts", url.as_str()), ("index", "i"), ("sink.bulk-flush.interval", "0")], options].concat();
    let table = Table { primary_key: vec![0], ..Table::new(OPENSEARCH, &options, rows.schema().as_ref().clone()) };
    let mut sink = table.sink(1, 0).unwrap();
    sink.write(&Batch { rows, ops: Some(vec![0, 0, 2, 3].into()) }).unwrap();
    let outcome = sink.prepare(&barrier(1)).unwrap().await;
    (outcome.map(drop), requests.try_iter().collect())
}

#[tokio::test]
async fn a_retry_repeats_only_the_rejected_action_and_the_later_ones_of_its_document() {
    let (outcome, requests) = write(&[INSECURE], &[(503, &[]), (200, &[429, 201, 200, 404]), (200, &[200, 200])]).await;
    outcome.unwrap();
    assert_eq!(requests[0], requests[1]);
    let expected = r#"{"update":{"_index":"i","_id":"a"}}
{"doc":{"k":"a","v":1},"doc_as_upsert":true}
{"update":{"_index":"i","_id":"a"}}
{"doc":{"k":"a","v":3},"doc_as_upsert":true}
"#;
    assert_eq!(requests[2].split_once("\r\n\r\n").unwrap().1, expected);
}

#[tokio::test]
async fn a_checkpoint_fails_unless_every_action_is_confirmed() {
    let ignore = ("failure-handler", "ignore");
    let cases: [(_, &[Response], _); 6] = [
        (("sink.bulk-flush.backoff.max-retries", "1"), &[(429, &[]), (200, &[200, 429, 200, 200])], Code::Unavailable),
        (("failure-handler", "fail"), &[(200, &[200, 400, 200, 200])], Code::MalformedRecord),
        (ignore, &[(200, &[200, 403, 200, 200])], Code::PermissionDenied),
        (ignore, &[(401, &[])], Code::Unauthenticated),
        (ignore, &[(200, &[200])], Code::InvalidArgument),
        ((HOSTS.key(), "other"), &[], Code::PermissionDenied),
    ];
    for (option, responses, code) in cases {
        let (outcome, requests) = write(&[INSECURE, option], responses).await;
        assert_eq!((outcome.unwrap_err().code, requests.len()), (code, responses.len()), "{option:?}");
    }
}

#[tokio::test]
async fn the_login_is_sent_only_to_a_trusted_server() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        std::fs::write(directory.path().join(name), content).unwrap();
        directory.path().join(name).display().to_string()
    };
    let password = format!("secret:file:{}", file("password", "p"));
    let trusted = file("ca.pem", CA);
    let options = [
        ("ssl.truststore.location", trusted.as_str()),
        ("username", "u"),
        ("password", &password),
        ("connection.path-prefix", "/v1/"),
    ];
    let (outcome, requests) = write(&options, &[(200, &[200; 4])]).await;
    outcome.unwrap();
    assert!(requests[0].starts_with("POST /v1/_bulk?") && requests[0].contains("Basic dTpw\r\n"), "{requests:?}");
    let (outcome, requests) = write(&options[1..], &[(200, &[200; 4])]).await;
    assert_eq!((outcome.unwrap_err().code, requests.len()), (Code::FailedPrecondition, 0));
}
