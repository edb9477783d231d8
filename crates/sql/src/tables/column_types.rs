//! Applies the option `fields.COLUMN.type` to tables that already have their columns. Inference applies it to the others.

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Span;
use weir_types::Result;
use weir_types::access::Secret;

use super::inferred::can_infer_columns;
use crate::error::invalid;
use crate::syntax::data_type::{SqlType, parse_type};
use crate::syntax::{ColumnDefinition, ColumnKind, CreateTable, TableOption};

/// Returns the column whose type an option sets.
pub(crate) fn column_of(option: &TableOption) -> Option<&str> {
    option.key.strip_prefix("fields.")?.strip_suffix(".type")
}

/// Completes `ALTER TABLE`. A type that it has set as an option moves to its column, and an option whose column it has
/// changed is removed.
pub(crate) fn after_alter(old: &CreateTable, mut new: CreateTable) -> Result<CreateTable> {
    if !can_infer_columns(&new) {
        return Ok(new);
    }
    for (option, value) in std::mem::take(&mut new.options) {
        let is_unchanged = old.options.iter().any(|(known, same)| known.key == option.key && *same == value);
        match column_of(&option) {
            Some(_) if !is_unchanged => apply(&mut new, &option, &value)?,
            Some(column) if physical_type(old, column) != physical_type(&new, column) => {}
            _ => new.options.push((option, value)),
        }
    }
    Ok(new)
}

/// Gives a column the type in an option, and adds the column if the table lacks it. A column that is NOT NULL stays so.
fn apply(table: &mut CreateTable, option: &TableOption, value: &Secret) -> Result<()> {
    let Some(name) = column_of(option) else { return Ok(()) };
    let at = option.value_location;
    let mut written = value.reveal().to_owned();
    let mut sql_type = parse_type(&written, at)?;
    if sql_type.nullable && physical_type(table, name).is_some_and(|old| !old.nullable) {
        sql_type.nullable = false;
        written += " NOT NULL";
    }
    let kind = ColumnKind::Physical(sql_type);
    let column = ColumnDefinition { name: Ident::with_span(Span::new(at, at), name), kind, written };
    match table.columns.iter_mut().find(|known| known.name.value == name) {
        Some(known) if matches!(known.kind, ColumnKind::Physical(_)) => *known = column,
        Some(_) => {
            return Err(invalid(option.location, format!("column {name} is not a physical column"))
                .with_hint("Change it with ALTER TABLE … MODIFY."));
        }
        None => table.columns.push(column),
    }
    Ok(())
}

/// Returns a warning for each option that the declared columns contradict.
pub(crate) fn overridden_options(table: &CreateTable) -> Vec<String> {
    let warning = |(option, value): &(TableOption, Secret)| {
        let declared = physical_type(table, column_of(option)?).map(|declared| &declared.data_type);
        let wanted = parse_type(value.reveal(), option.value_location).ok();
        (declared.is_none() || declared != wanted.as_ref().map(|wanted| &wanted.data_type)).then(|| {
            format!("option '{}' has no effect, because the columns are declared; write the type there", option.key)
        })
    };
    table.options.iter().filter_map(warning).collect()
}

fn physical_type<'t>(table: &'t CreateTable, name: &str) -> Option<&'t SqlType> {
    let column = table.columns.iter().find(|column| column.name.value == name)?;
    if let ColumnKind::Physical(sql_type) = &column.kind { Some(sql_type) } else { None }
}
