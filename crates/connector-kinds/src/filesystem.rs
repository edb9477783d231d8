//! The planning-time description of the `filesystem` connector, and the naming of file splits.

use std::ops::Range;
use std::time::Duration;

use weir_types::changelog::Takes;
use weir_types::connector::OptionEffect::{self, Operation};
use weir_types::connector::{
    Connector, ConnectorKind, DEBEZIUM_JSON, Dataset, Declared, Descriptor, OptionKind, OptionSpec, Partitions,
    Refusal, Replay, TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::location::{Location, is_object_url};
use weir_types::output::OutputTarget;
use weir_types::snapshot::SplitPosition;
use weir_types::{Code, Error, Result};

use crate::file_selection;
use crate::formats::{
    AVRO_CONFLUENT, AVRO_FILES, AVRO_REGISTRY, CANAL, CSV, DEBEZIUM, DEBEZIUM_AVRO, JSON, JSON_MULTI_LINE,
    JSON_REGISTRY, MAXWELL, NAMES, OGG, PARQUET, PROTO_REGISTRY, PROTOBUF, RAW, UPSERTS,
};
use crate::rolling_policy;

/// The connector that reads and writes files in a directory.
pub const KIND: ConnectorKind = ConnectorKind::new(&Files);

/// The option for the interval at which a lookup join reloads its files.
pub const LOOKUP_RELOAD_INTERVAL: &str = "lookup.full-cache.periodic-reload.interval";

/// The option for the interval at which a source discovers new files.
const MONITOR_INTERVAL: &str = "source.monitor-interval";

/// The option for the time after which a monitored file that has not changed is complete.
pub const QUIET_PERIOD: &str = "source.quiet-period";
const QUIET_PERIOD_DEFAULT_MS: u64 = 10_000;
/// The option that makes a new file continue an equal one that has just been deleted, without any other sign of a move.
pub const MOVES_BY_COPYING: &str = "source.moves-by-copying";

/// The option for the size of the ranges into which a large CSV or JSON file is divided.
const SPLIT_SIZE: &str = "source.split-size";
const SPLIT_BYTES_MIN: u64 = 1 << 20;

/// The option that lets a source resume in a file whose size or modification time has changed.
pub const ALLOW_CHANGED_FILES: &str = "source.allow-changed-files";

/// The option that lets a table treat Delta Lake, Iceberg, Hudi and Paimon tables as plain files.
pub const IGNORE_TABLE_FORMATS: &str = "ignore-table-formats";

const SINK_PARALLELISM: &str = "sink.parallelism";

struct Files;

static FILES: Descriptor = Descriptor {
    source: true,
    replay: Replay::WholeSplits,
    sink: true,
    lookup: true,
    projection_push_down: true,
    metadata: &[
        ("file.path", "STRING NOT NULL"),
        ("file.name", "STRING NOT NULL"),
        ("file.size", "BIGINT NOT NULL"),
        ("file.modification-time", "TIMESTAMP_LTZ(3) NOT NULL"),
    ],
    formats: &[
        &JSON,
        &CSV,
        &RAW,
        &AVRO_FILES,
        &AVRO_CONFLUENT,
        &AVRO_REGISTRY,
        &JSON_REGISTRY,
        &PROTO_REGISTRY,
        &PROTOBUF,
        &DEBEZIUM,
        &DEBEZIUM_AVRO,
        &CANAL,
        &MAXWELL,
        &OGG,
        &PARQUET,
    ],
    upsert_formats: &[DEBEZIUM_JSON, "debezium-avro-confluent", "canal-json", "maxwell-json", "ogg-json"],
    partitions: Partitions::Folders,
    has_files: true,
    infers_columns: true,
    ..Descriptor::new("filesystem", OPTIONS, &["path"])
};

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::required(
        "path",
        OptionKind::Text,
        "a path or URL; source: a file, directory or pattern; sink: a directory",
    )
    .affects(OptionEffect::Location),
    OptionSpec::required("format", OptionKind::Choice(NAMES), "the record format: see docs/connectors/formats.md"),
    OptionSpec::optional(
        MONITOR_INTERVAL,
        OptionKind::Duration,
        "source: how often to check for new files, which makes the source unbounded; default never",
    )
    .affects(Operation),
    OptionSpec::optional(
        QUIET_PERIOD,
        OptionKind::Duration,
        "source: how long a monitored file that may be incomplete must stay unchanged; default 10 s",
    )
    .affects(Operation),
    OptionSpec::optional(
        MOVES_BY_COPYING,
        OptionKind::Boolean,
        "source: whether a monitored file that equals one just deleted has been moved, as by cp and rm, or is a new upload",
    )
    .affects(Operation),
    file_selection::PATH_PATTERN_OPTION,
    OptionSpec::optional(
        "lookup.cache",
        OptionKind::Choice(&["FULL"]),
        "lookup joins: the whole table is kept in memory; the default and only mode",
    )
    .affects(Operation),
    OptionSpec::optional(
        LOOKUP_RELOAD_INTERVAL,
        OptionKind::Duration,
        "lookup joins: how often the files are reloaded; default 0: load once, when the job starts",
    )
    .affects(Operation),
    UPSERTS,
    crate::file_schema::COLUMN_TYPE,
    rolling_policy::FILE_SIZE,
    rolling_policy::ROLLOVER_INTERVAL,
    rolling_policy::INACTIVITY_INTERVAL,
    rolling_policy::AUTO_COMPACTION,
    rolling_policy::COMPACTION_FILE_SIZE,
    OptionSpec::optional(
        SINK_PARALLELISM,
        OptionKind::Integer,
        "sink: the maximum number of writing subtasks; default the job's parallelism",
    )
    .affects(Operation),
    OptionSpec::optional(
        "sink.rolling-policy.check-interval",
        OptionKind::Duration,
        "accepted for Flink compatibility: a file's age is checked on every write and checkpoint",
    )
    .affects(Operation),
    OptionSpec::optional(
        "sink.partition-commit.policy.kind",
        OptionKind::Choice(&["success-file"]),
        "sink: mark each complete partition with an empty success file; default none",
    )
    .affects(Operation),
    OptionSpec::optional(
        "sink.partition-commit.success-file.name",
        OptionKind::Text,
        "the name of the success file; default _SUCCESS",
    )
    .affects(Operation),
    OptionSpec::optional(
        "sink.partition-commit.trigger",
        OptionKind::Choice(&["process-time", "partition-time"]),
        "sink: a partition is complete when this clock passes its start time plus the delay; default process-time",
    )
    .affects(Operation),
    OptionSpec::optional("sink.partition-commit.delay", OptionKind::Duration, "see the trigger; default 0")
        .affects(Operation),
    OptionSpec::optional(
        "sink.partition-commit.watermark-time-zone",
        OptionKind::Text,
        "the time zone of the times in partitions' names; default UTC",
    )
    .affects(Operation),
    OptionSpec::optional("partition.time-extractor.kind", OptionKind::Choice(&["default"]), "default default")
        .affects(Operation),
    OptionSpec::optional(
        "partition.time-extractor.timestamp-pattern",
        OptionKind::Text,
        "the template of a partition's time: '$dt $hm:00' for the columns dt and hm; default the first column",
    )
    .affects(Operation),
    OptionSpec::optional(
        "partition.time-extractor.timestamp-formatter",
        OptionKind::Text,
        "the Java pattern of that time; default yyyy-MM-dd HH:mm:ss, or a date alone",
    )
    .affects(Operation),
    OptionSpec::optional(
        "partition.default-name",
        OptionKind::Text,
        "the partition of rows whose value is NULL or empty; default __DEFAULT_PARTITION__",
    ),
    OptionSpec::optional(
        SPLIT_SIZE,
        OptionKind::Size,
        "source: larger CSV and JSON files are read in parallel; 0: never; default 128 mb",
    ),
    OptionSpec::optional(
        ALLOW_CHANGED_FILES,
        OptionKind::Boolean,
        "source: resume in a file even if it has changed; default false",
    )
    .affects(Operation),
    OptionSpec::optional(
        IGNORE_TABLE_FORMATS,
        OptionKind::Boolean,
        "treat Delta Lake, Iceberg, Hudi and Paimon tables as plain files, with their deleted rows; default false",
    )
    .affects(Operation),
    OptionSpec::optional("s3.endpoint", OptionKind::Text, "the URL of an S3-compatible server; default Amazon S3")
        .affects(OptionEffect::Location),
    OptionSpec::optional("s3.region", OptionKind::Text, "the bucket's region; default discovered").affects(Operation),
    OptionSpec::optional(
        "s3.path-style-access",
        OptionKind::Boolean,
        "whether the bucket is in the path instead of the host name; default true with an endpoint",
    )
    .affects(Operation),
    OptionSpec::optional("s3.path.style.access", OptionKind::Boolean, "Flink's name for 's3.path-style-access'")
        .affects(Operation),
    OptionSpec::optional(
        "s3.server-side-encryption",
        OptionKind::Text,
        "sink: AES256, aws:kms or aws:kms:dsse; default the bucket's setting",
    )
    .affects(Operation),
    OptionSpec::optional("s3.sse-kms-key-id", OptionKind::Text, "sink: the KMS key that encrypts new objects")
        .affects(Operation),
    OptionSpec::optional("s3.checksum-algorithm", OptionKind::Choice(&["SHA256", "CRC64NVME"]), "sink: default none")
        .affects(Operation),
    OptionSpec::secret("s3.access-key", "the access key id; default none: requests are unsigned"),
    OptionSpec::secret("s3.secret-key", "the secret access key"),
    OptionSpec::secret("s3.session-token", "the session token of temporary credentials"),
    OptionSpec::optional("azure.endpoint", OptionKind::Text, "the URL of the blob service; default the public cloud")
        .affects(OptionEffect::Location),
    OptionSpec::optional("azure.account", OptionKind::Text, "the storage account, if the path does not name it")
        .affects(OptionEffect::Location),
    OptionSpec::secret("azure.account-key", "the key of the storage account"),
    OptionSpec::secret("azure.sas-token", "a shared access signature, instead of the key"),
    OptionSpec::optional("gcs.endpoint", OptionKind::Text, "the URL of the service; default Google Cloud Storage")
        .affects(OptionEffect::Location),
    OptionSpec::secret("gcs.service-account-key", "the JSON key of a service account"),
];

