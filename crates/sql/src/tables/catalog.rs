//! Tables and views that a script has declared so far.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use sqlparser::ast::Ident;
use weir_types::access::Secret;
use weir_types::declared::{Inputs, ObjectKind};
use weir_types::{Code, Error, Result};

use super::inferred::InferenceState;
use super::{changelog, create, upsert};
use crate::bind::function_catalog::FunctionCatalog;
use crate::error::{invalid, relocated};
use crate::relations::depth::RelDepths;
use crate::relations::{Column, Kind, Rel, Table};
use crate::syntax::places::Places;
use crate::syntax::{CreateTable, TableHint};

/// The table or view that a name refers to.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// A table and the relation that reads it, which all queries share.
    Table(Arc<Table>, Arc<Rel>),
    View(Arc<Rel>),
}

/// An inherited declaration that is no longer valid, such as a view whose table has been dropped.
#[derive(Clone, Debug)]
pub(crate) struct Broken {
    pub(crate) kind: ObjectKind,
    pub(crate) error: Error,
}

/// The CREATE statement of a table or view.
#[derive(Clone, Debug)]
pub(crate) struct DeclarationText {
    /// The complete statement, for the persistent catalog.
    pub(crate) text: Secret,
    /// The statement for the client's session. It contains only the secrets that the client has sent.
    pub(crate) for_session: Secret,
    /// The tables for which the statement specifies options.
    pub(crate) tables: Vec<Arc<Table>>,
    /// The statement with secrets masked, for display.
    pub(crate) shown: String,
    /// The database in which the statement's names are resolved.
    pub(crate) database: String,
    pub(crate) inputs: Inputs,
}

impl Entry {
    pub(crate) fn table(table: Table) -> Result<Self> {
        let table = Arc::new(table);
        let rows = if table.connector.is_upsert() {
            upsert::rows(&table)?
        } else {
            Arc::new(Rel { kind: Kind::Scan(Arc::clone(&table)), columns: table.columns.clone() })
        };
        Ok(Entry::Table(table, rows))
    }
}

/// All declared objects, by case-sensitive name.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) entries: BTreeMap<String, Entry>,
    pub(crate) broken: BTreeMap<String, Broken>,
    /// The materialized tables, which `entries` shadows. One that the script creates is a view of its query.
    pub(crate) materialized: BTreeMap<String, Entry>,
    /// The script's own materialized tables that statements have read.
    pub(crate) materialized_read: RefCell<BTreeSet<String>>,
    /// The tables of the script's group whose definitions have not been bound yet.
    pub(crate) unbound: BTreeSet<String>,
    /// Whether a statement has asked for one of those, or for a view that may be waiting for one.
    pub(crate) lacks_input: Cell<bool>,
    /// The tables without a connector that serve as LIKE templates, each with the error to report if it is read or
    /// written.
    pub(crate) templates: BTreeMap<String, Error>,
    /// The definitions of all tables, with the columns that `LIKE` and `AS SELECT` gave them. `ALTER TABLE` and `LIKE` start from these.
    pub(crate) definitions: BTreeMap<String, CreateTable>,
    /// The names that the current statement has looked up.
    named: RefCell<BTreeSet<String>>,
    /// The table hints of the current statement.
    pub(crate) hints: Vec<TableHint>,
    /// The databases, including the current one for unqualified names.
    pub(crate) places: Places,
    /// The CREATE statements of tables and views, including dropped ones.
    pub(crate) written: BTreeMap<String, DeclarationText>,
    /// The queries of the plain views.
    pub(crate) view_queries: super::view_queries::ViewQueries,
    /// The created functions.
    pub(crate) functions: FunctionCatalog,
    /// Warnings for the user.
    pub(crate) remarks: RefCell<Vec<String>>,
    /// The tables to which hints were applied since the current view began.
    pub(crate) hinted_in_view: RefCell<Vec<Arc<Table>>>,
    /// The variants of tables that OPTIONS hints have produced.
    hinted: RefCell<Vec<Entry>>,
    /// Whether queries keep the state layout of releases without the optimiser. See [`crate::Joins::AsWritten`].
    pub(crate) as_written: bool,
    /// Whether the current statement runs in batch mode.
    pub(crate) is_batch: bool,
    /// Whether the window aggregates of the current statement emit early results.
    pub(crate) emits_early: bool,
    /// The current statement's [`crate::PERCENTILE_PUSHDOWN`].
    pub(crate) percentile_pushdown: crate::settings::PercentilePushdown,
    /// Whether the current statement disables [`crate::WINDOW_ASSIGNER`].
    pub(crate) computes_window_keys: bool,
    /// Whether the current statement reads change tables through [`Catalog::without_repeated_changes`].
    pub(crate) deduplicates_changes: bool,
    /// The scans that [`Catalog::without_repeated_changes`] has received, each with its result.
    deduplicated: RefCell<Vec<(Arc<Rel>, Arc<Rel>)>>,
    /// The files that replace tables in a test.
    pub(crate) replacements: super::fixtures::Replacements,
    /// The depths of the views and common table expressions that queries have read.
    pub(crate) depths: RefCell<RelDepths>,
    /// The schemas of files, and the tables that `FROM 'file'` has created.
    pub(crate) inference: InferenceState,
    /// The tables of JDBC catalogs that the script has used.
    pub(super) database_tables: RefCell<BTreeMap<String, Entry>>,
    /// The counter for `number`.
    numbers: Cell<usize>,
    /// The shared single-row table. See [`crate::query::values`].
    pub(crate) single_row: OnceLock<Arc<Table>>,
}

