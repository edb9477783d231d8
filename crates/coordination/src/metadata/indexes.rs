//! Stores the definitions of the secondary indexes of materialized tables.
//!
//! Invariant: after every entry, the table of each index exists and has its columns, at least at one end of an update in
//! progress. An index has no owner of its own, and belongs to the owner of its table.

use std::collections::BTreeMap;

use weir_types::declared::ObjectKind;
use weir_types::graph::{JobGraph, Operator, OperatorSpec};
use weir_types::ids::{NAME_BYTES_MAX, RequestId, check_length};
use weir_types::index::TableIndex;
use weir_types::materialized::is_numeric_type;
use weir_types::update::ShadowRole;
use weir_types::{Code, Error, Result};

use super::command::{Applied, Reply};
use super::{JobRecord, State};

const TABLE_INDEXES_MAX: usize = 16;
const NAMESPACE_INDEXES_MAX: usize = 1000;
const COLUMNS_MAX: usize = 32;
/// The length to which a generated name is cut before its suffix, so that it fits PostgreSQL's 63 bytes.
const NAME_STEM_BYTES_MAX: usize = 55;

/// A command that creates or drops indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeIndexes {
    /// The request id that the client chose.
    pub request: Option<RequestId>,
    /// The namespace of the tables.
    pub namespace: String,
    /// The change.
    pub change: IndexChange,
    /// Whether the statement has `IF EXISTS` or `IF NOT EXISTS`.
    pub is_conditional: bool,
}

/// The effect of [`ChangeIndexes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexChange {
    /// Creates an index. If its name is empty, one is derived from the table and the columns.
    Create(TableIndex),
    /// Drops the indexes with these qualified names.
    Drop(Vec<String>),
}

/// An index, with the identity of its table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexRecord {
    /// The definition.
    pub index: TableIndex,
    /// The id of the table, by which the index follows it to a new name. Only the tables of groups have one.
    pub table_id: Option<String>,
}

/// The indexes of each namespace that has any, in the order of their creation.
pub type Indexes = BTreeMap<String, Vec<IndexRecord>>;

/// A materialized table in one version of its job.
struct StoredTable<'a> {
    name: &'a str,
    id: Option<&'a str>,
    sink: &'a Operator,
}

impl StoredTable<'_> {
    /// Returns the tables of a graph. This runs after every entry, so it avoids building their whole definitions.
    fn all(graph: &JobGraph) -> impl Iterator<Item = StoredTable<'_>> {
        let current =
            graph.operators.iter().filter(|operator| operator.uid.as_deref().and_then(ShadowRole::parse).is_none());
        current.filter_map(|operator| match &operator.spec {
            OperatorSpec::Sink(sink) if sink.connector.kind.descriptor().is_materialized => {
                Some(StoredTable { name: &sink.table, id: sink.lineage.id.as_deref(), sink: operator })
            }
            _ => None,
        })
    }

    fn is_table_of(&self, record: &IndexRecord) -> bool {
        record.table_id.as_deref().map_or(self.name == record.index.table, |id| self.id == Some(id))
    }

    fn check_columns(&self, index: &TableIndex) -> Result<()> {
        index.columns.iter().try_for_each(|column| {
            let Some((_, field)) = self.sink.schema.column_with_name(&column.name) else {
                let names: Vec<&str> = self.sink.schema.fields().iter().map(|field| field.name().as_str()).collect();
                let message = format!("column {} of materialized table {} does not exist", column.name, self.name);
                return Err(Error::not_found(message).with_hint(format!("Its columns are {}.", names.join(", "))));
            };
            let data_type = field.data_type();
            if (data_type.is_nested() && !is_numeric_type(data_type)) || data_type.is_null() {
                return Err(Error::new(
                    Code::Unsupported,
                    format!("column {} cannot be indexed, because of its type", column.name),
                )
                .with_hint("Select a part of the ROW, ARRAY or MAP as a column of its own, and index that column."));
            }
            Ok(())
        })
    }
}

impl State {
    /// Returns the index with a qualified name.
    pub fn index(&self, namespace: &str, name: &str) -> Option<&TableIndex> {
        self.indexes_of(namespace).find(|index| index.qualified_name() == name)
    }

