//! Finds the tables and the parameters of a syntax tree, and limits its depth.

use std::ops::ControlFlow;

use sqlparser::ast::{Expr, Query, SetExpr, TableFactor, Value, Visitor};
use weir_pg_types::Result;
use weir_sql_visit::SyntaxTree;

use super::{DEPTH_MAX, TableName, too_complex};

/// The most parameters that the protocol can bind.
const PARAMETERS_MAX: usize = u16::MAX as usize;

/// Returns the zero-based index of a parameter such as `$1`.
pub(crate) fn parameter_index(placeholder: &str) -> Option<usize> {
    placeholder.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1).filter(|index| *index < PARAMETERS_MAX)
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) parameter_count: usize,
    pub(super) tables: Vec<TableName>,
    depth: usize,
    /// The items of FROM clauses and the operands of set operations, each of which adds a level to the plan.
    relations: usize,
    /// The common table expressions of each enclosing query.
    definitions: Vec<Vec<Definition>>,
}

struct Definition {
    name: String,
    /// The address of the query, after which the name is in scope.
    query: *const Query,
    is_in_scope: bool,
}

impl Survey {
    pub(super) fn of(tree: &impl SyntaxTree) -> Result<Self> {
        let mut survey = Self::default();
        if tree.walk(&mut survey).is_break() { Err(too_complex()) } else { Ok(survey) }
    }

    fn count_relations(&mut self, count: usize) -> ControlFlow<()> {
        self.relations += count;
        if self.relations > DEPTH_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

impl Visitor for Survey {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.depth += 1;
        if let Expr::Value(value) = expr
            && let Value::Placeholder(placeholder) = &value.value
            && let Some(index) = parameter_index(placeholder)
        {
            self.parameter_count = self.parameter_count.max(index + 1);
        }
        if self.depth > DEPTH_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn post_visit_expr(&mut self, _expr: &Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let definitions = query.with.iter().flat_map(|with| {
            with.cte_tables.iter().map(|cte| Definition {
                name: cte.alias.name.value.clone(),
                query: &raw const *cte.query,
                is_in_scope: with.recursive,
            })
        });
        self.definitions.push(definitions.collect());
        let mut operands = vec![&*query.body];
        while let Some(operand) = operands.pop() {
            if let SetExpr::SetOperation { left, right, .. } = operand {
                self.count_relations(1)?;
                operands.extend([&**left, &**right]);
            }
        }
        self.count_relations(1)
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.definitions.pop();
        for definition in self.definitions.last_mut().into_iter().flatten() {
            definition.is_in_scope |= std::ptr::eq(definition.query, query);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, args: None, .. } = factor {
            let name = TableName::of(name);
            let mut in_scope = self.definitions.iter().flatten().filter(|definition| definition.is_in_scope);
            if !in_scope.any(|definition| name.as_simple() == Some(&definition.name)) && !self.tables.contains(&name) {
                self.tables.push(name);
            }
        }
        self.count_relations(1)
    }
}
