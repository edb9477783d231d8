//! Resolves names to the columns of the relations in FROM.

use std::rc::Rc;

use crate::relations::Column;
use crate::relations::outer::OuterRow;

/// The columns of an enclosing query. A name resolves to one of them only if no inner scope has that name.
#[derive(Debug)]
pub(crate) struct Outer {
    pub(crate) row: OuterRow,
    pub(crate) columns: Vec<Column>,
    pub(crate) relations: Vec<Relation>,
    /// The next enclosing query.
    pub(crate) outer: Option<Rc<Outer>>,
}

/// The columns that an expression can reference.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope<'a> {
    pub(crate) columns: &'a [Column],
    /// The relations that the columns belong to. If empty, only unqualified names resolve.
    pub(crate) relations: &'a [Relation],
}

/// A relation in the FROM clause.
#[derive(Clone, Debug)]
pub(crate) struct Relation {
    /// The relation's name or alias.
    pub(crate) name: Option<String>,
    /// The indexes of this relation's columns among the columns of all relations.
    pub(crate) columns: Vec<usize>,
    /// The USING columns of later relations that this relation's columns replace. Only qualified names resolve to them.
    pub(crate) hides: Vec<usize>,
    /// The number of query levels between the expression and this relation. A name resolves to the innermost match.
    pub(crate) depth: u32,
}

impl Relation {
    /// Creates a relation with the given column indexes.
    pub(crate) fn new(name: Option<String>, columns: impl IntoIterator<Item = usize>) -> Self {
        Self { name, columns: columns.into_iter().collect(), hides: Vec::new(), depth: 0 }
    }

    /// Returns a copy with all column indexes shifted up by `width`.
    pub(crate) fn behind(&self, width: usize) -> Self {
        let moved = |columns: &[usize]| columns.iter().map(|column| width + column).collect();
        Self { columns: moved(&self.columns), hides: moved(&self.hides), ..self.clone() }
    }

    /// Returns the relation's name for use in messages.
    pub(super) fn shown(&self) -> &str {
        let unnamed = if self.hides.is_empty() { "a subquery" } else { "USING" };
        self.name.as_deref().unwrap_or(unnamed)
    }

    /// Looks up a column of this relation by name.
    pub(super) fn find(&self, columns: &[Column], name: &str) -> Named<'static> {
        only(self.columns.iter().copied(), columns, name)
    }
}

/// The result of resolving a column name.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named<'a> {
    /// The index of the only matching column.
    Column(usize),
    /// The name matches columns of two relations.
    Ambiguous(&'a Relation, &'a Relation),
    /// The name matches two columns of one relation.
    Twice,
    /// The name matches no column.
    Unknown,
}

/// Resolves `name` among the columns whose indexes are in `of`.
fn only(of: impl Iterator<Item = usize>, columns: &[Column], name: &str) -> Named<'static> {
    let mut named = of.filter(|index| columns[*index].name == name);
    match (named.next(), named.next()) {
        (Some(_), Some(_)) => Named::Twice,
        (Some(index), None) => Named::Column(index),
        (None, _) => Named::Unknown,
    }
}

impl<'a> Scope<'a> {
    /// Creates a scope without relations, in which only unqualified names resolve.
    pub(crate) fn nameless(columns: &'a [Column]) -> Self {
        Self { columns, relations: &[] }
    }

    /// Returns each relation with the columns that unqualified names and `*` refer to. A USING column appears only
    /// once.
    pub(crate) fn visible(self) -> impl Iterator<Item = (&'a Relation, Vec<usize>)> {
        let mut hidden = Vec::new();
        self.relations.iter().map(move |relation| {
            let columns = relation.columns.iter().copied().filter(|column| !hidden.contains(column)).collect();
            hidden.extend_from_slice(&relation.hides);
            (relation, columns)
        })
    }

    /// Resolves an unqualified column name.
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
