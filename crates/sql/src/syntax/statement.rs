//! Statements as data.

use std::cell::Cell;
use std::ops::ControlFlow;

use sqlparser::ast::{Expr, Ident, Query, VisitMut, visit_expressions_mut};
use sqlparser::tokenizer::Location;

use super::data_type::SqlType;
use super::places::Places;

/// One statement with its place.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) location: Location,
    pub(crate) kind: StatementKind,
    /// Those behind the names of tables.
    pub(crate) hints: Vec<TableHint>,
}

/// What a statement asks for.
#[derive(Debug)]
pub(crate) enum StatementKind {
    CreateTable(Box<CreateTable>),
    CreateView(CreateView),
    CreateFunction(CreateFunction),
    Drop {
        what: &'static str,
        name: Ident,
        if_exists: bool,
    },
    DropFunction(DropFunction),
    Set {
        key: String,
        value: String,
    },
    Reset {
        key: Option<String>,
    },
    /// `ALTER TABLE`
    AlterTable(Alter),
    RenameView {
        from: Ident,
        to: Ident,
    },
    /// What a name stands for changes places with what a temporary table or view hides under it; either may be nothing.
    Swap(String),
    /// `CREATE DATABASE`, `DROP DATABASE` or `USE`: where tables are from here on.
    Places(Places),
    /// `DROP DATABASE name [CASCADE]`
    DropDatabase {
        name: Ident,
        cascade: bool,
        places: Places,
    },
    Show(Show),
    /// What there is to be done has no effect here.
    Nothing,
    Describe(Ident),
    Insert(Insert),
    /// Its rows are shown.
    Query(Box<Query>),
    Explain(Vec<Insert>),
    ExplainQuery(Box<Query>),
}

impl StatementKind {
    /// Visits all its expressions, each behind its parts.
    pub(crate) fn each_expression(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        match self {
            Self::CreateTable(table) => table.each_expression(visit),
            Self::AlterTable(Alter { change: Change::Items { items, .. }, .. }) => items.each_expression(visit),
            Self::CreateView(view) => each_expression(&mut view.query, visit),
            Self::Insert(insert) => each_expression(&mut insert.query, visit),
            Self::Explain(inserts) => inserts.iter_mut().for_each(|insert| each_expression(&mut insert.query, visit)),
            Self::Query(query) | Self::ExplainQuery(query) => each_expression(query, visit),
            Self::AlterTable(_)
            | Self::CreateFunction(_)
            | Self::Drop { .. }
            | Self::DropFunction(_)
            | Self::Set { .. }
            | Self::Reset { .. }
            | Self::RenameView { .. }
            | Self::Swap(_)
            | Self::Places(_)
            | Self::DropDatabase { .. }
            | Self::Show(_)
            | Self::Describe(_)
            | Self::Nothing => {}
        }
    }
}

fn each_expression(tree: &mut impl VisitMut, visit: &mut dyn FnMut(&mut Expr)) {
    // Never breaks off.
    let _: ControlFlow<()> = visit_expressions_mut(tree, |expr| {
        visit(expr);
        ControlFlow::Continue(())
    });
}

/// `CREATE TABLE`.
#[derive(Clone, Debug)]
pub(crate) struct CreateTable {
    pub(crate) name: Ident,
    pub(crate) if_not_exists: bool,
    pub(crate) is_temporary: bool,
    /// `[CREATE OR] REPLACE TABLE`
    pub(crate) replaces: bool,
    /// Where `DISTRIBUTED …` stands.
    pub(crate) distributed: Option<Location>,
    pub(crate) columns: Vec<ColumnDefinition>,
    pub(crate) watermark: Option<(Ident, Expr)>,
    pub(crate) primary_key: Vec<Ident>,
    pub(crate) partitioned_by: Vec<Ident>,
    pub(crate) options: Vec<(TableOption, String)>,
    pub(crate) end: Location,
    /// `LIKE other (…)`, until it is written out.
    pub(crate) like: Option<Like>,
    /// `AS SELECT …`
    pub(crate) query: Option<Box<Query>>,
    /// `(b, a) … AS SELECT a, b`: names alone, in the order that the table's columns are to have.
    pub(crate) order: Vec<Ident>,
    /// The table's comment.
    pub(crate) comment: Option<String>,
    /// The watermark's expression as the script has it.
    pub(crate) watermark_text: String,
}

impl CreateTable {
    /// A table of which nothing else is known yet.
    pub(super) fn named(name: Ident, end: Location) -> Self {
        Self {
            name,
            if_not_exists: false,
            is_temporary: false,
            replaces: false,
            distributed: None,
            columns: Vec::new(),
            watermark: None,
            primary_key: Vec::new(),
            partitioned_by: Vec::new(),
            options: Vec::new(),
            end,
            like: None,
            query: None,
            order: Vec::new(),
            comment: None,
            watermark_text: String::new(),
        }
    }

    fn each_expression(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        for column in &mut self.columns {
            if let ColumnKind::Computed(expr) = &mut column.kind {
                each_expression(expr, visit);
            }
        }
        self.watermark.iter_mut().for_each(|(_, expr)| each_expression(expr, visit));
        self.query.iter_mut().for_each(|query| each_expression(query, visit));
    }

    /// Whether the watermark is left to the source: `SOURCE_WATERMARK()`.
    pub(crate) fn has_source_watermark(&self) -> bool {
        let is_marker = |expr: &Expr| expr.to_string().eq_ignore_ascii_case("SOURCE_WATERMARK()");
        self.watermark.as_ref().is_some_and(|(_, expr)| is_marker(expr))
    }
}

