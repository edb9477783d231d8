//! Materialized tables, whose rows are the state of one operator in the completed snapshots of a job.
//!
//! A table has no declaration of its own. The graph of its job defines it, so it is created, altered and restored in
//! the same log entry as that graph.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use serde::{Deserialize, Serialize};

use crate::graph::{ConnectorSpec, JobGraph, Operator, OperatorSpec, SinkSpec, SourceSpec};
use crate::ids::{JobId, OperatorUid, SnapshotId};
use crate::job::JobState;
use crate::stream::StreamName;
use crate::time::Millis;
use crate::update::ShadowRole;

/// The checkpoint interval of a job whose tables specify no freshness.
pub const FRESHNESS_DEFAULT_MS: u64 = 1_000;

/// The definition of a materialized table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MaterializedTable {
    /// The name, prefixed with its database unless that is the default one.
    pub name: String,
    /// The columns.
    pub schema: SchemaRef,
    /// The operator whose state has the rows.
    pub state_uid: OperatorUid,
    /// The way in which that operator stores them.
    pub layout: RowLayout,
    /// The parts of the columns' types that the schema lacks, by the index of the column.
    #[serde(default)]
    pub type_details: BTreeMap<usize, TypeDetails>,
}

/// The parts of an SQL type that Arrow cannot express.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeDetails {
    /// The maximum length of a string or the precision of a timestamp, and whether the length is fixed.
    pub length: Option<(u32, bool)>,
    /// Whether a map holds the elements of a MULTISET with their counts.
    pub is_multiset: bool,
}

/// The way in which state holds the rows of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowLayout {
    /// A rank stores rows under these key columns. The newest row of a key is the table's row.
    Keyed(Vec<usize>),
    /// An aggregate counts the copies of each distinct row.
    Counted,
}

impl MaterializedTable {
    const TYPE_DETAILS: &str = "$type-details";

    /// Records the details of the columns' types in the sink of a table.
    pub fn set_type_details(sink: &mut ConnectorSpec, columns: impl Iterator<Item = TypeDetails>) {
        let details =
            BTreeMap::from_iter(columns.enumerate().filter(|(_, details)| *details != TypeDetails::default()));
        let encoded = serde_json::to_string(&details).ok().filter(|_| !details.is_empty());
        sink.options.extend(encoded.map(|encoded| (Self::TYPE_DETAILS.to_owned(), encoded)));
    }

    /// Returns the tables of a job.
    pub fn all(graph: &JobGraph) -> Vec<Self> {
        sinks(graph).filter_map(|(operator, sink)| Self::of_sink(graph, operator, sink)).collect()
    }

    /// Returns the names of a job's tables.
    pub fn names(graph: &JobGraph) -> impl Iterator<Item = &str> {
        sinks(graph).map(|(_, sink)| sink.table.as_str())
    }

    fn of_sink(graph: &JobGraph, operator: &Operator, sink: &SinkSpec) -> Option<Self> {
        let upstream = |of: &&Operator| graph.operator(graph.inputs(of.id).next()?.from);
        let mut path = std::iter::successors(Some(operator), upstream);
        let (holder, layout) = path.find_map(|holder| match &holder.spec {
            OperatorSpec::Rank(rank) => Some((holder, RowLayout::Keyed(rank.keys.clone()))),
            OperatorSpec::GroupAggregate(_) => Some((holder, RowLayout::Counted)),
            _ => None,
        })?;
        let details = sink.connector.text(Self::TYPE_DETAILS).and_then(|encoded| serde_json::from_str(encoded).ok());
        Some(Self {
            name: sink.table.clone(),
            schema: operator.schema.clone(),
            state_uid: holder.uid.clone()?,
            layout,
            type_details: details.unwrap_or_default(),
        })
    }

    /// Returns the columns that identify a row, or none if the table has no key.
    pub fn primary_key(&self) -> &[usize] {
        match &self.layout {
            RowLayout::Keyed(key) => key,
            RowLayout::Counted => &[],
        }
    }

    /// Returns the columns from which the key hash of a row is computed.
    pub fn hashed_columns(&self) -> Vec<usize> {
        match &self.layout {
            RowLayout::Keyed(key) => key.clone(),
            RowLayout::Counted => (0..self.schema.fields().len()).collect(),
        }
    }
}

/// Returns whether a job has a materialized table.
pub fn has_tables(graph: &JobGraph) -> bool {
    sinks(graph).next().is_some()
}

fn sinks(graph: &JobGraph) -> impl Iterator<Item = (&Operator, &SinkSpec)> {
    let is_shadow = |operator: &Operator| operator.uid.as_deref().and_then(ShadowRole::parse).is_some();
    graph.operators.iter().filter_map(move |operator| match &operator.spec {
        OperatorSpec::Sink(sink) if sink.connector.kind.descriptor().is_materialized && !is_shadow(operator) => {
            Some((operator, sink))
        }
        _ => None,
    })
}

