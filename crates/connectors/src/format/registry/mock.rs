//! A schema registry for tests, with fixed responses.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(in crate::format) type Asked = Arc<Mutex<Vec<String>>>;

/// The registry's response body for an unknown schema. Pass it in `first` to make [`registry`] send that response.
pub(in crate::format) const MISSING: &str = r#"{"error_code":40403,"message":"Schema not found"}"#;

/// Starts a mock registry. `answers` maps requests to responses, and any other request gets "not found". The responses
/// in `first` are sent before those, once each and in order, to imitate a registry that is starting up.
pub(in crate::format) async fn registry(first: &[&str], answers: &[(&str, &str)]) -> (String, Asked) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let asked = Asked::default();
    let mut first: Vec<String> = first.iter().rev().map(|status| (*status).to_owned()).collect();
    let answers: Vec<(String, String)> =
        answers.iter().map(|(path, answer)| ((*path).to_owned(), (*answer).to_owned())).collect();
    let notes = Arc::clone(&asked);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let request = request(&mut stream).await;
            let line = request.lines().next().unwrap_or_default().trim_end_matches(" HTTP/1.1").to_owned();
            let (status, body) = match first.pop() {
                Some(status) if status == MISSING => ("404 Not Found".to_owned(), MISSING.to_owned()),
                Some(status) => (status, "<html></html>".to_owned()),
                None => match answers.iter().find(|(path, _)| *path == line) {
                    Some((_, answer)) => ("200 OK".to_owned(), answer.clone()),
                    None => ("404 Not Found".to_owned(), MISSING.to_owned()),
                },
            };
            notes.lock().push(request);
            let answer =
                format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    (url, asked)
}

async fn request(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length =
                head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            if body.len() >= length.unwrap_or(0) {
                return text;
            }
        }
        let mut part = [0; 4096];
        let read = stream.read(&mut part).await.unwrap();
        assert!(read > 0, "{text}");
        bytes.extend_from_slice(&part[..read]);
    }
}
