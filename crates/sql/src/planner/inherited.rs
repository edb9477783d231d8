//! The declarations that a script inherits from the cluster and from its session.
//!
//! A script's own declarations are private to it and shadow inherited ones with the same name. In the SQL shell,
//! creating an existing name is an error, and only temporary objects shadow persistent ones.

use std::collections::{BTreeMap, BTreeSet};

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::access::Secret;
use weir_types::declared::{Declaration, DeclarationChange, Inputs, ObjectKind, Session};
use weir_types::{Code, Error, Result};

use super::{PlanContext, Planner, TableUse};
use crate::error::invalid;
use crate::syntax::drop::DropReach;
use crate::syntax::external_catalog::ExternalCatalog;
use crate::syntax::places::Places;
use crate::syntax::{DropFunction, Statement, StatementKind, script};
use crate::tables::external_catalog::listing_request;
use crate::tables::{Broken, DeclarationText, Entry};

/// The prefix of a value in a session's table that stands for the same option of a persistent table, whose name follows.
/// `CREATE TEMPORARY TABLE … LIKE` writes it instead of a secret, because the session is sent to the client.
pub(super) const TABLE_SECRET: &str = "secret:table:";

/// The existing declarations that a script may need.
pub(super) struct Inherited<'c> {
    declared: Vec<&'c Declaration>,
    /// All persistent declarations, including shadowed ones.
    persistent: &'c [Declaration],
    /// Whether `declared` contains all visible declarations.
    pub(super) is_all: bool,
    session: Option<&'c Session>,
    databases: Places,
    /// Whether the script is a session statement that creates or drops a temporary object.
    is_temporary: bool,
    /// The inherited objects that the script has shadowed or dropped so far.
    hidden: BTreeSet<(ObjectKind, String)>,
    /// Warnings for the user.
    pub(super) remarks: Vec<String>,
}

impl<'c> Inherited<'c> {
    /// Collects all visible declarations.
    pub(super) fn all(script: &str, context: &'c PlanContext) -> Self {
        let PlanContext { catalogue, session, .. } = context;
        let is_database = |declared: &&Declaration| declared.kind == ObjectKind::Database;
        let mut databases = Places::of(catalogue.iter().filter(is_database).map(|declared| declared.name.clone()));
        catalogue.iter().filter(is_database).filter_map(stored_catalog).for_each(|catalog| databases.attach(catalog));
        let temporary: &[Declaration] = session.as_ref().map_or(&[], |session| session.temporary.as_slice());
        let is_hidden = |declared: &&Declaration| temporary.iter().any(|own| same_name(own, declared));
        let shared = catalogue.iter().filter(|declared| !is_database(declared) && !is_hidden(declared));
        Self {
            declared: shared.chain(temporary).collect(),
            persistent: catalogue,
            is_all: true,
            session: session.as_ref(),
            databases: if session.is_some() { databases } else { databases.lent() },
            is_temporary: session.is_some() && script::is_temporary(script),
            hidden: BTreeSet::new(),
            remarks: Vec::new(),
        }
    }

