//! The runtime of a subtask: channels, input gates, chains, exchanges, spilling, snapshots and the task loop. It drives the
//! operators of `weir-operators`.
//!
//! Connectors implement [`source::Source`] and [`sink::Sink`]. A TaskManager connects subtasks to its network.

pub mod batch_size;
pub mod delivery;
#[cfg(test)]
mod fixtures;
pub mod listing;
pub mod output_position;
pub mod read_schedule;
mod runtime;
pub mod sink;
pub mod source;
pub mod testing;
pub mod write_lease;

// These modules of the operators are part of the contract of connectors.
pub use runtime::{
    backlogs, chain, channel, exchange, grants, in_flight, input_gate, memory, metrics, packs, plan, source_reader,
    spill, subtask,
};
pub use weir_operators::{calc, clock, dead_letters, element, lookup, warnings};
use weir_types::Result;
use weir_types::graph::{JobGraph, SinkSpec};

/// Creates connectors. `weir-connectors` implements it, and tests provide their own implementations.
pub trait ConnectorFactory: Send + Sync {
    /// Creates the source of a scan.
    ///
    /// # Errors
    /// If the options or splits are invalid.
    fn source(&self, context: source::SourceContext) -> Result<Box<dyn source::Source>>;

    /// Creates the check for the malformed records of a scan that repeats the input of `old` in a rebuild.
    ///
    /// # Errors
    /// If the options are invalid.
    fn repetition_check(
        &self,
        _new: &weir_types::graph::SourceSpec,
        _old: &weir_types::graph::SourceSpec,
        _io: &tokio::runtime::Handle,
    ) -> Result<dead_letters::RepetitionCheck> {
        Ok(Box::new(|_| false))
    }

    /// Creates the sink of a table.
    ///
    /// # Errors
    /// If the options or the schema are invalid.
    fn sink(&self, context: sink::SinkContext) -> Result<Box<dyn sink::Sink>>;

    /// Returns whether readers can see a sink's rows before the next checkpoint. If no sink of a job publishes rows that
    /// early, its sources [read less often](read_schedule).
    fn publishes_between_checkpoints(&self, _sink: &SinkSpec) -> bool {
        true
    }

    /// Returns a test for the errors after which a sink of this job discards its rows instead of failing the job, if the
    /// leader repairs the tables of such sinks.
    fn confined_sink_errors(&self, _graph: &JobGraph) -> Option<sink::IsConfined> {
        None
    }

    /// Creates the client of a lookup table that is queried by key, or returns `None` if the table is read as a whole.
    ///
    /// # Errors
    /// If the options are invalid.
    fn lookup_client(&self, _context: lookup::LookupContext) -> Result<Option<Box<dyn lookup::LookupClient>>> {
        Ok(None)
    }

    /// Starts reading the table of a lookup join.
    ///
    /// # Errors
    /// If the table cannot be used for lookups.
    fn lookup(&self, context: lookup::LookupContext) -> Result<lookup::Changes> {
        Err(weir_types::Error::internal(format!("nothing reads the lookup table {}", context.spec.table.table)))
    }
}
