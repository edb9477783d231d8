//! Flink table options that the planner handles itself instead of passing them to a connector.

use std::sync::Arc;

use weir_types::access::Secret;
use weir_types::event_time::WatermarkLimits;
use weir_types::options::refused;
use weir_types::{Result, units};

use crate::error::{placed, refuse_if, unsupported};
use crate::relations::Table;
use crate::syntax::TableOption;

const IDLE_TIMEOUT: &str = "scan.watermark.idle-timeout";
const MAX_AHEAD: &str = "scan.watermark.max-ahead";
const ALIGNMENT_GROUP: &str = "scan.watermark.alignment.group";
const MAX_DRIFT: &str = "scan.watermark.alignment.max-drift";
const UPDATE_INTERVAL: &str = "scan.watermark.alignment.update-interval";

/// Options that only tune Flink's implementation and do not affect results.
const IGNORED: [&str; 15] = [
    "scan.watermark.emit.strategy",
    "scan.parallelism",
    "source.report-statistics",
    "sink.shuffle-by-partition.enable",
    "auto-compaction",
    "compaction.file-size",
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
pub(super) fn is_known(key: &str) -> bool {
    [IDLE_TIMEOUT, MAX_AHEAD, ALIGNMENT_GROUP, MAX_DRIFT, UPDATE_INTERVAL].contains(&key) || is_ignored(key)
}

/// Returns the idle timeout that the options set, if any.
pub(super) fn idle_timeout_ms(options: &[(TableOption, Secret)]) -> Result<Option<u64>> {
    duration_ms(options, IDLE_TIMEOUT)
}

/// Returns the watermark limits that the options set, with `defaults` for the others.
pub(super) fn watermark_limits(
    options: &[(TableOption, Secret)],
    defaults: WatermarkLimits,
) -> Result<WatermarkLimits> {
    let group = options.iter().find(|(option, _)| option.key == ALIGNMENT_GROUP);
    Ok(WatermarkLimits {
        max_ahead_ms: duration_ms(options, MAX_AHEAD)?.or(defaults.max_ahead_ms),
        alignment_group: group.map(|(_, name)| name.reveal().to_owned()).or(defaults.alignment_group),
        max_drift_ms: duration_ms(options, MAX_DRIFT)?.or(defaults.max_drift_ms),
        update_interval_ms: duration_ms(options, UPDATE_INTERVAL)?.or(defaults.update_interval_ms),
    })
}

fn duration_ms(options: &[(TableOption, Secret)], key: &str) -> Result<Option<u64>> {
    let Some((option, value)) = options.iter().find(|(option, _)| option.key == key) else { return Ok(None) };
    let value = value.reveal();
    let refuse = |why| placed(option.value_location, refused(key, value, why));
    units::option_duration_ms(value).map(Some).map_err(refuse)
}

/// Returns the job's idle timeout, on which all tables with a watermark must agree. `set_ms` is the default for a
/// table.
pub(crate) fn common_idle_timeout_ms<'t>(tables: impl Iterator<Item = &'t Arc<Table>>, set_ms: u64) -> Result<u64> {
    let mut timed = tables.filter(|table| table.watermark.is_some());
    let timeout_ms = |table: &Table| table.idle_timeout_ms.unwrap_or(set_ms);
    let Some(first) = timed.next() else { return Ok(set_ms) };
    match timed.find(|other| timeout_ms(other) != timeout_ms(first)) {
        None => Ok(timeout_ms(first)),
        Some(other) => Err(unsupported(
            other.location,
            format!("using different values of '{IDLE_TIMEOUT}' for tables {} and {}", other.name, first.name),
            "Use the same value for both, or SET 'table.exec.source.idle-timeout' for all tables.",
        )),
    }
}