    /// Collects only the declarations that the script mentions, transitively, so that a large catalog does not slow
    /// planning.
    pub(super) fn named_in(script: &str, context: &'c PlanContext) -> Self {
        let mut all = Self::all(script, context);
        if all.declared.is_empty() {
            return all;
        }
        let mut text = script.to_lowercase();
        if ["show", "database", "schema", "catalog"].iter().any(|word| text.contains(word)) {
            return all;
        }
        let mut waiting = std::mem::take(&mut all.declared);
        loop {
            let is_named = |declared: &&Declaration| {
                budget::check();
                let own = declared.name.rsplit('.').next().unwrap_or_default();
                text.contains(&own.to_lowercase())
            };
            let (named, others): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_named);
            waiting = others;
            if named.is_empty() {
                break;
            }
            named.iter().for_each(|declared| text += &declared.text.to_lowercase());
            all.declared.extend(named);
        }
        Self { is_all: waiting.is_empty(), ..all }
    }

    /// Returns the known databases and the current database at the start of the script.
    pub(super) fn places(&self) -> Places {
        self.databases.within(self.session.map_or("", |session| &session.database))
    }

    /// Parses the inherited declarations. One that fails to parse is skipped, and [`Planner::inherit`] marks it as
    /// broken.
    pub(super) fn statements(&self) -> Vec<Statement> {
        let mut statements: Vec<Statement> =
            self.declared.iter().filter_map(|declared| self.statement(declared).ok()).collect();
        // Functions come first, because they may hide built-in ones.
        statements.sort_by_key(|statement| !matches!(statement.kind, StatementKind::CreateFunction(_)));
        statements
    }

    fn statement(&self, declared: &Declaration) -> Result<Statement> {
        let parsed = script::parse(&declared.text, self.databases.within(&declared.database))?;
        let mut statement =
            parsed.into_iter().next().ok_or_else(|| invalid(START, "the stored statement is not a declaration"))?;
        let is_persistent = self.persistent.as_ptr_range().contains(&std::ptr::from_ref(declared));
        match &mut statement.kind {
            StatementKind::CreateTable(table) => table.name.value.clone_from(&declared.name),
            StatementKind::CreateView(view) => view.name.value.clone_from(&declared.name),
            StatementKind::CreateFunction(function) => {
                // The text must stay as it is stored, whatever files the session names.
                function.is_temporary = true;
                // One user's declaration must not change the built-in functions of other users.
                function.is_shadowed = is_persistent && function.has_builtin_name();
            }
            _ => return Err(invalid(START, "the stored statement is not a declaration")),
        }
        let of_table = match &mut statement.kind {
            StatementKind::CreateTable(table) => table.options.as_mut_slice(),
            _ => &mut [],
        };
        for (option, value) in of_table.iter_mut().chain(statement.hints.iter_mut().flat_map(|hint| &mut hint.options))
        {
            if is_persistent {
                option.source = Some(declared.name.clone());
            } else if let Some(source) = value.reveal().strip_prefix(TABLE_SECRET).map(str::to_owned) {
                *value = self.persistent_option(&source, &option.key).ok_or_else(|| {
                    invalid(START, format!("table {source} no longer has the option '{}'", option.key))
                })?;
                option.source = Some(source);
            }
        }
        Ok(statement)
    }

    fn persistent_option(&self, table: &str, key: &str) -> Option<Secret> {
        if let Some((catalog, database)) = table.split_once('.').filter(|(_, database)| !database.contains('.'))
            && let Some(catalog) = self.databases.external_catalog(catalog)
        {
            let options = catalog.table_options(database, "").ok()?;
            return options.into_iter().find(|(option, _)| option.key == key).map(|(_, value)| value);
        }
        let declared = self.persistent.iter().find(|other| other.kind == ObjectKind::Table && other.name == table)?;
        budget::charge(declared.text.len());
        let StatementKind::CreateTable(table) = self.statement(declared).ok()?.kind else { return None };
        table.options.into_iter().find(|(option, _)| option.key == key).map(|(_, value)| value)
    }

    /// Returns the implicit DROP that must precede `statement` so that it can shadow an inherited object, if any.
    pub(super) fn before(&mut self, statement: &Statement) -> Option<Statement> {
        let (kind, name) = match &statement.kind {
            StatementKind::CreateTable(table) => (ObjectKind::Table, &table.name),
            StatementKind::CreateView(view) if !view.altered => (ObjectKind::View, &view.name),
            StatementKind::CreateFunction(function) => (ObjectKind::Function, &function.name),
            StatementKind::Drop { name, .. } => {
                self.note_drop(name, statement.location);
                return None;
            }
            _ => return None,
        };
        let is_own = |declared: &Declaration| self.session.is_some_and(|session| session.temporary.contains(declared));
        let found = self
            .declared
            .iter()
            .find(|other| kind.shares_names_with(other.kind) && is_called(other, &name.value) && !is_own(other))?;
        if (self.session.is_some() && !self.is_temporary) || !self.hidden.insert((found.kind, found.name.clone())) {
            return None;
        }
        let name = Ident { value: found.name.clone(), ..name.clone() };
        let kind = match found.kind {
            ObjectKind::Function => StatementKind::DropFunction(DropFunction::if_exists(name)),
            ObjectKind::View => {
                StatementKind::Drop { what: "view", name, if_exists: true, reach: DropReach::Declaration }
            }
            _ => StatementKind::Drop { what: "table", name, if_exists: true, reach: DropReach::Declaration },
        };
        Some(Statement { location: statement.location, kind, hints: Vec::new() })
    }

    /// Warns that a script's DROP of a persistent object affects only that script.
    fn note_drop(&mut self, name: &Ident, at: Location) {
        let is_it = |declared: &&&Declaration| declared.kind != ObjectKind::Function && declared.name == name.value;
        let Some(found) = self.declared.iter().find(is_it).filter(|_| self.session.is_none()) else { return };
        if self.hidden.insert((found.kind, found.name.clone())) {
            let kind = found.kind;
            let name = &found.name;
            self.remarks.push(format!(
                "line {}: {kind} {name} is dropped for this script only; use `weir sql` to drop it permanently",
                at.line
            ));
        }
    }
}