    /// Returns the indexes of a namespace.
    pub fn indexes_of(&self, namespace: &str) -> impl Iterator<Item = &TableIndex> + use<'_> {
        self.indexes.get(namespace).into_iter().flatten().map(|record| &record.index)
    }

    pub(super) fn change_indexes(&mut self, command: ChangeIndexes) -> Reply {
        let ChangeIndexes { request: _, namespace, change, is_conditional } = command;
        match change {
            IndexChange::Create(index) => {
                if let Some(record) = self.new_index(&namespace, index, is_conditional)? {
                    self.indexes.entry(namespace).or_default().push(record);
                }
            }
            IndexChange::Drop(names) => {
                if let Some(name) = names.iter().find(|name| !is_conditional && self.index(&namespace, name).is_none())
                {
                    return Err(Error::not_found(format!("index {name} does not exist"))
                        .with_hint("The view pg_indexes lists the indexes. That of a primary key cannot be dropped."));
                }
                if let Some(records) = self.indexes.get_mut(&namespace) {
                    records.retain(|record| !names.contains(&record.index.qualified_name()));
                }
            }
        }
        Ok(Applied::default())
    }

    /// Checks a new index. Returns `None` if its name is taken and the statement allows that.
    fn new_index(&self, namespace: &str, mut index: TableIndex, is_conditional: bool) -> Result<Option<IndexRecord>> {
        let jobs = self.table_jobs().filter(|job| job.namespace == namespace);
        let tables: Vec<_> = jobs.flat_map(|job| StoredTable::all(&job.graph)).collect();
        let table = tables.iter().find(|table| table.name == index.table).ok_or_else(|| {
            Error::not_found(format!("materialized table {} does not exist", index.table))
                .with_hint("Only materialized tables have indexes. SHOW MATERIALIZED TABLES lists them.")
        })?;
        if !(1..=COLUMNS_MAX).contains(&index.columns.len()) {
            return Err(Error::invalid(format!("an index must have between 1 and {COLUMNS_MAX} columns")));
        }
        table.check_columns(&index)?;
        let is_taken = |index: &TableIndex| {
            let name = index.qualified_name();
            self.index(namespace, &name).is_some()
                || tables.iter().any(|table| table.name == name || Some(table.name) == name.strip_suffix("_pkey"))
                || [ObjectKind::Table, ObjectKind::View]
                    .iter()
                    .any(|kind| self.declared.owner(namespace, *kind, &name).is_some())
        };
        if index.name.is_empty() {
            let stem = name_stem(&index);
            for number in 0_usize.. {
                index.name = if number == 0 { format!("{stem}_idx") } else { format!("{stem}_idx{number}") };
                if !is_taken(&index) {
                    break;
                }
            }
        } else if is_taken(&index) {
            let exists = Error::new(Code::AlreadyExists, format!("relation {} already exists", index.qualified_name()));
            return if is_conditional {
                Ok(None)
            } else {
                Err(exists.with_hint("Choose another name, or write IF NOT EXISTS."))
            };
        }
        check_length("index name", &index.name, NAME_BYTES_MAX)?;
        self.check_index_count(namespace, table.name)?;
        Ok(Some(IndexRecord { index, table_id: table.id.map(str::to_owned) }))
    }

    fn check_index_count(&self, namespace: &str, table: &str) -> Result<()> {
        let message = if self.indexes_of(namespace).filter(|index| index.table == table).count() >= TABLE_INDEXES_MAX {
            format!("materialized table {table} would have more than {TABLE_INDEXES_MAX} indexes")
        } else if self.indexes_of(namespace).count() >= NAMESPACE_INDEXES_MAX {
            format!("namespace {namespace} would have more than {NAMESPACE_INDEXES_MAX} indexes")
        } else {
            return Ok(());
        };
        Err(Error::new(Code::ResourceExhausted, message).with_hint("Remove unused indexes with DROP INDEX."))
    }

    /// Drops the indexes whose tables or columns are gone, and follows the tables that have been renamed.
    pub(super) fn reconcile_indexes(&mut self) {
        self.indexes.retain(|namespace, records| {
            let jobs = || self.jobs.values().filter(|job| job.namespace == *namespace && job.holds_tables());
            let graphs = jobs().map(|job| &job.graph).chain(jobs().flat_map(JobRecord::graphs_of_update));
            let tables: Vec<_> = graphs.flat_map(StoredTable::all).collect();
            records.retain_mut(|record| {
                let versions: Vec<_> = tables.iter().filter(|table| table.is_table_of(record)).collect();
                if let Some(current) = versions.first() {
                    current.name.clone_into(&mut record.index.table);
                }
                versions.iter().any(|table| table.check_columns(&record.index).is_ok())
            });
            !records.is_empty()
        });
    }
}

/// Returns the table and the columns of an index as one word.
fn name_stem(index: &TableIndex) -> String {
    let words = index.table.rsplit('.').take(1).chain(index.columns.iter().map(|column| column.name.as_str()));
    let mut stem = words.collect::<Vec<_>>().join("_").replace('.', "_");
    stem.truncate(stem.floor_char_boundary(NAME_STEM_BYTES_MAX));
    stem
}