impl Connector for Files {
    fn descriptor(&self) -> &'static Descriptor {
        &FILES
    }

    fn follows_watermark(&self, table: &ConnectorSpec) -> bool {
        table.text("sink.partition-commit.trigger") == Some("partition-time")
    }

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        let Ok(location) = path(table).and_then(location) else { return TableIdentity::default() };
        let mut service = table.shown();
        service.retain(|key, _| *key != "path" && table.effect(key) == OptionEffect::Location);
        let address = service.into_values().collect::<Vec<_>>().join(" ");
        Dataset::new(format!("path {}", location.to_string().trim_end_matches('/')), [address]).into()
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        if table.has_change_format() { Takes::All } else { Takes::Inserts }
    }

    fn is_read_in_order(&self, table: &ConnectorSpec) -> bool {
        table.has_change_format()
    }

    fn is_bounded(&self, table: &ConnectorSpec) -> bool {
        monitor_interval(table).is_none()
    }

    fn check(&self, table: &mut Declared<'_>) -> Result<(), Refusal> {
        if table.connector.integer(SINK_PARALLELISM, 1).is_ok_and(|subtasks| subtasks == 0) {
            let error = Error::invalid("the sink parallelism must be at least 1")
                .with_hint("Remove 'sink.parallelism', or set it to 1 or more.");
            return Err(Refusal::of_option(SINK_PARALLELISM, error));
        }
        if table.connector.size(SPLIT_SIZE, 0).is_ok_and(|bytes| (1..SPLIT_BYTES_MIN).contains(&bytes)) {
            let error = Error::invalid("the split size must be at least 1 mb")
                .with_hint("Set it to 0 to read every file as a whole.");
            return Err(Refusal::of_option(SPLIT_SIZE, error));
        }
        if let Some(path) = table.connector.options.get_mut("path")
            && let Some(url) = canonical_file_url(path)
        {
            *path = url;
        }
        Ok(())
    }

    fn check_usable(&self, table: &ConnectorSpec) -> Result<(), Refusal> {
        check_scheme(table.text("path").unwrap_or_default()).map_err(|error| Refusal::of_option("path", error))?;
        file_selection::check(table)?;
        check_charset(table).map_err(|error| Refusal::of_option(RAW_CHARSET, error))
    }

    fn sink_warnings(&self, table: &ConnectorSpec) -> Vec<String> {
        let has_wildcards = table.text("path").is_some_and(|path| path.contains(['*', '?']));
        let literal =
            "a sink does not expand wildcards, so the files are written to a directory with that literal name";
        has_wildcards.then(|| literal.to_owned()).into_iter().chain(rolling_policy::warning(table)).collect()
    }

    /// Output is always transactional, because files become visible only at checkpoints.
    fn output(&self, table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        Ok(Some(OutputTarget::local("directory", location(path(table)?)?.to_string())))
    }
}

