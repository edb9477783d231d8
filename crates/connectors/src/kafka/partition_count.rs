//! Counts the partitions of a table on request, so that event time can advance while no JobManager looks for new ones.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;
use weir_connector_kinds::kafka::positions::Topics;
use weir_kafka_client::Client;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

/// The pause between two requests to the brokers.
const PAUSE: Duration = Duration::from_millis(200);

/// The handle of a task that counts partitions. The task ends when the handle is dropped.
pub(super) struct PartitionCount {
    requests: watch::Sender<()>,
    latest: watch::Receiver<Option<(u64, Instant)>>,
}

impl PartitionCount {
    pub(super) fn spawn(client: Client, table: ConnectorSpec, io: &Handle) -> Self {
        let (requests, mut requested) = watch::channel(());
        let (results, latest) = watch::channel(None);
        io.spawn(async move {
            while requested.changed().await.is_ok() {
                let started_at = Instant::now();
                match count(&client, &table).await {
                    Ok(partitions) => _ = results.send_replace(Some((partitions, started_at))),
                    Err(error) => debug!(%error, "could not count the partitions"),
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Self { requests, latest }
    }

    /// Returns the latest count and the start of its request, and asks for a newer one.
    pub(super) fn poll(&self) -> Option<(u64, Instant)> {
        self.requests.send_replace(());
        *self.latest.borrow()
    }
}

async fn count(client: &Client, table: &ConnectorSpec) -> Result<u64> {
    let wanted = Topics::of(table).map_err(|refusal| *refusal.error)?;
    let names: Option<Vec<&str>> = match &wanted {
        Topics::Named(names) => Some(names.iter().map(String::as_str).collect()),
        Topics::Matching(_) => None,
    };
    let topics = client.confirmed_topics(names.as_deref(), &wanted.matcher()?).await?;
    Ok(topics.iter().map(|topic| u64::from(topic.partitions.unsigned_abs())).sum())
}
