//! The rules of batch mode: bounded input, results that do not depend on timing, ORDER BY and `INSERT OVERWRITE`.

use std::sync::Arc;

use arrow::util::display::array_value_to_string;
use datafusion::prelude::Expr;
use sqlparser::ast::Query;
use sqlparser::tokenizer::Location;
use weir_connector_kinds::filesystem;
use weir_types::connector::settings::OVERWRITE;
use weir_types::graph::{ConnectorSpec, JobGraph, JobOptions, OperatorSpec};
use weir_types::location::Location as FileLocation;
use weir_types::output::PUBLISHES_AT_END;
use weir_types::restart::RestartStrategy;
use weir_types::{Code, Error, Result};

use super::{Planner, TableUse, Write};
use crate::error::{invalid, unsupported};
use crate::lower::{Node, NodeKind};
use crate::query::{Binder, SortedRel};
use crate::relations::simplify::simplify;
use crate::relations::{Column, Rel, Table, internal};
use crate::settings::Settings;
use crate::syntax::Insert;
use crate::tables::fixtures::Replacements;

/// The default restart strategy. It is limited, because a batch job must end even if every attempt fails.
const RESTART_STRATEGY: RestartStrategy = RestartStrategy::FixedDelay { attempts_max: Some(3), delay_ms: 5_000 };

impl Planner<'_> {
    /// Binds a query whose rows go to a table. In batch mode, they are written in the order of its ORDER BY.
    pub(super) fn written_query(&self, query: &Query, at: Location) -> Result<Arc<Rel>> {
        if self.settings.is_batch {
            Ok(self.sorted_query(query, at)?.sorted_at_end(at))
        } else {
            Binder::new(&self.catalog, self.time_zone()).query(query, at)
        }
    }

    /// Binds the query of a statement with its order. As in Flink, the default limit applies only in batch mode.
    pub(super) fn sorted_query(&self, query: &Query, at: Location) -> Result<SortedRel> {
        let sorted = Binder::new(&self.catalog, self.time_zone()).within().sorted_query(query, at)?;
        match self.settings.default_sort_limit {
            Some(rows) if self.settings.is_batch => sorted.with_default_limit(rows, query, at),
            _ => Ok(sorted),
        }
    }

    /// Marks a table as the target of `INSERT OVERWRITE`.
    pub(super) fn mark_overwritten(&self, table: &mut Arc<Table>, at: Location) -> Result<()> {
        if !self.settings.is_batch {
            let hint = "SET 'execution.runtime-mode' = 'batch' first, or write INSERT INTO.";
            return Err(unsupported(at, "INSERT OVERWRITE in streaming mode", hint));
        }
        if !table.kind().descriptor().can_overwrite() {
            let what = format!("INSERT OVERWRITE with connector '{}'", table.kind());
            return Err(unsupported(at, what, "Write INSERT INTO. Only files and Iceberg tables can be overwritten."));
        }
        Arc::make_mut(table).connector.set(&OVERWRITE, &());
        Ok(())
    }
}

/// Records the constants of a PARTITION clause, so that the partition is replaced even if the query has no rows.
/// `values` are the expressions of the written `columns`.
pub(super) fn mark_static_partition(
    table: &mut Arc<Table>,
    insert: &Insert,
    columns: &[Column],
    values: &[Expr],
) -> Result<()> {
    for (column, value) in columns.iter().zip(values) {
        if insert.partition.iter().any(|(name, _)| name.value == column.name)
            && let Expr::Literal(constant, _) = simplify(value.clone(), &[])?
        {
            let text = constant.to_array().and_then(|array| Ok(array_value_to_string(&array, 0)?)).map_err(internal)?;
            Arc::make_mut(table).connector.options.insert(filesystem::static_partition_option(&column.name), text);
        }
    }
    Ok(())
}