/// Returns the table's file or directory, without the `file://` prefix that Flink scripts use.
///
/// # Errors
/// `INVALID_ARGUMENT` if the `path` option is missing.
pub fn path(table: &ConnectorSpec) -> Result<&str> {
    let path = table.required("path")?;
    Ok(path.strip_prefix("file://").unwrap_or(path))
}

/// Parses the result of [`path`]. Any text that is not the URL of an object store is a local path.
///
/// # Errors
/// `INVALID_ARGUMENT` for a malformed URL.
pub fn location(path: &str) -> Result<Location> {
    if is_object_url(path) { Location::parse(path) } else { Ok(Location::Local(path.into())) }
}

/// Returns the internal option with the value that `INSERT OVERWRITE … PARTITION` gives a column. NULL is empty.
pub fn static_partition_option(column: &str) -> String {
    format!("{}.{column}", weir_types::connector::settings::OVERWRITE.key())
}

/// Returns the name of the file that marks a partition as complete, if the table has a commit policy.
pub fn success_file(spec: &ConnectorSpec) -> Option<&str> {
    spec.text("sink.partition-commit.policy.kind")?;
    Some(spec.text("sink.partition-commit.success-file.name").unwrap_or("_SUCCESS"))
}

const RAW_CHARSET: &str = "raw.charset";

