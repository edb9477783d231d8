//! Presents the tables of a savepoint as a namespace, so that a session can read all of them as they were.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::Result;
use weir_types::job::JobState;
use weir_types::materialized::{TableJob, TableSnapshot};

use super::{Announcement, Namespace, Replica, Table, TableVersion, Views};
use crate::leader::Savepoint;

/// The tables of one snapshot.
#[derive(Debug)]
pub(crate) struct SavedTables {
    pub(crate) snapshot: TableSnapshot,
    tables: Vec<Table>,
}

impl SavedTables {
    /// Copies the tables of a snapshot.
    pub(crate) async fn load(replica: &Arc<Replica>, namespace: &str, saved: Savepoint) -> Result<Self> {
        let Savepoint { snapshot, job, owner } = saved;
        let versions = replica.load(namespace, snapshot.clone(), None).await?;
        let job = Arc::new(TableJob {
            id: job,
            namespace: namespace.to_owned(),
            owner,
            tables: versions.values().map(|version| version.definition.clone()).collect(),
            snapshot: Some(snapshot.clone()),
            refreshed_at: None,
            state: JobState::Stopped,
            inputs: Vec::new(),
            dependants: BTreeMap::new(),
            suspended_table: None,
        });
        let announcement = Arc::new(Announcement { snapshot: snapshot.clone(), newest_through: u64::MAX.into() });
        let table = |(index, version): (usize, Arc<TableVersion>)| Table {
            job: Arc::clone(&job),
            index,
            indexes: Arc::default(),
            failure: version.failure.clone(),
            version: Some((version, Arc::clone(&announcement))),
            obstacle: None,
            stall: None,
            refresh: None,
        };
        Ok(Self { snapshot, tables: versions.into_values().enumerate().map(table).collect() })
    }

    /// Returns the namespace that consists of these tables and the current views.
    pub(crate) fn with_views(&self, views: Arc<Views>) -> Namespace {
        Namespace::of(self.tables.iter().cloned(), views)
    }
}
