//! Stops the job while input arrives, and compares its output with the answer over the input that the savepoint covers.

use serde_json::Value;

use super::Run;
use crate::model::data::Dataset;
use crate::model::setup::Source;
use crate::model::step::{Lag, Volume};
use crate::system::deployment::{id_of, items};
use crate::system::{Failure, Result};

/// The number of writes during a stop. The barrier falls between two of them, or after the last.
const WRITES: usize = 6;

impl Run<'_> {
    /// Stops the job, and returns its savepoint. The output is compared once and without a wait, because it is final.
    pub(super) fn stop(&mut self) -> Result<String> {
        if !self.job.setup.has_comparable_snapshots() {
            return self.deployment.operate(&["stop"]).map(|savepoint| id_of(&savepoint));
        }
        let changes = self.data.advance(Volume::Medium, Lag::None);
        self.count_written(&changes);
        let Self { deployment, origin, data, .. } = &*self;
        let stopped = std::thread::scope(|scope| {
            let stop = scope.spawn(|| deployment.operate(&["stop"]));
            for part in 0..WRITES {
                for (table, changes) in data.tables.iter().zip(&changes) {
                    let some = &changes[changes.len() * part / WRITES..changes.len() * (part + 1) / WRITES];
                    origin.write(&deployment.cluster, table.name, some);
                }
            }
            stop.join().expect("no panic in a command")
        });
        let savepoint = id_of(&stopped?);
        self.deployment.eventually(|| self.deployment.job_in("STOPPED"))?;
        let snapshot = self.deployment.weir(&["snapshots", "inspect", &savepoint])?;
        let mut expectations = self.expectations_over(&self.covered_input(&snapshot));
        // The watermark of a topic waits for a check for new partitions, so it can lag behind the records.
        if matches!(self.job.setup.source, Source::Kafka | Source::UpsertKafka) && self.job.setup.uses_event_time() {
            let watermarks = items(&snapshot["operators"]).filter_map(|operator| operator["watermark_ms"].as_i64());
            let least_ms = watermarks.min().unwrap_or(0);
            expectations.iter_mut().for_each(|expectation| expectation.limit_event_time(least_ms / 1000));
        }
        self.compare(&expectations)
            .map_err(|Failure { symptom, detail }| symptom.with(format!("at savepoint {savepoint}: {detail}")))?;
        self.outcome.snapshots_compared += 1;
        Ok(savepoint)
    }

    fn covered_input(&self, snapshot: &Value) -> Dataset {
        self.data.prefix(|table, partition| {
            let name = format!("Source({}{table})", self.job.table_prefix);
            let sources = items(&snapshot["operators"]).filter(|operator| operator["name"] == name);
            let is_of_partition =
                |split: &&Value| split["split"].as_str().is_some_and(|name| name.ends_with(&partition.to_string()));
            let splits = sources.flat_map(|source| items(&source["splits"])).filter(is_of_partition);
            // The second topic of a table is empty.
            splits.filter_map(|split| split["offset"].as_u64()).max().unwrap_or(0)
        })
    }
}
