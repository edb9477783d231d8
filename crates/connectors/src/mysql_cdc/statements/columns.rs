//! Finds out how a DDL statement changes the order of the columns of tables.

use weir_connector_control::mysql_cdc::column_orders::{ColumnEdit, ColumnPlace, OrderChange};
use weir_database_client::TableName;

use super::{NOT_COLUMNS, Parser, Token, list_items, tokenize};

/// Returns the changes of a statement whose default database is `database`, in the order in which they take effect.
pub(crate) fn order_changes(database: &str, statement: &str) -> Vec<(TableName, OrderChange)> {
    let tokens = tokenize(statement);
    let mut parser = Parser { database, tokens: &tokens, effects: Vec::new() };
    let mut changes = Vec::new();
    if parser.eat("SET STATEMENT") {
        parser.skip_past("FOR");
    }
    if parser.eat_any(&["CREATE TABLE", "CREATE OR REPLACE TABLE"]) {
        // A conditional statement is logged even if the table exists with other columns.
        if !parser.eat("IF NOT EXISTS") {
            changes.push((parser.table(), definition(&mut parser)));
        }
    } else if parser.eat_any(&["DROP DATABASE", "DROP SCHEMA", "CREATE OR REPLACE DATABASE"]) {
        changes.push((TableName::new(&parser.table().name, ""), OrderChange::Remove));
    } else if parser.eat_any(&["DROP TABLE", "DROP TABLES"]) {
        for item in list_items(parser.tokens) {
            parser.tokens = item;
            changes.push((parser.table(), OrderChange::Remove));
        }
    } else if parser.eat_any(&["RENAME TABLE", "RENAME TABLES"]) {
        for item in list_items(parser.tokens) {
            parser.tokens = item;
            changes.extend(rename(parser.table(), &mut parser));
        }
    } else if parser.eat_any(&["ALTER TABLE", "ALTER ONLINE TABLE", "ALTER IGNORE TABLE", "ALTER ONLINE IGNORE TABLE"])
    {
        let table = parser.table();
        let mut edits = Vec::new();
        for clause in list_items(parser.tokens) {
            parser.tokens = clause;
            match parser.word().to_uppercase().as_str() {
                _ if parser.eat_any(&NOT_COLUMNS) => {}
                "RENAME" if !parser.eat("COLUMN") => changes.extend(rename(table.clone(), &mut parser)),
                verb => edits.extend(column_edits(verb, &mut parser)),
            }
        }
        changes.insert(0, (table, OrderChange::Edit(edits)));
    }
    changes
}

fn rename(old: TableName, parser: &mut Parser<'_>) -> [(TableName, OrderChange); 2] {
    parser.eat_any(&["TO", "AS"]);
    [(parser.table(), OrderChange::CopyFrom(old.clone())), (old, OrderChange::Remove)]
}

fn definition(parser: &mut Parser<'_>) -> OrderChange {
    if parser.eat_any(&["LIKE", "( LIKE"]) {
        OrderChange::CopyFrom(parser.table())
    } else if !parser.has_keyword("SELECT") && parser.eat("(") {
        OrderChange::Define(defined_columns(parser))
    } else {
        OrderChange::Remove
    }
}

/// Returns the names of the columns in a list of table elements, whose opening parenthesis has been consumed.
fn defined_columns(parser: &mut Parser<'_>) -> Vec<String> {
    let mut names = Vec::new();
    for element in list_items(parser.tokens) {
        parser.tokens = element;
        if !parser.eat_any(&NOT_COLUMNS) {
            names.push(parser.column());
        }
    }
    names
}

fn column_edits(verb: &str, parser: &mut Parser<'_>) -> Vec<ColumnEdit> {
    parser.eat("COLUMN");
    let is_conditional = parser.eat_any(&["IF EXISTS", "IF NOT EXISTS"]);
    if verb == "ADD" && parser.eat("(") {
        let append = |name| ColumnEdit { old: None, new: Some(name), place: None, is_conditional };
        return defined_columns(parser).into_iter().map(append).collect();
    }
    let name = Some(parser.column());
    let (old, new) = match verb {
        "ADD" => (None, name),
        "DROP" => (name, None),
        "MODIFY" => (name.clone(), name),
        "CHANGE" | "RENAME" => {
            parser.eat("TO");
            (name, Some(parser.column()))
        }
        _ => return Vec::new(),
    };
    // Partitioning options follow the last clause without a comma.
    let begins_options =
        |pair: &[Token]| pair[0].is("PARTITION") || (pair[0].is("REMOVE") && pair[1].is("PARTITIONING"));
    let end = parser.tokens.windows(2).position(begins_options).unwrap_or(parser.tokens.len());
    let place = match &parser.tokens[..end] {
        [.., keyword, other] if keyword.is("AFTER") => Some(ColumnPlace::After(other.text.to_lowercase())),
        [.., keyword] if keyword.is("FIRST") => Some(ColumnPlace::First),
        _ => None,
    };
    vec![ColumnEdit { old, new, place, is_conditional }]
}
