//! Tests authentication over HTTP, including requests from web pages in a browser.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::{IDLE, Site, each};

/// Sends `METHOD PATH` with these headers, and returns the response's status and body. `Host` defaults to the server's
/// address.
fn ask(site: &Site, server: &str, request: &str, headers: &[&str]) -> (u16, Value) {
    let (status, body) = ask_text(site, server, request, headers);
    (status, serde_json::from_str(&body).unwrap_or_default())
}

/// Like [`ask`], but returns the body as text.
pub(super) fn ask_text(site: &Site, server: &str, request: &str, headers: &[&str]) -> (u16, String) {
    let address = site.cluster.http_address(server);
    let host = format!("Host: {address}");
    let host = (!headers.iter().any(|header| header.starts_with("Host:"))).then_some(host.as_str());
    let headers: String = headers.iter().copied().chain(host).map(|header| format!("{header}\r\n")).collect();
    let mut stream = TcpStream::connect(&address).expect("a server");
    let mut answer = String::new();
    let request = format!("{request} HTTP/1.1\r\n{headers}Content-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head[9..12].parse().expect("a status"), body.to_owned())
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}")
}

const JSON: &str = "Content-Type: application/json";
const SAVE: &str = "POST /jobs/totals/savepoints";

#[test]
fn every_route_takes_a_login_but_health_and_readiness() {
    let mut site = Site::start(&["http.metrics_token_file={files}/metrics.token"]);
    std::fs::write(site.file("metrics.token"), "for-prometheus\n").expect("a file");
    let ada = site.token("ada", &["developer:shop"]);
    let [viewer, outsider] = ["viewer:shop", "developer:bank"].map(|role| bearer(&site.token("bob", &[role])));
    site.submit(&ada, IDLE, &["--name", "totals"]);
    let ada = bearer(&ada);
    let status = |request: &str, headers: &[&str]| ask(&site, "jobmanager", request, headers).0;

    assert_eq!([&viewer, &outsider].map(|token| status(SAVE, &[token, JSON])), [403, 404]);
    assert_eq!(
        [status(SAVE, &[JSON]), status(SAVE, &[&ada]), status(SAVE, &[&ada, JSON, "Host: other.example"])],
        [401, 403, 403]
    );
    let (_, saved) = ask(&site, "jobmanager", SAVE, &[&ada, JSON]);
    assert_eq!(saved["owner"], "ada", "{saved}");
    let snapshot = format!("/snapshots/{}", super::text(&saved["id"]));
    let lists = ["/overview", "/jobs", "/quotas", "/snapshots"].map(|path| (path.to_owned(), 200));
    let things = ["/jobs/totals", "/jobs/totals/checkpoints", &snapshot, &format!("{snapshot}/explanation")]
        .map(|path| (path.to_owned(), 404));
    for (path, from_outside) in lists.into_iter().chain(things) {
        let request = format!("GET {path}");
        assert_eq!([status(&request, &[]), status(&request, &[&viewer])], [401, 200], "{path}");
        let (code, body) = ask(&site, "jobmanager", &request, &[&outsider]);
        assert!(code == from_outside && !body.to_string().contains("shop"), "{path}: {code} {body}");
    }
    assert_eq!(each(&ask(&site, "jobmanager", "GET /jobs", &[&viewer]).1["jobs"], "name"), ["totals"]);

    let metrics = bearer("for-prometheus");
    assert_eq!(status("GET /jobs", &[&metrics]), 401);
    for (server, path) in
        [("jobmanager", "/metrics"), ("store", "/metrics"), ("tm-1", "/metrics"), ("tm-1", "/subtasks")]
    {
        let status = |path: &str, headers: &[&str]| ask(&site, server, &format!("GET {path}"), headers).0;
        assert_eq!(
            [status(path, &[]), status(path, &[&ada]), status(path, &[&metrics])],
            [401, 401, 200],
            "{server}{path}"
        );
        assert_eq!([status("/health", &[]), status("/ready", &[])], [200, 200], "{server}");
    }
    site.cluster.kill("jobmanager");
    super::until("it says no, and no more", || {
        ask(&site, "tm-1", "GET /ready", &[]) == (503, json!({ "ready": false }))
    });
}

#[test]
fn scripts_of_the_clusters_own_user_work_as_they_are_and_pages_in_their_browser_do_not() {
    let site = Site::start(&["security.trust_local_users=true"]);
    site.submit("", IDLE, &["--name", "totals"]);
    let status = |request: &str, headers: &[&str]| ask(&site, "jobmanager", request, headers).0;
    let form = "Content-Type: application/x-www-form-urlencoded";
    assert_eq!(
        [status(SAVE, &[]), status(SAVE, &[form]), status("GET /jobs", &[]), status("GET /metrics", &[])],
        [200; 4]
    );
    let page = "Origin: https://other.example";
    let rebound = "Host: other.example:6125";
    for (request, headers) in [
        (SAVE, &[form, page][..]),
        (SAVE, &[JSON, page]),
        (SAVE, &[rebound]),
        ("GET /jobs", &[rebound]),
        ("GET /metrics", &[rebound]),
    ] {
        assert_eq!(status(request, headers), 403, "{request} {headers:?}");
    }
    assert_eq!(each(&site.json("", &["snapshots", "list", "--savepoints"]), "owner"), ["default", "default"]);
    assert_eq!(
        status(SAVE, &[JSON, &bearer(&site.token("vera", &["viewer:*"]))]),
        403,
        "a token counts before the kernel's word"
    );
}
