//! Checks the servers of an HTTP table against the allowed hosts when a job is submitted. No request is sent, because any
//! request may have an effect.

use std::sync::Arc;

use arrow_schema::Schema;
use async_trait::async_trait;
use weir_connector_kinds::http::options::TOKEN_URL;
use weir_connector_kinds::http::server;
use weir_net::outbound::{self, HostPolicy, HttpUrl};
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, SinkSpec, SourceSpec};

use crate::{Capabilities, Registration, TableChecker, secrets};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities { tables: Some(Arc::new(HostChecker)), ..Capabilities::default() },
    discovery_interval: |_| None,
    replication_slot: |_| None,
};

struct HostChecker;

#[async_trait]
impl TableChecker for HostChecker {
    async fn check_read(&self, scan: &SourceSpec) -> Result<Option<String>> {
        check(&scan.connector).await
    }

    async fn check_write(&self, sink: &SinkSpec, _schema: &Schema) -> Result<Option<String>> {
        check(&sink.connector).await
    }
}

async fn check(table: &ConnectorSpec) -> Result<Option<String>> {
    let table = secrets::resolved(table)?;
    let policy = HostPolicy::of(&table)?;
    let urls = [server(&table)].into_iter().chain(table.text(TOKEN_URL));
    for url in urls.map(str::parse::<HttpUrl>).collect::<Result<Vec<_>>>()? {
        outbound::resolve(&policy, url.host(), url.port()).await?;
    }
    Ok(None)
}
