//! Plans a script statement by statement. Declarations populate the catalog, and the INSERTs become one job.

mod batch;
mod dataflow;
mod declare;
mod dependencies;
mod describe;
pub(crate) mod dialects;
mod expected_rows;
mod external;
mod functions;
mod groups;
mod inherited;
mod insert;
mod job_control;
pub(crate) mod jobs;
pub(crate) mod limits;
pub(crate) mod materialized;
mod presentation;
pub(crate) mod replication;
mod staging;
mod start_mode;
mod table_use;
mod warnings;
mod writable;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use sqlparser::ast::Query;
use sqlparser::tokenizer::Location;
use weir_connector_kinds::catalog::CatalogChange;
use weir_connector_kinds::replication::Replication;
use weir_functions::budget::{self, Cancellation};
use weir_types::connector::SinkStorage;
use weir_types::declared::{Declaration, DeclarationChange, Session};
use weir_types::function::FunctionResolver;
use weir_types::graph::{ConnectorSpec, JobGraph, TableRows};
use weir_types::ids::OperatorUid;
use weir_types::materialized::MaterializedTable;
use weir_types::restore::ClaimMode;
use weir_types::{Code, Error, Result};

use crate::bind::malformed_pattern;
use crate::error::placed;
use crate::optimize::Joins;
use crate::relations::{Rel, Table};
use crate::settings::{LEGACY_TYPES, RestoreOptions, Settings};
use crate::show;
use crate::syntax::jobs::JobStatement;
use crate::syntax::table_hints::all_taken;
use crate::syntax::{Show, Shown, Statement, StatementKind, create_function, legacy, script, table_like, temporary};
use crate::tables::Catalog;
use crate::tables::inferred::{FileSchemas, SchemaRequest, with_warnings};
pub use dependencies::Removal;
use inherited::{DeclaredStatements, Inherited};
use jobs::{Boundary, Job};
pub use presentation::Presentation;
pub use table_use::TableUse;

/// The inputs to planning other than the script.
#[derive(Clone, Debug, Default)]
pub struct PlanContext {
    /// Options from command-line flags, with Flink's keys. They override the script's `SET`.
    pub overrides: BTreeMap<String, String>,
    /// Options from the cluster's configuration, with Flink's keys. The script's `SET` overrides them.
    pub defaults: BTreeMap<String, String>,
    /// The job's name unless the script or a flag sets `pipeline.name`.
    pub job_name: Option<String>,
    /// The persistent declarations, which are visible to all scripts.
    pub catalogue: Vec<Declaration>,
    /// The materialized tables of the namespace.
    pub materialized_tables: Vec<MaterializedTable>,
    /// The names of those that are writable.
    pub writable_tables: BTreeSet<String>,
    /// The materialized tables that exist with earlier rules, in the namespace or in the snapshot to restore. See
    /// [`crate::earlier_rules`].
    pub earlier_rules: BTreeMap<String, crate::Rules>,
    /// The beginning of the names of the streams through which jobs read them.
    pub changelog_prefix: String,
    /// The state of the SQL shell session, if the script is a statement from the shell.
    pub session: Option<Session>,
    /// The name under which a client fetches a query's rows. If `None`, the TaskManagers print the rows.
    pub client: Option<String>,
    /// How joins are planned.
    pub joins: Joins,
    /// Estimated row counts of the tables that an earlier plan listed in [`weighed`](Planned::weighed).
    pub sizes: TableRows,
    /// The uids that a restore gives to the operators of tables, keyed by the uids that they have in a new job.
    pub uid_aliases: BTreeMap<OperatorUid, OperatorUid>,
    /// The [expired operators](JobGraph::expired_operators) of the job whose state the new one continues.
    pub expired_operators: BTreeSet<OperatorUid>,
    /// The zero-based index of the job to plan if the script has [several](Planned::jobs). With `None`, all are
    /// explained.
    pub job_index: Option<usize>,
    /// The schemas that [`plan_step`] has requested so far.
    pub file_schemas: FileSchemas,
    /// The source of the signatures of Python and Java functions. Without it, their calls are rejected.
    pub functions: Option<Arc<dyn FunctionResolver>>,
    /// The flag with which another thread cancels planning.
    pub cancellation: Cancellation,
}

