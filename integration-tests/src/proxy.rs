//! A proxy whose connections a test can cut while the processes on both sides keep running.

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Passes connections on; ends with its last connection when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    open: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// A way to the process at `target`.
    pub async fn to(target: String) -> Self {
        Self::between(TcpListener::bind("127.0.0.1:0").await.expect("a free port"), target)
    }

    /// The same from a place of one's choice.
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

    /// `host:port` of this end.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Breaks all connections, and every new one at once.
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
        // Either side may end it at any time.
        _ended = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
        _cut = opened.wait_for(|open| !open) => {}
    }
}
