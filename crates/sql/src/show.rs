//! The output of `DESCRIBE` and `SHOW`, which report the declarations so far. A script that contains them still runs.

use std::collections::BTreeSet;

use arrow::datatypes::DataType;
use serde_json::{Value, json};
use sqlparser::ast::Ident;
use weir_connector_kinds::secrets;
use weir_functions::{budget, types};
use weir_types::Result;
use weir_types::access::Secret;
use weir_types::connector::MASK;
use weir_types::declared::ObjectKind;
use weir_types::partition;

use crate::error::{invalid, nearest};
use crate::reference;
use crate::relations::text::text;
use crate::relations::{Column, Origin, Role, Table};
use crate::syntax::{CreateTable, NamePattern, TableOption, quoted};
use crate::tables::{Catalog, Entry};

/// An optional LIKE filter on names.
type Like = Option<NamePattern>;

/// A statement's result, as text and as JSON rows whose keys are Flink's column names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    pub(crate) text: String,
    pub(crate) rows: Vec<Value>,
}

/// Lists the names that match `like`, one per row, in a column called `column`.
pub(crate) fn names<'n>(column: &str, names: impl IntoIterator<Item = &'n str>, like: &Like) -> Answer {
    let mut answer = Answer::default();
    for name in names.into_iter().filter(|name| is_asked(name, like)) {
        answer.text += &format!("{name}\n");
        answer.rows.push(json!({ column: name }));
    }
    answer
}

/// Lists the views of a database and, if `with_tables` is set, its tables. The `external` names follow.
pub(crate) fn tables(
    catalog: &Catalog,
    (database, with_tables): (&str, bool),
    external: &[String],
    like: &Like,
) -> Answer {
    let shown = catalog.entries.iter().filter(|(_, entry)| with_tables || matches!(entry, Entry::View(_)));
    let own = |name: &String| match database {
        // Names in the default database have no database prefix.
        "" => !catalog.places.databases().any(|other| name.starts_with(&format!("{other}."))),
        database => name.starts_with(database),
    };
    let broken = catalog.broken.iter().filter(|(_, broken)| with_tables || broken.kind == ObjectKind::View);
    let shown: BTreeSet<&String> = shown.map(|(name, _)| name).chain(broken.map(|(name, _)| name)).collect();
    let materialized = catalog.materialized.keys().filter(|_| with_tables);
    let shown: BTreeSet<&String> = shown.into_iter().chain(materialized).filter(|name| own(name)).collect();
    let shown = shown.into_iter();
    let column = if with_tables { "table name" } else { "view name" };
    names(
        column,
        shown.map(|name| name.strip_prefix(database).unwrap_or(name)).chain(external.iter().map(String::as_str)),
        like,
    )
}

/// Describes a built-in function, with one property per row.
pub(crate) fn function(name: &Ident) -> Result<Answer> {
    let Some((category, function)) = reference::lookup(&name.value) else {
        let error = invalid(name.span.start, format!("function {} does not exist", name.value.to_uppercase()));
        return Err(match nearest(&name.value, reference::names()) {
            Some(similar) => error.with_hint(format!("Did you mean {similar}?")),
            None => error.with_hint("SHOW FUNCTIONS lists the functions."),
        });
    };
    let mut properties = vec![("signature", function.signature.to_owned())];
    if !function.aliases.is_empty() {
        properties.push(("aliases", function.aliases.join(", ")));
    }
    properties.push(("description", function.description.to_owned()));
    if let Some(example) = function.example {
        let from = category.input.map(|input| format!(" FROM {input}")).unwrap_or_default();
        properties.push(("example", format!("SELECT {}{from}", example.expression)));
        properties.push(("result", example.result.to_owned()));
    }
    properties.extend(function.section.map(|section| ("see", format!("docs/sql/{section}"))));
    let mut answer = Answer::default();
    for (property, value) in properties {
        answer.text += &format!("{property:<13}{value}\n");
        answer.rows.push(json!({ "info name": property, "info value": value }));
    }
    Ok(answer)
}

/// Describes the columns of a table or view that match `like`, one per row.
pub(crate) fn columns(name: &str, entry: &Entry, like: &Like) -> Answer {
    let (columns, table) = match entry {
        Entry::View(rel) => (&rel.columns, None),
        Entry::Table(table, _) => (&table.columns, Some(table)),
    };
    let mut answer = Answer { text: format!("{name}\n"), rows: Vec::new() };
    for (index, column) in columns.iter().enumerate().filter(|(_, column)| is_asked(&column.name, like)) {
        let notes = table.map(|table| notes(table, index)).unwrap_or_default();
        answer.text += &format!("  {} {}{notes}\n", column.name, type_of(column));
        let [key, extras, watermark] = table.map(|table| details(table, index)).unwrap_or_default();
        answer.rows.push(json!({
            "name": column.name, "type": type_of(&Column { nullable: true, ..column.clone() }), "null": column.nullable,
            "key": key, "extras": extras, "watermark": watermark,
        }));
    }
    answer
}

