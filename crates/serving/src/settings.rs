//! The configuration of the query server, which is part of its JobManager's.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use weir_net::Security;
use weir_service::log::LogConfig;
use weir_service::units::{ByteSize, TimeSpan};
use weir_storage::StorageConfig;
use weir_types::{Error, Result};

/// The environment variable in which the server receives its [`ServerSettings`] as JSON.
pub const SETTINGS_VARIABLE: &str = "WEIR_QUERY_SERVER_SETTINGS";

const MEMORY_MIN: ByteSize = ByteSize::mib(256);

/// The listener for PostgreSQL clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PostgresConfig {
    /// The `host:port` to listen on. Port 0 selects a free port. Without it, there is no listener.
    pub address: Option<String>,
    /// The maximum number of sessions.
    pub connections_max: usize,
}

impl Default for PostgresConfig {
    fn default() -> Self {
        Self { address: None, connections_max: 500 }
    }
}

/// The limits on reading materialized tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TablesConfig {
    /// The memory of the query server. Sorts, joins and aggregations share a quarter of it.
    pub memory_bytes_max: ByteSize,
    /// The total size of the temporary files of queries.
    pub spill_bytes_max: ByteSize,
    /// The time for which a statement may compute or wait. A session can only shorten it.
    pub statement_timeout: TimeSpan,
    /// How long a subscriber can resume from a version after that version has been replaced.
    pub history: TimeSpan,
    /// The total size of the files that only replaced versions need.
    pub history_bytes_max: ByteSize,
}

impl Default for TablesConfig {
    fn default() -> Self {
        Self {
            memory_bytes_max: ByteSize::mib(2048),
            spill_bytes_max: ByteSize::mib(4096),
            statement_timeout: TimeSpan::secs(300),
            history: TimeSpan::secs(600),
            history_bytes_max: ByteSize::mib(4096),
        }
    }
}

impl TablesConfig {
    /// Checks the limits.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if no query could run within them.
    pub fn validate(&self) -> Result<()> {
        if self.memory_bytes_max.0 < MEMORY_MIN.0 {
            return Err(Error::invalid(format!("materialized_tables.memory_bytes_max must be at least {MEMORY_MIN}")));
        }
        if self.statement_timeout.0.is_zero() {
            return Err(Error::invalid("materialized_tables.statement_timeout must be positive"));
        }
        Ok(())
    }
}

/// Everything that a JobManager tells its query server at the start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServerSettings {
    /// The directory for the copies of the tables.
    pub directory: PathBuf,
    /// The JobManager's member number.
    pub member: u64,
    /// The JobManager's gRPC address, at which the server asks for the leader.
    pub jobmanager_address: String,
    /// The listener for PostgreSQL clients. If it has an address, standard output is the listening socket.
    pub postgres: PostgresConfig,
    /// The limits.
    pub tables: TablesConfig,
    /// The JobManager's certificates.
    pub security: Security,
    /// The access to snapshots in buckets.
    pub storage: StorageConfig,
    /// Logging.
    pub log: LogConfig,
}
