//! A proxy whose connections a test can cut while the processes on both sides keep running.

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A TCP proxy. Once dropped, it ends with its last connection.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    open: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy to `target` on a free port.
    pub async fn to(target: String) -> Self {
        Self::between(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), target)
    }

    /// Starts a proxy from `listener` to `target`.
    pub fn between(listener: TcpListener, target: String) -> Self {
        let address = listener.local_addr().expect("a listener").to_string();
        let (open, opened) = watch::channel(true);
        let accepting = tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(pass_on(connection, target.clone(), opened.clone()));
            }
        });
        Self { address, open, accepting }
    }

    /// Returns the `host:port` that the proxy listens on.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes all connections, and closes new ones immediately.
    pub fn cut(&self) {
        self.open.send_replace(false);
    }

    /// Lets new connections through again.
    pub fn mend(&self) {
        self.open.send_replace(true);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn pass_on(mut near: TcpStream, target: String, mut opened: watch::Receiver<bool>) {
    if !*opened.borrow() {
        return;
    }
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    tokio::select! {
        // Either side may close the connection at any time.
        _ended = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
        _cut = opened.wait_for(|open| !open) => {}
    }
}
