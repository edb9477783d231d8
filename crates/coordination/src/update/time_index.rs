//! Remembers past source positions with their watermarks, so that a replay can skip the input of closed windows.
//!
//! The index is only in the leader's memory. Losing it makes replays start earlier, and never changes results.

use std::collections::BTreeMap;

use weir_types::graph::JobGraph;
use weir_types::ids::OperatorUid;
use weir_types::snapshot::{SourcePositions, SplitPosition};

use super::UpdateInput;
use super::operators::uid;
use crate::checkpoint::Contents;
use crate::metadata::{JobRecord, State};

/// The internal job option with the number of the last update that changed the event times of a table.
const CLOCK_VERSION: &str = "$clock-version";

/// A sample of the positions in the snapshots of a job with windows. Older samples are further apart.
#[derive(Clone, Debug, Default)]
pub struct TimeIndex {
    clock_version: Option<String>,
    /// The samples by source and split, in the order of their watermarks.
    positions: BTreeMap<OperatorUid, BTreeMap<String, Vec<SplitPosition>>>,
    /// The lowest event time among the subtasks of each operator, in the newest snapshot.
    event_times: BTreeMap<OperatorUid, i64>,
}

impl TimeIndex {
    /// Adds a snapshot of a job that runs `graph`.
    pub(crate) fn record(&mut self, graph: &JobGraph, contents: &Contents) {
        if !graph.operators.iter().any(|operator| graph.windows_of(operator).is_some()) {
            *self = Self::default();
            return;
        }
        self.discard_outdated(graph);
        self.positions.retain(|uid, _| contents.sources.iter().any(|source| source.uid == *uid));
        self.insert(&contents.sources);
        self.positions.values_mut().flat_map(BTreeMap::values_mut).for_each(thin_out);
        self.event_times.clear();
        for part in &contents.operators {
            let time = self.event_times.entry(part.uid.clone()).or_insert(i64::MAX);
            *time = part.watermark_ms.min(*time);
        }
    }

    /// Adds the retained snapshots of the job's current version, which may be older than the leader.
    #[must_use]
    pub fn with_retained(mut self, state: &State, job: &JobRecord) -> Self {
        self.discard_outdated(&job.graph);
        state.snapshots_of_version(job).for_each(|entry| self.insert(&entry.sources));
        self
    }

    fn discard_outdated(&mut self, graph: &JobGraph) {
        let version = graph.options.other.get(CLOCK_VERSION);
        if self.clock_version.as_ref() != version {
            *self = Self { clock_version: version.cloned(), ..Self::default() };
        }
    }

    fn insert(&mut self, sources: &[SourcePositions]) {
        for source in sources {
            let splits = self.positions.entry(source.uid.clone()).or_default();
            for position in source.splits.iter().filter(|position| position.event_time_ms() > i64::MIN) {
                let samples = splits.entry(position.split.clone()).or_default();
                match samples.binary_search_by_key(&position.watermark_ms, |sample| sample.watermark_ms) {
                    Ok(index) if samples[index].offset <= position.offset => samples[index].clone_from(position),
                    Ok(_) => {}
                    Err(index) => samples.insert(index, position.clone()),
                }
            }
        }
    }

    /// Returns the known positions of a split, oldest first.
    pub(super) fn samples(&self, source: &str, split: &str) -> &[SplitPosition] {
        self.positions.get(source).and_then(|splits| splits.get(split)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn event_time_ms(&self, operator: &str) -> Option<i64> {
        self.event_times.get(operator).copied()
    }
}

/// Removes each sample that leaves a gap of at most half its age. The rest grow with the logarithm of the time span.
fn thin_out(samples: &mut Vec<SplitPosition>) {
    let Some(newest) = samples.last().map(|sample| sample.watermark_ms) else { return };
    for index in (1..samples.len() - 1).rev() {
        let later = samples[index + 1].watermark_ms;
        if later.abs_diff(samples[index - 1].watermark_ms) <= newest.abs_diff(later) / 2 {
            samples.remove(index);
        }
    }
}

/// Returns whether both versions read the same rows and watermarks from a source.
pub(super) fn has_same_clock(input: &UpdateInput<'_>, source: &str) -> bool {
    input.comparison.operator(source).is_some_and(|compared| compared.changed_results.is_none())
}

/// Records in the new graph whether the samples of the old version stay valid.
pub(super) fn set_clock_version(input: &UpdateInput<'_>, graph: &mut JobGraph) {
    let is_changed = input.job.sources.iter().any(|source| {
        graph.operators.iter().any(|operator| uid(operator) == source.uid) && !has_same_clock(input, &source.uid)
    });
    let old = input.job.graph.options.other.get(CLOCK_VERSION).cloned();
    let version = if is_changed { Some(input.number.to_string()) } else { old };
    graph.options.other.extend(version.map(|version| (CLOCK_VERSION.to_owned(), version)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_cover_every_age() {
        let mut samples = Vec::new();
        for watermark_ms in 0..=10_000 {
            samples.push(SplitPosition { watermark_ms, ..SplitPosition::new(String::new(), 0, None) });
            thin_out(&mut samples);
        }
        assert!(samples.len() < 50, "{}", samples.len());
        for age in 0..=10_000 {
            assert!(
                samples.iter().any(|sample| (age..=age * 3 / 2).contains(&(10_000 - sample.watermark_ms))),
                "{age}"
            );
        }
    }
}