/// Rejects UTF-16 for `raw` files: lines are separated by single bytes, which would split its characters.
fn check_charset(table: &ConnectorSpec) -> Result<()> {
    if table.text(RAW_CHARSET).is_some_and(|charset| charset.trim().to_ascii_uppercase().starts_with("UTF-16")) {
        return Err(Error::new(Code::Unsupported, "files of format 'raw' cannot be declared as UTF-16")
            .with_hint("Remove the option. A source detects UTF-16 files automatically, and a sink writes UTF-8."));
    }
    Ok(())
}

/// Schemes that are recognized even without a slash after the colon. Any other such prefix is part of a relative path.
const REMOTE_SCHEMES: [&str; 13] =
    ["s3", "s3a", "s3n", "s3p", "hdfs", "viewfs", "gs", "oss", "abfs", "abfss", "wasb", "wasbs", "jar"];

/// Rejects a path that names an unsupported file system or another host.
pub(crate) fn check_scheme(path: &str) -> Result<()> {
    const MOUNT: &str = "Mount the storage on every machine of the cluster, and give its path or a file:// URL.";
    if is_object_url(path) {
        return location(path).map(drop);
    }
    let Some((scheme, rest)) = split_scheme(path) else { return Ok(()) };
    if scheme != "file" {
        return Err(Error::new(Code::Unsupported, format!("the file system '{scheme}' is not supported")).with_hint(
            format!("{MOUNT} An object store is named as s3://BUCKET/PATH, az://CONTAINER/PATH or gs://BUCKET/PATH."),
        ));
    }
    match rest.strip_prefix("//").and_then(|rest| rest.split('/').next()) {
        None | Some("" | "." | "..") => Ok(()),
        Some(host) => Err(Error::new(Code::Unsupported, format!("the file URL names the host '{host}'"))
            .with_hint(format!("Write three slashes before a local path: file:///{host}/…. {MOUNT}"))),
    }
}

