//! Plans the reading of another job's materialized table, as an upsert table over its
//! [changelog](weir_types::materialized::TableChangelog).

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use sqlparser::tokenizer::Location;
use weir_connector_kinds::stream_store;
use weir_functions::types;
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::ConnectorSpec;
use weir_types::materialized::{MaterializedTable, RECORD_KEY_COLUMN, RowLayout, TableChangelog, TypeDetails};
use xxhash_rust::xxh3::xxh3_64;

use super::{Entry, upsert};
use crate::relations::{Column, Origin, Role, Table, column};

/// Returns the table that reads `table`. The name of its stream begins with `prefix`, and changes with the columns.
pub(crate) fn table(table: &MaterializedTable, prefix: &str, at: Location) -> Table {
    let fields = table.schema.fields();
    let described = fields.iter().map(|field| format!("\0{}\0{}", field.name(), types::name(field.data_type())));
    let digest = xxh3_64(format!("{}\0{:?}{}", table.name, table.layout, String::from_iter(described)).as_bytes());
    let options = BTreeMap::from([("stream".to_owned(), format!("{prefix}{digest:016x}"))]);
    let mut connector = ConnectorSpec { kind: stream_store::KIND, options };
    TableChangelog::mark(&mut connector, &table.name, &table.layout);
    let declared = |(index, field): (usize, &FieldRef)| {
        let TypeDetails { length, is_multiset } = table.type_details.get(&index).copied().unwrap_or_default();
        let role = if is_multiset { Role::Multiset } else { Role::Plain };
        // A later version of the table may allow NULL where this one does not.
        Column { length, role, ..Column::plain(field.name().clone(), field.data_type().clone(), true) }
    };
    let columns: Vec<Column> = fields.iter().enumerate().map(declared).collect();
    Table {
        name: table.name.clone(),
        primary_key: table.primary_key().to_vec(),
        connector,
        ..Table::of_results(&columns, at)
    }
}

/// Returns the table that reads the write log of a writable table. Only its name changes if that table is renamed.
pub(crate) fn write_log(name: &str, columns: &[Column], layout: &RowLayout, stream: &str, at: Location) -> Table {
    let options = BTreeMap::from([("stream".to_owned(), stream.to_owned())]);
    let mut connector = ConnectorSpec { kind: stream_store::KIND, options };
    TableChangelog::mark(&mut connector, stream, layout);
    let columns: Vec<Column> = columns.iter().map(|column| Column { nullable: true, ..column.clone() }).collect();
    let primary_key = if let RowLayout::Keyed(key) = layout { key.clone() } else { Vec::new() };
    Table { name: name.to_owned(), primary_key, connector, ..Table::of_results(&columns, at) }
}

/// Returns the entry of such a table. In batch mode, it has the rows at the time of the submission.
pub(crate) fn entry(table: &Table, is_batch: bool) -> Result<Entry> {
    let mut table = table.clone();
    table.connector.options.extend(is_batch.then(|| ("scan.bounded.mode".to_owned(), "latest".to_owned())));
    let mut records = with_column(&table, Column::plain(RECORD_KEY_COLUMN, DataType::Binary, false));
    if records.primary_key.is_empty() {
        records.primary_key.push(table.columns.len());
    }
    let rows = upsert::rows(&records)?.project((0..).map(column).zip(table.columns.iter().cloned()));
    Ok(Entry::Table(Arc::new(table), rows))
}

/// Returns the records of such a table for a lookup join, or `None` for another table. Their last column marks deletes.
pub(crate) fn lookup_records(table: &Table) -> Option<Table> {
    TableChangelog::table_of(&table.connector)?;
    let keyed = with_column(table, Column::plain(RECORD_KEY_COLUMN, DataType::Binary, false));
    let records = with_column(&keyed, Column::plain(DELETED_COLUMN, DataType::Boolean, true));
    Some(Table { primary_key: vec![table.columns.len()], ..records })
}

fn with_column(table: &Table, column: Column) -> Table {
    let mut table = table.clone();
    table.columns.push(column);
    table.origins.push(Origin::Physical);
    table
}