/// The result of planning a script.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    /// The job of all INSERTs, or the one that [`PlanContext::job_index`] selects. `None` if the script has no INSERT, or has several
    /// jobs and none is selected.
    pub graph: Option<JobGraph>,
    /// How many jobs the script runs, each after the one before it has finished. Only `table.dml-sync` makes it more than one.
    pub jobs: usize,
    /// The output of the EXPLAIN statements, or the job's plan if there are none.
    pub explain: String,
    /// The same as `explain`, in JSON.
    pub explain_json: serde_json::Value,
    /// The text output of SHOW and DESCRIBE statements.
    pub shown: String,
    /// The same as `shown`, with one JSON object per row.
    pub shown_rows: Vec<serde_json::Value>,
    /// Whether the script has an EXPLAIN statement, whose text is to be shown.
    pub is_explain: bool,
    /// Warnings for the user, for example about ignored options.
    pub warnings: Vec<String>,
    /// How many statements the script has.
    pub statements: usize,
    /// Whether a restored job takes ownership of its snapshot.
    pub claim_mode: ClaimMode,
    /// The snapshot that the options name for the job.
    pub restore: RestoreOptions,
    /// The statement that the JobManager must execute, if the script controls an existing job or its tables.
    pub job_statement: Option<JobStatement>,
    /// Whether a restored job keeps the join order of its snapshot.
    pub keeps_joins: bool,
    /// Whether the job is a query whose rows a client waits for.
    pub is_query: bool,
    /// How a client shows the rows of the query.
    pub presentation: Presentation,
    /// The tables whose sizes, if known, might change the join order.
    pub weighed: BTreeMap<String, ConnectorSpec>,
    /// For a shell statement, the session state after the statement.
    pub session: Session,
    /// For a shell statement, the changes to the persistent declarations.
    pub changes: Vec<DeclarationChange>,
    /// The changes of external catalogs, which must be applied in this order before the job starts.
    pub catalog_changes: Vec<(TableUse, CatalogChange)>,
    /// For a shell statement, the rest of a `DROP`.
    pub removal: Removal,
    /// The tables for which `changes` stores options, in a definition or in the hint of a view.
    pub stored_tables: Vec<TableUse>,
    /// The tables whose options the script adds to `session`. The session does not record where `LIKE` found an option,
    /// so the rights of its author must be checked now.
    pub session_tables: Vec<TableUse>,
    /// The tables that the job reads and writes.
    pub tables: Vec<TableUse>,
    /// The [`PlanContext::file_schemas`] with which the script was planned.
    pub file_schemas: FileSchemas,
}

/// The result of one attempt to plan a script that may need the schemas of files.
#[derive(Debug)]
pub enum PlanStep {
    /// The script has been planned.
    Done(Box<Planned>),
    /// The caller must infer the schema of this table, add it to [`PlanContext::file_schemas`], and try again.
    NeedsSchema(TableUse),
}

/// A bound INSERT.
#[derive(Clone, Debug)]
struct Write {
    table: Arc<Table>,
    rel: Arc<Rel>,
    /// The location of the table name in the script.
    at: Location,
    /// Whether batch mode was set for the statement.
    is_batch: bool,
    /// The restore options that were set for the statement.
    restore: RestoreOptions,
}

/// Plans a script.
///
/// # Errors
/// `INVALID_SQL`, `INVALID_ARGUMENT` or `UNSUPPORTED`, with the location of the cause in the script as
/// [`weir_types::error::Facts::Position`]. `CANCELLED` after [`PlanContext::cancellation`] was triggered.
pub fn plan(script: &str, context: &PlanContext) -> Result<Planned> {
    match plan_step(script, context)? {
        PlanStep::Done(planned) => Ok(*planned),
        PlanStep::NeedsSchema(_) => Err(Error::new(Code::Unsupported, "the schema of files cannot be inferred here")
            .with_hint(
                "Declare a table with its columns. SHOW CREATE TABLE 'path' in `weir sql` prints the statement.",
            )),
    }
}

/// Plans a script, or requests the first schema of files that `context` lacks.
///
/// # Errors
/// See [`plan`].
pub fn plan_step(script: &str, context: &PlanContext) -> Result<PlanStep> {
    limits::run(&context.cancellation, || {
        let request = Rc::default();
        let planned = plan_here(script, context, &request);
        match request.get().cloned() {
            Some(SchemaRequest { connector, option_sources }) => {
                Ok(PlanStep::NeedsSchema(TableUse { connector, option_sources }))
            }
            None => Ok(PlanStep::Done(Box::new(
                planned.map_err(|error| with_warnings(error, script, &context.file_schemas))?,
            ))),
        }
    })
}

fn plan_here(script: &str, context: &PlanContext, request: &Rc<OnceCell<SchemaRequest>>) -> Result<Planned> {
    let named = Inherited::named_in(script, context);
    let is_all = named.is_all;
    match plan_after(script, context, named, request) {
        // Retry with all declarations, because the script may mean one that it does not name exactly.
        Err(_) if !is_all && request.get().is_none() => {
            plan_after(script, context, Inherited::all(script, context), request)
        }
        planned => planned,
    }
}

