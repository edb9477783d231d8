//! The result of schema inference, which the JobManager computes from files or reads from a JDBC catalog, and
//! passes to the planner.

use std::collections::{BTreeMap, BTreeSet};

use weir_types::connector::{OptionKind, OptionSpec};
use weir_types::graph::ConnectorSpec;

use crate::replication::ReplicatedTable;

/// The option that overrides the inferred type of a column.
pub(crate) const COLUMN_TYPE: OptionSpec =
    OptionSpec::optional("fields.#.type", OptionKind::Text, "the SQL type of this column, if the schema is inferred");

/// Returns the name and the type of each column whose inferred type a table overrides.
pub fn overridden_types(table: &ConnectorSpec) -> impl Iterator<Item = (&str, &str)> {
    let options = table.options.iter();
    options.filter_map(|(key, value)| Some((key.strip_prefix("fields.")?.strip_suffix(".type")?, value.as_str())))
}

/// The parts of a table definition that were inferred from its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSchema {
    /// The name and SQL type of each column that is stored in the files.
    pub columns: Vec<(String, String)>,
    /// The name and SQL type of each column whose values are in directory names.
    pub partition_columns: Vec<(String, String)>,
    /// The options that the files require and the table does not set, such as the format and the CSV delimiter.
    pub options: BTreeMap<String, String>,
    /// The primary key of a table in a catalog.
    pub primary_key: Vec<String>,
    /// The databases or tables of a catalog, if the planner has requested a list.
    pub names: Vec<String>,
    /// The tables of a database, if the planner has requested them for a replication.
    pub tables: Vec<ReplicatedTable>,
    /// Warnings about guesses that may be wrong.
    pub warnings: Vec<String>,
}

/// Returns the column names for the fields of a CSV header. An empty field is named after its zero-based position, as
/// in `column2`. A name that repeats an earlier one in any letter case gets its position as a suffix, as in `id_3`.
pub fn csv_column_names(header: &[String]) -> Vec<String> {
    let mut used = BTreeSet::new();
    let mut names = Vec::with_capacity(header.len());
    for (position, field) in header.iter().enumerate() {
        let mut name = if field.trim().is_empty() { format!("column{position}") } else { field.trim().to_owned() };
        while !used.insert(name.to_lowercase()) {
            name = format!("{name}_{position}");
        }
        names.push(name);
    }
    names
}
