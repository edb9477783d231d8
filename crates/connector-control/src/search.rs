//! Checks the servers of an Elasticsearch or OpenSearch sink against the allowed hosts when a job is submitted.

use std::sync::Arc;

use arrow_schema::Schema;
use async_trait::async_trait;
use weir_connector_kinds::search::hosts;
use weir_net::outbound::{self, HostPolicy, HttpUrl};
use weir_types::graph::{SinkSpec, SourceSpec};
use weir_types::{Error, Result};

use crate::{Capabilities, Registration, TableChecker};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities { tables: Some(Arc::new(HostChecker)), ..Capabilities::default() },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

struct HostChecker;

#[async_trait]
impl TableChecker for HostChecker {
    async fn check_read(&self, _scan: &SourceSpec) -> Result<Option<String>> {
        Err(Error::invalid("a search index cannot be read"))
    }

    async fn check_write(&self, sink: &SinkSpec, _schema: &Schema) -> Result<Option<String>> {
        let policy = HostPolicy::of(&sink.connector)?;
        let urls = hosts(&sink.connector).map(str::parse::<HttpUrl>).collect::<Result<Vec<_>>>()?;
        for url in urls {
            outbound::resolve(&policy, url.host(), url.port()).await?;
        }
        Ok(None)
    }
}
