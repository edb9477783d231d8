//! Translates `SET 'key' = 'value'` statements, which use Flink's keys, to job options.

mod autoscaler;
mod fixtures;
mod functions;
mod ignored;
mod mini_batch;
mod restart;

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::graph::{CHECKPOINTS_RETAINED_MAX, CheckpointRetention, JobOptions};
use weir_types::ids::Parallelism;
use weir_types::options::refused;
use weir_types::restore::ClaimMode;
use weir_types::transaction::IGNORE_LOST_OUTPUT;
use weir_types::{Error, Result, units};

pub use self::fixtures::Fixtures;
use crate::error::nearest;
pub use functions::AGGREGATE_STATE;
pub(crate) use functions::{FunctionSettings, JARS};

/// The option that lists the CDC tables whose changelog mode is `upsert` unless they specify one. The JobManager adds
/// those whose database logs no old rows.
pub const UPSERT_TABLES: &str = "table.exec.source.upsert-tables";

/// The option that lists the CDC tables whose primary key is ignored. The JobManager adds those whose database checks the
/// key only at the end of a statement, so that two rows can have it meanwhile.
pub const KEYLESS_TABLES: &str = "table.exec.source.keyless-tables";

/// The effective settings, and the warnings about them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) options: JobOptions,
    pub(crate) name: Option<String>,
    pub(crate) warnings: Vec<String>,
    /// Whether aggregates are split into a local and a global phase. If `None`, they are split at a parallelism above
    /// 1.
    pub(crate) two_phases: Option<bool>,
    /// Whether a restored job takes ownership of its snapshot.
    pub(crate) claim_mode: ClaimMode,
    /// Whether rows with NULL in a NOT NULL column are dropped instead of failing the job.
    pub(crate) drops_nulls: bool,
    /// Whether upsert materialization is disabled, so that changes reach PRIMARY KEY sinks in arrival order.
    pub(crate) as_they_come: bool,
    pub(crate) temporal_filters: TemporalFilters,
    /// The opposite of [`PRESERVE_KEYS`].
    pub(crate) expires_keyed_rows: bool,
    /// `table.exec.state.watermark-cleanup`.
    pub(crate) frees_passed_keys: bool,
    /// See [`VIEW_TIME_ZONE`].
    pub(crate) view_time_zone: Option<String>,
    /// See [`LEGACY_TYPES`].
    pub(crate) has_legacy_types: bool,
    /// See [`PERCENTILE_PUSHDOWN`].
    pub(crate) percentile_pushdown: PercentilePushdown,
    /// Whether [`WINDOW_ASSIGNER`] is disabled.
    pub(crate) computes_window_keys: bool,
    /// Whether join reordering is disabled.
    pub(crate) keeps_order: bool,
    /// See [`AGGREGATE_BEFORE_JOIN`].
    pub(crate) aggregates_before_joins: bool,
    /// Whether a restored job chooses its join order like a new job, ignoring the order in its snapshot.
    pub(crate) plans_anew: bool,
    /// See [`DML_SYNC`].
    pub(crate) is_dml_sync: bool,
    /// Whether statements run in batch mode, which emits only final results.
    pub(crate) is_batch: bool,
    /// The LIMIT of a batch statement that has ORDER BY, but neither LIMIT nor OFFSET.
    pub(crate) default_sort_limit: Option<u64>,
    /// Whether the events of a change table may be repeated, so that its rows must be tracked by primary key.
    pub(crate) deduplicates_changes: bool,
    /// See [`UPSERT_TABLES`].
    pub(crate) upsert_tables: Vec<String>,
    /// See [`KEYLESS_TABLES`].
    pub(crate) keyless_tables: Vec<String>,
    /// Whether window aggregates emit their results while the windows are open.
    fires_early: bool,
    /// See [`WORKING_DIRECTORY`].
    pub(crate) working_directory: Option<String>,
    /// The files that replace the tables in a test.
    pub(crate) fixtures: Option<Arc<Fixtures>>,
    /// The snapshot from which the job starts.
    pub(crate) restore: RestoreOptions,
    /// The options of user-defined functions.
    pub(crate) functions: FunctionSettings,
    /// The checkpoint interval, unless it is the default.
    pub(crate) explicit_interval_ms: Option<u64>,
    is_unaligned: bool,
    /// The time for which an unaligned checkpoint tries to stay aligned.
    aligned_timeout_ms: u64,
    restart: restart::Restart,
    mini_batch: mini_batch::MiniBatchSettings,
    autoscaler: autoscaler::AutoscalerSettings,
}

