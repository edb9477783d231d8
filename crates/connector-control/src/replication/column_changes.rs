//! Alters one property of a target's column and keeps the others, which MySQL's `MODIFY COLUMN` and PostgreSQL's `ALTER TYPE`
//! would reset.

use weir_database_client::{ColumnDescription, Dialect, Session, ValueType};
use weir_types::{Error, Result};

/// The property to change.
#[derive(Clone, Copy)]
pub(super) enum ColumnChange<'a> {
    Type(&'a str),
    Collation(&'a str),
    Nullable,
}

/// Returns the statement for a column of the table with a quoted name.
pub(super) async fn statement(
    session: &mut Session,
    table: &str,
    column: &ColumnDescription,
    change: ColumnChange<'_>,
) -> Result<String> {
    let name = column.dialect.quote(&column.name);
    let type_name = &column.type_name;
    if column.dialect == Dialect::Postgres {
        let action = match (change, column.collation.as_ref().filter(|_| column.value_type == ValueType::Text)) {
            (ColumnChange::Type(new), Some(collation)) => format!("TYPE {new} COLLATE {collation}"),
            (ColumnChange::Type(new), None) => format!("TYPE {new}"),
            (ColumnChange::Collation(new), _) => format!("TYPE {type_name} COLLATE {new}"),
            (ColumnChange::Nullable, _) => format!("DROP IDENTITY IF EXISTS, ALTER COLUMN {name} DROP NOT NULL"),
        };
        return Ok(format!("ALTER TABLE {table} ALTER COLUMN {name} {action}"));
    }
    let rows = session.text_rows(&format!("SHOW CREATE TABLE {table}")).await?;
    let mut lines = rows.iter().filter_map(|row| row.get(1)).flat_map(|definition| definition.lines());
    let start = format!("{name} {type_name}");
    let attributes = lines.find_map(|line| line.trim().strip_prefix(&start)).ok_or_else(|| {
        Error::invalid(format!("the definition of column {name} of table {table} has an unexpected form"))
            .with_hint("Alter the column yourself.")
    })?;
    let definition = mysql_definition(type_name, attributes.trim_end_matches(','), change);
    Ok(format!("ALTER TABLE {table} MODIFY COLUMN {name} {definition}"))
}

/// MySQL prints the character set, the collation and `NOT NULL` in this order, and before any attribute that has a string.
fn mysql_definition(type_name: &str, attributes: &str, change: ColumnChange<'_>) -> String {
    match change {
        ColumnChange::Type(new) => {
            // The current time in a default must have the precision of its column.
            let precision = new.find('(').map_or("", |start| &new[start..]);
            let (values, comment) = attributes.split_at(attributes.find(" COMMENT '").unwrap_or(attributes.len()));
            let is_time = |word: &str| {
                (new.starts_with("datetime") || new.starts_with("timestamp"))
                    && word.to_lowercase().starts_with("current_timestamp")
            };
            let now = format!("CURRENT_TIMESTAMP{precision}");
            let words = values.split(' ').map(|word| if is_time(word) { &now } else { word });
            format!("{new}{}{comment}", Vec::from_iter(words).join(" "))
        }
        ColumnChange::Nullable => format!("{type_name}{}", attributes.replacen(" NOT NULL", " NULL", 1)),
        ColumnChange::Collation(new) => {
            let others = [" CHARACTER SET ", " COLLATE "].into_iter().fold(attributes, |rest, keyword| {
                rest.strip_prefix(keyword).map_or(rest, |value| value.trim_start_matches(|letter| letter != ' '))
            });
            format!("{type_name} COLLATE {new}{others}")
        }
    }
}