/// Splits a URI into its scheme and the rest. Returns `None` for a plain path.
fn split_scheme(path: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = path.trim_start().split_once(':')?;
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|character| character.is_ascii_alphanumeric() || "+-._".contains(character));
    let is_remote = REMOTE_SCHEMES.iter().any(|known| known.eq_ignore_ascii_case(scheme));
    (is_remote || (is_scheme && rest.starts_with('/'))).then_some((scheme, rest))
}

/// Rewrites `file:/x`, `FILE:///x` and `file://localhost/x` to `file:///x`, the only form that the rest of Weir reads.
fn canonical_file_url(path: &str) -> Option<String> {
    let (_, rest) = split_scheme(path).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("file"))?;
    let local = rest.strip_prefix("//localhost").filter(|local| local.starts_with('/'));
    Some(format!("file://{}", local.or_else(|| rest.strip_prefix("//")).unwrap_or(rest)))
}

/// Returns the interval for discovering new files, or `None` if the job reads only the files that existed when it
/// started.
pub fn monitor_interval(table: &ConnectorSpec) -> Option<Duration> {
    let interval_ms = table.duration_ms(MONITOR_INTERVAL, 0).ok();
    interval_ms.filter(|interval_ms| *interval_ms > 0).map(Duration::from_millis)
}

/// Returns the value of [`QUIET_PERIOD`], if the table is monitored.
pub fn quiet_period(table: &ConnectorSpec) -> Option<Duration> {
    monitor_interval(table)?;
    table.duration_ms(QUIET_PERIOD, QUIET_PERIOD_DEFAULT_MS).ok().map(Duration::from_millis)
}

/// Returns whether a source reads the file at this table-relative path. As in Flink, names that start with `.` or `_`
/// are hidden.
pub fn is_visible_file(relative: &str) -> bool {
    let mut names = relative.rsplit('/');
    names.next().is_some_and(is_visible_name) && names.all(is_visible_directory)
}

/// Returns whether a source descends into a directory with this name. As in Spark, a partition such as
/// `_date=2026-01-01` is not hidden.
pub fn is_visible_directory(name: &str) -> bool {
    is_visible_name(name) || (name.starts_with('_') && name.contains('='))
}

fn is_visible_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with(['.', '_'])
}

/// Returns a file's split name: `file-` followed by the percent-encoded path relative to the table's `path`. If `path`
/// is itself a file, the relative path is the file's name.
pub fn file_split(relative: &str) -> String {
    let mut name = String::from("file-");
    for byte in relative.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-') {
            name.push(char::from(byte));
        } else {
            name.push_str(&format!("%{byte:02X}"));
        }
    }
    name
}

/// Strips the part number from a split name, leaving the split name of the whole file.
pub fn whole_file(split: &str) -> &str {
    // `@` only ever precedes the part number, because it is percent-encoded in paths.
    split.split_once('@').map_or(split, |(file, _)| file)
}

/// Decodes the relative path from a split name.
///
/// # Errors
/// `INVALID_ARGUMENT` if the name does not have the format of [`file_split`].
pub fn parse_file(split: &str) -> Result<String> {
    let decode = |encoded: &str| {
        let mut bytes = Vec::with_capacity(encoded.len());
        let mut rest = encoded.as_bytes();
        while let Some((&first, after)) = rest.split_first() {
            rest = after;
            if first != b'%' {
                bytes.push(first);
                continue;
            }
            let (digits, after) = rest.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?);
            rest = after;
        }
        String::from_utf8(bytes).ok()
    };
    whole_file(split)
        .strip_prefix("file-")
        .and_then(decode)
        .filter(|path| !path.starts_with('/') && path.split('/').all(|part| !part.is_empty() && part != ".."))
        .ok_or_else(|| Error::invalid(format!("{split:?} is not a split of a directory")))
}

