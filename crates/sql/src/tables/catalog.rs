//! Tables and views that a script has declared so far.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use sqlparser::ast::Ident;
use weir_types::declared::ObjectKind;
use weir_types::{Error, Result};

use super::{create, upsert};
use crate::error::invalid;
use crate::relations::{Kind, Rel, Table};
use crate::syntax::places::Places;
use crate::syntax::{CreateTable, TableHint};

/// What a name stands for.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// With its rows as they are read: all readers share them.
    Table(Arc<Table>, Arc<Rel>),
    View(Arc<Rel>),
}

/// What was declared before the script, by a statement that is none any more: a view whose table is gone.
#[derive(Clone, Debug)]
pub(crate) struct Broken {
    pub(crate) kind: ObjectKind,
    pub(crate) error: Error,
}

/// A statement that declares a table or view.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeclarationText {
    pub(crate) text: String,
    /// The same without secrets, for people.
    pub(crate) shown: String,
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

/// Everything declared, by name; names are case-sensitive.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) entries: BTreeMap<String, Entry>,
    pub(crate) broken: BTreeMap<String, Broken>,
    /// Tables without a connector, which others are declared LIKE; with what whoever reads or writes one is told.
    pub(crate) templates: BTreeMap<String, Error>,
    /// The definitions of all tables, with the columns that `LIKE` and `AS SELECT` gave them. `ALTER TABLE` and `LIKE` start from these.
    pub(crate) definitions: BTreeMap<String, CreateTable>,
    /// Those of the statement at hand.
    pub(crate) hints: Vec<TableHint>,
    /// Which database a name is in that names none.
    pub(crate) places: Places,
    /// The statements that declare tables and views; those of dropped ones too.
    pub(crate) written: BTreeMap<String, DeclarationText>,
    /// Functions that were created, with their statements.
    pub(crate) functions: BTreeMap<String, String>,
    /// What the user is to be told about queries.
    pub(crate) remarks: RefCell<Vec<String>>,
    /// Tables with the options that hints give them.
    hinted: RefCell<Vec<Entry>>,
    /// Queries keep the state that they kept before the planner chose: see [`crate::Joins::AsWritten`].
    pub(crate) as_written: bool,
    /// How many numbers have been given out.
    numbers: Cell<usize>,
    /// See [`crate::query::values`].
    pub(crate) single_row: OnceLock<Arc<Table>>,
}

impl Catalog {
    pub(crate) fn new(as_written: bool) -> Self {
        Self { as_written, ..Self::default() }
    }

    /// A number that nothing else of the script has.
    pub(crate) fn number(&self) -> usize {
        self.numbers.replace(self.numbers.get() + 1)
    }

    /// Tells the user something, once.
    pub(crate) fn remark(&self, text: String) {
        let mut remarks = self.remarks.borrow_mut();
        if !remarks.contains(&text) {
            remarks.push(text);
        }
    }

    /// What a name stands for where it is written: a table has the options of the hint behind it. Equal tables are one.
    pub(crate) fn find(&self, name: &Ident) -> Result<Option<Entry>> {
        let found = self.entries.get(&name.value).cloned();
        if let Some(Broken { kind, error }) = self.broken.get(&name.value).filter(|_| found.is_none()) {
            return Err(invalid(name.span.start, format!("{kind} {} cannot be read any more", name.value))
                .with_detail(error.message.clone())
                .with_hint("Declare the objects that it depends on, or DROP it."));
        }
        if let Some(error) = self.templates.get(&name.value).filter(|_| found.is_none()) {
            return Err(error.clone());
        }
        let Some(Entry::Table(declared, _)) = &found else { return Ok(found) };
        let Some(hint) = self.hints.iter().find(|hint| hint.taken_by(name)) else { return Ok(found) };
        let table = create::with_options(declared, &hint.options, hint.at)?;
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
