//! Planning support for the `stream-store` connector.

pub mod producers;

use weir_types::changelog::Takes;
use weir_types::connector::OptionEffect::{Key, Location, Operation, Range};
use weir_types::connector::{
    Connector, ConnectorKind, DEBEZIUM_JSON, Dataset, Descriptor, Format, KEY_FIELDS, OptionKind, OptionSpec, Replay,
    TableIdentity,
};
use weir_types::graph::ConnectorSpec;
use weir_types::log_epochs::diverged;
use weir_types::output::{AT_LEAST_ONCE, DELIVERY_GUARANTEE, EXACTLY_ONCE, OutputTarget};
use weir_types::snapshot::{OffsetContext, SplitPosition};
use weir_types::splits::parse_partition;
use weir_types::store::StreamInfo;
use weir_types::stream::{Offset, StreamName};
use weir_types::{Code, Error, Result};

use crate::formats::{
    AVRO, AVRO_CONFLUENT, AVRO_REGISTRY, CANAL, CSV, DEBEZIUM, DEBEZIUM_AVRO, JSON, JSON_REGISTRY, MAXWELL, OGG,
    PROTO_REGISTRY, PROTOBUF, RAW, UPSERTS,
};

/// The `stream-store` connector.
pub const KIND: ConnectorKind = ConnectorKind::new(&Streams);

struct Streams;

static STREAMS: Descriptor = Descriptor {
    source: true,
    replay: Replay::ToOffset,
    sink: true,
    lookup: true,
    projection_push_down: true,
    metadata: &[
        ("partition", "INT NOT NULL"),
        ("offset", "BIGINT NOT NULL"),
        ("timestamp", "TIMESTAMP_LTZ(3)"),
        ("key", "STRING"),
    ],
    metadata_written: &["timestamp", "key"],
    formats: &[
        &JSON,
        &ARROW,
        &CSV,
        &RAW,
        &AVRO,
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
    ],
    upsert_formats: &["json", DEBEZIUM_JSON, "debezium-avro-confluent", "canal-json", "maxwell-json", "ogg-json"],
    in_store: true,
    infers_columns: true,
    ..Descriptor::new("stream-store", OPTIONS, &["stream"])
};

/// The format of streams that hold Arrow batches, whose schema the store keeps.
static ARROW: Format = Format::new("arrow", &[]);

/// The option that allows positions to be used in another stream of the same name.
pub const CHECKS_IDENTITY: &str = "scan.check-stream-identity";

const OPTIONS: &[OptionSpec] = &[
    OptionSpec::required("stream", OptionKind::Text, "`scope/stream`").affects(Location),
    OptionSpec::optional(
        "format",
        OptionKind::Choice(&[
            "json",
            "arrow",
            "csv",
            "raw",
            "avro",
            "avro-confluent",
            "avro-registry",
            "json-registry",
            "proto-registry",
            "protobuf",
            DEBEZIUM_JSON,
            "debezium-avro-confluent",
            "canal-json",
            "maxwell-json",
            "ogg-json",
        ]),
        "the record format: see docs/connectors/formats.md; default json",
    ),
    OptionSpec::optional(
        "scan.startup.mode",
        OptionKind::Choice(&["earliest", "latest", "group"]),
        "where a new job starts; default earliest",
    )
    .affects(Range),
    OptionSpec::optional(
        "scan.bounded.mode",
        OptionKind::Choice(&["unbounded", "latest"]),
        "`latest`: end at the end of the stream as of the job's start; default unbounded",
    )
    .affects(Range),
    OptionSpec::optional(
        "scan.isolation",
        OptionKind::Choice(&["committed", "uncommitted"]),
        "the isolation level: `uncommitted` does not wait for open transactions and also reads aborted records; \
         default committed",
    ),
    OptionSpec::optional(
        CHECKS_IDENTITY,
        OptionKind::Boolean,
        "`false`: use a snapshot's offsets in a stream that was created again with the same records; default true",
    )
    .affects(Operation),
    OptionSpec::optional("group", OptionKind::Text, "reader group; by default each job gets its own")
        .affects(Operation),
    UPSERTS,
    crate::file_schema::COLUMN_TYPE,
    OptionSpec::optional(
        KEY_FIELDS,
        OptionKind::Text,
        "sink: the columns of the record key, separated by ';'; the key determines the partition",
    )
    .affects(Key),
    OptionSpec::optional(
        "sink.partitions",
        OptionKind::Integer,
        "sink: create the stream with this many partitions if it does not exist; default 1",
    )
    .affects(Operation),
    OptionSpec::optional(
        DELIVERY_GUARANTEE,
        OptionKind::Choice(&[EXACTLY_ONCE, AT_LEAST_ONCE]),
        "sink: `exactly-once` commits rows with checkpoints; `at-least-once` makes them visible immediately, \
         and may duplicate them after a failure; default at-least-once",
    )
    .affects(Operation),
];