/// Creates one split per table-relative path. Splits are sorted by path, comparing numbers by value, so that a sink's
/// files are read in the order in which it wrote them.
pub fn files(relative: impl IntoIterator<Item = String>) -> Vec<SplitPosition> {
    let mut paths: Vec<String> = relative.into_iter().collect();
    paths.sort_by_cached_key(|path| reading_order(path));
    paths
        .iter()
        .map(|path| SplitPosition {
            split: file_split(path),
            offset: 0,
            end: None,
            watermark_ms: i64::MIN,
            finished: false,
            context: Default::default(),
        })
        .collect()
}

/// The split size for Avro containers, which can be read from any byte offset and therefore in parallel.
const PART_BYTES: u64 = 128 << 20;

/// Divides a splittable file into splits of `PART_BYTES`. A small file remains a single split.
pub fn parts(file: SplitPosition, bytes: u64) -> Vec<SplitPosition> {
    let count = bytes.div_ceil(PART_BYTES);
    if count < 2 {
        return vec![file];
    }
    let part = |part: u64| SplitPosition {
        split: format!("{}@{part}", file.split),
        offset: part * PART_BYTES,
        // The last split is open-ended, in case the file grows.
        end: (part + 1 < count).then_some((part + 1) * PART_BYTES),
        ..file.clone()
    };
    (0..count).map(part).collect()
}

/// Returns the size of the ranges into which a table's text files are divided, or `None` if they are read as a whole.
pub fn text_split_bytes(table: &ConnectorSpec) -> Option<u64> {
    // One subtask reads the whole of a file that it has found itself.
    if !matches!(table.text("format"), Some("csv" | "json")) || monitor_interval(table).is_some() {
        return None;
    }
    if table.boolean(JSON_MULTI_LINE, false).ok()? || table.integer(crate::formats::CSV_SKIP_LINES, 0).ok()? > 0 {
        return None;
    }
    table.size(SPLIT_SIZE, PART_BYTES).ok().filter(|bytes| *bytes > 0)
}

/// Divides a text file into `count` byte ranges of equal size, named `FILE@START-END`. The last has no end. A position
/// counts the records of its own range.
pub fn text_ranges(file: &SplitPosition, bytes: u64, count: u64) -> Vec<SplitPosition> {
    let size = bytes / count;
    let range = |index: u64| {
        let end = if index + 1 < count { ((index + 1) * size).to_string() } else { String::new() };
        SplitPosition { split: format!("{}@{}-{end}", file.split, index * size), ..file.clone() }
    };
    (0..count).map(range).collect()
}

/// Returns the byte range of a split that [`text_ranges`] created.
pub fn parse_text_range(split: &str) -> Option<Range<u64>> {
    let (start, end) = split.split_once('@')?.1.split_once('-')?;
    Some(start.parse().ok()?..if end.is_empty() { u64::MAX } else { end.parse().ok()? })
}

