//! The parser. It tokenizes a script and parses Flink's statements and types, and uses sqlparser for queries and
//! expressions.

pub(crate) mod alter_table;
pub(crate) mod assignments;
pub(crate) mod characters;
pub(crate) mod clauses;
pub(crate) mod comments;
pub(crate) mod create_function;
mod create_table;
pub(crate) mod data_type;
pub(crate) mod definition;
pub(crate) mod dialect;
pub(crate) mod drop;
pub(crate) mod external_catalog;
pub(crate) mod indexes;
pub(crate) mod interval;
pub(crate) mod jobs;
pub(crate) mod legacy;
pub(crate) mod masking;
pub(crate) mod match_recognize;
pub(crate) mod materialized;
mod mistakes;
pub(crate) mod normal_form;
pub(crate) mod parameters;
pub(crate) mod places;
pub(crate) mod postgres;
pub(crate) mod postgres_clauses;
mod reader;
pub(crate) mod references;
pub(crate) mod replicate;
pub(crate) mod script;
mod show;
pub(crate) mod start_mode;
mod statement;
pub(crate) mod table_hints;
pub(crate) mod table_like;
mod table_names;
pub(crate) mod temporary;
pub(crate) mod view;
mod whole_table;
pub(crate) mod writable;

pub(crate) use statement::{
    Alter, Change, ColumnDefinition, ColumnKind, ConflictAction, CreateFunction, CreateTable, CreateView, DropFunction,
    ExternalFunction, FunctionBody, Insert, NamePattern, Show, Shown, SqlFunction, Statement, StatementKind, TableHint,
    TableOption,
};

/// Quotes an identifier.
pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}
