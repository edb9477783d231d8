//! Detects a broker that is cut off from the controller but still answers.
//!
//! Such a broker reports old topics, leaders and coordinators without any error, and a new client has no newer leader epoch to compare
//! them with. But the controller fences it, and the other brokers then omit it from their lists of brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tracing::warn;
use weir_types::{Error, Result};

use crate::client::Client;
use crate::cluster::{CONTACTS, To};

/// A survey is repeated after this time, with a new list of brokers: one that is silent may have been fenced meanwhile.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// The brokers that each surveyed broker lists.
type Views = BTreeMap<i32, BTreeSet<i32>>;

impl Client {
    /// Compares the views of several brokers, and directs later lookups to one that is not fenced.
    ///
    /// Call this before a lookup whose result is final, such as the offset at which a job starts or ends.
    ///
    /// # Errors
    /// `UNAVAILABLE` unless most of the surveyed brokers answer. One broker's view alone could be the outdated one.
    pub async fn avoid_fenced_brokers(&self) -> Result<()> {
        let mut retry = self.cluster.retry();
        loop {
            match self.try_avoid_fenced_brokers().await {
                Ok(()) => return Ok(()),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    async fn try_avoid_fenced_brokers(&self) -> Result<()> {
        let known = self.cluster.brokers().await?;
        if known.len() < 2 {
            return Ok(());
        }
        let views = self.survey(&known[..known.len().min(CONTACTS)]).await?;
        let (trusted, listed) =
            most_recent(&views).ok_or_else(|| Error::unavailable("the Kafka brokers disagree about their members"))?;
        let fenced: Vec<i32> = known.into_iter().filter(|broker| !listed.contains(broker)).collect();
        if !fenced.is_empty() {
            warn!(?fenced, "ignoring Kafka brokers that the rest of their cluster no longer lists");
            self.cluster.set_contact(trusted);
            self.cluster.brokers().await?;
        }
        Ok(())
    }

    /// Returns the views of a majority of these brokers, as soon as it has answered.
    async fn survey(&self, brokers: &[i32]) -> Result<Views> {
        let mut requests = JoinSet::new();
        for &broker in brokers {
            let cluster = Arc::clone(&self.cluster);
            requests.spawn(async move {
                let request = cluster.metadata_according_to(To::Broker(broker), Some(&[]), false);
                let answer = tokio::time::timeout(SURVEY_TIMEOUT, request).await.ok()?.ok()?;
                let listed: BTreeSet<i32> = answer.brokers.into_iter().map(|(id, ..)| id).collect();
                // A broker that is starting lists no brokers, or only some of them without itself.
                listed.contains(&broker).then_some((broker, listed))
            });
        }
        let mut views = Views::new();
        while let Some(view) = requests.join_next().await {
            views.extend(view.ok().flatten());
            if views.len() * 2 > brokers.len() {
                // The remaining connection is kept for later requests.
                requests.detach_all();
                return Ok(views);
            }
        }
        Err(Error::unavailable("too few Kafka brokers answer to confirm that their metadata is current")
            .with_detail(format!("{} of the brokers {brokers:?} answered", views.len())))
    }
}

/// Returns the view of a broker that every surveyed broker lists. If several qualify, picks the shortest list, which
/// omits the most fenced brokers.
fn most_recent(views: &Views) -> Option<(i32, &BTreeSet<i32>)> {
    let unfenced = views.iter().filter(|(broker, _)| views.values().all(|listed| listed.contains(broker)));
    unfenced.min_by_key(|(_, listed)| listed.len()).map(|(broker, listed)| (*broker, listed))
}