const IDLE_TIMEOUT: &str = "table.exec.source.idle-timeout";

/// The options that start a job from a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The id, name or directory of the snapshot.
    pub snapshot: Option<String>,
    /// Whether state that matches no operator is dropped.
    pub allow_non_restored_state: bool,
}

/// The older and the newer key of the option that names the snapshot to restore.
pub const RESTORE_PATHS: [&str; 2] = ["execution.savepoint.path", "execution.state-recovery.path"];

/// The option that makes each statement wait until the job of the preceding INSERT has finished.
const DML_SYNC: &str = "table.dml-sync";

/// The option that restores the behaviour of earlier releases: some decimals are narrower, and writes are not
/// truncated.
pub const LEGACY_TYPES: &str = "table.legacy-types";

/// The option for the session time zone.
pub const LOCAL_TIME_ZONE: &str = "table.local-time-zone";

/// The option that replaces the session time zone in materialized views. The query server sets it to a client's `TimeZone`.
pub const VIEW_TIME_ZONE: &str = "table.materialized-view.time-zone";

/// The option that computes the percentiles of an aggregation before the subqueries and `OVER` calls of its query. Earlier
/// releases passed the lists of values through these operators, which stored them.
pub const PERCENTILE_PUSHDOWN: &str = "table.optimizer.percentile-pushdown-enabled";

/// The aggregations whose percentiles [`PERCENTILE_PUSHDOWN`] computes early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PercentilePushdown {
    /// `GROUP BY` and `OVER`.
    #[default]
    Everywhere,
    /// Only `GROUP BY`. The value `true` means this, because the snapshots of scripts that set it have this plan.
    AfterGroups,
    Nowhere,
}

/// The option that gives an aggregation with a group per window an operator that assigns the windows, so that an update can
/// change them. Earlier releases computed their bounds with expressions.
pub const WINDOW_ASSIGNER: &str = "table.optimizer.window-assigner-enabled";

/// The option that lets a join store partial results instead of the rows that a later operator aggregates.
pub(crate) const AGGREGATE_BEFORE_JOIN: &str = "table.optimizer.aggregate-before-join-enabled";

/// The option that selects where comparisons with the clock are kept up to date.
pub const TEMPORAL_FILTERS: &str = "table.exec.temporal-filters";
/// Whether state is exempt from the TTL where its expiry could break the key of a table.
pub(crate) const PRESERVE_KEYS: &str = "table.exec.state.preserve-keys";

/// The values of [`TEMPORAL_FILTERS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TemporalFilters {
    /// In materialized tables, and over updating input.
    #[default]
    Auto,
    Always,
    Never,
}

/// The option for the directory against which `FROM 'file'` resolves a relative path.
pub const WORKING_DIRECTORY: &str = "sql-client.working-directory";

/// The option with which `weir apply` marks a job, and recognises its script later.
pub const APPLY_DIGEST: &str = "sql-client.apply-digest";

/// A string option: its key, a description of valid values, and a setter that returns `None` for an invalid value.
type TextKey = (&'static str, &'static str, fn(&mut Settings, &str) -> Option<()>);
/// A duration option. It is like `TextKey`, but the setter takes milliseconds.
type SpanKey = (&'static str, &'static str, fn(&mut Settings, u64) -> Option<()>);

