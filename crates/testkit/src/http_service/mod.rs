//! Runs a local HTTP server that answers by rules and records its requests. `service.py` describes the rules.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::functions::has_python;
use crate::kafka::{CA, SERVER};
use crate::port::Port;
use crate::programs::{Programs, started};

const NAME: &str = "service";

/// A running server. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct HttpService {
    programs: Programs,
    port: Port,
    has_tls: bool,
}

/// A request that the server has received.
#[derive(Clone, Debug, Deserialize)]
pub struct Received {
    /// The method.
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The headers by their lower-cased names.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: String,
    /// The status of the response.
    pub status: u16,
    /// The number of requests without a response at its arrival, including this one.
    pub in_flight: usize,
    /// The time of its arrival on a monotonic clock.
    pub seconds: f64,
    /// Whether the client has presented a certificate.
    pub has_certificate: bool,
}

impl HttpService {
    /// Starts a server that accepts every request. Reports a skip and returns `None` without Python.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Option<Self> {
        Self::start_with(false)
    }

    /// Like [`HttpService::start`], with a certificate that [`CA`] has signed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start_with_tls() -> Option<Self> {
        Self::start_with(true)
    }

    fn start_with(has_tls: bool) -> Option<Self> {
        if !has_python() {
            return None;
        }
        let server = Self { programs: started(Programs::new(NAME)), port: started(Port::reserve()), has_tls };
        server.file("service.py", include_str!("service.py"));
        server.set_rules(&json!([]));
        server.restart();
        Some(server)
    }

    /// Returns the URL of the server, without a path.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.has_tls { "https" } else { "http" }, self.port)
    }

    /// Writes a file in the server's directory, and returns its path.
    ///
    /// # Panics
    /// If that fails.
    pub fn file(&self, name: &str, contents: &str) -> String {
        let path = self.programs.directory().join(name);
        let draft = path.with_extension("new");
        started(fs::write(&draft, contents).and_then(|()| fs::rename(&draft, &path)));
        path.display().to_string()
    }

    /// Replaces the rules.
    ///
    /// # Panics
    /// If that fails.
    pub fn set_rules(&self, rules: &Value) {
        self.file("rules.json", &rules.to_string());
    }

    /// Returns all requests in the order of their arrival, including those before a restart.
    ///
    /// # Panics
    /// If the log cannot be read.
    pub fn requests(&self) -> Vec<Received> {
        let log = started(fs::read_to_string(self.programs.directory().join("requests.jsonl")));
        // A line is incomplete while it is being written, or if the server was killed at that time.
        log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Kills the server as `kill -9` does.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(&self) {
        started(self.programs.kill(NAME));
    }

    /// Starts the server again after [`HttpService::kill`], with the same port.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&self) {
        let mut command = Command::new("python3");
        command.arg(self.programs.directory().join("service.py")).arg(self.port.address().port().to_string());
        if self.has_tls {
            command.args([self.file("server.pem", SERVER), self.file("ca.pem", CA)]);
        }
        started(self.programs.start(NAME, &command));
        started(self.programs.wait_for(NAME, || TcpStream::connect(self.port.address()).map(|_| true)));
    }
}
