//! Materialized tables, whose rows are the state of one operator in the completed snapshots of a job.
//!
//! A table has no declaration of its own. The graph of its job defines it, so it is created, altered and restored in
//! the same log entry as that graph.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_schema::{DataType, Schema, SchemaRef};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::connector::settings::{Setting, SettingName};
use crate::declared::{Declaration, ObjectKind};
use crate::graph::{ConnectorSpec, Exchange, JobGraph, Operator, OperatorSpec, SinkSpec, SourceSpec};
use crate::ids::{JobId, OperatorId, OperatorUid, SnapshotId};
use crate::job::JobState;
use crate::stream::StreamName;
use crate::time::Millis;
use crate::update::ShadowRole;
use crate::writable::is_write_log;

/// The only field of the struct in which a view keeps a `numeric` of any scale, as text.
pub const NUMERIC_FIELD: &str = "$numeric";

/// Returns whether a type is that struct, which is a number and not a row.
pub fn is_numeric_type(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Struct(fields) if fields.len() == 1 && fields[0].name() == NUMERIC_FIELD)
}

/// The checkpoint interval of a job whose tables specify no freshness.
pub const FRESHNESS_DEFAULT_MS: u64 = 1_000;

/// The group that a materialized table joins unless its statement names another.
pub const DEFAULT_GROUP: &str = "default";

/// The place of a materialized table in the catalogue's graph, as its sink stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLineage {
    /// The id of a table in a group. `ALTER` and `RENAME` keep it, and `DROP` and `CREATE` replace it.
    pub id: Option<String>,
    /// The names of the tables, views and materialized tables that the definition reads, directly or through plain
    /// views. It omits those that are private to a script or a session.
    pub inputs: Vec<String>,
    /// The names of the persistent functions that it calls, likewise.
    #[serde(default)]
    pub functions: Vec<String>,
    /// The result of [`TableLineage::digest_in`] when the table was planned.
    #[serde(default)]
    pub digest: Option<u64>,
}

