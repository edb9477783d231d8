//! Counts the rows and the time of each operator in a chain, at the cost of two clock readings per operator call.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_operators::warnings::SourceWarnings;
use weir_types::control::SpillProgress;
use weir_types::ids::OperatorId;
use weir_types::load::{BadRows, OperatorProgress};

use super::{Link, Node, OperatorChain, Stage, Visited};
use crate::runtime::load::{LoadMeter, micros};
use crate::runtime::subtask::merge_trial::RowCounts;

/// Metrics summed over the operators of a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChainTotals {
    /// Bytes of state.
    pub state_bytes: u64,
    /// The number of late rows.
    pub late_rows: u64,
    /// The metrics of spilled state.
    pub spill: SpillProgress,
}

/// The counters of one node.
#[derive(Default)]
pub(super) struct NodeCounters {
    pub(super) operator: Option<OperatorId>,
    pub(super) rows_in: u64,
    rows_out: u64,
    busy: Duration,
    /// The handles through which the operator and its connector count bad rows.
    bad_rows: Vec<SourceWarnings>,
}

/// The counters of the innermost operator call. Calls nest, because an operator calls the next one when it emits rows.
#[derive(Default)]
pub(super) struct CallCounters {
    pub(super) rows_out: u64,
    /// The time spent in the calls of downstream operators.
    nested: Duration,
}

/// An operator call in progress, with the counters of its caller.
pub(super) struct CallSpan {
    started: Instant,
    caller: CallCounters,
}

impl CallCounters {
    /// Starts to measure a nested call.
    pub(super) fn enter(&mut self) -> CallSpan {
        CallSpan { started: Instant::now(), caller: std::mem::take(self) }
    }

    /// Adds the call's rows and its own time to `node`, and returns to the caller.
    pub(super) fn leave(&mut self, span: CallSpan, node: &mut NodeCounters) {
        let elapsed = span.started.elapsed();
        let call = std::mem::replace(self, span.caller);
        node.rows_out += call.rows_out;
        node.busy += elapsed.saturating_sub(call.nested);
        self.nested += elapsed;
    }
}

impl Node {
    /// Sets the id under which the node's counters are reported.
    pub fn report_as(&mut self, operator: OperatorId) {
        self.counters.operator = Some(operator);
    }

    /// Includes the bad rows that `handle` counts in the node's counters.
    pub(crate) fn report_bad_rows_of(&mut self, handle: SourceWarnings) {
        self.counters.bad_rows.push(handle);
    }

    fn watch_sinks(&self, meter: &LoadMeter) {
        if let (Stage::Sink(sink), Some(id)) = (&self.stage, self.counters.operator)
            && let Some(pending) = sink.pending_rows()
        {
            meter.watch_sink(id, pending);
        }
        for (_, link) in &self.links {
            if let Link::Node(node) = link {
                node.watch_sinks(meter);
            }
        }
    }

    fn collect_counters(&self, all: &mut Vec<OperatorProgress>) {
        if let NodeCounters { operator: Some(id), rows_in, rows_out, busy, ref bad_rows } = self.counters {
            let mut progress =
                OperatorProgress { rows_in, rows_out, busy_us: micros(busy), ..OperatorProgress::new(id) };
            progress.bad_rows = bad_rows.iter().map(SourceWarnings::bad_rows).fold(BadRows::default(), BadRows::plus);
            if let Some(operator) = self.stage.operator() {
                progress.pending_rows = operator.pending_rows();
                progress.late_rows = operator.late_rows();
                progress.expiry = operator.expiry_counts();
                progress.state_bytes = operator.state_bytes();
                progress.disk_bytes = self.stage.spill_progress().disk_bytes;
            }
            all.push(progress);
        }
        for (_, link) in &self.links {
            if let Link::Node(node) = link {
                node.collect_counters(all);
            }
        }
    }
}

impl OperatorChain {
    /// Makes the chain report its waits and its operators' counters to `meter`.
    pub(crate) fn report_to(&mut self, meter: Arc<LoadMeter>) {
        self.root.watch_sinks(&meter);
        self.meter = meter;
        self.publish_counters(0);
    }

    /// Publishes the operators' counters. `rows_in` is the subtask's input, including rows that a source filters out.
    pub(crate) fn publish_counters(&self, rows_in: u64) {
        self.meter.set_operators(|operators| {
            self.root.collect_counters(operators);
            if let Some(head) = operators.first_mut() {
                head.rows_in = rows_in;
            }
        });
    }

    /// Returns the numbers of rows that the first operator has received and emitted.
    pub(crate) fn head_counts(&self) -> RowCounts {
        RowCounts { input: self.root.counters.rows_in, output: self.root.counters.rows_out }
    }

    /// Returns the metrics summed over all operators.
    pub fn totals(&mut self) -> ChainTotals {
        let mut totals = ChainTotals::default();
        let counted = self.root.visit(&mut |Visited { stage, .. }| {
            if let Some(operator) = stage.operator_mut() {
                totals.state_bytes += operator.state_bytes();
                totals.late_rows += operator.late_rows();
            }
            totals.spill += stage.spill_progress();
            Ok(())
        });
        debug_assert!(counted.is_ok(), "counting cannot fail");
        totals
    }
}
