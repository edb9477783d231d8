//! The JobManager side of `postgres-cdc`. It checks the captured tables, and manages publications and replication slots.

pub mod catalog;
pub mod definition;
mod history;
mod identity;
mod slots;
mod splits;

use std::sync::Arc;

use weir_database_client::{ConnectionSettings, Dialect, postgres};
use weir_types::Result;
use weir_types::graph::ConnectorSpec;

use crate::reuse::Reusable;
use crate::{Capabilities, Registration, bounds, secrets};

pub(crate) const REGISTRATION: Registration = Registration {
    capabilities: |_| Capabilities {
        splits: Some(Arc::new(PostgresCdc)),
        retention: Some(Arc::new(PostgresCdc)),
        slots: Some(Arc::new(PostgresCdc)),
        identity: Some(Arc::new(PostgresCdc)),
        ..Capabilities::default()
    },
    discovery_interval: |_| None,
    replication_slot: slots::of_table,
};

struct PostgresCdc;

/// Connects to the database of a table whose secrets have not been resolved yet.
async fn connect(table: &ConnectorSpec) -> Result<Reusable<postgres::Connection>> {
    let settings = settings(table)?;
    Reusable::take(&settings, postgres::connect(&settings)).await
}

fn settings(table: &ConnectorSpec) -> Result<ConnectionSettings> {
    bounds::check(table)?;
    ConnectionSettings::from_host_options(Dialect::Postgres, &secrets::resolved(table)?)
}