fn plan_after(
    script: &str,
    context: &PlanContext,
    mut inherited: Inherited<'_>,
    request: &Rc<OnceCell<SchemaRequest>>,
) -> Result<Planned> {
    let places = inherited.places();
    let database = places.current().to_owned();
    let mut own = script::parse(script, places)?;
    materialized::resolve_replacement(&mut own, context);
    groups::resolve_creation(&mut own, context)?;
    dependencies::resolve_renaming(&mut own, context);
    let removal = Removal { tables: Vec::new(), cascades: dependencies::cascades(script, &own, context)? };
    let private = dependencies::private_names(&own, context);
    let count = own.len();
    let job_statement = job_control::statement(&own, context)?;
    let group = groups::group_of(&own)?;
    let mut statements = inherited.statements();
    let before = statements.len();
    for statement in temporary::resolve(own) {
        statements.extend(inherited.before(&statement));
        statements.push(statement);
    }
    create_function::resolve(&mut statements, database)?;
    let at_first = context.session.as_ref().and_then(|session| session.settings.get(LEGACY_TYPES));
    legacy::mark(&mut statements, [context.overrides.get(LEGACY_TYPES), at_first, context.defaults.get(LEGACY_TYPES)]);
    let built_upon = table_like::built_upon(&statements);
    let own = statements.split_off(before);
    let mut planner = Planner { built_upon, removal, private, group, ..Planner::new(context)? };
    planner.catalog.inference.schemas.clone_from(&context.file_schemas);
    planner.catalog.inference.request = Rc::clone(request);
    planner.catalog.functions.resolver.clone_from(&context.functions);
    planner.inherit_materialized()?;
    if planner.group.is_some() {
        planner.bind_group(&inherited, statements, own)?;
    } else {
        planner.inherit(&inherited, statements);
        inherited.remarks.into_iter().for_each(|remark| planner.catalog.remark(remark));
        own.into_iter().try_for_each(|mut statement| planner.own_statement(&mut statement))?;
    }
    planner.check_replication_is_alone()?;
    planner.share_materialized_rows();
    planner.copy_expected_rows()?;
    Ok(Planned { job_statement, ..planner.finish(count, script::is_temporary(script))? })
}

struct Planner<'a> {
    context: &'a PlanContext,
    catalog: Catalog,
    set: BTreeMap<String, String>,
    settings: Settings,
    writes: Vec<Write>,
    explained: Vec<(String, serde_json::Value)>,
    shown: show::Answer,
    /// The declarations that existed before the script.
    before: DeclaredStatements,
    /// The tables and views that are shadowed by temporary ones.
    hidden: Catalog,
    /// See [`table_like::built_upon`].
    built_upon: BTreeSet<String>,
    /// Where `writes` is divided into jobs.
    boundaries: Vec<Boundary>,
    /// See [`Planned::presentation`].
    presentation: Presentation,
    /// See [`Planned::weighed`].
    weighed: RefCell<BTreeMap<String, ConnectorSpec>>,
    /// The definition from which the first `writes` were derived.
    replication: Option<Replication>,
    /// The materialized tables that the script creates, each with its `FRESHNESS` in milliseconds.
    freshness: BTreeMap<String, Option<u64>>,
    external: external::ExternalChanges,
    /// See [`Planned::removal`].
    removal: Removal,
    /// See [`dependencies::private_names`].
    private: BTreeSet<String>,
    /// See [`weir_types::graph::JobOptions::table_group`].
    group: Option<String>,
    /// The tables of that group that have been lowered so far.
    group_dataflow: RefCell<Option<dataflow::Dataflow>>,
}

impl<'a> Planner<'a> {
    fn new(context: &'a PlanContext) -> Result<Self> {
        let set = context.session.as_ref().map(|session| session.settings.clone()).unwrap_or_default();
        let settings = Settings::of(context.defaults.iter().chain(&set).chain(&context.overrides))?;
        Ok(Self {
            context,
            catalog: Catalog::new(context.joins == Joins::AsWritten),
            set,
            settings,
            writes: Vec::new(),
            explained: Vec::new(),
            shown: show::Answer::default(),
            before: DeclaredStatements::new(),
            hidden: Catalog::default(),
            built_upon: BTreeSet::new(),
            boundaries: Vec::new(),
            presentation: Presentation::default(),
            weighed: RefCell::default(),
            replication: None,
            freshness: BTreeMap::new(),
            external: external::ExternalChanges::default(),
            removal: Removal::default(),
            private: BTreeSet::new(),
            group: None,
            group_dataflow: RefCell::default(),
        })
    }

