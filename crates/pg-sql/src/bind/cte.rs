//! Binds common table expressions, including recursive ones.

use std::sync::Arc;

use sqlparser::ast::{self, SetExpr};
use weir_pg_types::{Error, Result, SqlState};

use super::Binder;
use super::coerce::check_comparable;
use super::from::rename;
use super::query::{Rows, Tail, is_all, rows_of};
use super::scope::Column;
use crate::plan::{CteId, ExprKind, JoinKind, Node, Operand, Relation, SetOperator};
use crate::syntax::{TableName, table_names};

/// A common table expression in scope.
pub(super) struct Cte {
    name: String,
    id: CteId,
    /// The names and the types of the columns, which are unknown within the non-recursive term of its own definition.
    columns: Option<Vec<Column>>,
}

fn invalid_recursion(message: String) -> Error {
    SqlState::INVALID_RECURSION.error(message)
}

impl Binder<'_> {
    /// Brings the definitions of `WITH` into scope, until they are passed to [`Binder::close_ctes`].
    pub(super) fn define_ctes(&mut self, with: Option<&ast::With>) -> Result<Vec<(CteId, Operand)>> {
        let Some(with) = with else { return Ok(Vec::new()) };
        let mut pending: Vec<(&str, &ast::Cte, Vec<TableName>)> = Vec::new();
        for cte in &with.cte_tables {
            let name = cte.alias.name.value.as_str();
            if pending.iter().any(|(other, ..)| *other == name) {
                return Err(
                    SqlState::DUPLICATE_ALIAS.error(format!("WITH query name \"{name}\" specified more than once"))
                );
            }
            pending.push((name, cte, if with.recursive { table_names(&cte.query)? } else { Vec::new() }));
        }
        let mut definitions = Vec::new();
        while !pending.is_empty() {
            // With RECURSIVE, a definition can also use those after it.
            let is_ready = |(name, _, used): &(&str, _, Vec<TableName>)| {
                pending
                    .iter()
                    .all(|(other, ..)| other == name || used.iter().all(|table| table.as_simple() != Some(other)))
            };
            let position = pending.iter().position(is_ready);
            let (name, cte, used) =
                pending.remove(position.ok_or_else(|| Error::unsupported("mutual recursion between WITH items"))?);
            let mut rows = match used.iter().any(|table| table.as_simple() == Some(name)) {
                true => self.recursive_cte(cte)?,
                false => self.query(&cte.query).and_then(|rows| self.resolve_unknown_columns(rows))?,
            };
            rename(&mut rows.columns, &cte.alias)?;
            if cte.materialized == Some(ast::CteAsMaterialized::Materialized) {
                // No condition of the query moves below a limit.
                let input = Box::new(rows.relation);
                rows.relation = Relation::Limit { input, offset: None, count: None, ties: Vec::new() };
            }
            definitions.push((self.push_cte(name, Some(rows.columns.clone())), rows.into_operand()));
        }
        Ok(definitions)
    }

    pub(super) fn close_ctes(&mut self, definitions: Vec<(CteId, Operand)>, input: Relation) -> Relation {
        self.ctes.truncate(self.ctes.len() - definitions.len());
        definitions.into_iter().rfold(input, |input, (cte, definition)| Relation::With {
            cte,
            definition: Box::new(definition),
            input: Box::new(input),
        })
    }

    fn push_cte(&mut self, name: &str, columns: Option<Vec<Column>>) -> CteId {
        let id = CteId(self.counts.ctes);
        self.counts.ctes += 1;
        self.ctes.push(Cte { name: name.to_owned(), id, columns });
        id
    }

    /// Returns the rows of the common table expression with a name, if one is in scope.
    pub(super) fn scan_cte(&mut self, name: &str) -> Result<Option<Rows>> {
        let Some(Cte { id, columns, .. }) = self.ctes.iter().rfind(|cte| cte.name == name) else { return Ok(None) };
        let cte = *id;
        let Some(columns) = columns.clone() else {
            return Err(invalid_recursion(format!(
                "recursive reference to query \"{name}\" must be in its recursive term"
            )));
        };
        let scanned =
            |column: Column| Column { value: self.column_for(&column.value).1, name: Arc::clone(&column.name) };
        Ok(Some(rows_of(columns.into_iter().map(scanned).collect(), |columns| Relation::CteScan { cte, columns })))
    }

    fn recursive_cte(&mut self, cte: &ast::Cte) -> Result<Rows> {
        let name = &cte.alias.name.value;
        let mut query = &*cte.query;
        while let (SetExpr::Query(inner), None, true) = (&*query.body, &query.with, Tail::of(query)?.is_empty()) {
            query = inner;
        }
        let SetExpr::SetOperation { left, op: ast::SetOperator::Union, set_quantifier, right } = &*query.body else {
            let form = "non-recursive-term UNION [ALL] recursive-term";
            return Err(invalid_recursion(format!("recursive query \"{name}\" does not have the form {form}")));
        };
        if !Tail::of(query)?.is_empty() {
            return Err(Error::unsupported("ORDER BY, LIMIT or OFFSET in a recursive query"));
        }
        let position = self.ctes.len();
        let working_table = self.push_cte(name, None);
        let definitions = self.define_ctes(query.with.as_ref())?;
        let initial = self.body(left, Tail::default())?;
        let mut initial = self.resolve_unknown_columns(initial)?;
        rename(&mut initial.columns, &cte.alias)?;
        // The recursive term may return values that do not satisfy the modifiers of the initial ones.
        let unconstrained =
            |column: &Column| self.fresh_column(Arc::clone(&column.name), &column.value.data_type, None);
        self.ctes[position].columns = Some(initial.columns.iter().map(unconstrained).collect());
        let step = self.body(right, Tail::default())?;
        check_step(&step.relation, working_table, name)?;
        let types = Self::common_types("UNION", &initial, &step)?;
        if let Some((own, common)) = initial.types().iter().zip(&types).find(|(own, common)| own != common) {
            let message = format!(
                "recursive query \"{name}\" has a column of type {own} in non-recursive term but type {common} overall"
            );
            return Err(SqlState::DATATYPE_MISMATCH
                .error(message)
                .with_hint("Cast the output of the non-recursive term."));
        }
        let is_distinct = !is_all(*set_quantifier)?;
        types.iter().filter(|_| is_distinct).try_for_each(|data_type| check_comparable(data_type, "equality"))?;
        let step = self.cast_columns(step, &types)?;
        let rows = rows_of(self.combined_columns(&initial, &step), |columns| Relation::RecursiveUnion {
            working_table,
            initial: Box::new(initial.into_operand()),
            step: Box::new(step.into_operand()),
            is_distinct,
            columns,
        });
        let relation = self.close_ctes(definitions, rows.relation);
        self.ctes.pop();
        Ok(Rows { relation, ..rows })
    }
}

