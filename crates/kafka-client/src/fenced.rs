//! Detects a broker that is cut off from the controller but still answers.
//!
//! Such a broker reports old topics, leaders and coordinators without any error, and a new client has no newer leader epoch to compare
//! them with. But the controller fences it, and the other brokers then omit it from their lists of brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tracing::warn;
use weir_types::Result;

use crate::client::Client;
use crate::cluster::{CONTACTS, To};

/// A broker that does not answer within this time is not considered.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// The brokers that each surveyed broker lists.
type Views = BTreeMap<i32, BTreeSet<i32>>;

impl Client {
    /// Compares the views of several brokers, and directs later lookups to one that is not fenced.
    ///
    /// Call this before a lookup whose result is final, such as the offset at which a job starts or ends.
    ///
    /// # Errors
    /// `UNAVAILABLE` if no broker answers.
    pub async fn avoid_fenced_brokers(&self) -> Result<()> {
        self.metadata(Some(&[]), false).await?;
        let known = self.cluster.known_brokers();
        if known.len() < 2 {
            return Ok(());
        }
        let views = self.survey(&known).await;
        let Some((trusted, listed)) = most_recent(&views) else { return Ok(()) };
        let fenced: Vec<i32> = known.into_iter().filter(|broker| !listed.contains(broker)).collect();
        if !fenced.is_empty() {
            warn!(?fenced, "ignoring Kafka brokers that the rest of their cluster no longer lists");
            self.cluster.set_contact(trusted);
            self.metadata(Some(&[]), false).await?;
        }
        Ok(())
    }

    async fn survey(&self, brokers: &[i32]) -> Views {
        let mut requests = JoinSet::new();
        for &broker in brokers.iter().take(CONTACTS) {
            let cluster = Arc::clone(&self.cluster);
            requests.spawn(async move {
                let request = cluster.metadata_according_to(To::Broker(broker), Some(&[]), false);
                let answer = tokio::time::timeout(SURVEY_TIMEOUT, request).await.ok()?.ok()?;
                Some((broker, answer.brokers.into_iter().map(|(id, ..)| id).collect::<BTreeSet<_>>()))
            });
        }
        // A broker that is starting lists no brokers, or only some of them without itself.
        requests.join_all().await.into_iter().flatten().filter(|(broker, listed)| listed.contains(broker)).collect()
    }
}

/// Returns the view of a broker that every surveyed broker lists. Of several, it is the one that knows of the most fenced brokers.
fn most_recent(views: &Views) -> Option<(i32, &BTreeSet<i32>)> {
    let unfenced = views.iter().filter(|(broker, _)| views.values().all(|listed| listed.contains(broker)));
    unfenced.min_by_key(|(_, listed)| listed.len()).map(|(broker, listed)| (*broker, listed))
}
