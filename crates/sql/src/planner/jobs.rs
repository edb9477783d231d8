//! Turns the bound INSERTs of a script into jobs.
//!
//! All INSERTs form one job, unless `table.dml-sync` is set. As in Flink, each INSERT or statement set is then a job that the next
//! statement waits for. A job that never ends cannot be waited for, so the INSERTs after it are added to it.

use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::graph::{JobGraph, Operator};
use weir_types::ids::{NAME_BYTES_MAX, check_length, truncated};
use weir_types::spelling::plural;
use weir_types::{Error, Result};

use super::dataflow::Dataflow;
use super::{Planner, TableUse, Write, batch, functions, warnings};
use crate::lower::{LoweredJob, Node, NodeKind};
use crate::settings::Settings;
use crate::tables::flink_options::assign_idle_timeouts;
use crate::{explain, graph};

/// The approximate memory of the JSON object that describes one column in a plan.
const EXPLAINED_COLUMN_BYTES: usize = 512;

/// The key prefix under which [`JobOptions::other`] records the uid aliases with which a job was planned.
pub const UID_ALIAS: &str = "$alias.";

/// A job planned from one or more INSERTs.
pub(super) struct Job {
    pub(super) graph: JobGraph,
    reasons: explain::Reasons,
    /// See [`super::Planned::tables`].
    pub(super) tables: Vec<TableUse>,
    /// Warnings for the user.
    pub(super) remarks: Vec<String>,
    /// See [`super::Presentation::volatile_columns`].
    pub(super) volatile_columns: Vec<usize>,
    /// How many trailing columns a client receives only to match retractions with their rows.
    pub(super) identity_columns: usize,
}

/// The end of a statement that `table.dml-sync` makes the next one wait for.
pub(super) struct Boundary {
    /// How many of the script's writes come before it.
    writes: usize,
    /// The settings that were in force for the statement.
    settings: Settings,
    statement_set: Option<Location>,
}

impl Job {
    pub(super) fn explained(&self) -> (String, serde_json::Value) {
        let columns = self.graph.operators.iter().flat_map(|operator| operator.schema.fields());
        columns.for_each(|column| budget::charge(EXPLAINED_COLUMN_BYTES + column.size()));
        let text = explain::text(&self.graph, &self.reasons);
        budget::charge(2 * text.len());
        (text, explain::json(&self.graph, &self.reasons))
    }

    /// Returns the text and JSON plans of jobs that run one after the other.
    pub(super) fn explained_in_turn(jobs: &[Job]) -> (String, serde_json::Value) {
        let (texts, values): (Vec<_>, Vec<_>) = jobs.iter().map(Job::explained).unzip();
        let texts = (1..).zip(texts).map(|(number, text)| format!("Job {number} of {}:\n{text}", jobs.len()));
        (texts.collect::<Vec<_>>().join("\n"), serde_json::Value::Array(values))
    }
}

