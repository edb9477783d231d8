//! An HTTP proxy for one local server, which records requests and injects faults.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// A fault in one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The server executes the request, and the connection is closed without a response.
    DropResponse,
    /// The connection is closed before the last bytes of the response.
    TruncateResponse,
    /// The proxy responds with this status instead of forwarding the request.
    Status(u16),
    /// The proxy responds that the credentials have expired.
    ExpiredToken,
    /// The request is neither forwarded nor answered.
    Stall,
    /// A failed precondition is reported as a success, as by a store that ignores conditions.
    IgnoreConditions,
}

/// A running proxy. It stops accepting connections when it is dropped.
#[derive(Debug)]
pub struct FaultProxy {
    address: SocketAddr,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Debug, Default)]
struct ProxyState {
    delay: Duration,
    rules: Vec<Rule>,
    periodic: Vec<(usize, Fault)>,
    requests: Vec<String>,
    response_bytes: u64,
    connections: usize,
    is_stopped: bool,
}

#[derive(Debug)]
struct Rule {
    method: String,
    target_contains: String,
    fault: Fault,
    remaining: usize,
}

impl FaultProxy {
    /// Starts a proxy for `server`.
    ///
    /// # Errors
    /// If no port is free.
    pub fn start(server: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !lock(&state).is_stopped) {
                lock(&state).connections += 1;
                let state = Arc::clone(&state);
                thread::spawn(move || serve(&client, server, &state));
            }
        });
        Ok(proxy)
    }

    /// Returns the address at which it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Delays every request.
    pub fn set_delay(&self, delay: Duration) {
        lock(&self.state).delay = delay;
    }

    /// Injects a fault into the next `times` matching requests. An empty string matches every request.
    pub fn inject(&self, method: &str, target_contains: &str, fault: Fault, times: usize) {
        let rule =
            Rule { method: method.to_owned(), target_contains: target_contains.to_owned(), fault, remaining: times };
        lock(&self.state).rules.push(rule);
    }

    /// Injects a fault into one of every `period` requests.
    pub fn inject_every(&self, period: usize, fault: Fault) {
        lock(&self.state).periodic.push((period, fault));
    }

    /// Removes all faults.
    pub fn clear(&self) {
        let mut state = lock(&self.state);
        state.rules.clear();
        state.periodic.clear();
    }

    /// Returns the method and the target of each request so far.
    pub fn requests(&self) -> Vec<String> {
        lock(&self.state).requests.clone()
    }

    /// Returns the size of all responses so far.
    pub fn response_bytes(&self) -> u64 {
        lock(&self.state).response_bytes
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        lock(&self.state).connections
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        lock(&self.state).is_stopped = true;
        let _wakes_the_listener = TcpStream::connect(self.address);
    }
}

impl ProxyState {
    /// Records a request, and returns its fault.
    fn admit(&mut self, request: &str) -> Option<Fault> {
        self.requests.push(request.to_owned());
        let applies = |rule: &&mut Rule| {
            rule.remaining > 0 && request.starts_with(&rule.method) && request.contains(&rule.target_contains)
        };
        if let Some(rule) = self.rules.iter_mut().find(applies) {
            rule.remaining -= 1;
            return Some(rule.fault);
        }
        self.periodic.iter().find(|(period, _)| self.requests.len().is_multiple_of(*period)).map(|(_, fault)| *fault)
    }
}

fn lock(state: &Mutex<ProxyState>) -> MutexGuard<'_, ProxyState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(mut client: &TcpStream, server: SocketAddr, state: &Mutex<ProxyState>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut input = BufReader::new(client);
    loop {
        let head = read_head(&mut input)?;
        let mut body = vec![0; header(&head, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0)];
        input.read_exact(&mut body)?;
        // The server's port may belong to another test by now.
        if lock(state).is_stopped {
            return Ok(());
        }
        let fault = lock(state).admit(head.split(" HTTP/").next().unwrap_or_default());
        let delay = lock(state).delay;
        thread::sleep(delay);
        let mut response = match fault {
            Some(Fault::Status(status)) => own_response(status, ""),
            Some(Fault::ExpiredToken) => own_response(400, "<Error><Code>ExpiredToken</Code></Error>"),
            Some(Fault::Stall) => return io::copy(&mut input, &mut io::sink()).map(drop),
            _ => exchange(server, &head, &body)?,
        };
        match fault {
            Some(Fault::DropResponse) => return Ok(()),
            Some(Fault::TruncateResponse) => return client.write_all(&response[..response.len() - 3]),
            Some(Fault::IgnoreConditions) if matches!(response.get(9..12), Some(b"409" | b"412")) => {
                response = own_response(200, "")
            }
            _ => {}
        }
        lock(state).response_bytes += response.len() as u64;
        client.write_all(&response)?;
    }
}

fn own_response(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} Injected\r\nETag: \"0\"\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Sends a request on a connection of its own, and returns the whole response.
pub(super) fn exchange(server: SocketAddr, head: &str, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(&[head.as_bytes(), b"Connection: close\r\n\r\n", body].concat())?;
    let mut input = BufReader::new(stream);
    let mut response = (read_head(&mut input)? + "\r\n").into_bytes();
    match input.read_to_end(&mut response) {
        // A server resets the connection if it has responded without reading the body.
        Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
        _ => Ok(response),
    }
}

/// Reads the head of a message, and returns it without its `Connection` header and its final empty line.
fn read_head(input: &mut impl BufRead) -> io::Result<String> {
    let mut head = String::new();
    for line in input.lines() {
        let line = line?;
        if line.is_empty() {
            return Ok(head);
        }
        if header(&line, "connection").is_none() {
            head = head + &line + "\r\n";
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

pub(super) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}
