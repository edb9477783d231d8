//! The options of the `filesystem` sink that decide when a part file is finished.

use std::time::Duration;

use weir_types::Result;
use weir_types::connector::OptionEffect::Operation;
use weir_types::connector::{OptionKind, OptionSpec};
use weir_types::graph::ConnectorSpec;

pub(crate) const FILE_SIZE: OptionSpec = OptionSpec::optional(
    "sink.rolling-policy.file-size",
    OptionKind::Size,
    "sink: the size at which a file is rolled; default 128 mb",
)
.affects(Operation);

pub(crate) const ROLLOVER_INTERVAL: OptionSpec = OptionSpec::optional(
    "sink.rolling-policy.rollover-interval",
    OptionKind::Duration,
    "sink: the age at which a file is rolled; default each checkpoint, or 30 min if a row format has another limit",
)
.affects(Operation);

pub(crate) const INACTIVITY_INTERVAL: OptionSpec = OptionSpec::optional(
    "sink.rolling-policy.inactivity-interval",
    OptionKind::Duration,
    "sink: a file is rolled after this long without writes; default 30 min",
)
.affects(Operation);

pub(crate) const AUTO_COMPACTION: OptionSpec = OptionSpec::optional(
    "auto-compaction",
    OptionKind::Boolean,
    "sink: write files of 'compaction.file-size', which end at a checkpoint unless a rollover interval is set; default false",
)
.affects(Operation);

pub(crate) const COMPACTION_FILE_SIZE: OptionSpec = OptionSpec::optional(
    "compaction.file-size",
    OptionKind::Size,
    "sink: the size of compacted files; default 'sink.rolling-policy.file-size'",
)
.affects(Operation);

const DEFAULT_BYTES: u64 = 128 << 20;
const DEFAULT_INTERVAL_MS: u64 = 30 * 60_000;

/// The limits at which a sink finishes a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RollingPolicy {
    /// The size limit.
    pub file_bytes: u64,
    /// The limit on the time since the file's first row.
    pub rollover_interval: Duration,
    /// The limit on the time since the file's last row.
    pub inactivity_interval: Duration,
    /// Whether a file continues after a checkpoint. Its rows then stay invisible until it reaches a limit.
    pub spans_checkpoints: bool,
}

impl RollingPolicy {
    /// Reads the policy of a table. Rows wait longer than a checkpoint only if the table says how long, or if it sets
    /// another limit with which they wait in Flink too.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a malformed option.
    pub fn of(table: &ConnectorSpec) -> Result<Self> {
        let interval =
            |option: OptionSpec| table.duration_ms(option.key, DEFAULT_INTERVAL_MS).map(Duration::from_millis);
        let compacts = table.boolean(AUTO_COMPACTION.key, false)?;
        let rolled_bytes = table.size(FILE_SIZE.key, DEFAULT_BYTES)?;
        let is_set = |option: OptionSpec| table.text(option.key).is_some();
        let has_other_limit = is_set(FILE_SIZE) || is_set(INACTIVITY_INTERVAL);
        Ok(Self {
            file_bytes: if compacts { table.size(COMPACTION_FILE_SIZE.key, rolled_bytes)? } else { rolled_bytes },
            rollover_interval: interval(ROLLOVER_INTERVAL)?,
            inactivity_interval: interval(INACTIVITY_INTERVAL)?,
            spans_checkpoints: is_set(ROLLOVER_INTERVAL) || (has_other_limit && !rolls_at_checkpoints_in_flink(table)),
        })
    }
}

/// Flink rolls compacted files and bulk formats at every checkpoint, whatever their limits are.
fn rolls_at_checkpoints_in_flink(table: &ConnectorSpec) -> bool {
    is_compacted(table) || matches!(table.text("format"), Some("parquet" | "avro"))
}

/// Returns whether a table sets `auto-compaction`.
pub fn is_compacted(table: &ConnectorSpec) -> bool {
    table.boolean(AUTO_COMPACTION.key, false) == Ok(true)
}

/// Returns a warning if a script from Flink would see later rows or more files than it expects.
pub(crate) fn warning(table: &ConnectorSpec) -> Option<String> {
    let rollover = ROLLOVER_INTERVAL.key;
    match table.text(rollover) {
        Some(interval) if rolls_at_checkpoints_in_flink(table) => Some(format!(
            "unlike in Flink, files continue across checkpoints, so their rows can stay invisible for {interval}; remove \
             '{rollover}' to see them at each checkpoint"
        )),
        _ if is_compacted(table) && table.text("sink.parallelism").is_some_and(|most| most != "1") => {
            Some("with 'sink.parallelism', 'auto-compaction' does not merge the files of different subtasks".to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filesystem::KIND;

    #[test]
    fn differences_from_flink_raise_a_warning() {
        let warning_for = |options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            warning(&ConnectorSpec { kind: KIND, options })
        };
        let rollover = (ROLLOVER_INTERVAL.key, "1 h");
        assert!(warning_for(&[("format", "parquet"), rollover]).unwrap().contains("invisible for 1 h"));
        assert!(
            warning_for(&[(AUTO_COMPACTION.key, "true"), ("sink.parallelism", "2")])
                .unwrap()
                .contains("does not merge")
        );
        assert_eq!([warning_for(&[("format", "csv"), rollover]), warning_for(&[("format", "parquet")])], [None, None]);
    }

    #[test]
    fn files_span_checkpoints_only_on_request() {
        let policy = |options: &[(&str, &str)]| {
            let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let policy = RollingPolicy::of(&ConnectorSpec { kind: KIND, options }).unwrap();
            (policy.spans_checkpoints, policy.file_bytes)
        };
        let compacted = (COMPACTION_FILE_SIZE.key, "7");
        assert_eq!(policy(&[]), (false, DEFAULT_BYTES));
        assert_eq!(policy(&[(AUTO_COMPACTION.key, "false"), compacted]), (false, DEFAULT_BYTES));
        assert_eq!(policy(&[(AUTO_COMPACTION.key, "true"), (FILE_SIZE.key, "5")]), (false, 5));
        assert_eq!(policy(&[(AUTO_COMPACTION.key, "true"), (FILE_SIZE.key, "5"), compacted]), (false, 7));
        assert_eq!(policy(&[(AUTO_COMPACTION.key, "true"), (ROLLOVER_INTERVAL.key, "1 h"), compacted]), (true, 7));
        assert_eq!(policy(&[("format", "json"), (FILE_SIZE.key, "5")]), (true, 5));
        assert_eq!(policy(&[("format", "parquet"), (FILE_SIZE.key, "5")]), (false, 5));
        assert_eq!(policy(&[("format", "parquet"), (ROLLOVER_INTERVAL.key, "1 h")]), (true, DEFAULT_BYTES));
        assert_eq!(policy(&[(INACTIVITY_INTERVAL.key, "1 min")]), (true, DEFAULT_BYTES));
    }
}
