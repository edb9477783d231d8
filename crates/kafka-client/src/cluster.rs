//! The connection pool and the cached broker and partition leader metadata of a Kafka cluster.
//!
//! Requests that any broker can serve go to one contact broker, so that they see a consistent state. The contact
//! changes after a failure and at intervals, because a broker that is cut off from the controller returns stale
//! metadata without an error.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use weir_types::{Error, Result};

use crate::answers::{self, TopicMetadata};
use crate::config::{Address, Config};
use crate::connection::{Connection, Connector};
use crate::failure::check;
use crate::leaders::{Leader, LeaderCache};
use crate::topic::TopicPartition;
use crate::wire::{Fields, Read};

/// Maximum number of idle connections per broker.
const IDLE_MAX: usize = 8;
/// If an address has not accepted a connection after this time, the next one is tried as well.
const CONNECT_STAGGER: Duration = Duration::from_millis(500);
/// The number of brokers that take turns as the contact. It is small, so that a client does not log in to all of a large cluster.
pub(crate) const CONTACTS: usize = 3;
/// The longest time for which one broker stays the contact.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(60);
/// Leaders are looked up again after this time, or after `metadata.max.age.ms` if that is shorter.
const LEADERS_AGE_MAX: Duration = Duration::from_secs(10);
/// The broker id of a bootstrap address. Its connections are not kept.
const BOOTSTRAP: i32 = -1;
/// The supported versions of the metadata request.
const METADATA_VERSIONS: (i16, i16) = (4, 12);

/// The coordinator type, numbered as in `FindCoordinator`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Coordinated {
    Group = 0,
    Transaction = 1,
}

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum To {
    Anybody,
    Broker(i32),
}

/// The state shared by all clones of a client.
pub(crate) struct Cluster {
    pub(crate) config: Arc<Config>,
    connector: Arc<Connector>,
    idle: Mutex<HashMap<i32, Vec<Connection>>>,
    known: Mutex<ClusterMetadata>,
    /// Set when the contact's metadata may be stale. The next request then chooses another contact.
    doubts_contact: Arc<AtomicBool>,
    /// The index of the first contact among the brokers. It is random, so that clients spread over the cluster.
    first_contact: usize,
}

#[derive(Default)]
struct ClusterMetadata {
    brokers: BTreeMap<i32, Address>,
    controller: i32,
    leaders: LeaderCache,
    /// The contact broker, and when it was chosen.
    contact: Option<(i32, Instant)>,
    /// The number of times that the contact has changed.
    contact_changes: usize,
}

impl Cluster {
    pub(crate) fn new(config: Config) -> Self {
        let config = Arc::new(config);
        Self {
            connector: Arc::new(Connector::new(Arc::clone(&config))),
            config,
            idle: Mutex::default(),
            known: Mutex::default(),
            doubts_contact: Arc::default(),
            first_contact: usize::from(RandomState::new().hash_one(0) as u16),
        }
    }

    /// Sends a request in the highest version within `versions` that the broker supports, and decodes the response.
    pub(crate) async fn ask<R: Request, T>(
        &self,
        to: To,
        versions: (i16, i16),
        request: &R,
        read: impl FnOnce(&mut Fields, i16) -> Read<T>,
    ) -> Result<T> {
        let (broker, mut connection) = self.connect(to).await?;
        let version = connection.version::<R>(versions)?;
        let answer = connection.call(request, version, self.config.patience.request, |fields| read(fields, version));
        let answer = answer.await.inspect_err(|_| self.drop_idle(broker))?;
        self.give_back(broker, connection);
        Ok(answer)
    }

    /// Returns a connection for exclusive use. Return it to the pool only after its last response has arrived, and drop
    /// it otherwise.
    pub(crate) async fn connect(&self, to: To) -> Result<(i32, Connection)> {
        match to {
            To::Broker(broker) => {
                if let Some(connection) = self.take_idle(broker) {
                    return Ok((broker, connection));
                }
                let address = self.known.lock().brokers.get(&broker).cloned();
                let address = address
                    .ok_or_else(|| Error::unavailable(format!("broker {broker} is not in the cluster metadata")))?;
                Ok((broker, self.connector.connect(&address).await?))
            }
            To::Anybody => self.connect_any().await,
        }
    }

