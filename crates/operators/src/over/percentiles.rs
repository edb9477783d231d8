//! The [summaries](crate::aggregate::summary) of frames, from which `PERCENTILE` is computed.

use arrow::array::ArrayRef;
use weir_types::graph::{AggregateSpec, OverSpec};
use weir_types::{Error, Result};

use super::frame_values::FrameValues;
use super::frames::{Calls, Slide};
use super::inserts::Ordered;
use super::running::Running;
use crate::aggregate::plan::Plan;
use crate::aggregate::summary::{Sample, Summarizer, SummaryColumn};
use crate::aggregate::table::Input;

/// The number of fractions up to which a summary is so small that the size of a batch need not allow for it.
const FRACTIONS_MAX: usize = 128;

impl Calls {
    /// Replaces lists by summaries, and returns the summarizers that it has assigned. `is_own` selects these calls among those
    /// of `spec`, whose first result is the output column `first`.
    pub(super) fn assign_summarizers(
        &mut self,
        summarizers: &[Summarizer],
        (spec, first): (&OverSpec, usize),
        is_own: impl Fn(&AggregateSpec) -> bool,
    ) -> Vec<Summarizer> {
        let mut summarizers = summarizers.to_vec();
        summarizers.retain(|summarizer| summarizer.fractions.len() <= FRACTIONS_MAX);
        for summarizer in &summarizers {
            let call = spec.aggregates[..summarizer.column - first].iter().filter(|call| is_own(call)).count();
            self.summarizers[call] = Some(summarizer.clone());
        }
        summarizers
    }

    /// Returns to lists if another call reads whole frames anyway. Returns whether the summarizers remain.
    pub(super) fn keep_summarizers_if_incremental(&mut self) -> bool {
        let are_incremental = self.are_incremental();
        if !are_incremental {
            self.summarizers.fill(None);
        }
        are_incremental
    }
}

impl Ordered {
    /// Makes the operator emit summaries instead of lists where it can update them incrementally. It must have no state yet.
    pub(super) fn with_summaries(mut self, spec: &OverSpec, summarizers: &[Summarizer]) -> Self {
        // The user-defined calls over bounded frames are computed separately.
        let is_own = |call: &AggregateSpec| self.totals.is_some() || call.user_function().is_none();
        let summarizers = self.calls.assign_summarizers(summarizers, (spec, self.width), is_own);
        if summarizers.is_empty() {
            return self;
        }
        if let Some(totals) = self.totals.take() {
            let of_totals =
                |summarizer: &Summarizer| summarizer.moved_to(summarizer.column - self.width + spec.keys.len());
            self.totals = Some(totals.with_summaries(&Vec::from_iter(summarizers.iter().map(of_totals))));
        } else if self.calls.keep_summarizers_if_incremental() {
            self.running = Running::new(&self.calls);
        } else {
            return self;
        }
        self.output = Summarizer::schema_with(&summarizers, &self.output);
        self
    }
}

/// Returns the sample of each row for call `index` of the plan.
pub(super) fn samples_of(
    summarizer: &Summarizer,
    (plan, index): (&Plan, usize),
    columns: &[ArrayRef],
) -> Result<Vec<Sample>> {
    let argument = plan.calls[index].argument.ok_or_else(|| Error::invalid("PERCENTILE needs an argument"))?;
    summarizer.samples(&columns[plan.arguments[argument]])
}

/// Returns the summary of each frame for call `index` of the plan. `input` is the converted form of `columns`.
pub(super) fn slide_summaries(
    summarizer: &Summarizer,
    (plan, index): (&Plan, usize),
    (columns, input): (&[ArrayRef], &Input),
    frames: &mut impl Slide,
) -> Result<ArrayRef> {
    let call = &plan.calls[index];
    let mut samples = samples_of(summarizer, (plan, index), columns)?;
    let set = plan.set_of(index).map(|set| &input.sets[set]);
    if set.is_some() {
        // The two zeros are one distinct value, which must leave a frame as the sample with which it has entered.
        samples.iter_mut().filter(|sample| sample.number() == 0.0).for_each(|sample| sample.value = 0);
    }
    let change = |frame: &mut FrameValues, row: usize, is_added| {
        frame.count_row(is_added);
        let counts = samples[row].weight > 0 && input.passes(call.filter, row as u32);
        if counts && set.is_none_or(|set| frame.distinct.change(set, row, is_added)) {
            frame.ranked.change(samples[row], is_added);
        }
    };
    let mut column = SummaryColumn::default();
    frames.moving(change, |_, frame| {
        let summary = frame.ranked.summary(&summarizer.fractions);
        column.push(&summary.ok_or_else(|| Error::internal("a percentile is among the values that are on disk"))?);
        Ok(())
    })?;
    column.finish()
}
