//! Optimises and lowers bound writes. The writes of a job are lowered together, but the tables of a group one at a time.

use std::sync::Arc;

use weir_types::Result;
use weir_types::graph::{JobOptions, TableRows};

use super::jobs::UID_ALIAS;
use super::{Planner, Write, batch, functions};
use crate::lower::{DeadLetterSink, LoweredJob, Lowering, Node, NodeKind, assign_state_ttls, changelog};
use crate::optimize::{Optimizer, aggregate_before_joins};
use crate::query::with_rows_for_empty_inputs;
use crate::relations::Rel;
use crate::settings::Settings;
use crate::tables::flink_options::longest_idle_timeout_ms;
use crate::{explain, graph};

/// The complete nodes of some writes, with the options that they need.
pub(super) struct Dataflow {
    pub(super) lowered: LoweredJob,
    pub(super) options: JobOptions,
    pub(super) reasons: explain::Reasons,
    pub(super) dead_letter_sinks: Vec<DeadLetterSink>,
}

impl Dataflow {
    /// Adds a table to a group.
    fn link(&mut self, table: Self) {
        let Self { lowered, options, reasons, dead_letter_sinks } = table;
        self.lowered.link(lowered);
        self.reasons.extend(reasons);
        let own = &mut self.options;
        own.checkpoint_interval_ms = own.checkpoint_interval_ms.min(options.checkpoint_interval_ms);
        own.source_idle_timeout_ms = own.source_idle_timeout_ms.max(options.source_idle_timeout_ms);
        own.state_ttls.extend(options.state_ttls);
        own.expiry_rules.extend(options.expiry_rules);
        own.functions.extend(options.functions);
        own.other.extend(options.other);
        for sink in dead_letter_sinks {
            match self.dead_letter_sinks.iter_mut().find(|known| known.uid == sink.uid) {
                Some(known) => known.tables.extend(sink.tables),
                None => self.dead_letter_sinks.push(sink),
            }
        }
    }
}

impl Planner<'_> {
    /// Lowers a table of the script's group, and returns the relation through which later tables read it.
    pub(super) fn add_to_group(&mut self, write: &Write) -> Result<Arc<Rel>> {
        let earlier = self.catalog.remarks.take();
        let table = self.dataflow(std::slice::from_ref(write), &self.settings);
        // The line tells which definition a warning is about, so that only the statement that edits it shows the warning.
        for remark in self.catalog.remarks.replace(earlier) {
            self.catalog.remark(if remark.starts_with("line ") {
                remark
            } else {
                format!("line {}: {remark}", write.at.line)
            });
        }
        let mut table = table?;
        table.lowered.prepare_for_readers(&mut table.options);
        let rows = table.lowered.stored_rows(&write.table, &write.rel, table.options.source_idle_timeout_ms)?;
        let group = self.group_dataflow.get_mut().get_or_insert_with(|| Dataflow {
            lowered: LoweredJob::default(),
            options: table.options.clone(),
            reasons: explain::Reasons::new(),
            dead_letter_sinks: Vec::new(),
        });
        group.link(table);
        Ok(rows)
    }

    /// Lowers the writes of a job, or one table of a group.
    pub(super) fn dataflow(&self, writes: &[Write], settings: &Settings) -> Result<Dataflow> {
        let is_batch = batch::is_batch_job(writes)?;
        let table_id =
            writes.first().filter(|write| write.table.is_in_group()).and_then(|write| write.table.lineage.id.clone());
        // The join order of a table in a group must not depend on when that table was created.
        let no_sizes = TableRows::new();
        let sizes = if table_id.is_some() { &no_sizes } else { &self.context.sizes };
        let queries: Vec<Arc<Rel>> = writes.iter().map(|write| Arc::clone(&write.rel)).collect();
        let queries = if is_batch { with_rows_for_empty_inputs(&queries) } else { queries };
        let written: Vec<&Arc<Rel>> = queries.iter().collect();
        let mut optimizer =
            Optimizer::new(&self.catalog, (&self.context.joins, sizes), !settings.keeps_order, &written)
                .with_shared_upserts(table_id.is_some());
        let rels = written.into_iter().map(|rel| optimizer.optimized(rel)).collect::<Result<Vec<_>>>()?;
        let rels = if settings.aggregates_before_joins {
            aggregate_before_joins(
                rels.iter().zip(writes.iter().map(|write| write.table.name.as_str())),
                &self.catalog,
            )?
        } else {
            rels
        };
        if table_id.is_none() {
            self.weighed.borrow_mut().extend(optimizer.weighed());
        }
        let mut lowering = Lowering::new(&self.catalog, &settings.options.local_time_zone)
            .with_uid_aliases(&self.context.uid_aliases)
            .with_batch_mode(is_batch)
            .with_table_id(table_id)
            .with_early_results(settings.emits_early() && !is_batch);
        for (write, rel) in writes.iter().zip(&rels) {
            lowering.insert(&write.table, rel, write.at)?;
        }
        let dead_letter_sinks = lowering.dead_letter_sinks()?;
        let reasons = lowering.reasons();
        let mut options = JobOptions {
            state_ttls: lowering.state_ttls(),
            table_group: self.group.clone(),
            ..settings.options.clone()
        };
        let aliases = self.context.uid_aliases.iter();
        options.other.extend(aliases.map(|(uid, alias)| (format!("{UID_ALIAS}{uid}"), alias.clone())));
        self.replication.iter().for_each(|replication| replication.store_in(&mut options));
        options.set_table_rows(sizes);
        let mut lowered = lowering.finish(settings)?;
        let nodes = &mut lowered.nodes;
        self.adjust_for_materialized(&mut options, settings, writes, nodes);
        options.functions = self.catalog.functions.of_job(nodes.iter().flat_map(functions::called_by));
        functions::configure_workers(&mut options, settings);
        options.source_idle_timeout_ms = idle_timeout_ms(nodes, options.source_idle_timeout_ms);
        if is_batch {
            batch::check_tables(nodes, &self.catalog.replacements)?;
            batch::adjust_options(&mut options, settings, writes);
        }
        let mut warnings = changelog::infer(nodes, &options)?;
        let expired = &self.context.expired_operators;
        warnings.extend(assign_state_ttls(nodes, &mut options, settings, expired, graph::encode_over_clock)?);
        warnings.into_iter().for_each(|warning| self.catalog.remark(warning));
        Ok(Dataflow { lowered, options, reasons, dead_letter_sinks })
    }
}

/// Returns the longest idle timeout of the tables that `nodes` read, directly or through the tables of their group.
fn idle_timeout_ms(nodes: &[Node], set_ms: u64) -> u64 {
    let read =
        nodes.iter().filter_map(|node| if let NodeKind::Source(table) = &node.kind { Some(table) } else { None });
    let indirect = read.clone().filter_map(|table| Some(table.stored.as_ref()?.idle_timeout_ms));
    indirect.fold(longest_idle_timeout_ms(read, set_ms), u64::max)
}