const START: Location = Location { line: 1, column: 1 };

/// Parses the external catalog that is stored with a database, if there is one.
fn stored_catalog(database: &Declaration) -> Option<ExternalCatalog> {
    let StatementKind::Places(places) = script::parse(&database.text, Places::default()).ok()?.pop()?.kind else {
        return None;
    };
    let mut catalog = places.stored_catalog(&database.name)?.clone();
    catalog.options.iter_mut().for_each(|(option, _)| option.source = Some(database.name.clone()));
    Some(catalog)
}

fn is_called(declared: &Declaration, name: &str) -> bool {
    match declared.kind {
        // Function names are case-insensitive, unlike table names.
        ObjectKind::Function => declared.name.eq_ignore_ascii_case(name),
        _ => declared.name == name,
    }
}

fn same_name(one: &Declaration, other: &Declaration) -> bool {
    one.kind.shares_names_with(other.kind) && is_called(one, &other.name)
}

/// The CREATE statement of each declared object, by kind and name.
pub(super) type DeclaredStatements = BTreeMap<(ObjectKind, String), String>;

impl Planner<'_> {
    /// Adds the inherited declarations to the catalog. An invalid one is marked as broken and does not fail the script.
    /// Failed statements are retried, because a view may depend on later ones. Returns those that still fail.
    pub(super) fn inherit(&mut self, inherited: &Inherited<'_>, statements: Vec<Statement>) -> Vec<Statement> {
        let mut waiting = statements;
        let mut errors: Vec<(String, Error)> = Vec::new();
        loop {
            let count = waiting.len();
            errors.clear();
            let mut failed = Vec::new();
            for mut statement in waiting {
                let name = declared_name(&statement.kind);
                let declared = inherited.declared.iter().find(|declared| is_called(declared, &name));
                let database = declared.map_or("", |declared| &declared.database);
                self.catalog.places = inherited.databases.within(database);
                self.catalog.hints = std::mem::take(&mut statement.hints);
                let planned = self.statement(&statement.kind, statement.location);
                statement.hints = std::mem::take(&mut self.catalog.hints);
                if let Err(error) = planned {
                    errors.push((name, error));
                    failed.push(statement);
                }
            }
            waiting = failed;
            if waiting.is_empty() || waiting.len() == count {
                break;
            }
        }
        for declared in &inherited.declared {
            let is_table = matches!(declared.kind, ObjectKind::Table | ObjectKind::View);
            if is_table && !self.catalog.entries.contains_key(&declared.name) {
                let error = errors.iter().find(|(name, _)| *name == declared.name).map(|(_, error)| error.clone());
                let error = error.unwrap_or_else(|| invalid(START, "its stored statement is no longer valid"));
                let broken = Broken { kind: declared.kind, error };
                self.catalog.broken.insert(declared.name.clone(), broken);
            }
        }
        // Discard the warnings about inherited declarations, which are not part of this script.
        self.catalog.remarks.take();
        self.catalog.places = inherited.places();
        self.before = self.known();
        waiting
    }

    /// Returns the current declarations. The result is empty outside a session.
    fn known(&self) -> DeclaredStatements {
        let mut known = DeclaredStatements::new();
        if self.context.session.is_none() {
            return known;
        }
        let databases = self.catalog.places.databases();
        let catalog = |database: &str| self.catalog.places.stored_catalog(database).map(ExternalCatalog::statement);
        known.extend(databases.map(|name| ((ObjectKind::Database, name.clone()), catalog(name).unwrap_or_default())));
        for entry in self.catalog.functions.entries.values() {
            // A temporary function differs from a shadowed one even if it has the same text.
            let text = if entry.is_shadowed { String::new() } else { entry.text.clone() };
            known.insert((ObjectKind::Function, entry.name.clone()), text);
        }
        for (name, entry) in self.catalog.entries.iter().filter(|(name, _)| !self.external.created.contains(*name)) {
            let kind = match entry {
                Entry::Table(..) => ObjectKind::Table,
                Entry::View(_) => ObjectKind::View,
            };
            let text =
                self.catalog.written.get(name).map(|written| written.text.reveal().to_owned()).unwrap_or_default();
            known.insert((kind, name.clone()), text);
        }
        let broken = self.catalog.broken.iter().filter(|(name, _)| !self.catalog.entries.contains_key(*name));
        known.extend(broken.map(|(name, broken)| ((broken.kind, name.clone()), String::new())));
        known
    }

    /// Returns the updated session and the changes to the persistent declarations.
    pub(super) fn session_and_changes(&self, is_temporary: bool) -> (Session, Vec<DeclarationChange>) {
        let Some(session) = &self.context.session else { return Default::default() };
        let database = self.catalog.places.current().to_owned();
        let mut temporary = session.temporary.clone();
        let mut changes = Vec::new();
        let known = self.known();
        for (kind, name) in self.before.keys().filter(|key| !known.contains_key(*key)) {
            let own = temporary.iter().position(|own| own.kind == *kind && own.name == *name);
            match own {
                Some(own) => drop(temporary.remove(own)),
                None if is_temporary => {}
                None => changes.push(DeclarationChange::Drop { kind: *kind, name: name.clone() }),
            }
        }
        for ((kind, name), text) in known {
            let before = self.before.get(&(kind, name.clone()));
            if before == Some(&text) {
                continue;
            }
            let mut declared = Declaration { kind, name, text, database: database.clone(), inputs: Inputs::default() };
            if let Some(written) = self.text_of(&declared) {
                declared.database.clone_from(&written.database);
                declared.inputs.clone_from(&written.inputs);
            } else if let Some(function) = self.catalog.functions.entries.get(&declared.name.to_lowercase())
                && kind == ObjectKind::Function
            {
                declared.inputs.clone_from(&function.inputs);
            }
            match temporary.iter_mut().find(|own| same_name(own, &declared)) {
                Some(own) => *own = self.for_session(declared),
                None if is_temporary => temporary.push(self.for_session(declared)),
                None if before.is_some() => changes.push(DeclarationChange::Replace(declared)),
                None => changes.push(DeclarationChange::Create(declared)),
            }
        }
        (Session { settings: self.set.clone(), database, temporary }, changes)
    }

    /// Removes the secrets that come from persistent declarations, and the inputs, which only those have.
    fn for_session(&self, declared: Declaration) -> Declaration {
        let declared = Declaration { inputs: Inputs::default(), ..declared };
        match self.text_of(&declared) {
            Some(written) => Declaration { text: written.for_session.reveal().to_owned(), ..declared },
            None => declared,
        }
    }

    /// See [`super::Planned::stored_tables`].
    pub(super) fn stored_tables(&self, changes: &[DeclarationChange]) -> Result<Vec<TableUse>> {
        let stored = changes.iter().filter_map(|change| match change {
            DeclarationChange::Create(new) | DeclarationChange::Replace(new) => self.text_of(new),
            DeclarationChange::Drop { .. } => None,
        });
        let tables: Vec<_> = stored.flat_map(|written| &written.tables).collect();
        // The meaning of such a view would depend on each reader's directory and on the current contents of the files.
        if tables.iter().any(|table| self.catalog.inference.is_file_table(table)) {
            return Err(Error::new(Code::Unsupported, "a persistent view cannot read a path directly").with_hint(
                "Write CREATE TEMPORARY VIEW, or store the schema first: CREATE TABLE t WITH ('connector' = \
                 'filesystem', 'path' = '…').",
            ));
        }
        let mut uses: Vec<_> = tables.into_iter().map(|table| TableUse::of(table)).collect();
        for change in changes {
            if let DeclarationChange::Create(new) | DeclarationChange::Replace(new) = change
                && let Some(catalog) = self.catalog.places.stored_catalog(&new.name)
            {
                let request = listing_request(catalog, None)?;
                uses.push(TableUse { connector: request.connector, option_sources: request.option_sources });
            }
        }
        Ok(uses)
    }

    /// See [`super::Planned::session_tables`].
    pub(super) fn session_tables(&self, session: &Session) -> Vec<TableUse> {
        let Some(before) = &self.context.session else { return Vec::new() };
        let added = session.temporary.iter().filter(|declared| !before.temporary.contains(declared));
        let texts = added.filter_map(|declared| self.text_of(declared));
        texts.flat_map(|written| &written.tables).map(|table| TableUse::of(table)).collect()
    }

    fn text_of(&self, declared: &Declaration) -> Option<&DeclarationText> {
        if declared.kind.shares_names_with(ObjectKind::Table) { self.catalog.written.get(&declared.name) } else { None }
    }
}

/// Returns the name of the object that a statement creates.
fn declared_name(statement: &StatementKind) -> String {
    match statement {
        StatementKind::CreateTable(table) => table.name.value.clone(),
        StatementKind::CreateView(view) => view.name.value.clone(),
        StatementKind::CreateFunction(function) => function.name.value.clone(),
        _ => String::new(),
    }
}
