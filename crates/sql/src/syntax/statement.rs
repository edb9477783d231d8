//! The syntax tree of statements.

use std::cell::Cell;

use sqlparser::ast::{Expr, Ident, Query};
use sqlparser::tokenizer::Location;
use weir_connector_kinds::catalog::CatalogChange;
use weir_sql_visit::SyntaxTree;
use weir_types::access::Secret;
use weir_types::function::Language;

use super::data_type::SqlType;
use super::dialect::Dialect;
use super::drop::DropReach;
use super::jobs::JobStatement;
use super::materialized::CreateMaterialized;
use super::places::Places;
use super::replicate::Replicate;
use super::view::ViewBody;

/// A statement with its location in the script.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) location: Location,
    pub(crate) kind: StatementKind,
    /// The hints that follow table names in the statement.
    pub(crate) hints: Vec<TableHint>,
}

/// The kind of a statement, with its parsed content.
#[derive(Debug)]
pub(crate) enum StatementKind {
    CreateTable(Box<CreateTable>),
    CreateView(CreateView),
    CreateMaterialized(Box<CreateMaterialized>),
    CreateFunction(CreateFunction),
    Drop {
        what: &'static str,
        name: Ident,
        if_exists: bool,
        reach: DropReach,
    },
    /// The `CASCADE` of the preceding drops.
    Cascade,
    DropFunction(DropFunction),
    AddJar(String),
    RemoveJar(String),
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
    /// Swaps the visible object of this name with the one shadowed by a temporary table or view. Either may be absent.
    Swap(String),
    /// Like `Swap`, for the functions with this lowercase name.
    SwapFunction(String),
    /// The databases and the current database after a statement such as `CREATE DATABASE` or `USE`.
    Places(Places),
    /// `DROP DATABASE name [CASCADE]`
    DropDatabase {
        name: Ident,
        cascade: bool,
        places: Places,
    },
    /// `CREATE DATABASE` or `DROP DATABASE` in an external catalog.
    ExternalDatabase {
        name: Ident,
        change: CatalogChange,
    },
    Show(Show),
    Job(JobStatement),
    /// A statement that has no effect in Weir.
    Nothing,
    Describe(Ident),
    Insert(Insert),
    Replicate(Replicate),
    /// A standalone query, whose rows are displayed.
    Query(Box<Query>),
    Explain(Vec<Insert>),
    ExplainQuery(Box<Query>),
}

impl StatementKind {
    /// Returns the old and the new name, if the statement renames a table or view.
    pub(crate) fn renaming(&self) -> Option<(&Ident, &Ident)> {
        match self {
            Self::RenameView { from, to } | Self::AlterTable(Alter { table: from, change: Change::Rename(to), .. }) => {
                Some((from, to))
            }
            _ => None,
        }
    }

    /// Returns the dialect that the statement's query asks for.
    pub(crate) fn dialect(&self) -> Dialect {
        match self {
            Self::CreateMaterialized(table) if table.query.postgres.is_some() => Dialect::Postgres,
            Self::CreateView(view) if view.body.clause().is_some() => Dialect::Postgres,
            _ => Dialect::Flink,
        }
    }

    /// Visits all expressions in the statement in post-order.
    pub(crate) fn each_expression(&mut self, visit: &mut dyn FnMut(&mut Expr)) {
        match self {
            Self::CreateTable(table) => table.each_expression(visit),
            Self::AlterTable(Alter { change: Change::Items { items, .. }, .. }) => items.each_expression(visit),
            Self::CreateView(view) => {
                view.body.queries_mut().into_iter().for_each(|query| query.rewrite_expressions(&mut *visit))
            }
            Self::CreateMaterialized(table) => {
                table.query.queries_mut().for_each(|query| query.rewrite_expressions(&mut *visit))
            }
            Self::Insert(insert) => insert.query.rewrite_expressions(&mut *visit),
            Self::Explain(inserts) => {
                inserts.iter_mut().for_each(|insert| insert.query.rewrite_expressions(&mut *visit))
            }
            Self::Query(query) | Self::ExplainQuery(query) => query.rewrite_expressions(&mut *visit),
            Self::CreateFunction(CreateFunction { body: FunctionBody::Sql(function), .. }) => {
                function.expression.rewrite_expressions(&mut *visit)
            }
            Self::AlterTable(_)
            | Self::AddJar(_)
            | Self::RemoveJar(_)
            | Self::CreateFunction(_)
            | Self::Drop { .. }
            | Self::Cascade
            | Self::DropFunction(_)
            | Self::Set { .. }
            | Self::Reset { .. }
            | Self::RenameView { .. }
            | Self::Swap(_)
            | Self::SwapFunction(_)
            | Self::Places(_)
            | Self::DropDatabase { .. }
            | Self::ExternalDatabase { .. }
            | Self::Show(_)
            | Self::Job(_)
            | Self::Replicate(_)
            | Self::Describe(_)
            | Self::Nothing => {}
        }
    }
}