/// Returns the `key`, `extras` and `watermark` fields of a column, as in Flink's DESCRIBE.
fn details(table: &Table, index: usize) -> [Option<String>; 3] {
    let name = |index: usize| table.columns[index].name.clone();
    let is_key = table.primary_key.contains(&index);
    let key = is_key.then(|| table.primary_key.iter().map(|column| name(*column)).collect::<Vec<_>>().join(", "));
    let extras = match &table.origins[index] {
        Origin::Computed(expr) => Some(format!("AS {}", text(expr, &name))),
        Origin::Metadata { key, is_virtual, .. } if partition::parse_key(key).is_none() => {
            let from = if *key == name(index) { String::new() } else { format!(" FROM '{key}'") };
            Some(format!("METADATA{from}{}", if *is_virtual { " VIRTUAL" } else { "" }))
        }
        Origin::Metadata { .. } | Origin::Physical => None,
    };
    let watermark = table.watermark.as_ref().filter(|watermark| watermark.column == index);
    [key.map(|key| format!("PRI({key})")), extras, watermark.map(|watermark| text(&watermark.expr, &name))]
}

fn type_of(column: &Column) -> String {
    let field = column.field();
    match (column.role, &column.data_type) {
        (Role::Multiset, DataType::Map(entries, _)) => match entries.data_type() {
            DataType::Struct(parts) => {
                let not_null = if column.nullable { "" } else { " NOT NULL" };
                format!("MULTISET<{}>{not_null}", types::name(parts[0].data_type()))
            }
            _ => types::column(&field),
        },
        _ => types::column(&field),
    }
}

/// Returns the annotations that follow a column's type in the text output.
fn notes(table: &Table, index: usize) -> String {
    let origin = match &table.origins[index] {
        Origin::Physical => "",
        Origin::Computed(_) => ", computed",
        Origin::Metadata { .. } => ", metadata",
    };
    let is_key = table.primary_key.contains(&index);
    let is_time = table.watermark.as_ref().is_some_and(|watermark| watermark.column == index);
    format!("{origin}{}{}", if is_key { ", primary key" } else { "" }, if is_time { ", event time" } else { "" })
}

/// Returns a table's CREATE TABLE statement, with LIKE and ALTER applied. `secret` returns the text to write for the value
/// of a secret option.
pub(crate) fn definition(table: &CreateTable, secret: impl Fn(&TableOption, &Secret) -> String) -> String {
    let listed = |names: &[sqlparser::ast::Ident]| {
        names.iter().map(|column| quoted(&column.value)).collect::<Vec<_>>().join(", ")
    };
    let text = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let mut parts: Vec<String> =
        table.columns.iter().map(|column| format!("{} {}", quoted(&column.name.value), column.written)).collect();
    if let Some((column, _)) = &table.watermark {
        parts.push(format!("WATERMARK FOR {} AS {}", quoted(&column.value), table.watermark_text));
    }
    if !table.primary_key.is_empty() {
        parts.push(format!("PRIMARY KEY ({}) NOT ENFORCED", listed(&table.primary_key)));
    }
    let mut out = format!("CREATE TABLE {} (\n  {}\n)\n", quoted(&table.name.value), parts.join(",\n  "));
    if let Some(comment) = &table.comment {
        out += &format!("COMMENT {}\n", text(comment));
    }
    if !table.partitioned_by.is_empty() {
        out += &format!("PARTITIONED BY ({})\n", listed(&table.partitioned_by));
    }
    let mut options: Vec<String> = table
        .options
        .iter()
        .map(|(option, value)| match secrets::shown(&option.key, value.reveal()) {
            MASK => (&option.key, secret(option, value)),
            plain => (&option.key, plain.to_owned()),
        })
        .map(|(key, value)| format!("{} = {}", text(key), text(&value)))
        .collect();
    options.sort_unstable();
    out + &format!("WITH (\n  {}\n);\n", options.join(",\n  "))
}

fn is_asked(name: &str, like: &Like) -> bool {
    like.as_ref().is_none_or(|NamePattern { pattern, negated, in_any_case }| match in_any_case {
        true => is_like(&name.to_lowercase(), &pattern.to_lowercase()) != *negated,
        false => is_like(name, pattern) != *negated,
    })
}

/// Matches a LIKE pattern, in which `%` matches any string and `_` any character.
fn is_like(name: &str, pattern: &str) -> bool {
    let letters: Vec<char> = name.chars().collect();
    // `holds[n]` is true if the pattern so far matches the first `n` characters.
    let mut holds = vec![false; letters.len() + 1];
    holds[0] = true;
    for part in pattern.chars() {
        budget::check();
        let mut next = vec![false; holds.len()];
        if part == '%' {
            let first = holds.iter().position(|holds| *holds).unwrap_or(holds.len());
            next[first..].fill(true);
        } else {
            for (place, letter) in letters.iter().enumerate() {
                next[place + 1] = holds[place] && (part == '_' || part == *letter);
            }
        }
        holds = next;
    }
    holds.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_have_two_wildcards() {
        for (name, pattern, expected) in [
            ("orders", "o%", true),
            ("orders", "%d_rs", true),
            ("orders", "order", false),
            ("", "%", true),
            ("a", "", false),
        ] {
            assert_eq!(is_like(name, pattern), expected, "{name} LIKE {pattern}");
        }
    }
}