/// `ALTER TABLE name change`
#[derive(Clone, Debug)]
pub(crate) struct Alter {
    pub(crate) table: Ident,
    pub(crate) if_exists: bool,
    pub(super) change: Change,
}

/// What `ALTER TABLE` changes.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Rename(Ident),
    Set(Vec<(TableOption, String)>),
    Reset(Vec<String>),
    /// `ADD`, or `MODIFY`, of what a definition may have, with the places of columns.
    Items {
        items: Box<CreateTable>,
        places: Vec<(String, ColumnPosition)>,
        modify: bool,
    },
    RenameColumn(Ident, Ident),
    DropColumns(Vec<Ident>),
    DropKey,
    DropWatermark,
}

/// Where a column is put.
#[derive(Clone, Debug)]
pub(super) enum ColumnPosition {
    First,
    After(Ident),
}

/// `SHOW …`
#[derive(Clone, Debug)]
pub(crate) struct Show {
    pub(crate) what: Shown,
    pub(crate) like: Option<NamePattern>,
}

/// `[NOT] LIKE 'pattern'`, or `ILIKE`.
#[derive(Clone, Debug)]
pub(crate) struct NamePattern {
    pub(crate) pattern: String,
    pub(crate) negated: bool,
    pub(crate) in_any_case: bool,
}

/// What is shown.
#[derive(Clone, Debug)]
pub(crate) enum Shown {
    /// Names that depend on no table, and what Flink calls their column.
    Names(&'static str, Vec<String>),
    /// Those of a database, by what its tables' names begin with.
    Tables {
        database: String,
        with_tables: bool,
    },
    /// The columns of a table.
    Columns(Ident),
    /// The statement that declares it.
    Definition(Ident),
    Functions {
        with_builtin: bool,
    },
}

/// A key of `WITH (…)`.
#[derive(Clone, Debug)]
pub(crate) struct TableOption {
    pub(crate) key: String,
    pub(crate) location: Location,
    pub(crate) value_location: Location,
}

/// A column of a `CREATE TABLE`.
#[derive(Clone, Debug)]
pub(crate) struct ColumnDefinition {
    pub(crate) name: Ident,
    pub(crate) kind: ColumnKind,
    /// What stands behind the name in the script.
    pub(crate) written: String,
}

/// How a column is declared.
#[derive(Clone, Debug)]
pub(crate) enum ColumnKind {
    Physical(SqlType),
    Computed(Box<Expr>),
    Metadata { sql_type: SqlType, key: Option<String>, is_virtual: bool },
}

/// `CREATE VIEW`.
#[derive(Debug)]
pub(crate) struct CreateView {
    pub(crate) name: Ident,
    pub(crate) is_temporary: bool,
    /// `CREATE OR REPLACE VIEW`
    pub(crate) replace: bool,
    /// `ALTER VIEW`: there must be one.
    pub(crate) altered: bool,
    /// The query as the script has it.
    pub(crate) written: String,
    pub(crate) if_not_exists: bool,
    pub(crate) columns: Vec<Ident>,
    pub(crate) query: Box<Query>,
}

/// `INSERT INTO`.
#[derive(Debug)]
pub(crate) struct Insert {
    pub(crate) location: Location,
    pub(crate) table: Ident,
    /// `PARTITION (column = value)`
    pub(crate) partition: Vec<(Ident, Expr)>,
    pub(crate) columns: Vec<Ident>,
    pub(crate) query: Box<Query>,
    /// Where the statement set that contains it begins, if there is one.
    pub(crate) statement_set: Option<Location>,
}

/// `CREATE FUNCTION`.
#[derive(Clone, Debug)]
pub(crate) struct CreateFunction {
    pub(crate) name: Ident,
    pub(super) if_not_exists: bool,
    pub(super) class: String,
    pub(super) class_at: Location,
}

/// `DROP FUNCTION`.
#[derive(Clone, Debug)]
pub(crate) struct DropFunction {
    pub(crate) name: Ident,
    pub(super) if_exists: bool,
}

/// `LIKE other (…)`.
#[derive(Clone, Debug)]
pub(crate) struct Like {
    pub(super) table: Ident,
    /// See [`PARTS`].
    pub(super) parts: [Merge; PARTS.len()],
}

/// What becomes of a part of the other table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merge {
    /// Taken over; an error if the new table says it too.
    Including,
    Excluding,
    /// Taken over; what the new table says counts.
    Overwriting,
}

/// Columns of metadata, computed ones, the primary key, the watermark, options, columns that rows are partitioned by.
pub(super) const PARTS: [&str; 6] = ["METADATA", "GENERATED", "CONSTRAINTS", "WATERMARKS", "OPTIONS", "PARTITIONS"];

/// Options that a table has at one place of the script.
#[derive(Debug)]
pub(crate) struct TableHint {
    pub(crate) at: Location,
    pub(crate) options: Vec<(TableOption, String)>,
    /// Where the word before it begins.
    pub(super) behind: Location,
    pub(super) taken: Cell<bool>,
}

impl TableHint {
    /// Whether it is about the table that is named here, which takes it then.
    pub(crate) fn taken_by(&self, name: &Ident) -> bool {
        let found = self.behind == name.span.start;
        self.taken.set(self.taken.get() || found);
        found
    }
}