/// `CREATE TABLE`.
#[derive(Clone, Debug)]
pub(crate) struct CreateTable {
    pub(crate) name: Ident,
    pub(crate) if_not_exists: bool,
    pub(crate) is_temporary: bool,
    /// `[CREATE OR] REPLACE TABLE`
    pub(crate) replaces: bool,
    /// The location of the `DISTRIBUTED` clause, if any.
    pub(crate) distributed: Option<Location>,
    pub(crate) columns: Vec<ColumnDefinition>,
    pub(crate) watermark: Option<(Ident, Expr)>,
    pub(crate) primary_key: Vec<Ident>,
    pub(crate) partitioned_by: Vec<Ident>,
    pub(crate) options: Vec<(TableOption, Secret)>,
    pub(crate) end: Location,
    /// The `LIKE other (…)` clause, until it has been expanded.
    pub(crate) like: Option<Like>,
    /// `AS SELECT …`
    pub(crate) query: Option<Box<Query>>,
    /// The column order given by a list of bare names, as in `(b, a) … AS SELECT a, b`.
    pub(crate) order: Vec<Ident>,
    /// The table's comment.
    pub(crate) comment: Option<String>,
    /// The source text of the watermark expression.
    pub(crate) watermark_text: String,
}

impl CreateTable {
    /// Creates an empty definition with this name.
    pub(crate) fn named(name: Ident, end: Location) -> Self {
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
                expr.rewrite_expressions(&mut *visit);
            }
        }
        self.watermark.iter_mut().for_each(|(_, expr)| expr.rewrite_expressions(&mut *visit));
        self.query.iter_mut().for_each(|query| query.rewrite_expressions(&mut *visit));
    }

    /// Returns whether the watermark is `SOURCE_WATERMARK()`.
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
    pub(crate) change: Change,
}

/// The change that an `ALTER TABLE` statement makes.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Rename(Ident),
    Set(Vec<(TableOption, Secret)>),
    Reset(Vec<String>),
    /// `ADD` or `MODIFY` of columns, a watermark or a primary key, with the requested column positions.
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

