//! Options of Flink's tables that are no connector's affair here.

use std::sync::Arc;

use weir_types::options::refused;
use weir_types::{Result, units};

use crate::error::{placed, refuse_if, unsupported};
use crate::relations::Table;
use crate::syntax::TableOption;

const IDLE_TIMEOUT: &str = "scan.watermark.idle-timeout";

/// Options that say how Flink goes about its work: results are the same without.
const IGNORED: [&str; 18] = [
    "scan.watermark.emit.strategy",
    "scan.watermark.alignment.group",
    "scan.watermark.alignment.max-drift",
    "scan.watermark.alignment.update-interval",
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

/// Whether an option has no effect.
pub(crate) fn is_ignored(key: &str) -> bool {
    IGNORED.contains(&key)
}

/// Whether an option is one of these.
pub(super) fn is_known(key: &str) -> bool {
    key == IDLE_TIMEOUT || is_ignored(key)
}

/// After how long a partition is idle, if options say so.
pub(super) fn idle_timeout_ms(options: &[(TableOption, String)]) -> Result<Option<u64>> {
    let Some((option, value)) = options.iter().find(|(option, _)| option.key == IDLE_TIMEOUT) else { return Ok(None) };
    let refuse = |why| placed(option.value_location, refused(IDLE_TIMEOUT, value, why));
    units::option_duration_ms(value).map(Some).map_err(refuse)
}

/// The one timeout that a job has for all the tables that it reads, where it is `set_ms` for those that do not say.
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