impl Catalog {
    pub(crate) fn new(as_written: bool) -> Self {
        Self { as_written, ..Self::default() }
    }

    /// Returns a new number that is unique within the script.
    pub(crate) fn number(&self) -> usize {
        self.numbers.replace(self.numbers.get() + 1)
    }

    /// Adds a warning, unless it is a duplicate.
    pub(crate) fn remark(&self, text: String) {
        let mut remarks = self.remarks.borrow_mut();
        if !remarks.contains(&text) {
            remarks.push(text);
        }
    }

    /// Returns the objects that have been named since the last call.
    pub(crate) fn take_inputs(&self) -> Inputs {
        let mut relations = self.named.take();
        relations.retain(|name| self.entries.contains_key(name) || self.materialized.contains_key(name));
        Inputs { relations, functions: self.functions.called.take() }
    }

    /// Adds the inputs of the plain views, tables and functions among `inputs`, and theirs in turn.
    pub(crate) fn with_indirect_inputs(&self, mut inputs: Inputs) -> Inputs {
        loop {
            let known = inputs.clone();
            let declared = known.relations.iter().filter(|name| self.entries.contains_key(*name));
            declared.filter_map(|name| self.written.get(name)).for_each(|written| inputs.extend(&written.inputs));
            let functions = known.functions.iter().filter_map(|name| self.functions.entries.get(&name.to_lowercase()));
            functions.for_each(|function| inputs.extend(&function.inputs));
            if inputs == known {
                return inputs;
            }
        }
    }

    /// Binds a query whose plan is discarded, so that it leaves neither warnings nor marks on the tables that it reads.
    pub(crate) fn without_effects<T>(&self, bind: impl FnOnce() -> T) -> T {
        let before = (self.remarks.borrow().clone(), self.materialized_read.borrow().clone(), self.numbers.get());
        let named = self.named.borrow().clone();
        let result = bind();
        self.named.replace(named);
        let (remarks, materialized_read, numbers) = before;
        self.remarks.replace(remarks);
        self.materialized_read.replace(materialized_read);
        self.numbers.set(numbers);
        result
    }