/// Fails unless each row of a recursive term follows from one row of the working table.
fn check_step(step: &Relation, working_table: CteId, name: &str) -> Result<()> {
    let is_scan =
        |node: Node<'_>| matches!(node, Node::Relation(Relation::CteScan { cte, .. }) if *cte == working_table);
    let reads = |relation: &Relation| Node::Relation(relation).contains(&is_scan);
    let mut scans = 0;
    let mut place = None;
    Node::Relation(step).walk(&mut |node| {
        scans += usize::from(is_scan(node));
        place = place.or(match node {
            _ if scans > 1 => Some("more than once"),
            Node::Expr(expr) if matches!(expr.kind, ExprKind::Subquery(_)) && node.contains(&is_scan) => {
                Some("within a subquery")
            }
            Node::Relation(Relation::Aggregate { input, calls, .. }) if !calls.is_empty() && reads(input) => {
                Some("below aggregate functions")
            }
            Node::Relation(Relation::Join { kind, left, right, .. })
                if matches!(kind, JoinKind::Left | JoinKind::Full) && reads(right)
                    || matches!(kind, JoinKind::Right | JoinKind::Full) && reads(left) =>
            {
                Some("within an outer join")
            }
            Node::Relation(Relation::SetOperation {
                operator: SetOperator::Except | SetOperator::ExceptAll,
                operands,
                ..
            }) if operands.last().is_some_and(|subtracted| reads(&subtracted.input)) => Some("within EXCEPT"),
            _ => None,
        });
    });
    let error = |place| invalid_recursion(format!("recursive reference to query \"{name}\" must not appear {place}"));
    place.map(error).map_or(Ok(()), Err)
}