    /// Connects to the contact. If it fails or is slow, the other brokers and the bootstrap addresses are tried alongside it.
    async fn connect_any(&self) -> Result<(i32, Connection)> {
        let mut candidates = self.candidates().into_iter();
        let mut attempts = JoinSet::new();
        let mut failure = Error::unavailable("no broker is known");
        let (broker, connection) = loop {
            if let Some((broker, address)) = candidates.next() {
                if let Some(connection) = self.take_idle(broker) {
                    break (broker, connection);
                }
                let connector = Arc::clone(&self.connector);
                attempts.spawn(async move { (broker, connector.connect(&address).await) });
            }
            tokio::select! {
                attempt = attempts.join_next() => match attempt {
                    Some(Ok((broker, Ok(connection)))) => break (broker, connection),
                    Some(Ok((_, Err(error)))) if error.code.is_retryable() => failure = error,
                    Some(Ok((_, Err(error)))) => return Err(error),
                    Some(Err(error)) => return Err(Error::internal("a connection attempt was interrupted").with_detail(error.to_string())),
                    None => return Err(failure),
                },
                () = sleep(CONNECT_STAGGER), if candidates.len() > 0 => {}
            }
        };
        let mut known = self.known.lock();
        if broker != BOOTSTRAP && known.contact.is_none_or(|(contact, _)| contact != broker) {
            known.contact = Some((broker, Instant::now()));
        }
        Ok((broker, connection))
    }

    /// Returns the known brokers, starting with the contact, and then the other bootstrap addresses.
    fn candidates(&self) -> Vec<(i32, Address)> {
        let mut known = self.known.lock();
        let is_due = known.contact.is_some_and(|(_, since)| since.elapsed() > CONTACT_AGE_MAX);
        if self.doubts_contact.swap(false, Ordering::Relaxed) || is_due {
            known.contact = None;
            known.contact_changes += 1;
        }
        let mut all: Vec<(i32, Address)> = known.brokers.iter().map(|(id, address)| (*id, address.clone())).collect();
        let contact = known.contact.and_then(|(contact, _)| all.iter().position(|(id, _)| *id == contact));
        let next_contact = (self.first_contact + known.contact_changes % CONTACTS) % all.len().max(1);
        all.rotate_left(contact.unwrap_or(next_contact));
        for address in &self.config.bootstrap {
            if all.iter().all(|(_, listed)| listed != address) {
                all.push((BOOTSTRAP, address.clone()));
            }
        }
        all
    }

    /// Makes the next `To::Anybody` request choose another contact broker.
    pub(crate) fn change_contact(&self) {
        self.doubts_contact.store(true, Ordering::Relaxed);
    }

    /// Makes `broker` the contact for subsequent `To::Anybody` requests.
    pub(crate) fn set_contact(&self, broker: i32) {
        self.doubts_contact.store(false, Ordering::Relaxed);
        self.known.lock().contact = Some((broker, Instant::now()));
    }

    /// Returns the brokers of the latest metadata.
    pub(crate) fn known_brokers(&self) -> Vec<i32> {
        self.known.lock().brokers.keys().copied().collect()
    }

    pub(crate) fn give_back(&self, broker: i32, connection: Connection) {
        let mut idle = self.idle.lock();
        let kept = idle.entry(broker).or_default();
        if broker >= 0 && kept.len() < IDLE_MAX {
            kept.push(connection);
        }
    }

