//! The dataflow engine: stream elements, channels, input gates, operators, chains, exchanges, and the task loop that
//! drives a subtask.
//!
//! Connectors implement [`source::Source`] and [`sink::Sink`]. A TaskManager connects subtasks to its network.
//!
//! - `operators` contains the computations: filters, aggregates, joins and windows.
//! - `runtime` contains the code that runs them: chains, channels, input gates, exchanges and subtasks.

pub mod batch_size;
pub mod clock;
pub mod element;
#[cfg(test)]
mod fixtures;
pub mod operator;
mod operators;
mod runtime;
mod select;
pub mod sink;
pub mod source;
pub mod testing;
pub mod warnings;

pub use operators::{calc, group, join, local_aggregate, lookup, over, pattern, portion, rank, ttl, watermark, window};
pub use runtime::{
    chain, channel, exchange, grants, input_gate, late, memory, metrics, plan, source_reader, spill, subtask,
};
use weir_types::Result;

/// Builds connectors; `weir-connectors` implements it, tests bring their own.
pub trait ConnectorFactory: Send + Sync {
    /// The source of a scan.
    ///
    /// # Errors
    /// If options or splits do not fit.
    fn source(&self, context: source::SourceContext) -> Result<Box<dyn source::Source>>;

    /// The sink of a table.
    ///
    /// # Errors
    /// If options or schema do not fit.
    fn sink(&self, context: sink::SinkContext) -> Result<Box<dyn sink::Sink>>;

    /// Begins to read a table that a lookup join asks.
    ///
    /// # Errors
    /// If such tables cannot be read.
    fn lookup(&self, context: lookup::LookupContext) -> Result<lookup::Changes> {
        Err(weir_types::Error::internal(format!("nothing reads the lookup table {}", context.spec.table.table)))
    }
}
