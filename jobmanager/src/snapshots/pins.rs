//! Periodically looks for snapshots that can no longer be restored because their input was forcibly deleted, and
//! reports those that have actually lost records to the leader. Also tracks whether the stream store is reachable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use weir_connector_control::{Catalogue, Loss, pinners};
use weir_coordination::leader::Event as CoreEvent;
use weir_coordination::metadata::State;
use weir_raft_log::Node;
use weir_service::Shutdown;
use weir_store_client::StoreClient;

use crate::cluster::metadata::Machine;
use crate::event::Event;

/// The interval between checks.
const INTERVAL: Duration = Duration::from_secs(2);

/// The background task that detects snapshots whose input was deleted.
pub(crate) struct PinWatch {
    pub(crate) store: StoreClient,
    pub(crate) node: Node<Machine>,
    pub(crate) events: mpsc::Sender<Event>,
    /// Set while the store is unreachable.
    pub(crate) store_is_away: Arc<AtomicBool>,
}

impl Catalogue for PinWatch {
    fn show(&self, look: &mut dyn FnMut(&State)) {
        self.node.read(|machine| look(&machine.0));
    }
}

impl PinWatch {
    /// Runs until `shutdown` is requested or the leader's event loop ends.
    pub(crate) async fn run(self, shutdown: Shutdown) {
        loop {
            let answered = tokio::time::timeout(INTERVAL, self.store.wait_ready(Duration::ZERO)).await;
            self.store_is_away.store(!matches!(answered, Ok(Ok(()))), Ordering::Relaxed);
            for Loss { job, snapshot, reason } in self.look().await {
                let event = Event::Core(CoreEvent::CutOff { job, snapshot, reason });
                if self.events.send(event).await.is_err() {
                    return;
                }
            }
            tokio::select! {
                () = shutdown.requested() => return,
                () = self.events.closed() => return,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    async fn look(&self) -> Vec<Loss> {
        let mut found = super::pin_quotas::enforce(&self.node, &self.store).await;
        for connector in pinners(&self.store) {
            if let Err(error) = connector.look_for_losses(self, &mut found).await {
                // A store outage is logged elsewhere at a higher level. Broken pins will still be found when the store
                // is back.
                tracing::debug!(code = %error.code, %error, "could not look for broken pins");
            }
        }
        found
    }
}
