//! Runs a real local OpenSearch node.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::port::Port;
use crate::programs::{Programs, installed, started};

const NAME: &str = "opensearch";

/// A running node without indexes. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct SearchServer {
    installation: PathBuf,
    programs: Programs,
    port: Port,
}

impl SearchServer {
    /// Starts a node and waits until it responds. Prints a message and returns `None` if it is not installed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Option<Self> {
        let installation = installed(NAME)?;
        let server = Self { installation, programs: started(Programs::new(NAME)), port: started(Port::reserve()) };
        server.restart();
        Some(server)
    }

    /// Returns the value for the `hosts` option.
    pub fn url(&self) -> String {
        format!("http://{}", self.port)
    }

    /// Sends a request with a JSON body, which may be empty, and returns the response.
    ///
    /// # Errors
    /// If the node is down or reports an error.
    pub fn request(&self, method: &str, path: &str, body: &str) -> io::Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "100", "-X", method, "-d", body]);
        let output = curl.args(["-H", "Content-Type: application/json"]).arg(self.url() + path).output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("{method} {path}: {output:?}")));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Kills the node as `kill -9` does.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(&self) {
        started(self.programs.kill(NAME));
    }

    /// Starts the node again after [`SearchServer::kill`], with the same data and port.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&self) {
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]);
        command.arg(format!("{0}:{0}/*", self.installation.display())).arg("SearchNode");
        command.arg(self.programs.directory()).arg(self.port.address().port().to_string());
        started(self.programs.start(NAME, &command));
        let is_healthy = || self.request("GET", "/_cluster/health?wait_for_status=yellow", "").map(|_| true);
        started(self.programs.wait_for(NAME, is_healthy));
    }
}
