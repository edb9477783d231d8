//! Describes a session and its tables to the system catalogs.

use std::sync::Arc;

use parking_lot::Mutex;
use weir_pg_catalog::{Column, IndexDescription, Session, SystemCatalog, TableDescription};
use weir_pg_types::time::Timestamp;
use weir_pg_types::{Context, Type};

use super::environment::{QueryEnvironment, Relation};
use super::rows::ResultColumn;
use super::scope::{Scope, schema_and_name};
use super::session_settings::{SessionSettings, SettingChange};
use super::table::{columns_of, is_nested};
use super::views::Source;
use crate::error::StatementResult;
use crate::replica::{Namespace, ResolvedIndex, Table, View};

/// A session as one statement sees it.
#[derive(Debug)]
pub(super) struct SessionDescription {
    pub(super) scope: Scope,
    pub(super) tables: Arc<Namespace>,
    /// The settings after the statement's calls of `set_config`, and the changes that these calls have made.
    settings: Mutex<(Arc<SessionSettings>, Vec<SettingChange>)>,
}

impl SessionDescription {
    pub(super) fn new(scope: &Scope, tables: Arc<Namespace>) -> Arc<Self> {
        let settings = Mutex::new((Arc::clone(&scope.settings), Vec::new()));
        Arc::new(Self { scope: scope.clone(), tables, settings })
    }

    /// Returns the catalogs and the context of a statement that starts now.
    pub(super) fn begin_statement(self: &Arc<Self>) -> (Arc<SystemCatalog>, Context) {
        let catalog = SystemCatalog::new(Arc::clone(self) as _);
        let statement_time = Timestamp::now();
        let context = Context {
            time_zone: self.scope.settings.time_zone.clone(),
            interval_style: self.scope.settings.interval_style,
            transaction_time: self.scope.transaction_time.unwrap_or(statement_time),
            statement_time,
            objects: Some(Arc::clone(&catalog) as _),
        };
        (catalog, context)
    }

    /// Describes a view, if queries can read it.
    fn describe_view(&self, tables: &Namespace, view: &View) -> Option<TableDescription> {
        let (schema, name) = schema_and_name(&view.declaration.name);
        let source = Source::find(&self.scope, tables, &[schema.to_owned(), name.to_owned()])?;
        let (catalog, context) = Self::new(&self.scope, Arc::default()).begin_statement();
        let Relation::View(bound) = QueryEnvironment::new(catalog, context).relation(&self.scope, source).ok()? else {
            return None;
        };
        let column = |column: &ResultColumn| Column {
            modifier: column.modifier.filter(|_| !column.is_sent_as_json),
            ..Column::new(&column.name, column.client_type().clone())
        };
        Some(TableDescription {
            schema: schema.to_owned(),
            name: name.to_owned(),
            owner: view.owner.clone(),
            columns: bound.columns().ok()?.iter().map(column).collect(),
            definition: Some(bound.text.clone()),
            is_view: true,
            ..TableDescription::default()
        })
    }

    pub(super) fn take_changes(&self) -> Vec<SettingChange> {
        std::mem::take(&mut self.settings.lock().1)
    }
}

impl Session for SessionDescription {
    fn database(&self) -> &str {
        &self.scope.namespace
    }

    fn user(&self) -> &str {
        &self.scope.user
    }

    fn backend_pid(&self) -> i32 {
        self.scope.process_id
    }

    fn search_path(&self) -> Vec<String> {
        self.scope.settings.search_path.clone()
    }

    fn schemas(&self) -> Vec<String> {
        Some(self.scope.database()).filter(|name| !name.is_empty()).map(str::to_owned).into_iter().collect()
    }

    fn tables(&self) -> Vec<TableDescription> {
        let tables = self.scope.readable(Arc::clone(&self.tables));
        let views = tables.views.values().filter_map(|view| self.describe_view(&tables, view));
        tables.tables.values().map(describe).chain(views).collect()
    }

    fn settings(&self) -> Vec<(String, String)> {
        self.settings.lock().0.all()
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.settings.lock().0.get(name).map(str::to_owned)
    }

    fn set_config(&self, name: &str, value: Option<&str>, is_local: bool) -> StatementResult<String> {
        let (settings, changes) = &mut *self.settings.lock();
        Arc::make_mut(settings).set(name, value)?;
        changes.retain(|earlier| earlier.name != name || earlier.is_local != is_local);
        changes.push(SettingChange { name: name.to_owned(), value: value.map(str::to_owned), is_local });
        Ok(settings.get(name).unwrap_or_default().to_owned())
    }
}

fn describe(table: &Table) -> TableDescription {
    let definition = table.definition();
    let (schema, name) = schema_and_name(&definition.name);
    let as_sent = |column: Column| match is_nested(&column.data_type) {
        true => Column { data_type: Type::JSON, modifier: None, ..column },
        false => column,
    };
    let version = table.version(0).and_then(Result::ok);
    let index = |index: ResolvedIndex| IndexDescription {
        size_bytes: version.and_then(|version| version.index_bytes(&index)),
        name: index.name,
        columns: index.columns,
    };
    TableDescription {
        schema: schema.to_owned(),
        name: name.to_owned(),
        owner: table.job.owner.clone(),
        columns: columns_of(definition).into_iter().map(as_sent).collect(),
        primary_key: definition.primary_key().to_vec(),
        indexes: ResolvedIndex::all(&table.indexes, definition).into_iter().map(index).collect(),
        row_estimate: version.map(|version| version.row_estimate()),
        size_bytes: version.map(|version| version.size_bytes()),
        ..TableDescription::default()
    }
}
