//! Applies the DDL of a script to external catalogs, and creates the tables that its job writes there.

use futures::{StreamExt, TryStreamExt};
use weir_connector_control::of;
use weir_connector_kinds::catalog::{CatalogChange, IfExists, TableDefinition};
use weir_connector_kinds::replication::Replication;
use weir_sql::TableUse;
use weir_types::Result;
use weir_types::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec};

use super::Planner;
use crate::access::AccessScope;

const CONCURRENT_CREATIONS: usize = 8;

impl Planner {
    /// Applies `changes` with the caller's rights. `graph` must be confined already. `is_first` is false if the script continues
    /// the work of an earlier job.
    pub(crate) async fn prepare_catalogs(
        &self,
        reach: &AccessScope,
        changes: &[(TableUse, CatalogChange)],
        graph: Option<&JobGraph>,
        is_first: bool,
    ) -> Result<()> {
        for (table, change) in changes.iter().filter(|(_, change)| is_first || *change != CatalogChange::ExpectNoRows) {
            self.node.read(|machine| reach.check_owners(&machine.0, std::slice::from_ref(table)))?;
            self.apply(&reach.confine_for_inference(table.connector.clone()).await?, change).await?;
        }
        // A replication has rules of its own for its targets.
        let is_wanted = |graph: &JobGraph, sink: &Operator| {
            !Replication::is_in(graph) || graph.dead_letter_operators().contains(&sink.id)
        };
        let mut creations = Vec::new();
        for (graph, operator) in graph.into_iter().flat_map(|graph| graph.operators.iter().map(move |it| (graph, it))) {
            if let OperatorSpec::Sink(sink) = &operator.spec
                && sink.connector.kind.descriptor().catalog.is_some()
                && is_wanted(graph, operator)
            {
                let columns = operator.schema.fields().clone();
                let primary_key = sink.primary_key.iter().map(|index| columns[*index].name().clone()).collect();
                let change = CatalogChange::CreateTable(TableDefinition { columns, primary_key }, IfExists::Extend);
                creations.push(async move { self.apply(&sink.connector, &change).await });
            }
        }
        futures::stream::iter(creations).buffer_unordered(CONCURRENT_CREATIONS).try_collect().await
    }

    async fn apply(&self, table: &ConnectorSpec, change: &CatalogChange) -> Result<()> {
        match of(&self.store, table.kind).catalog {
            Some(catalog) => catalog.apply(table, change).await,
            None => Ok(()),
        }
    }
}