impl Planner<'_> {
    /// Adds a bound INSERT, which belongs to the statement set that begins at `statement_set`, if any.
    pub(super) fn add_write(&mut self, write: Write, statement_set: Option<Location>) {
        self.writes.push(write);
        if self.settings.is_dml_sync {
            self.boundaries.pop_if(|last| statement_set.is_some() && last.statement_set == statement_set);
            self.boundaries.push(Boundary {
                writes: self.writes.len(),
                settings: self.settings.clone(),
                statement_set,
            });
        }
    }

    /// Returns the jobs that the caller asked for, and how many the script has. All are planned, so that an error in a later
    /// statement is found before the first job writes anything.
    pub(super) fn selected_jobs(&self) -> Result<(Vec<Job>, usize)> {
        let mut jobs = Vec::new();
        let mut first = 0;
        let replacements = &self.catalog.replacements;
        let is_bounded = |write: &Write| {
            let has_bounded_input =
                write.rel.is_bounded() && write.rel.scans_only(|table| !replacements.is_unbounded(&table.name));
            has_bounded_input && !write.table.is_materialized()
        };
        for boundary in self.boundaries.iter().filter(|boundary| boundary.writes < self.writes.len()) {
            let writes = &self.writes[first..boundary.writes];
            if let Some(endless) = writes.iter().find(|write| !is_bounded(write)) {
                self.catalog.remark(format!(
                    "line {}: the INSERT reads an unbounded table, so 'table.dml-sync' cannot wait for it; the \
                     statements after it run in the same job, and a bounded table that they read does not \
                     include its rows",
                    endless.at.line
                ));
                break;
            }
            for stage in self.stages(first..boundary.writes)? {
                jobs.push(self.job(&stage, &boundary.settings)?);
            }
            first = boundary.writes;
        }
        for stage in self.stages(first..self.writes.len())? {
            jobs.push(self.job(&stage, &self.settings)?);
        }
        let count = jobs.len();
        match self.context.job_index {
            None => Ok((jobs, count)),
            Some(index) if index < count => Ok((vec![jobs.swap_remove(index)], count)),
            Some(index) => Err(Error::invalid(format!(
                "the script has {}, so job index {index} is out of range",
                plural(count, "job")
            ))),
        }
    }

    pub(super) fn job(&self, writes: &[Write], settings: &Settings) -> Result<Job> {
        let is_batch = batch::is_batch_job(writes)?;
        let stored = self.stored_in_test(writes)?;
        let writes = stored.as_deref().unwrap_or(writes);
        let dataflow = self.group_dataflow.take().map_or_else(|| self.dataflow(writes, settings), Ok)?;
        let Dataflow { lowered: LoweredJob { nodes, by_order, serial, shared }, options, reasons, dead_letter_sinks } =
            dataflow;
        let tables: Vec<&str> = writes.iter().map(|write| write.table.name.as_str()).collect();
        let name = settings.name.clone().or_else(|| self.context.job_name.clone());
        let derived = match &self.replication {
            Some(replication) => format!("replicate {}", replication.database),
            None if writes.iter().all(|write| write.table.is_materialized()) => tables.join(", "),
            None => format!("insert-into {}", tables.join(", ")),
        };
        let name = name.unwrap_or_else(|| truncated(&derived, NAME_BYTES_MAX).to_owned());
        check_length("job name", &name, NAME_BYTES_MAX)?;
        let of_client = |node: &Node| match &node.kind {
            NodeKind::Sink(sink) if sink.is_client() => {
                Some((sink.volatile.clone(), node.columns.len() - sink.table.columns.len()))
            }
            _ => None,
        };
        let (volatile_columns, identity_columns) = nodes.iter().find_map(of_client).unwrap_or_default();
        let targets = dead_letter_sinks.iter().map(|sink| TableUse::of(&sink.table));
        let tables = nodes.iter().filter_map(TableUse::of_node).chain(targets).collect();
        let mut graph = graph::build(nodes, &serial, &shared, name, options)?;
        if self.group.is_some() {
            graph = graph::outlets::with_outlets(&graph)?;
        }
        assign_idle_timeouts(&mut graph, settings.options.source_idle_timeout_ms);
        functions::check_retractions(&graph)?;
        if is_batch {
            batch::remove_watermarks(&mut graph);
        }
        // By default, use one phase at parallelism 1, where pre-aggregation would only add work.
        let two_phases = settings.two_phases.unwrap_or(graph.options.has_parallel_plan());
        let mut graph = if two_phases { graph::phases::in_two_phases(&graph)? } else { graph };
        dead_letter_sinks.iter().try_for_each(|sink| graph::dead_letters::append(&mut graph, sink))?;
        for warning in warnings::of_connectors(&graph) {
            self.catalog.remark(warning);
        }
        let is_serial = |operator: &&Operator| operator.uid.as_ref().is_some_and(|uid| serial.contains(uid));
        for operator in graph.operators.iter().filter(is_serial).filter(|_| graph.options.has_parallel_plan()) {
            self.catalog.remark(format!(
                "{} runs in one subtask, because a later result depends on the order of its windows; to run it in \
                 parallel, add window_end to the key of that result",
                operator.name
            ));
        }
        let told_apart =
            graph.operators.iter().filter(|operator| operator.uid.as_ref().is_some_and(|uid| by_order.contains(uid)));
        let remark = |operator: &Operator| {
            format!(
                "the state of {} ({}) is distinguished from that of an identical aggregate only by its position \
                 in the script; name it with SELECT /*+ STATE_UID('name') */",
                operator.name,
                operator.uid.as_deref().unwrap_or_default()
            )
        };
        let remarks = told_apart.filter(|_| self.group.is_none()).map(remark).collect();
        Ok(Job { graph, reasons, tables, remarks, volatile_columns, identity_columns })
    }
}
