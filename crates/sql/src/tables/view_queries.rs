//! Keeps the queries of plain views, so that a materialized view can read them as a query of its session does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use sqlparser::ast::{Ident, Query};
use sqlparser::tokenizer::Span;
use weir_types::Result;

use super::Entry;
use crate::relations::Rel;

/// The object to which each name in a query referred, by the name's [`key`].
pub(crate) type ResolvedNames = BTreeMap<(Span, String), Entry>;

/// The query of a plain view in PostgreSQL's dialect.
#[derive(Debug)]
pub(crate) struct ViewQuery {
    /// The relation that the catalog has for the view.
    pub(crate) rel: Arc<Rel>,
    /// `None` if only the query server can compute the view.
    pub(crate) query: Option<Result<Box<Query>>>,
    /// The objects that the names meant when the view was declared, with its database and its hints.
    pub(crate) names: Rc<ResolvedNames>,
    /// The query as it has been bound for each time zone.
    pub(crate) bound: RefCell<BTreeMap<String, Arc<Rel>>>,
}

/// The queries of the views that a script has declared or inherited.
#[derive(Debug, Default)]
pub(crate) struct ViewQueries {
    queries: Vec<ViewQuery>,
    /// The names of the view that is being declared.
    recorded: RefCell<Option<ResolvedNames>>,
    /// The names of the view that is being bound again.
    replayed: RefCell<Option<Rc<ResolvedNames>>>,
}

impl ViewQueries {
    pub(crate) fn add(&mut self, query: ViewQuery) {
        self.queries.push(query);
    }

    /// Returns the query of the view that has this relation.
    pub(crate) fn of(&self, rel: &Arc<Rel>) -> Option<&ViewQuery> {
        self.queries.iter().rfind(|query| Arc::ptr_eq(&query.rel, rel))
    }

    /// Binds the query of a new view, and returns the names that it has resolved.
    pub(crate) fn record<T>(&self, bind: impl FnOnce() -> T) -> (T, ResolvedNames) {
        self.recorded.replace(Some(ResolvedNames::new()));
        (bind(), self.recorded.take().unwrap_or_default())
    }

    /// Binds the query of a view again, while its names mean what they meant when it was declared.
    pub(crate) fn replay<T>(&self, view: &ViewQuery, bind: impl FnOnce() -> T) -> T {
        let outer = self.replayed.replace(Some(Rc::clone(&view.names)));
        let result = bind();
        self.replayed.replace(outer);
        result
    }

    /// Resolves a name with `look_up`, unless it belongs to a view that is being bound again.
    pub(super) fn resolve(
        &self,
        name: &Ident,
        look_up: impl FnOnce() -> Result<Option<Entry>>,
    ) -> Result<Option<Entry>> {
        if let Some(names) = self.replayed.borrow().as_ref() {
            return Ok(names.get(&key(name)).cloned());
        }
        let entry = look_up()?;
        if let (Some(names), Some(entry)) = (self.recorded.borrow_mut().as_mut(), &entry) {
            names.insert(key(name), entry.clone());
        }
        Ok(entry)
    }
}

/// Returns the parts of a qualified name that depend neither on the dialect nor on the current database.
fn key(name: &Ident) -> (Span, String) {
    (name.span, name.value.rsplit('.').next().unwrap_or_default().to_lowercase())
}
