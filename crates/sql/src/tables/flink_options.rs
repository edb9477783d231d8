//! Flink table options that the planner handles itself instead of passing them to a connector.

use std::sync::Arc;

use weir_types::access::Secret;
use weir_types::event_time::WatermarkLimits;
use weir_types::graph::{JobGraph, OperatorSpec, SourceSpec};
use weir_types::options::refused;
use weir_types::{Result, units};

use crate::error::{placed, refuse_if};
use crate::relations::Table;
use crate::settings::is_negative_duration;
use crate::syntax::TableOption;

const IDLE_TIMEOUT: &str = "scan.watermark.idle-timeout";
const MAX_AHEAD: &str = "scan.watermark.max-ahead";
const MAX_LAG: &str = "scan.watermark.max-lag";
const ALIGNMENT_GROUP: &str = "scan.watermark.alignment.group";
const MAX_DRIFT: &str = "scan.watermark.alignment.max-drift";
const UPDATE_INTERVAL: &str = "scan.watermark.alignment.update-interval";

/// Options that only tune Flink's implementation and do not affect results.
const IGNORED: [&str; 13] = [
    "scan.watermark.emit.strategy",
    "scan.parallelism",
    "source.report-statistics",
    "sink.shuffle-by-partition.enable",
    "compaction.parallelism",
    "parquet.batch-size",
    "parquet.block.size",
    "parquet.page.size",
    "parquet.page.row.count.limit",
    "parquet.dictionary.page.size",
    "parquet.enable.dictionary",
    "parquet.writer.max-padding",
    "parquet.writer.version",
];

/// Options that name or configure a Java class.
const OF_CLASSES: [&str; 3] = [
    "sink.partition-commit.policy.class",
    "sink.partition-commit.policy.class.parameters",
    "partition.time-extractor.class",
];

/// Rejects an option that needs a Java class.
pub(super) fn check_needs_no_class(option: &TableOption) -> Result<()> {
    let hint =
        "Weir runs no Java classes. Use the 'success-file' policy and 'partition.time-extractor.timestamp-pattern'.";
    refuse_if(OF_CLASSES.contains(&option.key.as_str()), option.location, &format!("option '{}'", option.key), hint)
}

/// Returns whether an option is ignored.
pub(crate) fn is_ignored(key: &str) -> bool {
    IGNORED.contains(&key)
}

/// Returns whether this module accepts an option.
pub(crate) fn is_known(key: &str) -> bool {
    [IDLE_TIMEOUT, MAX_AHEAD, MAX_LAG, ALIGNMENT_GROUP, MAX_DRIFT, UPDATE_INTERVAL].contains(&key) || is_ignored(key)
}

/// Returns the watermark limits that the options set, with `defaults` for the others.
pub(super) fn watermark_limits(
    options: &[(TableOption, Secret)],
    defaults: WatermarkLimits,
) -> Result<WatermarkLimits> {
    let group = options.iter().find(|(option, _)| option.key == ALIGNMENT_GROUP);
    Ok(WatermarkLimits {
        max_ahead_ms: duration_ms(options, MAX_AHEAD)?.or(defaults.max_ahead_ms),
        max_lag_ms: duration_ms(options, MAX_LAG)?.or(defaults.max_lag_ms),
        alignment_group: group.map(|(_, name)| name.reveal().to_owned()).or(defaults.alignment_group),
        max_drift_ms: duration_ms(options, MAX_DRIFT)?.or(defaults.max_drift_ms),
        update_interval_ms: duration_ms(options, UPDATE_INTERVAL)?.or(defaults.update_interval_ms),
        idle_timeout_ms: duration_ms(options, IDLE_TIMEOUT)?.or(defaults.idle_timeout_ms),
    })
}

fn duration_ms(options: &[(TableOption, Secret)], key: &str) -> Result<Option<u64>> {
    let Some((option, value)) = options.iter().find(|(option, _)| option.key == key) else { return Ok(None) };
    let value = value.reveal();
    if key == IDLE_TIMEOUT && is_negative_duration(value) {
        return Ok(Some(0));
    }
    let refuse = |why| placed(option.value_location, refused(key, value, why));
    units::option_duration_ms(value).map(Some).map_err(refuse)
}

/// Returns the job's idle timeout, which is the longest of its tables' timeouts. `set_ms` is the default for a table.
pub(crate) fn longest_idle_timeout_ms<'t>(tables: impl Iterator<Item = &'t Arc<Table>>, set_ms: u64) -> u64 {
    let timed = tables.filter(|table| table.watermark.is_some());
    timed.map(|table| table.watermark_limits.idle_timeout_ms.unwrap_or(set_ms)).max().unwrap_or(set_ms)
}

/// Gives a source its own idle timeout only if that differs from the job's. `set_ms` is the default for a table.
pub(crate) fn assign_idle_timeouts(graph: &mut JobGraph, set_ms: u64) {
    for operator in &mut graph.operators {
        if let OperatorSpec::Source(SourceSpec { watermark: Some(watermark), .. }) = &mut operator.spec {
            let own_ms = watermark.limits.idle_timeout_ms.unwrap_or(set_ms);
            watermark.limits.idle_timeout_ms = (own_ms != graph.options.source_idle_timeout_ms).then_some(own_ms);
        }
    }
}
