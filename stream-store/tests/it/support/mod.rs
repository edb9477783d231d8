//! A server on a free port, for tests that talk to it over a real socket.

use std::path::Path;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use weir_stream_store::client::StoreClient;
use weir_stream_store::clock::{Clock, ManualClock, SystemClock};
use weir_stream_store::disk::RealDisk;
use weir_stream_store::{Store, StoreConfig, server};
use weir_testkit::port::Port;
use weir_types::{Code, Result};

pub(crate) struct Server {
    port: Port,
    stop: oneshot::Sender<()>,
    done: JoinHandle<Result<()>>,
}

impl Server {
    pub(crate) async fn start(dir: &Path) -> Self {
        Self::start_on(dir, Port::reserve().unwrap()).await
    }

    /// Starts a store with a frozen clock, so that no lease expires on a loaded machine.
    pub(crate) async fn start_on(dir: &Path, port: Port) -> Self {
        Self::start_with(dir, port, Arc::new(ManualClock::new(SystemClock.now()))).await
    }

    pub(crate) async fn start_with(dir: &Path, port: Port, clock: Arc<ManualClock>) -> Self {
        let config = StoreConfig { segment_bytes: 64 << 10, ..StoreConfig::at(dir) };
        let store = loop {
            match Store::open_with(config.clone(), clock.clone(), Arc::new(RealDisk)) {
                // The previous store's last connections may still hold the directory.
                Err(error) if error.code == Code::FailedPrecondition => tokio::task::yield_now().await,
                opened => break opened.unwrap(),
            }
        };
        let listener = port.listen().await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async {
            let _ = stopped.await;
        };
        let done = tokio::spawn(server::serve(listener, store, shutdown));
        Self { port, stop, done }
    }

    pub(crate) async fn stop(self) -> Port {
        self.stop.send(()).unwrap();
        self.done.await.unwrap().unwrap();
        self.port
    }

    pub(crate) fn client(&self) -> StoreClient {
        StoreClient::connect(&self.port.to_string()).unwrap()
    }
}
