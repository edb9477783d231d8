//! Runs a real local schema registry that implements Confluent's API.

use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::port::Port;
use crate::programs::{Programs, installed, started};

/// The base path of the Confluent-compatible API.
const PATH: &str = "/apis/ccompat/v6";
const NAME: &str = "registry";

/// Returns an interpreter with Confluent's client and serializers, or `None` if the test must be skipped.
pub fn confluent_python() -> Option<PathBuf> {
    Some(installed("confluent")?.join("bin/python"))
}

/// A running registry without schemas. It ends when it is dropped, or with the process.
#[derive(Debug)]
pub struct Registry {
    programs: Programs,
    directory: PathBuf,
    port: Port,
}

impl Registry {
    /// Starts a registry and waits until it responds. Prints a message and returns `None` if it is not
    /// installed.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start() -> Option<Self> {
        installed(NAME).map(|directory| started(Self::new(directory)))
    }

    fn new(directory: PathBuf) -> io::Result<Self> {
        let registry = Self { programs: Programs::new(NAME)?, directory, port: Port::reserve()? };
        registry.launch()?;
        Ok(registry)
    }

    /// Returns the value for a client's `url` option.
    pub fn url(&self) -> String {
        format!("http://{}{PATH}", self.port)
    }

    /// Kills it as `kill -9` does.
    ///
    /// # Panics
    /// If that fails.
    pub fn kill(&self) {
        started(self.programs.kill(NAME));
    }

    /// Starts it again after [`Registry::kill`], at the same address and without schemas: it keeps them in memory.
    ///
    /// # Panics
    /// If it does not start.
    pub fn restart(&self) {
        started(self.launch());
    }

    fn launch(&self) -> io::Result<()> {
        let is_runner = |path: &PathBuf| path.to_string_lossy().ends_with("-runner.jar");
        let jar = std::fs::read_dir(&self.directory)?.flatten().map(|entry| entry.path()).find(is_runner);
        let address = self.port.address();
        let mut command = Command::new("java");
        command.args(["-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
        command.arg(format!("-Dquarkus.http.host={}", address.ip()));
        command.arg(format!("-Dquarkus.http.port={}", address.port()));
        command.arg("-jar").arg(jar.as_deref().unwrap_or(Path::new("registry-runner.jar")));
        self.programs.start(NAME, &command)?;
        self.programs.wait_for(NAME, || answers(address))
    }
}

/// Whether the registry lists its subjects.
fn answers(address: SocketAddr) -> io::Result<bool> {
    let patience = Duration::from_secs(10);
    let mut stream = TcpStream::connect_timeout(&address, patience)?;
    stream.set_read_timeout(Some(patience))?;
    write!(stream, "GET {PATH}/subjects HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.starts_with("HTTP/1.1 200"))
}