/// The string options, except those of restart strategies and functions.
const TEXTS: &[TextKey] = &[
    ("parallelism.default", "a positive integer", |settings, value| {
        settings.options.parallelism = Parallelism::new(value.parse().ok()?).ok()?;
        Some(())
    }),
    ("table.exec.resource.default-parallelism", "a positive integer", |settings, value| {
        settings.options.parallelism = Parallelism::new(value.parse().ok()?).ok()?;
        Some(())
    }),
    ("parallelism.min", "a positive integer", |settings, value| {
        settings.options.parallelism_min = Some(Parallelism::new(value.parse().ok()?).ok()?);
        Some(())
    }),
    ("pipeline.name", "a string", |settings, value| {
        settings.name = Some(value.to_owned());
        Some(())
    }),
    ("execution.checkpointing.num-retained", RETAINED, retained),
    ("state.checkpoints.num-retained", RETAINED, retained),
    ("execution.checkpointing.tolerable-failed-checkpoints", "a number", |settings, value| {
        settings.options.checkpoint_failures_tolerated = Some(value.parse().ok()?);
        Some(())
    }),
    ("execution.checkpointing.incremental", "'true' or 'false'", incremental),
    ("execution.checkpointing.unaligned.enabled", "'true' or 'false'", unaligned),
    ("execution.checkpointing.unaligned", "'true' or 'false'", unaligned),
    ("state.backend.incremental", "'true' or 'false'", incremental),
    (IGNORE_LOST_OUTPUT, "'true' or 'false'", |settings, value| {
        if value.to_lowercase().parse().ok()? {
            settings.options.other.insert(IGNORE_LOST_OUTPUT.to_owned(), "true".to_owned());
        } else {
            settings.options.other.remove(IGNORE_LOST_OUTPUT);
        }
        Some(())
    }),
    // Both modes are accepted, because exactly-once also satisfies at-least-once.
    ("execution.checkpointing.mode", "'EXACTLY_ONCE' or 'AT_LEAST_ONCE'", |_, value| {
        is_one_of(&value.replace('-', "_"), &["EXACTLY_ONCE", "AT_LEAST_ONCE"])
    }),
    (LOCAL_TIME_ZONE, "an IANA name such as 'Europe/Berlin'", |settings, value| {
        let zone = if value == "default" { "UTC" } else { value };
        settings.options.local_time_zone = weir_functions::time::zone(zone)?.name().to_owned();
        Some(())
    }),
    (VIEW_TIME_ZONE, "an IANA name such as 'Europe/Berlin'", |settings, value| {
        settings.view_time_zone = Some(weir_functions::time::zone(value)?.name().to_owned());
        Some(())
    }),
    ("table.optimizer.agg-phase-strategy", "'AUTO', 'TWO_PHASE' or 'ONE_PHASE'", |settings, value| {
        settings.two_phases = match value.to_uppercase().as_str() {
            "AUTO" => None,
            "TWO_PHASE" => Some(true),
            "ONE_PHASE" => Some(false),
            _ => return None,
        };
        Some(())
    }),
    ("table.optimizer.join-reorder-enabled", "'true' or 'false'", |settings, value| {
        settings.keeps_order = value.eq_ignore_ascii_case("false");
        // Accept any value, for compatibility with scripts from when this option was ignored.
        Some(())
    }),
    (AGGREGATE_BEFORE_JOIN, "'true' or 'false'", |settings, value| {
        settings.aggregates_before_joins = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    (WINDOW_ASSIGNER, "'true' or 'false'", |settings, value| {
        settings.computes_window_keys = !value.to_lowercase().parse::<bool>().ok()?;
        Some(())
    }),
    (TEMPORAL_FILTERS, "'AUTO', 'ALWAYS' or 'NEVER'", |settings, value| {
        settings.temporal_filters = match value.to_uppercase().as_str() {
            "AUTO" => TemporalFilters::Auto,
            "ALWAYS" => TemporalFilters::Always,
            "NEVER" => TemporalFilters::Never,
            _ => return None,
        };
        Some(())
    }),
    (PRESERVE_KEYS, "'true' or 'false'", |settings, value| {
        settings.expires_keyed_rows = !value.to_lowercase().parse::<bool>().ok()?;
        Some(())
    }),
    ("table.exec.state.watermark-cleanup", "'true' or 'false'", |settings, value| {
        settings.frees_passed_keys = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    (PERCENTILE_PUSHDOWN, "'ALL', 'true' or 'false'", |settings, value| {
        settings.percentile_pushdown = match value.to_lowercase().as_str() {
            "all" => PercentilePushdown::Everywhere,
            "true" => PercentilePushdown::AfterGroups,
            "false" => PercentilePushdown::Nowhere,
            _ => return None,
        };
        Some(())
    }),
    ("execution.state-recovery.joins", "'KEEP' or 'PLAN_ANEW'", |settings, value| {
        settings.plans_anew = value.eq_ignore_ascii_case("PLAN_ANEW");
        is_one_of(value, &["KEEP", "PLAN_ANEW"])
    }),
    (RESTORE_PATHS[0], SNAPSHOT, restore_path),
    (RESTORE_PATHS[1], SNAPSHOT, restore_path),
    ("execution.savepoint.ignore-unclaimed-state", "'true' or 'false'", ignore_unclaimed_state),
    ("execution.state-recovery.ignore-unclaimed-state", "'true' or 'false'", ignore_unclaimed_state),
    ("execution.state-recovery.claim-mode", CLAIM_MODES, claim_mode),
    ("execution.savepoint-restore-mode", CLAIM_MODES, claim_mode),
    ("execution.runtime-mode", "'streaming' or 'batch'", |settings, value| {
        settings.is_batch = value.eq_ignore_ascii_case("batch");
        is_one_of(value, &["streaming", "batch"])
    }),
    ("table.exec.sort.default-limit", "a number of rows, or '-1' for no limit", |settings, value| {
        settings.default_sort_limit = u64::try_from(value.parse::<i32>().ok()?).ok().and_then(positive);
        Some(())
    }),
    (WORKING_DIRECTORY, "a directory", |settings, value| {
        settings.working_directory = Some(value.to_owned());
        (!value.is_empty()).then_some(())
    }),
    (Fixtures::OPTION, "the value that `weir test` gives it", |settings, value| {
        settings.fixtures = Some(Arc::new(Fixtures::parse(value)?));
        Some(())
    }),
    (APPLY_DIGEST, "a string", |_, _| Some(())),
    ("sql-client.execution.result-mode", "a string", |_, _| Some(())),
    ("table.exec.sink.not-null-enforcer", "'ERROR' or 'DROP'", |settings, value| {
        settings.drops_nulls = value.eq_ignore_ascii_case("DROP");
        is_one_of(value, &["ERROR", "DROP"])
    }),
    ("table.exec.sink.upsert-materialize", "'AUTO', 'FORCE' or 'NONE'", |settings, value| {
        settings.as_they_come = value.eq_ignore_ascii_case("NONE");
        is_one_of(value, &["AUTO", "FORCE", "NONE"])
    }),
    ("table.exec.source.cdc-events-duplicate", "'true' or 'false'", |settings, value| {
        settings.deduplicates_changes = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    (UPSERT_TABLES, "names of tables, separated by semicolons", |settings, value| {
        settings.upsert_tables = value.split(';').map(str::to_owned).collect();
        Some(())
    }),
    (KEYLESS_TABLES, "names of tables, separated by semicolons", |settings, value| {
        settings.keyless_tables = value.split(';').map(str::to_owned).collect();
        Some(())
    }),
    ("table.exec.emit.early-fire.enabled", "'true' or 'false'", |settings, value| {
        settings.fires_early = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    ("table.exec.source.lateness", "'OPERATOR' or 'PARTITION'", |settings, value| {
        settings.options.event_time.has_partition_lateness = value.eq_ignore_ascii_case("PARTITION");
        is_one_of(value, &["OPERATOR", "PARTITION"])
    }),
    (DML_SYNC, "'true' or 'false'", |settings, value| {
        settings.is_dml_sync = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    (LEGACY_TYPES, "'true' or 'false'", |settings, value| {
        settings.has_legacy_types = value.to_lowercase().parse().ok()?;
        Some(())
    }),
    // These options affect results or retained data, so only the values that Weir implements are accepted.
    (
        "execution.checkpointing.externalized-checkpoint-retention",
        "'NO_EXTERNALIZED_CHECKPOINTS', 'DELETE_ON_CANCELLATION' or 'RETAIN_ON_CANCELLATION'",
        |settings, value| {
            let named = |(name, _): &(&str, CheckpointRetention)| value.eq_ignore_ascii_case(name);
            settings.options.checkpoint_retention = CheckpointRetention::ALL.into_iter().find(named)?.1;
            Some(())
        },
    ),
    (
        "table.exec.sink.nested-constraint-enforcer",
        "'IGNORE': NOT NULL within a ROW, ARRAY or MAP is not checked",
        |_, value| is_one_of(value, &["IGNORE"]),
    ),
    ("table.exec.sink.require-on-conflict", "'false': ON CONFLICT is optional", |_, value| {
        is_one_of(value, &["false"])
    }),
    (
        "table.exec.sink.type-length-enforcer",
        "'IGNORE'; CAST(x AS VARCHAR(n)) truncates a string, and CAST(x AS CHAR(n)) also pads it",
        |_, value| is_one_of(value, &["IGNORE"]),
    ),
    (
        "table.optimizer.non-deterministic-update.strategy",
        "'IGNORE': the results of RAND, UUID and lookups may differ when a row is updated",
        |_, value| is_one_of(value, &["IGNORE"]),
    ),
    ("table.column-expansion-strategy", "'': * expands to all columns; list the columns that you need", |_, value| {
        value.is_empty().then_some(())
    }),
    ("table.exec.emit.late-fire.enabled", "'false'; 'late-rows.table' keeps late rows", |_, value| {
        is_one_of(value, &["false"])
    }),
    ("table.sql-dialect", "'default'", |_, value| is_one_of(value, &["default"])),
    ("table.optimizer.ignore-query-hints", "'false'; remove the hints", |_, value| is_one_of(value, &["false"])),
];

/// The duration options, except those of restart strategies and functions.
const SPANS: &[SpanKey] = &[
    ("execution.checkpointing.interval", "a duration such as '10 s', or '0' for none", |settings, ms| {
        settings.options.checkpoint_interval_ms = positive(ms);
        settings.explicit_interval_ms = positive(ms);
        Some(())
    }),
    ("execution.checkpointing.timeout", "a duration such as '10 min'", |settings, ms| {
        settings.options.checkpoint_timeout_ms = positive(ms)?;
        Some(())
    }),
    ("execution.checkpointing.min-pause", "a duration such as '1 s'", |settings, ms| {
        settings.options.checkpoint_min_pause_ms = ms;
        Some(())
    }),
    ("execution.checkpointing.aligned-checkpoint-timeout", "a duration such as '1 s'", |settings, ms| {
        settings.aligned_timeout_ms = ms;
        Some(())
    }),
    ("execution.checkpointing.alignment-timeout", "a duration such as '1 s'", |settings, ms| {
        settings.aligned_timeout_ms = ms;
        Some(())
    }),
    ("execution.buffer-timeout", "a duration such as '10 ms'", |settings, ms| {
        settings.options.buffer_timeout_ms = ms;
        Some(())
    }),
    ("execution.buffer-timeout.interval", "a duration such as '10 ms'", |settings, ms| {
        settings.options.buffer_timeout_ms = ms;
        Some(())
    }),
    (IDLE_TIMEOUT, "a duration such as '5 s', or '0' for never", |settings, ms| {
        settings.options.source_idle_timeout_ms = ms;
        Some(())
    }),
    ("execution.state-recovery.reset-watermarks-ahead", "a duration such as '1 d'", |settings, ms| {
        settings.options.event_time.reset_ahead_ms = Some(ms);
        Some(())
    }),
    // Early results are emitted after each batch, which is at least as often as any delay asks for.
    ("table.exec.emit.early-fire.delay", "a duration such as '1 s'", |_, _| Some(())),
    ("table.exec.state.ttl", "a duration such as '1 h', or '0' for never", |settings, ms| {
        settings.options.state_ttl_ms = ms;
        Some(())
    }),
];

/// Returns the keys of the supported options, except those of restart strategies.
pub fn names() -> impl Iterator<Item = &'static str> {
    let texts =
        TEXTS.iter().chain(functions::TEXTS).chain(autoscaler::TEXTS).chain(mini_batch::TEXTS).map(|(key, ..)| *key);
    texts.chain(SPANS.iter().chain(functions::SPANS).chain(autoscaler::SPANS).map(|(key, ..)| *key))
}

/// The options that set Flink's snapshot directories.
const DIRECTORIES: &[&str] = &[
    "state.checkpoints.dir",
    "state.savepoints.dir",
    "execution.checkpointing.dir",
    "execution.checkpointing.savepoint-dir",
];

fn is_one_of(value: &str, taken: &[&str]) -> Option<()> {
    taken.iter().any(|taken| value.eq_ignore_ascii_case(taken)).then_some(())
}

fn positive(value: u64) -> Option<u64> {
    (value > 0).then_some(value)
}

fn incremental(settings: &mut Settings, value: &str) -> Option<()> {
    settings.options.checkpoints_incremental = value.to_lowercase().parse().ok()?;
    Some(())
}

fn unaligned(settings: &mut Settings, value: &str) -> Option<()> {
    settings.is_unaligned = value.to_lowercase().parse().ok()?;
    Some(())
}

const RETAINED: &str = "a number from 1 to 1000";

fn retained(settings: &mut Settings, value: &str) -> Option<()> {
    let retained = value.parse().ok().filter(|retained| (1..=CHECKPOINTS_RETAINED_MAX).contains(retained))?;
    settings.options.checkpoints_retained = retained;
    Some(())
}

const SNAPSHOT: &str = "the id, name or directory of a snapshot; RESET removes the option";

fn restore_path(settings: &mut Settings, value: &str) -> Option<()> {
    settings.restore.snapshot = Some(value.to_owned());
    (!value.is_empty()).then_some(())
}

fn ignore_unclaimed_state(settings: &mut Settings, value: &str) -> Option<()> {
    settings.restore.allow_non_restored_state = value.to_lowercase().parse().ok()?;
    Some(())
}

const CLAIM_MODES: &str = "'NO_CLAIM' or 'CLAIM'";

fn claim_mode(settings: &mut Settings, value: &str) -> Option<()> {
    settings.claim_mode = ClaimMode::parse(value)?;
    Some(())
}

impl Settings {
    /// Builds the settings from key-value pairs. A later value overrides an earlier one with the same key.
    pub(crate) fn of<'a>(pairs: impl Iterator<Item = (&'a String, &'a String)>) -> Result<Self> {
        let mut settings = Self::default();
        let mut seen = BTreeMap::new();
        for (key, value) in pairs {
            seen.insert(key, value);
        }
        for (key, value) in seen {
            settings.apply(key, value)?;
        }
        settings.options.restart = settings.restart.strategy(&mut settings.warnings)?;
        settings.autoscaler.options()?.store(&mut settings.options);
        settings.options.set_mini_batching(settings.mini_batch.batching());
        if settings.fixtures.is_some() {
            settings.restore = RestoreOptions::default();
        }
        if settings.is_unaligned {
            // A barrier could overtake the replacement of a partial result, and commit a total that lacks it.
            if settings.aggregates_before_joins {
                let message = format!("'{AGGREGATE_BEFORE_JOIN}' cannot be combined with unaligned checkpoints");
                return Err(Error::invalid(message)
                    .with_hint("Disable that option, or 'execution.checkpointing.unaligned.enabled'."));
            }
            settings.options.set_unaligned_after_ms(settings.aligned_timeout_ms);
        }
        let most = settings.options.parallelism;
        if let Some(least) = settings.options.parallelism_min.filter(|least| *least > most) {
            let message = format!("the job requires at least {least} subtasks, but its parallelism is {most}");
            return Err(Error::invalid(message).with_hint("Raise 'parallelism.default', or lower 'parallelism.min'."));
        }
        Ok(settings)
    }

    /// Returns whether the user has chosen or configured a restart strategy.
    pub(crate) fn has_restart_strategy(&self) -> bool {
        self.restart.is_set()
    }

    /// Returns whether window aggregates emit early results. A batch job emits only final ones.
    pub(crate) fn emits_early(&self) -> bool {
        self.fires_early && !self.is_batch
    }

    fn apply(&mut self, key: &str, value: &str) -> Result<()> {
        let texts = || {
            TEXTS.iter().chain(functions::TEXTS).chain(restart::TEXTS).chain(autoscaler::TEXTS).chain(mini_batch::TEXTS)
        };
        let spans = || SPANS.iter().chain(functions::SPANS).chain(restart::SPANS).chain(autoscaler::SPANS);
        let fits = if let Some((_, takes, apply)) = texts().find(|(known, ..)| *known == key) {
            Some((apply(self, value.trim()), takes))
        } else if let Some((_, takes, apply)) = spans().find(|(known, ..)| *known == key) {
            let value = if key == IDLE_TIMEOUT && is_negative_duration(value) { "0" } else { value };
            let ms = units::option_duration_ms(value).map_err(|why| refused(key, value, why))?;
            Some((apply(self, ms), takes))
        } else {
            None
        };
        if let Some((applied, takes)) = fits {
            return applied.ok_or_else(|| {
                Error::invalid(format!("option '{key}' does not take the value '{value}'"))
                    .with_hint(format!("It takes {takes}."))
            });
        }
        if DIRECTORIES.contains(&key) {
            let where_to = "snapshots are in the cluster's own directories; `weir snapshots list` shows them";
            self.warnings.push(format!("option '{key}' has no effect in Weir and is ignored: {where_to}"));
            return Ok(());
        }
        if ignored::is_ignored(key) {
            self.warnings.push(format!("option '{key}' has no effect in Weir and is ignored"));
            return Ok(());
        }
        if matches!(key, "python.archives" | "python.pythonpath") {
            return Err(Error::invalid(format!("option '{key}' is not supported")).with_hint(
                "List modules and data in 'python.files', or install packages on every server and set \
                 'python.executable'.",
            ));
        }
        let implemented = texts().map(|(known, ..)| *known).chain(spans().map(|(known, ..)| *known));
        // The settings are rebuilt after every SET, and few keys have the same first part and a similar length.
        let is_similar = |ignored: &&str| {
            ignored.len().abs_diff(key.len()) <= 2 && ignored.split('.').next() == key.split('.').next()
        };
        let near = nearest(key, implemented.chain(ignored::keys().filter(is_similar)));
        if ignored::is_tolerated(key) {
            let suggestion = near.map(|near| format!("; did you mean '{near}'?")).unwrap_or_default();
            self.warnings.push(format!("option '{key}' is unknown and is ignored{suggestion}"));
            return Ok(());
        }
        let error = Error::invalid(format!("unknown option '{key}'"));
        Err(match crate::advice::for_setting(key).or(near) {
            Some(near) => error.with_hint(format!("Did you mean '{near}'?")),
            None => error.with_hint("docs/sql/options.md lists the options."),
        })
    }
}

/// Returns whether a value is a negative duration, with which Flink disables an idle timeout.
pub(crate) fn is_negative_duration(value: &str) -> bool {
    value.trim().strip_prefix('-').is_some_and(|duration| units::option_duration_ms(duration).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(key: &str, value: &str) -> Result<Settings> {
        Settings::of([(&key.to_owned(), &value.to_owned())].into_iter())
    }

    #[test]
    fn options_that_change_results_or_what_is_kept_are_never_ignored() {
        for (key, own, other) in [
            ("table.exec.sink.not-null-enforcer", "error", "IGNORE"),
            ("table.exec.sink.upsert-materialize", "auto", "OFF"),
            ("table.exec.sink.nested-constraint-enforcer", "IGNORE", "ROWS"),
            ("table.exec.sink.type-length-enforcer", "IGNORE", "TRIM_PAD"),
            ("table.optimizer.non-deterministic-update.strategy", "IGNORE", "TRY_RESOLVE"),
            ("table.optimizer.ignore-query-hints", "false", "true"),
            ("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION", "RETAIN"),
        ] {
            assert_eq!(of(key, own).unwrap().warnings, Vec::<String>::new(), "{key}");
            assert!(of(key, other).unwrap_err().hint.unwrap().starts_with("It takes '"), "{key}");
        }
        // A key from a later Flink version is rejected, because its effect is unknown.
        assert!(of("table.exec.sink.new-enforcer", "DROP").is_err());
        assert!(of("execution.checkpointing.snapshot-compresion", "true").is_err());
    }

    #[test]
    fn options_that_tune_flink_are_ignored_with_a_warning() {
        for key in [
            "table.optimizer.reuse-source-enabled",
            "state.backend.type",
            "table.exec.async-lookup.timeout",
            "state.checkpoints.dir",
            "metrics.reporter.prom.port",
            "execution.checkpointing.snapshot-compression",
        ] {
            assert!(of(key, "x").unwrap().warnings[0].starts_with(&format!("option '{key}' has no effect")), "{key}");
        }
    }

    #[test]
    fn a_misspelt_option_is_an_error_unless_an_earlier_release_accepted_it() {
        for (key, meant) in [
            ("execution.checkpointing.file-merging.enabeld", "execution.checkpointing.file-merging.enabled"),
            ("state.changelog.enable", "state.changelog.enabled"),
            ("heartbeat.timout", "heartbeat.timeout"),
        ] {
            assert_eq!(of(key, "true").unwrap_err().hint, Some(format!("Did you mean '{meant}'?")));
            assert_eq!(of(meant, "true").unwrap().warnings.len(), 1, "{meant}");
        }
        for (key, meant) in [
            ("table.exec.async-scalar.timout", "table.exec.async-scalar.timeout"),
            ("execution.checkpointing.unaligned.enabeld", "execution.checkpointing.unaligned.enabled"),
            ("table.exec.mini-batch.enabeld", "table.exec.mini-batch.enabled"),
        ] {
            let warning = format!("option '{key}' is unknown and is ignored; did you mean '{meant}'?");
            assert_eq!(of(key, "true").unwrap().warnings, [warning]);
        }
    }

    #[test]
    fn ambiguous_duration_is_rejected_with_a_hint() {
        let error = of("table.exec.state.ttl", "6M").unwrap_err();
        assert_eq!(error.message, "option 'table.exec.state.ttl' does not take the value '6M'");
        assert!(error.hint.unwrap().starts_with("Write 6min for minutes"));
        assert_eq!(of("table.exec.state.ttl", "PT1H").unwrap().options.state_ttl_ms, 3_600_000);
        assert_eq!(of("execution.checkpointing.interval", "0").unwrap().options.checkpoint_interval_ms, None);
    }
}