    fn time_zone(&self) -> &str {
        &self.settings.options.local_time_zone
    }

    /// Plans a statement of the script itself.
    fn own_statement(&mut self, Statement { location, kind, hints }: &mut Statement) -> Result<()> {
        let dialect = kind.dialect();
        kind.each_expression(&mut |expr| {
            malformed_pattern(expr, dialect).into_iter().for_each(|said| self.catalog.remark(said))
        });
        self.catalog.hints.clone_from(hints);
        if !self.external_statement(kind, *location)? {
            self.statement(kind, *location)?;
        }
        all_taken(&self.catalog.hints)
    }

    fn statement(&mut self, statement: &StatementKind, at: Location) -> Result<()> {
        budget::check();
        self.catalog.take_inputs();
        self.catalog.inference.working_directory.clone_from(&self.settings.working_directory);
        self.catalog.is_batch = self.settings.is_batch;
        self.catalog.replacements.fixtures.clone_from(&self.settings.fixtures);
        self.catalog.emits_early = self.settings.emits_early();
        self.catalog.percentile_pushdown = self.settings.percentile_pushdown;
        self.catalog.computes_window_keys = self.settings.computes_window_keys;
        self.catalog.deduplicates_changes = self.settings.deduplicates_changes;
        self.catalog.functions.settings.clone_from(&self.settings.functions);
        match statement {
            StatementKind::CreateTable(definition) => {
                self.create_table(definition, at)?;
            }
            StatementKind::CreateFunction(function) => self.create_function(function, at)?,
            StatementKind::DropFunction(function) => {
                self.catalog.functions.entries.remove(&function.name.value.to_lowercase());
            }
            StatementKind::SwapFunction(name) => {
                temporary::swap(name, &mut self.catalog.functions.entries, &mut self.hidden.functions.entries);
            }
            StatementKind::AddJar(path) => self.add_jar(path, at)?,
            StatementKind::RemoveJar(path) => self.remove_jar(path, at)?,
            StatementKind::Nothing
            | StatementKind::Cascade
            | StatementKind::Job(_)
            | StatementKind::ExternalDatabase { .. } => {}
            StatementKind::AlterTable(alter) => self.alter_table(alter, at)?,
            StatementKind::RenameView { from, to } => self.rename_view(from, to)?,
            StatementKind::Swap(name) => self.swap(name),
            StatementKind::Places(places) => self.set_places(places, at)?,
            StatementKind::DropDatabase { name, cascade, places } => self.drop_database(name, *cascade, places)?,
            StatementKind::CreateView(view) => self.create_view(view, at)?,
            StatementKind::CreateMaterialized(table) => self.create_materialized(table, at)?,
            StatementKind::Drop { what, name, if_exists, .. } => self.drop(what, name, *if_exists)?,
            StatementKind::Set { key, value } => {
                self.set.insert(key.clone(), value.clone());
                self.settings = self.effective().map_err(|error| placed(at, error))?;
            }
            StatementKind::Reset { key } => {
                match key {
                    Some(key) => {
                        self.set.remove(key);
                    }
                    None => self.set.clear(),
                }
                self.settings = self.effective().map_err(|error| placed(at, error))?;
            }
            StatementKind::Insert(insert) => {
                let write = self.insert(insert)?;
                self.check_overwrite_in_test(insert, &write)?;
                self.add_write(write, insert.statement_set);
            }
            StatementKind::Replicate(statement) => self.replicate(statement, at)?,
            StatementKind::Show(show) => self.show(show)?,
            StatementKind::Describe(name) => self.show(&Show { what: Shown::Columns(name.clone()), like: None })?,
            StatementKind::Query(query) => {
                let write = if self.context.client.is_some() { self.asked(query, at)? } else { self.shown(query, at)? };
                self.add_write(write, None);
            }
            StatementKind::Explain(inserts) => {
                let writes = inserts.iter().map(|insert| self.insert(insert)).collect::<Result<Vec<_>>>()?;
                self.explain(&writes)?;
            }
            StatementKind::ExplainQuery(query) => {
                let write = self.result(query, at)?;
                self.explain(&[write])?;
            }
        }
        Ok(())
    }

    fn effective(&self) -> Result<Settings> {
        Settings::of(self.context.defaults.iter().chain(&self.set).chain(&self.context.overrides))
    }

