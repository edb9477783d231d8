//! The [summaries](crate::operators::aggregate::summary) of frames in time order, from which `PERCENTILE` is computed.

use std::collections::VecDeque;

use arrow::array::ArrayRef;
use weir_types::Result;
use weir_types::graph::OverSpec;

use super::frames::Slide;
use super::inserts::Ordered;
use super::queue::FrameState;
use super::running::Running;
use crate::operators::aggregate::bands::Bands;
use crate::operators::aggregate::summary::{Sample, Summarizer, SummaryColumn};

/// The number of rows from which a frame has bands. A shorter one is sorted for each result.
const BANDED_ROWS_MIN: usize = 32;

/// The number of fractions up to which a summary is so small that the size of a batch need not allow for it.
const FRACTIONS_MAX: usize = 128;

impl Ordered {
    /// Makes the operator emit summaries instead of lists where it can update them incrementally. It must have no state yet.
    pub(super) fn with_summaries(mut self, spec: &OverSpec, summarizers: &[Summarizer]) -> Self {
        let mut summarizers = summarizers.to_vec();
        summarizers.retain(|summarizer| summarizer.fractions.len() <= FRACTIONS_MAX);
        if summarizers.is_empty() {
            return self;
        }
        for summarizer in &summarizers {
            let earlier = spec.aggregates[..summarizer.column - self.width].iter();
            // The user-defined calls over bounded frames are computed separately.
            let call = earlier.filter(|call| self.totals.is_some() || call.user_function().is_none()).count();
            self.calls.summarizers[call] = Some(summarizer.clone());
        }
        if let Some(totals) = self.totals.take() {
            let of_totals =
                |summarizer: &Summarizer| summarizer.moved_to(summarizer.column - self.width + spec.keys.len());
            self.totals = Some(totals.with_summaries(&Vec::from_iter(summarizers.iter().map(of_totals))));
        } else if let Some(running) = Running::new(&self.calls) {
            self.running = Some(running);
        } else {
            self.calls.summarizers.fill(None);
            return self;
        }
        self.output = Summarizer::schema_with(&summarizers, &self.output);
        self
    }
}

/// The values of one key's frame.
#[derive(Debug, Default)]
struct FrameSamples {
    /// One sample for each row, oldest first.
    samples: VecDeque<Sample>,
    bands: Option<Bands>,
}

impl FrameState for FrameSamples {
    fn clear(&mut self) {
        self.samples.clear();
        self.bands = None;
    }

    fn len(&self) -> usize {
        self.samples.len()
    }

    fn bytes(&self) -> usize {
        self.samples.capacity() * size_of::<Sample>() + self.bands.as_ref().map_or(0, Bands::bytes)
    }
}

impl FrameSamples {
    /// Updates the bands after a change of `samples`.
    fn record(&mut self, sample: Sample, is_added: bool, fractions: &[f64]) {
        self.bands.iter_mut().for_each(|bands| bands.change(sample, is_added));
        self.bands.take_if(|bands| !bands.refresh(fractions));
        if self.bands.is_none() && self.samples.len() >= BANDED_ROWS_MIN {
            let mut bands = Bands::new(self.samples.iter().copied().collect(), fractions);
            self.bands = bands.refresh(fractions).then_some(bands);
        }
    }
}

/// Returns the summary of each frame. `values` has the argument of each row, and `passes` applies the call's filter.
pub(super) fn slide_summaries(
    summarizer: &Summarizer,
    values: &ArrayRef,
    passes: impl Fn(usize) -> bool,
    slide: &mut impl Slide,
) -> Result<ArrayRef> {
    let samples = summarizer.samples(values)?;
    let add = |frame: &mut FrameSamples, row: usize| {
        let sample = if passes(row) { samples[row] } else { Sample { weight: 0, ..samples[row] } };
        frame.samples.push_back(sample);
        frame.record(sample, true, &summarizer.fractions);
    };
    let remove = |frame: &mut FrameSamples, _row: usize| {
        if let Some(sample) = frame.samples.pop_front() {
            frame.record(sample, false, &summarizer.fractions);
        }
    };
    let mut column = SummaryColumn::default();
    slide.moving(add, remove, |_, frame| {
        match &frame.bands {
            Some(bands) => column.push(bands.summary()),
            None => column.push(&summarizer.summarize(&Vec::from_iter(frame.samples.iter().copied()))),
        }
        Ok(())
    })?;
    column.finish()
}