impl Connector for Streams {
    fn descriptor(&self) -> &'static Descriptor {
        &STREAMS
    }

    fn identity(&self, table: &ConnectorSpec) -> TableIdentity {
        stream(table).map(|stream| Dataset::new(format!("stream {stream}"), []).into()).unwrap_or_default()
    }

    fn starting_at(&self, table: &ConnectorSpec, time_ms: Option<u64>) -> Option<ConnectorSpec> {
        let mut table = table.clone();
        table.options.insert("scan.startup.mode".to_owned(), "latest".to_owned());
        time_ms.is_none().then_some(table)
    }

    fn takes(&self, table: &ConnectorSpec) -> Takes {
        match (table.has_change_format(), table.is_upsert()) {
            (true, _) => Takes::All,
            (false, true) => Takes::AllButUpdateBefore,
            (false, false) => Takes::Inserts,
        }
    }

    /// Exactly-once output is opt-in, because it delays rows for the readers that are waiting on the stream.
    fn output(&self, table: &ConnectorSpec) -> Result<Option<OutputTarget>> {
        if !is_exactly_once(table) {
            return Ok(None);
        }
        Ok(Some(OutputTarget::local("stream", stream(table)?.to_string())))
    }
}

/// Returns the context of a position in a table's stream, which distinguishes it from other streams of the same name.
pub fn offset_context(table: &ConnectorSpec, stream: &StreamInfo) -> OffsetContext {
    let is_checked = table.boolean(CHECKS_IDENTITY, true).unwrap_or(true);
    OffsetContext { log_id: is_checked.then(|| log_id(stream)), ..OffsetContext::default() }
}

/// Checks that the records before a position are those that were read. Whether the stream retains the position is not checked.
///
/// # Errors
/// `NOT_FOUND` if the stream was created again, or `FAILED_PRECONDITION` if it has replaced some of the records.
pub fn check_history(table: &ConnectorSpec, stream: &StreamInfo, position: &SplitPosition) -> Result<()> {
    let current = offset_context(table, stream);
    let name = &stream.name;
    if position.context.is_other_log(&current) {
        return Err(Error::not_found(format!(
            "stream {name} is not the one that was read: it was deleted and created again"
        )));
    }
    let partition = parse_partition(&position.split)?;
    let offset = Offset(position.offset);
    let info =
        stream.partitions.get(partition.0 as usize).filter(|info| current.log_id.is_some() && info.head <= offset);
    match info {
        Some(info) if info.epochs.has_diverged(position.context.epoch, offset) => {
            Err(diverged(name, partition, offset))
        }
        _ => Ok(()),
    }
}

/// Returns the identity of a stream, which a later stream of the same name does not have.
pub fn log_id(stream: &StreamInfo) -> String {
    format!("{}@{}", stream.name, stream.created_at_ms)
}

/// Returns the name of a table's stream.
///
/// # Errors
/// `INVALID_ARGUMENT` if the option is missing or invalid.
pub fn stream(table: &ConnectorSpec) -> Result<StreamName> {
    table.required("stream")?.parse()
}

/// Returns the number of partitions with which a sink creates its stream.
///
/// # Errors
/// `INVALID_ARGUMENT` if the option is invalid.
pub fn partitions(table: &ConnectorSpec) -> Result<u32> {
    u32::try_from(table.integer("sink.partitions", 1)?)
        .map_err(|_| Error::invalid("option 'sink.partitions' is too large"))
}

/// Returns whether a table's output is committed with snapshots.
pub fn is_exactly_once(table: &ConnectorSpec) -> bool {
    table.text(DELIVERY_GUARANTEE) == Some(EXACTLY_ONCE)
}

/// Rejects a changelog in a compacted stream, where a change would outlast the row that it retracts.
///
/// # Errors
/// `FAILED_PRECONDITION` in that case.
pub fn check_compaction(table: &ConnectorSpec, stream: &StreamInfo) -> Result<()> {
    if !stream.options.retention.compact || !table.has_change_format() || table.is_upsert() {
        return Ok(());
    }
    let message = format!("stream {} is compacted, so it cannot hold a complete changelog", stream.name);
    Err(Error::new(Code::FailedPrecondition, message)
        .with_hint("Declare the table with a PRIMARY KEY and 'changelog.mode' = 'upsert', or use another stream."))
}

/// Returns a warning if retention deletes the rows of an upsert table whose keys have not changed.
pub fn retention_warning(table: &ConnectorSpec, stream: &StreamInfo) -> Option<Error> {
    let retention = stream.options.retention;
    (table.is_upsert() && retention.is_limited() && !retention.compact).then(|| {
        let name = &stream.name;
        Error::new(Code::FailedPrecondition, format!("the retention of stream {name} deletes keys that do not change"))
            .with_hint(format!("Keep them with `weir stream alter {name} --compact`."))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(options: &[(&str, &str)]) -> Result<Option<OutputTarget>> {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        KIND.output(&ConnectorSpec { kind: KIND, options })
    }

    #[test]
    fn streams_are_committed_on_request() {
        let stream = |name, guarantee| output(&[("stream", name), (DELIVERY_GUARANTEE, guarantee)]).unwrap();
        assert_eq!(stream("a/b", EXACTLY_ONCE).unwrap().to_string(), "stream a/b");
        assert_eq!(stream("default/b", EXACTLY_ONCE), stream("b", EXACTLY_ONCE), "however it is written");
        assert_eq!(stream("a/b", AT_LEAST_ONCE), None);
        assert_eq!(output(&[("stream", "a/b")]).unwrap(), None);
        assert!(output(&[(DELIVERY_GUARANTEE, EXACTLY_ONCE)]).is_err());
    }
}
