//! `OVER` aggregation, which computes aggregates over a frame of rows around each row and appends the results to that
//! row.
//!
//! - In event-time order, a row waits until the watermark reaches it. In processing-time order, it does not wait. In
//!   both cases its result is final, because no row can be inserted before it. A row that arrives after the watermark
//!   has passed it is counted as late.
//! - Results can change if the order is not a time order, if the frame does not end at the current row, or if the input
//!   is updating. After each batch, every row whose result changed is emitted again ([`updates`]). The rows before
//!   a change are not read again ([`prefixes`]).
//! - With a state TTL, a key's rows and accumulators are removed when the key has received no row within the TTL,
//!   unless some of its rows are waiting for the watermark. Frames that cover a time range need no TTL, because the
//!   watermark or the clock expires their rows.
//! - The operator keeps only the rows that a future frame can include. For frames that start at the first row, it keeps
//!   running accumulators instead.
//! - Nearly all aggregates are updated incrementally as the frame slides ([`running`]). The exceptions are arrays,
//!   unless only [`percentiles`] read them. If a query has one of those, the frames of a key are read once for all of its
//!   due rows, and a `DISTINCT` call then aggregates only the [first occurrence](first_occurrences) of each value.
//! - A user-defined aggregate receives only the rows that enter and leave its frame ([`accumulators`]).

mod accumulators;
mod arrival;
mod balanced;
mod compared;
mod distinct;
mod fill;
mod first_occurrences;
mod float_sums;
mod frame_bounds;
mod frame_values;
pub(crate) mod frames;
mod gaps;
mod inserts;
mod nth_values;
mod percentiles;
mod positional;
mod prefixes;
mod queue;
mod running;
mod sort;
mod span_totals;
mod spilled_values;
mod updates;
mod user_results;

use arrow_schema::SchemaRef;
use weir_types::graph::{OverMode, OverSpec};
use weir_types::key_range::KeyRange;
use weir_types::{Error, Result};

use crate::aggregate::summary::Summarizer;
use crate::aggregate::user::UserAggregate;
use crate::operator::Keyed;
use crate::ttl::StateTtl;
use inserts::Ordered;
use updates::Updating;

/// Creates the `OVER` operator for a specification.
///
/// # Errors
/// `INVALID_ARGUMENT` if the schemas do not match the specification, `UNSUPPORTED` for types that state cannot hold or
/// that cannot be aggregated.
pub fn build(
    spec: &OverSpec,
    input: &SchemaRef,
    output: SchemaRef,
    range: KeyRange,
    ttl: &StateTtl,
) -> Result<Box<dyn Keyed>> {
    build_with_user_calls(spec, input, output, range, ttl, &[], &[])
}

/// Like [`build`], for a specification that may call user-defined functions. The operator may emit summaries in the columns
/// of `summarizers`.
pub fn build_with_user_calls(
    spec: &OverSpec,
    input: &SchemaRef,
    output: SchemaRef,
    range: KeyRange,
    ttl: &StateTtl,
    user_calls: &[UserAggregate],
    summarizers: &[Summarizer],
) -> Result<Box<dyn Keyed>> {
    let width = input.fields().len();
    let same = output.fields().iter().zip(input.fields()).all(|(out, field)| out.data_type() == field.data_type());
    if output.fields().len() != width + spec.aggregates.len() || !same {
        return Err(Error::invalid("an OVER aggregate must output its input columns followed by the aggregates"));
    }
    Ok(match &spec.mode {
        OverMode::EventTime | OverMode::ProcessingTime => {
            let ordered = Ordered::new(spec, input, output, range, ttl)?.with_user_calls(user_calls);
            Box::new(ordered.with_summaries(spec, summarizers))
        }
        OverMode::Updates { input: changes, update_before } => {
            let updating = Updating::new(spec, changes, *update_before, (input, output), range, summarizers)?;
            Box::new(updating.with_ttl(ttl)?.with_user_calls(spec, input, user_calls)?)
        }
    })
}
