//! The SQL planner, which compiles a script in Flink's dialect to a job graph.
//!
//! Planning is a pure function of the script and the options: it performs no I/O and reads no clock. The whole script
//! is parsed first and then bound statement by statement, so declarations must precede their use. All INSERTs become
//! one job, unless `table.dml-sync` separates them.
//!
//! Invariant: no part of the syntax tree is silently ignored. Unsupported syntax is rejected with a line, a column and
//! a hint.
//!
//! The modules below are layered: each imports only from those listed before it.

mod error;

// Hints for unknown names and for the habits of other dialects.
mod advice;

// The documentation of the built-in functions.
pub mod reference;

// Job-wide settings from `SET` statements.
mod settings;

// Parsing: statements, types, and sqlparser's syntax tree.
mod syntax;

// The logical plan: relational algebra over numbered columns, and its invariants.
mod relations;

// Resolves the types and column references of expressions.
mod bind;

// The catalog of declared tables and views.
mod tables;

// Translates queries to relations.
mod query;

// Lowers relations to dataflow nodes, and infers the changelog modes between them.
mod lower;

// Rewrites relations into cheaper equivalents before they are lowered.
mod optimize;

// Builds the job graph from the nodes.
mod graph;

// The output of `EXPLAIN` and `SHOW`.
mod explain;
mod show;

// Single expressions, for the queries of the query server.
mod flink_expression;

// The definitions of the materialized tables that share a job.
mod table_group;

// The entry point, which plans a script statement by statement.
mod planner;

pub use explain::with_current_parallelism;
pub use flink_expression::{FlinkExpression, flink_expression, is_flink_function};
pub use optimize::Joins;
pub use planner::dialects::earlier_rules;
pub use planner::jobs::UID_ALIAS;
pub use planner::limits::run as run_within_limits;
pub use planner::materialized::{alter_script, materialized_definition, use_statement};
pub use planner::replication::replication_statement;
pub use planner::{PlanContext, PlanStep, Planned, Presentation, Removal, TableUse, plan, plan_step};
pub use relations::text::text as expression_text;
pub use settings::names as setting_names;
pub use settings::{
    AGGREGATE_STATE, APPLY_DIGEST, Fixtures, KEYLESS_TABLES, LEGACY_TYPES, LOCAL_TIME_ZONE, PERCENTILE_PUSHDOWN,
    RESTORE_PATHS, RestoreOptions, TEMPORAL_FILTERS, UPSERT_TABLES, VIEW_TIME_ZONE, WINDOW_ASSIGNER, WORKING_DIRECTORY,
};
pub use syntax::assignments::{assigned_settings, check_tokens};
pub use syntax::comments::block_comment_length;
pub use syntax::definition::{DEFINITION_SETTINGS, DefinitionChange, NewTable, NewTables, TableDefinition};
pub use syntax::dialect::Rules;
pub use syntax::indexes::IndexStatement;
pub use syntax::jobs::JobStatement;
pub use syntax::masking::without_secrets;
pub use syntax::materialized::{TableAction, TableStatement};
pub use syntax::normal_form::significant_tokens;
pub use syntax::parameters::bind_parameters;
pub use syntax::references::CatalogueNames;
pub use syntax::view::{POSTGRES_VIEW, QUERY_ONLY_VIEW};
pub use syntax::writable::writable_table;
pub use table_group::TableGroup;
pub use tables::inferred::{FileSchemas, inferred_type};