/// Returns the key by which a table's files are sorted for reading. Numbers in a path compare by length first.
pub fn reading_order(path: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(3 * path.len());
    let mut rest = path;
    while !rest.is_empty() {
        let (text, behind) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let (number, behind) = behind.split_at(behind.find(|c: char| !c.is_ascii_digit()).unwrap_or(behind.len()));
        let number = number.trim_start_matches('0');
        key.extend(text.bytes().chain([0, u8::try_from(number.len()).unwrap_or(u8::MAX)]).chain(number.bytes()));
        rest = behind;
    }
    // The path itself orders numbers that differ only in leading zeros.
    key.push(0);
    key.extend(path.bytes());
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_paths_identify_the_same_output() {
        let output = |path: &str| {
            let options = [("path".to_owned(), path.to_owned())].into();
            KIND.output(&ConnectorSpec { kind: KIND, options }).unwrap().unwrap()
        };
        assert_eq!(output("file:///x/y"), output("/x/y"));
        assert_eq!(output("s3a://b/x/"), output("s3://b/x"));
        assert_eq!(output("/x/y").to_string(), "directory /x/y");
        assert!(KIND.output(&ConnectorSpec { kind: KIND, options: Default::default() }).is_err());
    }

    #[test]
    fn file_urls_have_one_form_and_other_schemes_are_unusable() {
        for url in ["file:/x/y", "FILE:///x/y", "file://localhost/x/y", " file:///x/y", "file:///x/y"] {
            assert_eq!(canonical_file_url(url).as_deref(), Some("file:///x/y"), "{url}");
        }
        let check = |path: &str| {
            let options = [("path".to_owned(), path.to_owned())].into();
            KIND.check_usable(&ConnectorSpec { kind: KIND, options }).map_err(|refusal| refusal.error.code)
        };
        for path in ["hdfs:///out", "hdfs:/out", "s3:b/x", "jar:file:/x", "file://otherhost/tmp/x", "file://tmp/x"] {
            assert_eq!(check(path), Err(Code::Unsupported), "{path}");
        }
        for path in [
            "/data/s3://x",
            "out/12:/x",
            "day:1/x",
            "file:///x",
            "file://./out",
            "relative",
            " S3A://bucket",
            "abfss://c@a/out",
        ] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
    }

    #[test]
    fn options_that_would_garble_or_skip_rows_are_reported() {
        let table =
            |key: &str, value: &str| ConnectorSpec { kind: KIND, options: [(key.to_owned(), value.to_owned())].into() };
        assert_eq!(KIND.check_usable(&table(RAW_CHARSET, "utf-16le")).unwrap_err().error.code, Code::Unsupported);
        assert!(KIND.check_usable(&table(RAW_CHARSET, "ISO-8859-1")).is_ok());
        assert!(KIND.sink_warnings(&table("path", "out/*"))[0].contains("does not expand wildcards"));
        assert!(KIND.sink_warnings(&table("csv.ignore-first-line", "true")).is_empty());
    }

    #[test]
    fn files_are_read_in_the_order_in_which_they_were_written() {
        let written =
            ["a/part-x-1-0-2.json", "a/part-x-1-0-10.json", "a/part-x-1-1-0.json", "a/part-x-2-0-0.json", "b"];
        let found = files(written.iter().rev().map(|path| (*path).to_owned()));
        let found: Vec<String> = found.iter().map(|split| parse_file(&split.split).unwrap()).collect();
        assert_eq!(found, written);
    }

    #[test]
    fn a_large_container_is_read_in_parts() {
        let file = || files(["a@b.avro".to_owned()]).remove(0);
        assert_eq!(parts(file(), PART_BYTES), [file()]);
        let parts = parts(file(), 2 * PART_BYTES + 1);
        let places: Vec<_> =
            parts.iter().map(|part| (part.offset / PART_BYTES, part.end.map(|end| end / PART_BYTES))).collect();
        assert_eq!(places, [(0, Some(1)), (1, Some(2)), (2, None)]);
        assert!(parts.iter().all(|part| parse_file(&part.split).unwrap() == "a@b.avro"));
        assert_ne!(parts[0].split, parts[1].split);
    }

    #[test]
    fn names_round_trip() {
        for path in ["a.jsonl", "day=1/part 0 ä%.csv.gz", "x_y-z"] {
            assert_eq!(parse_file(&file_split(path)).unwrap(), path);
        }
        assert_eq!(file_split("a/b c"), "file-a%2Fb%20c");
        for hostile in ["file-", "file-..%2Fx", "file-%2Fetc", "file-%zz", "file-%2", "p-1", "file-a%2F%2Fb"] {
            assert!(parse_file(hostile).is_err(), "{hostile}");
        }
    }

    #[test]
    fn hidden_files_are_not_read() {
        assert!(is_visible_file("a/b.csv"));
        assert!(!is_visible_file("a/.part-0.inprogress") && !is_visible_file("_tmp/b.csv"));
    }
}