/// The position of an added or modified column.
#[derive(Clone, Debug)]
pub(crate) enum ColumnPosition {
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

/// The subject of a `SHOW` statement.
#[derive(Clone, Debug)]
pub(crate) enum Shown {
    /// A list of names that is known at parse time, with Flink's name for the result column.
    Names(&'static str, Vec<String>),
    /// The views, and optionally the tables, of a database. `database` is the prefix of their names.
    Tables {
        database: String,
        with_tables: bool,
    },
    /// The databases of an external catalog.
    Databases(super::external_catalog::ExternalCatalog),
    /// The columns of a table.
    Columns(Ident),
    /// The CREATE statement of a table or view.
    Definition(Ident),
    /// The documentation of a function.
    Function(Ident),
    /// The JARs that `ADD JAR` has added.
    Jars,
    Functions {
        with_builtin: bool,
    },
}

/// The key of an option in `WITH (…)`, with the locations of the key and the value. Any value may be a password,
/// so each is kept in a [`Secret`].
#[derive(Clone, Debug)]
pub(crate) struct TableOption {
    pub(crate) key: String,
    pub(crate) location: Location,
    pub(crate) value_location: Location,
    /// The persistent table or view that specifies the option, or `None` if the script or its session does.
    pub(crate) source: Option<String>,
}

/// A column of a `CREATE TABLE`.
#[derive(Clone, Debug)]
pub(crate) struct ColumnDefinition {
    pub(crate) name: Ident,
    pub(crate) kind: ColumnKind,
    /// The source text of the definition after the column name.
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
    /// Whether this is `ALTER VIEW`, which requires the view to exist.
    pub(crate) altered: bool,
    /// The source text of the query.
    pub(crate) written: String,
    pub(crate) if_not_exists: bool,
    pub(crate) columns: Vec<Ident>,
    pub(crate) body: Box<ViewBody>,
}

/// What an INSERT does if two rows of its query have the same primary key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ConflictAction {
    /// The table has the newest of the rows.
    #[default]
    Deduplicate,
    /// The table has the oldest of the rows.
    KeepFirst,
    /// The second row is an error.
    Fail,
}

/// `INSERT INTO`.
#[derive(Debug)]
pub(crate) struct Insert {
    pub(crate) location: Location,
    pub(crate) table: Ident,
    /// Whether this is `INSERT OVERWRITE`.
    pub(crate) overwrites: bool,
    /// `PARTITION (column = value)`
    pub(crate) partition: Vec<(Ident, Expr)>,
    pub(crate) columns: Vec<Ident>,
    pub(crate) query: Box<Query>,
    /// `ON CONFLICT`, with its place.
    pub(crate) on_conflict: Option<(ConflictAction, Location)>,
    /// The start of the enclosing statement set, if any.
    pub(crate) statement_set: Option<Location>,
}

/// `CREATE FUNCTION`.
#[derive(Clone, Debug)]
pub(crate) struct CreateFunction {
    pub(crate) name: Ident,
    pub(super) if_not_exists: bool,
    pub(crate) is_temporary: bool,
    /// Whether this is a stored function with the name of a built-in one, which takes precedence.
    pub(crate) is_shadowed: bool,
    pub(crate) body: FunctionBody,
    /// The source text after the name.
    pub(super) written: String,
}

/// The implementation of a created function.
#[derive(Clone, Debug)]
pub(crate) enum FunctionBody {
    /// A Java class that stands for this built-in function.
    Builtin(&'static str),
    Sql(Box<SqlFunction>),
    External(ExternalFunction),
}

/// A function whose body is a SQL expression.
#[derive(Clone, Debug)]
pub(crate) struct SqlFunction {
    pub(crate) parameters: Vec<(Ident, SqlType)>,
    pub(crate) result: SqlType,
    pub(crate) expression: Expr,
}

/// A function that runs in a worker process. See [`weir_types::function::FunctionDefinition`].
#[derive(Clone, Debug)]
pub(crate) struct ExternalFunction {
    pub(crate) language: Language,
    pub(crate) identifier: String,
    pub(crate) source: Option<String>,
    /// The paths of the USING clause.
    pub(crate) files: Vec<String>,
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
    pub(crate) table: Ident,
    /// The merge strategy for each of [`PARTS`].
    pub(super) parts: [Merge; PARTS.len()],
}

/// How LIKE merges one part of the source table into the new table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merge {
    /// Copy the part, and fail if the new table also defines it.
    Including,
    Excluding,
    /// Copy the part, but let the new table's definition take precedence.
    Overwriting,
}

/// The parts that LIKE can merge: metadata columns, computed columns, primary key, watermark, options and partition
/// columns.
pub(super) const PARTS: [&str; 6] = ["METADATA", "GENERATED", "CONSTRAINTS", "WATERMARKS", "OPTIONS", "PARTITIONS"];

/// An OPTIONS hint, which overrides table options for one reference to a table.
#[derive(Clone, Debug)]
pub(crate) struct TableHint {
    pub(crate) at: Location,
    pub(crate) options: Vec<(TableOption, Secret)>,
    /// The start of the token that precedes the hint.
    pub(super) behind: Location,
    /// The value of that token if it is a string, as in `FROM 'file'`.
    pub(super) path: Option<String>,
    pub(super) taken: Cell<bool>,
}

impl TableHint {
    /// Returns the path if the hint follows this occurrence of a name, and the name is written as a string.
    pub(crate) fn path_of(&self, name: &Ident) -> Option<&str> {
        if self.behind == name.span.start { self.path.as_deref() } else { None }
    }

    /// Returns whether the hint follows this occurrence of a table name, and if so marks it as used.
    pub(crate) fn taken_by(&self, name: &Ident) -> bool {
        let found = self.behind == name.span.start;
        self.taken.set(self.taken.get() || found);
        found
    }
}
