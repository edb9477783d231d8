//! Runs a connector's whole-table validation, and maps its errors to locations in the script.

use arrow::datatypes::Field;
use sqlparser::tokenizer::Location;
use weir_types::connector::{Declared, DeclaredColumn, Refusal};
use weir_types::{Error, Result};

use crate::error::placed;
use crate::relations::{Origin, Table};
use crate::syntax::data_type::SqlType;
use crate::syntax::{ColumnKind, CreateTable};

/// Runs the connector's validation on a table from `CREATE TABLE`.
pub(crate) fn check(definition: &CreateTable, table: &mut Table) -> Result<()> {
    let column = |name: &str| definition.columns.iter().find(|column| column.name.value == name);
    let length = |name: &str| match &column(name)?.kind {
        ColumnKind::Physical(SqlType { length, .. }) => *length,
        _ => None,
    };
    let descriptor = table.kind().descriptor();
    ask(table, length, |refusal| {
        let mut given = definition.options.iter().map(|(option, _)| option);
        let option = given.find(|option| Some(descriptor.current_key(&option.key)) == refusal.option.as_deref());
        let option = option.map(|option| if refusal.is_unwanted { option.location } else { option.value_location });
        let column = refusal.column.as_deref().and_then(column).map(|column| column.name.span.start);
        placed(option.or(column).unwrap_or(definition.end), *refusal.error)
    })
}

/// Runs the connector's validation on a table whose options a hint has changed.
pub(crate) fn check_hint(table: &mut Table, at: Location) -> Result<()> {
    ask(table, |_| None, |refusal| placed(at, *refusal.error))
}

fn ask(
    table: &mut Table,
    length: impl Fn(&str) -> Option<(u32, bool)>,
    place: impl Fn(Refusal) -> Error,
) -> Result<()> {
    let stored = table.columns.iter().zip(&table.origins).filter(|(_, origin)| **origin == Origin::Physical);
    let columns = stored.map(|(column, _)| DeclaredColumn {
        field: Field::new(&column.name, column.data_type.clone(), column.nullable),
        length: length(&column.name),
    });
    let columns = columns.collect();
    let kind = table.kind();
    let primary_key = table.primary_key.iter().map(|index| table.columns[*index].name.clone()).collect();
    kind.check(&mut Declared { columns, primary_key, connector: &mut table.connector }).map_err(&place)?;
    table.unusable = kind.check_usable(&table.connector).err().map(place);
    Ok(())
}
