//! Finds the key that most of a subtask's rows have, for the diagnosis of skew.
//!
//! The sampler looks at a few rows per second, so its cost does not depend on the number of rows or keys.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::array::RecordBatch;
use tokio::time::Instant;
use weir_operators::dead_letters::as_json;
use weir_types::graph::Exchange;
use weir_types::ids::{OperatorId, Parallelism, truncated};

use crate::runtime::load::LoadMeter;
use crate::runtime::plan::SubtaskPlan;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The number of samples from which one result is derived.
const SAMPLES: usize = 32;
/// A key is frequent if it has this many of the samples.
const FREQUENT_SAMPLES: usize = SAMPLES / 4;
const KEY_BYTES_MAX: usize = 256;
/// A prime by which the position of the sampled row advances, so that it does not follow a pattern in the batches.
const STRIDE: usize = 7919;

/// Samples the keys of the rows that a subtask receives.
#[derive(Debug, Default)]
pub(crate) struct KeySampler {
    /// The key columns of each input that is partitioned by key.
    keys: BTreeMap<usize, Vec<usize>>,
    due_at: Option<Instant>,
    counts: BTreeMap<String, usize>,
    samples: usize,
}

impl KeySampler {
    /// Creates the sampler of a chain whose first operator is `head`.
    pub(crate) fn of(plan: &SubtaskPlan, head: OperatorId) -> Self {
        let edges = plan.graph.inputs(head).filter(|_| plan.chain.parallelism > Parallelism::ONE);
        let keys = edges.filter_map(|edge| match &edge.exchange {
            Exchange::Hash { keys } if !keys.is_empty() => Some((edge.input, keys.clone())),
            _ => None,
        });
        Self { keys: keys.collect(), ..Self::default() }
    }

    /// Takes a sample from a batch if one is due, and reports each result to `meter`.
    pub(crate) fn sample(&mut self, input: usize, rows: &RecordBatch, meter: &LoadMeter) {
        let Some(columns) = self.keys.get(&input).filter(|_| rows.num_rows() > 0) else { return };
        let now = Instant::now();
        if self.due_at.is_some_and(|at| now < at) {
            return;
        }
        self.due_at = Some(now + SAMPLE_INTERVAL);
        let row = rows.slice(self.samples * STRIDE % rows.num_rows(), 1);
        let Some(key) = row.project(columns).ok().as_ref().and_then(as_json) else { return };
        *self.counts.entry(truncated(&key, KEY_BYTES_MAX).to_owned()).or_default() += 1;
        self.samples += 1;
        if self.samples == SAMPLES {
            self.samples = 0;
            let frequent = std::mem::take(&mut self.counts).into_iter().filter(|(_, count)| *count >= FREQUENT_SAMPLES);
            meter.set_frequent_key(frequent.max_by_key(|(_, count)| *count).map(|(key, _)| key));
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::ids::Attempt;

    use super::*;
    use crate::fixtures::rows;

    #[test]
    fn a_key_is_reported_only_while_it_is_frequent() {
        let meter = LoadMeter::default();
        meter.start(Attempt(1));
        meter.measure(|| ());
        let mut sampler = KeySampler { keys: BTreeMap::from([(0, vec![0])]), ..KeySampler::default() };
        let mut reported = Vec::new();
        for period in [2, 1_000] {
            let batch = rows(&Vec::from_iter((0..999).map(|key| (if key % period == 0 { 7 } else { key }, 0))));
            for _ in 0..SAMPLES {
                sampler.sample(0, &batch, &meter);
                sampler.due_at = None;
            }
            reported.push(meter.report(Instant::now()).unwrap().frequent_key);
        }
        assert!(matches!(&reported[..], [Some(key), None] if key.ends_with(":7}")), "{reported:?}");
    }
}