/// A job with materialized tables, as their readers need to know it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableJob {
    /// The job.
    pub id: JobId,
    /// The namespace in which the tables are visible.
    pub namespace: String,
    /// The user who owns the job.
    pub owner: String,
    /// The tables of the job's current graph.
    pub tables: Vec<MaterializedTable>,
    /// The snapshot from which the tables are read, if there is one yet.
    pub snapshot: Option<TableSnapshot>,
    /// When the job's newest snapshot was triggered.
    pub refreshed_at: Option<Millis>,
    /// The state of the job.
    pub state: JobState,
    /// The tables of other jobs that the job follows.
    pub inputs: Vec<TableChangelog>,
}

/// A completed snapshot that has the rows of materialized tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSnapshot {
    /// The directory of the snapshot's files.
    pub directory: String,
    /// The id that the manifest must have, if the snapshot is in the catalogue.
    pub id: Option<SnapshotId>,
}

/// The hidden column of a [`TableChangelog`] that has the key of each record. It identifies a row even if its key has a
/// NULL, or if the table has no key.
pub const RECORD_KEY_COLUMN: &str = "$key";

/// The compacted stream through which jobs read a materialized table. The leading JobManager keeps it equal to the table.
///
/// Its columns and its key are those that the table had when the readers were planned. It has no record of its own in
/// the replicated log: it exists while the graph of a job reads it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableChangelog {
    /// The stream. Its scope is the table's namespace.
    pub stream: StreamName,
    /// The table's name.
    pub table: String,
    /// The table's columns, all of them nullable.
    pub schema: SchemaRef,
    /// The table's key.
    pub layout: RowLayout,
}

impl TableChangelog {
    const TABLE: &str = "$materialized-table";
    const KEY: &str = "$materialized-key";

    /// Marks the definition of a stream as the changelog of `table`.
    pub fn mark(stream: &mut ConnectorSpec, table: &MaterializedTable) {
        stream.options.insert(Self::TABLE.to_owned(), table.name.clone());
        if let RowLayout::Keyed(key) = &table.layout {
            stream.options.insert(Self::KEY.to_owned(), key.iter().map(|column| format!("{column};")).collect());
        }
    }

    /// Returns the materialized table whose changelog a stream is.
    pub fn table_of(stream: &ConnectorSpec) -> Option<&str> {
        stream.text(Self::TABLE)
    }

    /// Returns the changelog that a scan reads. Such a scan has the table's columns, [`RECORD_KEY_COLUMN`] and the mark of
    /// deletes.
    pub fn of(scan: &SourceSpec) -> Option<Self> {
        let table = Self::table_of(&scan.connector)?.to_owned();
        let fields = scan.scan_schema.fields();
        let fields = fields.get(..fields.len().checked_sub(2)?)?;
        let column = |text: &str| text.parse().ok().filter(|column| *column < fields.len());
        let layout = match scan.connector.text(Self::KEY) {
            Some(key) => RowLayout::Keyed(key.split_terminator(';').map(column).collect::<Option<_>>()?),
            None => RowLayout::Counted,
        };
        let stream = scan.connector.text("stream")?.parse().ok()?;
        Some(Self { stream, table, schema: Arc::new(Schema::new(fields.to_vec())), layout })
    }

    /// Returns the changelogs that a job reads, each with whether the job needs all rows before it starts.
    pub fn all(graph: &JobGraph) -> impl Iterator<Item = (Self, bool)> {
        graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(scan) => Some((Self::of(scan)?, scan.connector.kind.is_bounded(&scan.connector))),
            OperatorSpec::LookupJoin(join) => Some((Self::of(&join.table)?, true)),
            _ => None,
        })
    }

    /// Returns the changelogs that the sources of a job follow without an end, with the uids of these sources.
    pub fn sources(graph: &JobGraph) -> impl Iterator<Item = (&OperatorUid, Self)> {
        graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(scan) if Self::is_followed(&scan.connector) => {
                operator.uid.as_ref().zip(Self::of(scan))
            }
            _ => None,
        })
    }

    /// Returns whether a source follows a changelog without an end. Such a source survives the loss of its position.
    pub fn is_followed(stream: &ConnectorSpec) -> bool {
        Self::table_of(stream).is_some() && !stream.kind.is_bounded(stream)
    }

    /// Returns the place of each column in a later definition of the table, or `None` if its rows do not fit.
    pub fn columns_in(&self, table: &MaterializedTable) -> Option<Vec<usize>> {
        let place = |field: &arrow_schema::FieldRef| {
            let (place, found) = table.schema.column_with_name(field.name())?;
            (found.data_type() == field.data_type()).then_some(place)
        };
        let places: Vec<usize> = self.schema.fields().iter().map(place).collect::<Option<_>>()?;
        let has_same_key = match (&self.layout, &table.layout) {
            (RowLayout::Keyed(own), RowLayout::Keyed(key)) => {
                own.len() == key.len() && own.iter().all(|column| key.contains(&places[*column]))
            }
            (RowLayout::Counted, RowLayout::Counted) => places.len() == table.schema.fields().len(),
            _ => false,
        };
        has_same_key.then_some(places)
    }
}