    fn take_idle(&self, broker: i32) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let kept = idle.get_mut(&broker)?;
        kept.retain(|connection| connection.is_fresh(self.config.patience.idle));
        kept.pop()
    }

    /// Closes a broker's idle connections after one of its connections has failed, since they are probably broken too.
    pub(crate) fn drop_idle(&self, broker: i32) {
        self.change_contact();
        self.idle.lock().remove(&broker);
    }

    /// Refreshes the metadata of the named topics, or of all topics. `creates` allows brokers to auto-create missing
    /// topics.
    pub(crate) async fn refresh(&self, topics: Option<&[&str]>, creates: bool) -> Result<Vec<TopicMetadata>> {
        let found = self.metadata_according_to(To::Anybody, topics, creates).await?;
        let mut known = self.known.lock();
        known.controller = found.controller;
        // A cluster that is starting may not know its members yet.
        if !found.brokers.is_empty() {
            let address =
                |(id, host, port): (i32, String, i32)| Some((id, Address { host, port: u16::try_from(port).ok()? }));
            let brokers: BTreeMap<i32, Address> = found.brokers.into_iter().filter_map(address).collect();
            // Drop the connections to brokers that have left or changed their address.
            self.idle.lock().retain(|id, _| brokers.get(id) == known.brokers.get(id));
            known.brokers = brokers;
        }
        let now = Instant::now();
        found.topics.iter().for_each(|topic| known.leaders.update(topic, now));
        Ok(found.topics)
    }

    /// Asks a particular broker for metadata, without updating the cache.
    pub(crate) async fn metadata_according_to(
        &self,
        broker: To,
        topics: Option<&[&str]>,
        creates: bool,
    ) -> Result<answers::Metadata> {
        let named = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default()
            .with_topics(topics.map(|names| names.iter().map(named).collect()))
            .with_allow_auto_topic_creation(creates);
        self.ask(broker, METADATA_VERSIONS, &request, answers::metadata).await
    }

    /// Returns the bootstrap addresses that no known broker advertises. If there is only one bootstrap address, the known
    /// brokers were learnt from it, so it is no alternative.
    pub(crate) fn alternative_bootstrap_addresses(&self) -> Vec<Address> {
        if self.config.bootstrap.len() < 2 {
            return Vec::new();
        }
        let known = self.known.lock();
        let is_unlisted = |address: &&Address| known.brokers.values().all(|listed| listed != *address);
        self.config.bootstrap.iter().filter(is_unlisted).cloned().collect()
    }

    /// Returns the brokers that the server at `address` lists, without updating the cache.
    pub(crate) async fn brokers_at(&self, address: &Address) -> Result<BTreeSet<i32>> {
        let mut connection = self.connector.connect(address).await?;
        let version = connection.version::<MetadataRequest>(METADATA_VERSIONS)?;
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let answer = connection
            .call(&request, version, self.config.patience.request, |fields| answers::metadata(fields, version));
        Ok(answer.await?.broker_ids())
    }

    /// Returns the cached leader of a partition.
    pub(crate) fn leader(&self, partition: &TopicPartition) -> Option<i32> {
        self.cached_leader(partition).map(|leader| leader.broker)
    }

    /// Returns a partition's leader with its epoch, or `None` if it must be looked up.
    pub(crate) fn cached_leader(&self, partition: &TopicPartition) -> Option<Leader> {
        self.known.lock().leaders.leader(partition)
    }

    /// Returns a partition's leader according to the latest refresh, even if a concurrent call has invalidated it since.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no such partition, `UNAVAILABLE` if it has no leader now.
    pub(crate) fn reported_leader(&self, partition: &TopicPartition) -> Result<Leader> {
        let reported = self.known.lock().leaders.last_reported(partition);
        match reported {
            Some(leader) if leader.broker >= 0 => Ok(leader),
            Some(_) => Err(Error::unavailable(format!("partition {partition} currently has no leader"))),
            None => Err(Error::not_found(format!("partition {partition} does not exist"))),
        }
    }

    /// Returns how long a leader is used before it is looked up again.
    pub(crate) fn leaders_age_max(&self) -> Duration {
        self.config.patience.metadata.min(LEADERS_AGE_MAX)
    }

    fn has_fresh_leader(&self, partition: &TopicPartition) -> bool {
        let leaders = &self.known.lock().leaders;
        let age = leaders.age(&partition.topic, Instant::now());
        leaders.leader(partition).is_some() && age.is_some_and(|age| age < self.leaders_age_max())
    }

    /// Groups partitions by leader, first refreshing any unknown or stale leaders.
    ///
    /// # Errors
    /// `NOT_FOUND` if a partition does not exist, or `UNAVAILABLE` if it currently has no leader.
    pub(crate) async fn by_leader<'a>(
        &self,
        partitions: &[&'a TopicPartition],
    ) -> Result<BTreeMap<i32, Vec<&'a TopicPartition>>> {
        let mut unknown: Vec<&str> =
            partitions.iter().filter(|wanted| !self.has_fresh_leader(wanted)).map(|wanted| &*wanted.topic).collect();
        unknown.sort_unstable();
        unknown.dedup();
        if !unknown.is_empty() {
            for topic in self.refresh(Some(&unknown), false).await? {
                check(topic.code, || format!("topic '{}' cannot be used", topic.name))?;
            }
        }
        let mut groups = BTreeMap::<i32, Vec<&TopicPartition>>::new();
        for &wanted in partitions {
            groups.entry(self.reported_leader(wanted)?.broker).or_default().push(wanted);
        }
        Ok(groups)
    }

    /// Invalidates a topic's cached leaders, so that they are looked up again before the next use.
    pub(crate) fn forget_leaders(&self, topic: &str) {
        self.known.lock().leaders.invalidate(topic);
        self.change_contact();
    }

    /// Refreshes the metadata and returns the ids of all brokers.
    pub(crate) async fn brokers(&self) -> Result<Vec<i32>> {
        self.refresh(Some(&[]), false).await?;
        Ok(self.known_brokers())
    }

    /// Returns the addresses that the brokers advertise.
    pub(crate) async fn broker_addresses(&self) -> Result<Vec<String>> {
        self.refresh(Some(&[]), false).await?;
        Ok(self.known.lock().brokers.values().map(Address::to_string).collect())
    }

    /// Looks up the controller, which creates and deletes topics.
    pub(crate) async fn controller(&self) -> Result<To> {
        self.refresh(Some(&[]), false).await?;
        Ok(To::Broker(self.known.lock().controller))
    }

    /// Looks up the coordinator of a group or transactional id. It is not cached, because it can move and calls are
    /// rare.
    pub(crate) async fn coordinator(&self, of: Coordinated, key: &str) -> Result<To> {
        self.coordinator_according_to(To::Anybody, of, key).await
    }

    /// Asks a particular broker for the coordinator of a group or a transactional id.
    pub(crate) async fn coordinator_according_to(&self, broker: To, of: Coordinated, key: &str) -> Result<To> {
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.to_owned())).with_key_type(of as i8);
        let (code, (id, host, port)) =
            self.ask(broker, (1, 3), &request, |fields, _| answers::coordinator(fields)).await?;
        check(code, || format!("'{key}' currently has no coordinator"))?;
        let port =
            u16::try_from(port).map_err(|_| Error::unavailable(format!("'{key}' currently has no coordinator")))?;
        self.known.lock().brokers.insert(id, Address { host, port });
        Ok(To::Broker(id))
    }

    pub(crate) fn retry(&self) -> Retry {
        let patience = &self.config.patience;
        Retry {
            until: Instant::now() + patience.call,
            pause: patience.backoff_min,
            pause_max: patience.backoff_max,
            told: false,
            doubts_contact: Arc::clone(&self.doubts_contact),
        }
    }
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// The state of a retry loop with exponential backoff.
pub(crate) struct Retry {
    until: Instant,
    pause: Duration,
    pause_max: Duration,
    told: bool,
    /// The failure may come from stale metadata, so each retry asks another broker.
    doubts_contact: Arc<AtomicBool>,
}

impl Retry {
    /// Waits before the next attempt.
    ///
    /// # Errors
    /// Returns `error` if it is not retryable or if waiting would exceed the deadline.
    pub(crate) async fn after(&mut self, error: Error) -> Result<()> {
        if !error.code.is_retryable() || Instant::now() + self.pause > self.until {
            return Err(error);
        }
        if self.told {
            debug!(%error, "still trying to reach kafka");
        } else {
            info!(%error, "retrying a kafka request");
            self.told = true;
        }
        sleep(weir_net::outbound::jittered(self.pause)).await;
        self.doubts_contact.store(true, Ordering::Relaxed);
        self.pause = (self.pause * 2).min(self.pause_max);
        Ok(())
    }
}
