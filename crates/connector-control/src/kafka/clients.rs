//! Keeps one Kafka client for each cluster and login, so that checkpoints reuse its connections, metadata and OAuth token.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use weir_connector_kinds::kafka::properties;
use weir_kafka_client::{Client, Config};
use weir_net::outbound::HostPolicy;
use weir_storage::CloudIdentity;
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

/// A client is replaced after this time, so that the connections of jobs that have ended are closed.
const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// The number of clients that are kept. The oldest one is dropped first.
const CLIENTS_MAX: usize = 256;

/// Tables share a client only if their keys are equal.
#[derive(PartialEq, Eq)]
struct ClientKey {
    hosts: HostPolicy,
    identity: Option<CloudIdentity>,
    /// The client properties, including the values of secrets.
    properties: BTreeMap<String, String>,
    /// When the trust store and the key store were modified. A renewed certificate gets a new client.
    files_modified: Vec<Option<SystemTime>>,
}

impl ClientKey {
    fn of(table: &ConnectorSpec) -> Result<Self> {
        crate::bounds::check(table)?;
        let mut properties = properties(&crate::secrets::resolved(table)?);
        // A user who submits a job should not wait for Kafka's default of a minute. Calls for a running job are retried.
        properties.entry("default.api.timeout.ms".to_owned()).or_insert_with(|| "15000".to_owned());
        // The consumer group is an argument of each call, and differs between tables by default.
        properties.remove("group.id");
        Ok(Self::new(HostPolicy::of(table)?, CloudIdentity::of(table)?, properties))
    }

    fn create_client(&self) -> Result<Client> {
        let config = Config::from_properties(&self.properties)?.with_hosts(self.hosts.clone());
        Ok(Client::new(crate::cloud_identity::lend(self.identity.clone(), config)))
    }

    fn new(hosts: HostPolicy, identity: Option<CloudIdentity>, properties: BTreeMap<String, String>) -> Self {
        let files = properties.iter().filter(|(name, _)| name.ends_with(".location"));
        let modified = |(_, path): (_, &String)| std::fs::metadata(path).and_then(|file| file.modified()).ok();
        Self { hosts, identity, files_modified: files.map(modified).collect(), properties }
    }
}

static CLIENTS: Mutex<Vec<CachedClient>> = Mutex::new(Vec::new());

struct CachedClient {
    key: ClientKey,
    client: Client,
    created: Instant,
}

/// Returns a client for the brokers of a table.
pub(super) fn get(table: &ConnectorSpec) -> Result<Client> {
    let key = ClientKey::of(table)?;
    if let Some(client) = find(&key) {
        return Ok(client);
    }
    let client = key.create_client()?;
    let mut clients = CLIENTS.lock();
    if clients.len() >= CLIENTS_MAX {
        clients.remove(0);
    }
    clients.push(CachedClient { key, client: client.clone(), created: Instant::now() });
    Ok(client)
}

/// Returns a new client, which depends on the table's bootstrap servers and login as a restarted task does.
pub(super) fn unshared(table: &ConnectorSpec) -> Result<Client> {
    ClientKey::of(table)?.create_client()
}

fn find(key: &ClientKey) -> Option<Client> {
    let mut clients = CLIENTS.lock();
    clients.retain(|cached| cached.created.elapsed() < AGE_MAX);
    clients.iter().find(|cached| cached.key == *key).map(|cached| cached.client.clone())
}