/// Returns whether the statements of a job run in batch mode. They must all have the same mode.
pub(super) fn is_batch_job(writes: &[Write]) -> Result<bool> {
    let is_batch = writes.first().is_some_and(|write| write.is_batch);
    match writes.iter().find(|write| write.is_batch != is_batch) {
        Some(other) => Err(invalid(other.at, "one job cannot run statements in both batch mode and streaming mode")
            .with_hint("Set 'execution.runtime-mode' before the first INSERT, or SET 'table.dml-sync' = 'true'.")),
        None => Ok(is_batch),
    }
}

/// Checks that every source is bounded, and that no other part of the job uses a directory that is overwritten.
pub(super) fn check_tables(nodes: &[Node], replacements: &Replacements) -> Result<()> {
    for node in nodes {
        match &node.kind {
            NodeKind::Source(table)
                if !table.kind().is_bounded(&table.connector) || replacements.is_unbounded(&table.name) =>
            {
                let what = format!("table {} is unbounded, so it cannot be read in batch mode", table.name);
                return Err(Error::new(Code::InvalidSql, what).with_hint(
                    "Give it an end, for example with 'scan.bounded.mode' or 'number-of-rows', or SET \
                     'execution.runtime-mode' = 'streaming'.",
                ));
            }
            NodeKind::Sink(sink) if sink.table.connector.has(&OVERWRITE) => {
                let mut others = nodes.iter().filter(|other| !std::ptr::eq(*other, node)).filter_map(TableUse::of_node);
                if others.any(|other| is_within(&other.connector, &sink.table.connector)) {
                    let what =
                        format!("the job overwrites table {}, but also reads or writes its files", sink.table.name);
                    return Err(invalid(sink.at, what).with_hint(
                        "Write to another directory, or run the statements in turn with SET 'table.dml-sync' = 'true'.",
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether the path of `table` is the path of `outer` or is below it.
fn is_within(table: &ConnectorSpec, outer: &ConnectorSpec) -> bool {
    absolute_location(table).zip(absolute_location(outer)).is_some_and(|(path, outer)| path.starts_with(&outer))
}

/// Returns a table's path in a form that can be compared, without accessing its files.
fn absolute_location(table: &ConnectorSpec) -> Option<FileLocation> {
    let location = filesystem::location(filesystem::path(table).ok()?).ok()?;
    let absolute = location.as_local().and_then(|path| std::path::absolute(path).ok());
    Some(absolute.map_or(location, FileLocation::Local))
}

/// Disables state TTL and idle sources, which would make the result depend on the speed of the job. A job that
/// writes files also takes no periodic checkpoints, because they would publish part of a result that may still fail.
pub(super) fn adjust_options(options: &mut JobOptions, settings: &Settings, writes: &[Write]) {
    if !settings.has_restart_strategy() {
        options.restart = RESTART_STRATEGY;
    }
    if writes.iter().any(|write| write.table.kind().descriptor().can_overwrite()) {
        options.checkpoint_interval_ms = None;
        options.other.insert(PUBLISHES_AT_END.to_owned(), true.to_string());
    }
    options.state_ttl_ms = 0;
    options.state_ttls.clear();
    options.source_idle_timeout_ms = 0;
}

/// Makes event time advance only at the end of the input, so that no row is late.
pub(super) fn remove_watermarks(graph: &mut JobGraph) {
    for operator in &mut graph.operators {
        if let OperatorSpec::Source(source) = &mut operator.spec {
            source.watermark = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_paths_are_detected_in_different_spellings() {
        let table = |path: &str| ConnectorSpec {
            kind: filesystem::KIND,
            options: [("path".to_owned(), path.to_owned())].into(),
        };
        let absolute = std::env::current_dir().unwrap().join("data/a.csv").display().to_string();
        assert!(is_within(&table(&absolute), &table("./data")));
        assert!(is_within(&table("s3a://lake/data/a.csv"), &table("s3://lake/data")));
        assert!(!is_within(&table("s3://lake/data2"), &table("s3://lake/data")));
    }
}