    /// Returns the `rows` of a change table such that an event that is delivered again has no effect. Equal scans share one
    /// relation, and therefore their state.
    pub(crate) fn without_repeated_changes(&self, table: &Table, rows: Arc<Rel>) -> Result<Arc<Rel>> {
        if table.connector.is_upsert() || !table.connector.has_change_format() {
            return Ok(rows);
        }
        let mut known = self.deduplicated.borrow_mut();
        if let Some((_, deduplicated)) = known.iter().find(|(scan, _)| Arc::ptr_eq(scan, &rows)) {
            return Ok(Arc::clone(deduplicated));
        }
        let deduplicated = upsert::latest_changes(table, Arc::clone(&rows))?;
        known.push((rows, Arc::clone(&deduplicated)));
        Ok(deduplicated)
    }

    /// Returns the scan of a variant of a declared table. As after an OPTIONS hint, no other table of a group shares it.
    pub(crate) fn scan_of_variant(&self, table: Table, columns: &[Column]) -> Arc<Rel> {
        let scan = Arc::new(Rel { kind: Kind::Scan(Arc::new(table)), columns: columns.to_vec() });
        self.hinted.borrow_mut().push(Entry::View(Arc::clone(&scan)));
        scan
    }

    /// Returns whether `table` is a variant that an OPTIONS hint has produced.
    pub(crate) fn is_hinted(&self, table: &Table) -> bool {
        let scans_table = |rows: &Rel| !rows.scans_only(|scanned| !std::ptr::eq(scanned, table));
        self.hinted.borrow().iter().any(|(Entry::Table(_, rows) | Entry::View(rows))| scans_table(rows))
    }

    /// Looks up a name, applying the OPTIONS hint that follows this occurrence. Equal hinted tables share one entry.
    pub(crate) fn find(&self, name: &Ident) -> Result<Option<Entry>> {
        self.named.borrow_mut().insert(name.value.clone());
        self.view_queries.resolve(name, || self.look_up(name))
    }

    fn look_up(&self, name: &Ident) -> Result<Option<Entry>> {
        let found = self.entries.get(&name.value).cloned();
        if found.is_none() && self.unbound.contains(&name.value) {
            self.lacks_input.set(true);
            return Err(invalid(name.span.start, format!("materialized table {} would depend on itself", name.value))
                .with_hint("Remove the cycle from the definitions."));
        }
        if let Some(Broken { kind, error }) = self.broken.get(&name.value).filter(|_| found.is_none()) {
            self.lacks_input.set(true);
            if error.code == Code::PermissionDenied {
                return Err(relocated(name.span.start, error));
            }
            return Err(invalid(name.span.start, format!("{kind} {} cannot be read any more", name.value))
                .with_detail(error.message.clone())
                .with_hint("Declare the objects that it depends on, or DROP it."));
        }
        if let Some(error) = self.templates.get(&name.value).filter(|_| found.is_none()) {
            return Err(error.clone());
        }
        if let Some(entry) = self.materialized.get(&name.value).filter(|_| found.is_none()) {
            let Entry::Table(table, _) = entry else {
                self.materialized_read.borrow_mut().insert(name.value.clone());
                return Ok(Some(entry.clone()));
            };
            return if self.is_batch { changelog::entry(table, true) } else { Ok(entry.clone()) }.map(Some);
        }
        let found = if found.is_some() { found } else { self.database_table(name)? };
        let Some(Entry::Table(declared, _)) = &found else { return Ok(found) };
        let Some(hint) = self.hints.iter().find(|hint| hint.taken_by(name)) else { return Ok(found) };
        let table = create::with_options(declared, &hint.options, hint.at)?;
        for (option, _) in hint.options.iter().filter(|(option, _)| super::column_types::column_of(option).is_some()) {
            self.remark(format!(
                "option '{}' has no effect in a hint, because table {} has its columns; set it with ALTER TABLE",
                option.key, table.name
            ));
        }
        self.hinted_in_view.borrow_mut().push(Arc::new(table.clone()));
        let mut hinted = self.hinted.borrow_mut();
        let is_same = |known: &&Entry| matches!(known, Entry::Table(known, _) if **known == table);
        if let Some(known) = hinted.iter().find(is_same) {
            return Ok(Some(known.clone()));
        }
        let entry = Entry::table(table)?;
        hinted.push(entry.clone());
        Ok(Some(entry))
    }
}