    /// Plans a standalone query as an INSERT into an implicit result table.
    fn result(&self, query: &Query, at: Location) -> Result<Write> {
        let rel = self.as_shown(self.written_query(query, at)?, at)?;
        let table = Arc::new(Table::of_results(&rel.columns, at));
        Ok(Write { table, rel, at, is_batch: self.settings.is_batch, restore: self.settings.restore.clone() })
    }

    /// Plans a query whose rows go to a client. The client sorts them unless the job sorts them by event time.
    fn asked(&mut self, query: &Query, at: Location) -> Result<Write> {
        let sorted = self.sorted_query(query, at)?;
        let (rel, presentation) = Presentation::of(sorted.with_final_rows(at)?)?;
        let rel = self.as_shown(rel, at)?;
        self.presentation = presentation;
        let mut table = Table::of_results(&rel.columns, at);
        table.connector = weir_connector_kinds::to_client(self.context.client.as_deref().unwrap_or_default());
        Ok(Write {
            table: Arc::new(table),
            rel,
            at,
            is_batch: self.settings.is_batch,
            restore: self.settings.restore.clone(),
        })
    }

    /// Plans a query whose rows the TaskManagers print. From the second query on, rows are prefixed with their table's
    /// name.
    fn shown(&self, query: &Query, at: Location) -> Result<Write> {
        let mut write = self.result(query, at)?;
        let mut table = (*write.table).clone();
        let is_taken = |name: &str| {
            self.catalog.entries.contains_key(name) || self.writes.iter().any(|write| write.table.name == name)
        };
        let names = (2..).map(|number| format!("{}_{number}", write.table.name));
        if is_taken(&table.name)
            && let Some(name) = names.into_iter().find(|name| !is_taken(name))
        {
            table.connector = weir_connector_kinds::results(Some(&name));
            table.name = name;
        }
        self.catalog.remark(format!(
            "line {}: the query's rows go to the standard output of the TaskManagers; INSERT INTO writes them to a table",
            at.line
        ));
        write.table = Arc::new(table);
        Ok(write)
    }

    fn explain(&mut self, writes: &[Write]) -> Result<()> {
        self.explained.push(self.job(writes, &self.settings)?.explained());
        Ok(())
    }

    fn finish(self, statements: usize, is_temporary: bool) -> Result<Planned> {
        let restore = self.restore_options();
        let (session, changes) = self.session_and_changes(is_temporary);
        let stored_tables = self.stored_tables(&changes)?;
        let session_tables = self.session_tables(&session);
        let is_query = self.context.client.is_some()
            && self.writes.iter().any(|write| write.table.kind().descriptor().storage == SinkStorage::Returned);
        let (mut jobs, job_count) = self.selected_jobs()?;
        let remarks: Vec<String> = jobs.iter().flat_map(|job| job.remarks.clone()).collect();
        let claim_mode = self.settings.claim_mode;
        let keeps_joins = !self.settings.plans_anew;
        let said = self.catalog.remarks.take();
        // Warn about a session's settings only when they change.
        let is_known = self.context.session.as_ref().is_some_and(|session| session.settings == self.set);
        let of_settings = self.settings.warnings.into_iter().filter(|_| !is_known);
        let warnings = of_settings.chain(said).chain(remarks).collect();
        let is_explain = !self.explained.is_empty();
        let (explain, explain_json) = match (jobs.as_slice(), is_explain) {
            ([job], false) => job.explained(),
            ([_, _, ..], false) => Job::explained_in_turn(&jobs),
            _ => {
                let (texts, values): (Vec<_>, Vec<_>) = self.explained.into_iter().unzip();
                (texts.join("\n"), serde_json::Value::Array(values))
            }
        };
        let show::Answer { text: shown, rows: shown_rows } = self.shown;
        let job = if jobs.len() == 1 { jobs.pop() } else { None };
        let mut presentation = self.presentation;
        if let Some(job) = job.as_ref().filter(|_| is_query) {
            presentation.volatile_columns.clone_from(&job.volatile_columns);
            presentation.hidden_columns += job.identity_columns;
        }
        Ok(Planned {
            stored_tables,
            session_tables,
            file_schemas: self.context.file_schemas.clone(),
            tables: job.as_ref().map(|job| job.tables.clone()).unwrap_or_default(),
            graph: job.map(|job| job.graph),
            jobs: job_count,
            explain,
            explain_json,
            shown,
            shown_rows,
            is_explain,
            warnings,
            statements,
            restore,
            job_statement: None,
            claim_mode,
            keeps_joins,
            is_query,
            presentation,
            weighed: self.weighed.take(),
            session,
            changes,
            catalog_changes: self.external.changes,
            removal: self.removal,
        })
    }
}
