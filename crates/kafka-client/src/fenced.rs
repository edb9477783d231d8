//! Detects a broker that is cut off from the controller but still answers.
//!
//! Such a broker reports old topics, leaders and coordinators without any error, and a new client has no newer leader epoch to compare
//! them with. But the controller fences it, and the other brokers then omit it from their lists of brokers.
//! Fencing takes several seconds, so topics are also compared between brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tracing::warn;
use weir_types::{Error, Result};

use crate::answers::{Metadata, TopicMetadata};
use crate::client::Client;
use crate::cluster::{CONTACTS, To};
use crate::topic::Topic;

/// A survey is repeated after this time, with a new list of brokers: one that is silent may have been fenced meanwhile.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a bootstrap address that the metadata does not list. Such an address is usually out of service.
const UNLISTED_TIMEOUT: Duration = Duration::from_secs(2);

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

    /// Returns the topics for which `is_wanted` holds, once a majority of the surveyed brokers report the same ones.
    /// It looks among the topics in `names`, in that order, or else among all topics.
    ///
    /// # Errors
    /// `NOT_FOUND` if a named topic does not exist. `UNAVAILABLE` if the brokers keep disagreeing.
    pub async fn confirmed_topics(
        &self,
        names: Option<&[&str]>,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<Topic>> {
        let mut retry = self.cluster.retry();
        loop {
            self.avoid_fenced_brokers().await?;
            let mut topics = match names {
                Some(names) => self.describe(names).await?,
                None => self.topics().await?,
            };
            topics.retain(|topic| is_wanted(&topic.name));
            match self.compare_topics(&topics, names, is_wanted).await {
                Ok(()) => return Ok(topics),
                Err(error) => retry.after(error).await?,
            }
        }
    }

    async fn compare_topics(
        &self,
        topics: &[Topic],
        names: Option<&[&str]>,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<()> {
        let known = self.cluster.known_brokers();
        if let [broker] = known[..] {
            return self.confirm_single_broker(broker).await;
        }
        let views = self.survey(&known, names).await?;
        let expected: BTreeSet<_> = topics.iter().map(|topic| (&*topic.name, topic.id, topic.partitions)).collect();
        let is_compared = |topic: &&TopicMetadata| is_wanted(&topic.name) && (names.is_some() || !topic.is_internal);
        for view in views.values() {
            let compared = view.topics.iter().filter(is_compared);
            let reported: BTreeSet<_> =
                compared.map(|topic| (&*topic.name, topic.id, topic.partitions.len() as i32)).collect();
            if reported != expected {
                return Err(disagreement("topics"));
            }
        }
        Ok(())
    }

    /// Checks a broker that lists only itself against the other bootstrap addresses. It may have been cut off while the
    /// other brokers were down.
    async fn confirm_single_broker(&self, broker: i32) -> Result<()> {
        let mut requests = JoinSet::new();
        for address in self.cluster.alternative_bootstrap_addresses() {
            let cluster = Arc::clone(&self.cluster);
            requests.spawn(async move { tokio::time::timeout(UNLISTED_TIMEOUT, cluster.brokers_at(&address)).await });
        }
        while let Some(answer) = requests.join_next().await {
            if let Ok(Ok(Ok(listed))) = answer
                && !listed.is_empty()
                && !listed.contains(&broker)
            {
                let detail =
                    format!("Broker {broker} lists only itself, but another bootstrap address lists {listed:?}.");
                return Err(disagreement("members").with_detail(detail));
            }
        }
        Ok(())
    }

    /// Makes one attempt of [`Client::avoid_fenced_brokers`].
    pub(crate) async fn try_avoid_fenced_brokers(&self) -> Result<()> {
        let known = self.cluster.brokers().await?;
        if known.len() < 2 {
            return Ok(());
        }
        let answers = self.survey(&known, Some(&[])).await?;
        let views: Views = answers.iter().map(|(broker, answer)| (*broker, answer.broker_ids())).collect();
        let (trusted, listed) = most_recent(&views).ok_or_else(|| disagreement("members"))?;
        let fenced: Vec<i32> = known.into_iter().filter(|broker| !listed.contains(broker)).collect();
        if !fenced.is_empty() {
            warn!(?fenced, "ignoring Kafka brokers that the rest of their cluster no longer lists");
            self.cluster.set_contact(trusted);
            self.cluster.brokers().await?;
        }
        Ok(())
    }

    /// Asks the first few of these brokers for the named topics, or for all topics. Returns the metadata of a majority of
    /// them, as soon as it has answered.
    pub(crate) async fn survey(&self, brokers: &[i32], names: Option<&[&str]>) -> Result<BTreeMap<i32, Metadata>> {
        let brokers = &brokers[..brokers.len().min(CONTACTS)];
        let mut requests = JoinSet::new();
        for &broker in brokers {
            let cluster = Arc::clone(&self.cluster);
            let names: Option<Vec<String>> = names.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
            requests.spawn(async move {
                let names: Option<Vec<&str>> = names.as_ref().map(|names| names.iter().map(String::as_str).collect());
                let request = cluster.metadata_according_to(To::Broker(broker), names.as_deref(), false);
                let answer = tokio::time::timeout(SURVEY_TIMEOUT, request).await.ok()?.ok()?;
                // A broker that is starting lists no brokers, or only some of them without itself.
                answer.broker_ids().contains(&broker).then_some((broker, answer))
            });
        }
        let mut views = BTreeMap::new();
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

pub(crate) fn disagreement(subject: &str) -> Error {
    Error::unavailable(format!("the Kafka brokers disagree about their {subject}")).with_hint(
        "Check that every broker can reach the controller, and that all bootstrap servers belong to one cluster.",
    )
}

/// Returns the view of a broker that every surveyed broker lists. If several qualify, picks the shortest list, which
/// omits the most fenced brokers.
fn most_recent(views: &Views) -> Option<(i32, &BTreeSet<i32>)> {
    let unfenced = views.iter().filter(|(broker, _)| views.values().all(|listed| listed.contains(broker)));
    unfenced.min_by_key(|(_, listed)| listed.len()).map(|(broker, listed)| (*broker, listed))
}
