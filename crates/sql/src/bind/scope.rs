//! What names stand for: the columns of the relations in FROM.

use std::rc::Rc;

use crate::relations::Column;
use crate::relations::outer::OuterRow;

/// Columns of a query around the one at hand: a name means one of them if it means nothing nearer.
#[derive(Debug)]
pub(crate) struct Outer {
    pub(crate) row: OuterRow,
    pub(crate) columns: Vec<Column>,
    pub(crate) relations: Vec<Relation>,
    /// The query around that one.
    pub(crate) outer: Option<Rc<Outer>>,
}

/// Columns that an expression can name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope<'a> {
    pub(crate) columns: &'a [Column],
    /// Whose columns they are; none: only the columns can be named, and nothing before a dot.
    pub(crate) relations: &'a [Relation],
}

/// A relation of FROM.
#[derive(Clone, Debug)]
pub(crate) struct Relation {
    /// Its name or alias.
    pub(crate) name: Option<String>,
    /// Where its columns are among those of all relations.
    pub(crate) columns: Vec<usize>,
    /// Columns of the relations behind it for which its own stand: those of USING. Only with their relation are they named.
    pub(crate) hides: Vec<usize>,
    /// By how many queries it is further out than the expression: the nearest column of a name counts.
    pub(crate) depth: u32,
}

impl Relation {
    /// A relation that has these columns.
    pub(crate) fn new(name: Option<String>, columns: impl IntoIterator<Item = usize>) -> Self {
        Self { name, columns: columns.into_iter().collect(), hides: Vec::new(), depth: 0 }
    }

    /// The same relation behind so many further columns.
    pub(crate) fn behind(&self, width: usize) -> Self {
        let moved = |columns: &[usize]| columns.iter().map(|column| width + column).collect();
        Self { columns: moved(&self.columns), hides: moved(&self.hides), ..self.clone() }
    }

    /// For messages.
    pub(super) fn shown(&self) -> &str {
        let unnamed = if self.hides.is_empty() { "a subquery" } else { "USING" };
        self.name.as_deref().unwrap_or(unnamed)
    }

    /// The column of this name.
    pub(super) fn find(&self, columns: &[Column], name: &str) -> Named<'static> {
        only(self.columns.iter().copied(), columns, name)
    }
}

/// What a name stands for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named<'a> {
    /// This column.
    Column(usize),
    /// Columns of two relations.
    Ambiguous(&'a Relation, &'a Relation),
    /// Two columns of one relation.
    Twice,
    /// Nothing.
    Unknown,
}

/// The only one of some columns that has the name.
fn only(of: impl Iterator<Item = usize>, columns: &[Column], name: &str) -> Named<'static> {
    let mut named = of.filter(|index| columns[*index].name == name);
    match (named.next(), named.next()) {
        (Some(_), Some(_)) => Named::Twice,
        (Some(index), None) => Named::Column(index),
        (None, _) => Named::Unknown,
    }
}

impl<'a> Scope<'a> {
    /// Columns without a relation that could be named.
    pub(crate) fn nameless(columns: &'a [Column]) -> Self {
        Self { columns, relations: &[] }
    }

    /// By relation, the columns that can be named alone, and that `*` stands for: what USING makes one is there once.
    pub(crate) fn visible(self) -> impl Iterator<Item = (&'a Relation, Vec<usize>)> {
        let mut hidden = Vec::new();
        self.relations.iter().map(move |relation| {
            let columns = relation.columns.iter().copied().filter(|column| !hidden.contains(column)).collect();
            hidden.extend_from_slice(&relation.hides);
            (relation, columns)
        })
    }

    /// The column that a name without a dot means.
    pub(super) fn find(&self, name: &str) -> Named<'a> {
        if self.relations.is_empty() {
            return only(0..self.columns.len(), self.columns, name);
        }
        let mut found: Option<(usize, &Relation)> = None;
        for (relation, columns) in self.visible() {
            match (only(columns.into_iter(), self.columns, name), found) {
                (Named::Unknown, _) => {}
                (_, Some((_, first))) if first.depth < relation.depth => {}
                (_, Some((_, first))) => return Named::Ambiguous(first, relation),
                (Named::Column(index), None) => found = Some((index, relation)),
                (twice, None) => return twice,
            }
        }
        found.map_or(Named::Unknown, |(index, _)| Named::Column(index))
    }
}
