//! OVER: aggregates over the rows around each row, each result beside its row.
//!
//! - In the order of event time, a row waits until the watermark has reached it; in that of processing time it does not wait.
//!   Either way its result is final: nothing can come before it any more. A row behind the watermark is counted as late.
//! - In any other order, over frames that do not end with their row, and over rows that are updated or deleted, results change: after every batch each row whose result
//!   differs is emitted anew ([`updates`]).
//! - With a time to live, a key goes with its rows and its sums when no row has come for so long, unless some wait for the
//!   watermark. Frames that reach back a stretch of time need no time to live: the watermark or the clock ends their rows.
//! - Only rows that some frame may still reach are kept; for frames that begin with the first row, sums so far are kept instead.
//! - Nearly all aggregates move on with their frames ([`running`]). Arrays, and sums of distinct numbers that are no integers, do not:
//!   where there is one, frames are read whole.

mod balanced;
mod compared;
mod distinct;
mod fill;
pub(crate) mod frames;
mod inserts;
mod positional;
mod queue;
mod reach;
mod running;
mod updates;

use arrow_schema::SchemaRef;
use weir_types::graph::{OverMode, OverSpec};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use crate::operator::Keyed;
use crate::operators::ttl::StateTtl;
use inserts::Ordered;
use updates::Updating;

/// The operator that aggregates as this specification says.
///
/// # Errors
/// `INVALID_ARGUMENT` if the schemas do not fit the specification, `UNSUPPORTED` for types that state cannot hold or that
/// cannot be aggregated.
pub fn build(
    spec: &OverSpec,
    input: &SchemaRef,
    output: SchemaRef,
    range: KeyRange,
    ttl: &StateTtl,
) -> Result<Box<dyn Keyed>> {
    let width = input.fields().len();
    let same = output.fields().iter().zip(input.fields()).all(|(out, field)| out.data_type() == field.data_type());
    if output.fields().len() != width + spec.aggregates.len() || !same {
        return Err(Error::invalid("an aggregate with OVER has the columns of its input, and then the aggregates"));
    }
    Ok(match &spec.mode {
        OverMode::EventTime | OverMode::ProcessingTime => Box::new(Ordered::new(spec, input, output, range, ttl)?),
        OverMode::Updates { input: changes, update_before } => {
            Box::new(Updating::new(spec, changes, *update_before, (input, output), range)?.with_ttl(ttl)?)
        }
    })
}