impl TableLineage {
    /// Returns a hash of the `declarations` that the table depends on, or `None` if there are none.
    pub fn digest_in<'a>(&self, declarations: impl Iterator<Item = &'a Declaration>) -> Option<u64> {
        let used = declarations.filter(|declared| match declared.kind {
            ObjectKind::Database => false,
            ObjectKind::Function => self.functions.contains(&declared.name),
            ObjectKind::Table | ObjectKind::View => self.inputs.contains(&declared.name),
        });
        let hash = |Declaration { name, database, text, .. }: &Declaration| {
            xxh3_64(format!("{name}\0{database}\0{text}").as_bytes())
        };
        used.map(hash).reduce(u64::wrapping_add)
    }

    /// Returns whether nothing is recorded, as for other tables and for the jobs of earlier releases.
    pub fn is_empty(&self) -> bool {
        self.id.is_none() && self.inputs.is_empty() && self.functions.is_empty()
    }
}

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
    /// See [`TableLineage::id`].
    #[serde(default)]
    pub id: Option<String>,
    /// See [`TableLineage::inputs`].
    #[serde(default)]
    pub inputs: Vec<String>,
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
    const TYPE_DETAILS: Setting<BTreeMap<usize, TypeDetails>> = Setting::json(SettingName::TypeDetails);

    /// Records the details of the columns' types in the sink of a table.
    pub fn set_type_details(sink: &mut ConnectorSpec, columns: impl Iterator<Item = TypeDetails>) {
        let details =
            BTreeMap::from_iter(columns.enumerate().filter(|(_, details)| *details != TypeDetails::default()));
        if !details.is_empty() {
            sink.set(&Self::TYPE_DETAILS, &details);
        }
    }

    /// Returns the tables of a job.
    pub fn all(graph: &JobGraph) -> Vec<Self> {
        sinks(graph).filter_map(|(operator, sink)| Self::of_sink(graph, operator, sink)).collect()
    }

    /// Returns the names of a job's tables.
    pub fn names(graph: &JobGraph) -> impl Iterator<Item = &str> {
        sinks(graph).map(|(_, sink)| sink.table.as_str())
    }

    /// Returns the names of the tables that are computed from the results of an operator, directly or through other tables.
    pub fn computed_from(graph: &JobGraph, start: OperatorId) -> Vec<String> {
        let reached: BTreeSet<OperatorId> = graph.downstream(start).iter().map(|operator| operator.id).collect();
        sinks(graph)
            .filter(|(operator, _)| reached.contains(&operator.id))
            .map(|(_, sink)| sink.table.clone())
            .collect()
    }

    /// Returns the names of a job's tables, each with its lineage.
    pub fn lineages(graph: &JobGraph) -> impl Iterator<Item = (&str, &TableLineage)> {
        sinks(graph).map(|(_, sink)| (sink.table.as_str(), &sink.lineage))
    }

    /// Returns the names and the ids of the tables of a group's job.
    pub fn ids(graph: &JobGraph) -> impl Iterator<Item = (&str, &str)> {
        sinks(graph).filter_map(|(_, sink)| Some((sink.table.as_str(), sink.lineage.id.as_deref()?)))
    }

    fn of_sink(graph: &JobGraph, operator: &Operator, sink: &SinkSpec) -> Option<Self> {
        let upstream = |of: &&Operator| graph.operator(graph.inputs(of.id).next()?.from);
        let mut path = std::iter::successors(Some(operator), upstream);
        let (holder, layout) = path.find_map(|holder| match &holder.spec {
            OperatorSpec::Rank(rank) => Some((holder, RowLayout::Keyed(rank.keys.clone()))),
            OperatorSpec::GroupAggregate(_) => Some((holder, RowLayout::Counted)),
            _ => None,
        })?;
        let details = sink.connector.setting(&Self::TYPE_DETAILS);
        Some(Self {
            name: sink.table.clone(),
            schema: operator.schema.clone(),
            state_uid: holder.uid.clone()?,
            layout,
            type_details: details.unwrap_or_default(),
            id: sink.lineage.id.clone(),
            inputs: sink.lineage.inputs.clone(),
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

/// The last column of the aggregate that stores a table without a key.
pub const COPIES_COLUMN: &str = "$copies";

/// Returns the aggregate that stores a table of a group, if `outlet` is the operator before it.
///
/// That aggregate emits counts, whereas the readers of the table need the changes of its rows. They take these from the
/// outlet, which passes its input on unchanged and runs in the same subtask as the aggregate.
pub fn counted_store<'g>(graph: &'g JobGraph, outlet: &Operator) -> Option<&'g Operator> {
    if graph.options.table_group.is_none() || !matches!(outlet.spec, OperatorSpec::Calc(_)) {
        return None;
    }
    let store =
        graph.operator(graph.outputs(outlet.id).next().filter(|edge| edge.exchange == Exchange::Chained)?.to)?;
    let has_copies = store.schema.fields().last()?.name() == COPIES_COLUMN;
    (has_copies && matches!(store.spec, OperatorSpec::GroupAggregate(_))).then_some(store)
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
    /// The job. Tables that are suspended in a running job are described separately, under an id of their own.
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
    /// For the name of each of these tables, the job's tables that are computed from it.
    #[serde(default)]
    pub dependants: BTreeMap<String, Vec<String>>,
    /// The table whose suspension keeps all of `tables` at `snapshot`, while the rest of their group is refreshed.
    #[serde(default)]
    pub suspended_table: Option<String>,
}

impl TableJob {
    /// Returns whether one of the job's tables is computed from the table `input` of another job.
    pub fn computes(&self, table: &str, input: &str) -> bool {
        self.dependants.get(input).is_some_and(|tables| tables.iter().any(|name| name == table))
    }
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
    const TABLE: Setting<String> = Setting::text(SettingName::MaterializedTable);
    const KEY: Setting<Vec<usize>> = Setting::new(
        SettingName::MaterializedKey,
        |key| key.iter().map(|column| format!("{column};")).collect(),
        |text| text.split_terminator(';').map(|column| column.parse().ok()).collect(),
    );

    /// Marks the definition of a stream as the changelog of `table`.
    pub fn mark(stream: &mut ConnectorSpec, table: &str, layout: &RowLayout) {
        stream.set(&Self::TABLE, &table.to_owned());
        if let RowLayout::Keyed(key) = layout {
            stream.set(&Self::KEY, key);
        }
    }

    /// Returns the materialized table whose changelog a stream is. A [write log](crate::writable) has none.
    pub fn table_of(stream: &ConnectorSpec) -> Option<&str> {
        let table = stream.text_setting(&Self::TABLE)?;
        (!is_write_log(&stream.text("stream")?.parse().ok()?)).then_some(table)
    }

    /// Returns the changelog that a scan reads. Such a scan has the table's columns, [`RECORD_KEY_COLUMN`] and the mark of
    /// deletes.
    pub fn of(scan: &SourceSpec) -> Option<Self> {
        let table = scan.connector.setting(&Self::TABLE)?;
        let fields = scan.scan_schema.fields();
        let fields = fields.get(..fields.len().checked_sub(2)?)?;
        let layout = match scan.connector.setting(&Self::KEY) {
            Some(key) if key.iter().any(|column| *column >= fields.len()) => return None,
            Some(key) => RowLayout::Keyed(key),
            None => RowLayout::Counted,
        };
        let stream = scan.connector.text("stream")?.parse().ok()?;
        Some(Self { stream, table, schema: Arc::new(Schema::new(fields.to_vec())), layout })
    }

    /// Returns the changelogs that a job reads, each with whether the job needs all rows before it starts.
    pub fn all(graph: &JobGraph) -> impl Iterator<Item = (Self, bool)> {
        let read = graph.operators.iter().filter_map(|operator| match &operator.spec {
            OperatorSpec::Source(scan) => Some((Self::of(scan)?, scan.connector.kind.is_bounded(&scan.connector))),
            OperatorSpec::LookupJoin(join) => Some((Self::of(&join.table)?, true)),
            _ => None,
        });
        read.filter(|(changelog, _)| !is_write_log(&changelog.stream))
    }

    /// Returns the names of the tables that a job reads, each with the job's own tables that are computed from it.
    pub fn dependants(graph: &JobGraph) -> BTreeMap<String, Vec<String>> {
        let mut dependants = BTreeMap::<String, Vec<String>>::new();
        for operator in &graph.operators {
            let scan = match &operator.spec {
                OperatorSpec::Source(scan) => scan,
                OperatorSpec::LookupJoin(join) => &join.table,
                _ => continue,
            };
            if let Some(table) = Self::table_of(&scan.connector) {
                dependants
                    .entry(table.to_owned())
                    .or_default()
                    .extend(MaterializedTable::computed_from(graph, operator.id));
            }
        }
        dependants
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
