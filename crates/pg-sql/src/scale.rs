//! Finds the fractional digits that a column of fixed scale needs for the values of a `numeric` expression.
//!
//! Each `numeric` value has a scale of its own, whereas a column of Arrow has one for all values. The plan implies a bound
//! for most expressions. The others, such as quotients and averages, are rounded to
//! [`DEFAULT_SCALE`](weir_pg_types::arrow::DEFAULT_SCALE) digits.

use std::collections::BTreeMap;

use weir_pg_types::arrow::{DECIMAL_DIGITS_MAX, DEFAULT_SCALE};
use weir_pg_types::{Category, Datum, Modifier, Type};

use crate::plan::{ColumnId, CteId, Expr, ExprKind, FunctionCall, Operand, Query, Relation, Subquery, SubqueryKind};

/// The greatest scale of the numbers in a value, or `None` if the plan implies none.
type Scale = Option<u16>;

/// The functions whose results have no more fractional digits than their arguments.
const SCALE_KEEPING_FUNCTIONS: &[&str] = &[
    "%",
    "+",
    "-",
    "@",
    "abs",
    "any_value",
    "array_agg",
    "first_value",
    "gcd",
    "generate_series",
    "greatest",
    "lag",
    "last_value",
    "lcm",
    "lead",
    "least",
    "max",
    "min",
    "mod",
    "mode",
    "nth_value",
    "nullif",
    "sum",
    "trim_scale",
    "unnest",
];

/// The functions that return whole numbers.
const WHOLE_NUMBER_FUNCTIONS: &[&str] = &["ceil", "ceiling", "div", "factorial", "floor", "sign"];

/// The fields of `extract` that have a fraction, with its digits.
const FRACTIONAL_FIELDS: &[(&str, Scale)] =
    &[("epoch", Some(6)), ("julian", None), ("milli", Some(3)), ("ms", Some(3))];

/// Returns the modifier of each output column of a query, for [`weir_pg_types::arrow::arrow_type`].
pub fn output_modifiers(query: &Query) -> Vec<Option<Modifier>> {
    let mut scales = Scales::default();
    scales.relation(&query.root);
    let columns = query.output.iter();
    columns.map(|column| column.modifier.or_else(|| decimal(&column.data_type, scales.column(column.id)))).collect()
}

/// Returns the modifier of a column for the values of an expression that is not part of a query.
pub fn expression_modifier(expr: &Expr) -> Option<Modifier> {
    expr.modifier.or_else(|| decimal(&expr.data_type, Scales::default().expr(expr)))
}

/// Returns whether the column of [`expression_modifier`] holds all values of an expression without rounding them.
pub fn has_bounded_scale(expr: &Expr) -> bool {
    !has_numerics(&expr.data_type) || Scales::default().expr(expr).is_some_and(|scale| scale <= DEFAULT_SCALE.into())
}

fn has_numerics(data_type: &Type) -> bool {
    *data_type.element().unwrap_or(data_type) == Type::NUMERIC
}

/// A long fraction of a product would leave too few digits before the point.
fn decimal(data_type: &Type, scale: Scale) -> Option<Modifier> {
    const SCALE_MAX: u16 = 20;
    let scale = scale.map_or(DEFAULT_SCALE.into(), |scale| scale.min(SCALE_MAX));
    has_numerics(data_type).then(|| Modifier::Decimal(DECIMAL_DIGITS_MAX.into(), scale.cast_signed()))
}

fn greatest(scales: impl IntoIterator<Item = Scale>) -> Scale {
    scales.into_iter().try_fold(0, |greatest, scale| Some(scale?.max(greatest)))
}

fn of_modifier(data_type: &Type, modifier: Option<Modifier>) -> Scale {
    let data_type = data_type.element().unwrap_or(data_type);
    match modifier {
        Some(Modifier::Decimal(_, scale)) => Some(scale.max(0).unsigned_abs()),
        _ if [Type::NUMERIC, Type::FLOAT4, Type::FLOAT8].contains(data_type) => None,
        _ => (data_type.category() == Category::Numeric).then_some(0),
    }
}

fn of_constant(value: &Datum) -> Scale {
    match value {
        Datum::Null | Datum::Int(_) => Some(0),
        Datum::Numeric(number) => Some(number.scale().max(0).unsigned_abs()),
        Datum::Array(array) => greatest(array.elements.iter().map(of_constant)),
        _ => None,
    }
}

fn constant(expr: &Expr) -> Option<&Datum> {
    match &expr.kind {
        ExprKind::Constant(value) => Some(value),
        ExprKind::Cast(operand) => constant(operand),
        _ => None,
    }
}

fn of_field(field: &str) -> Scale {
    let field = field.to_lowercase();
    match FRACTIONAL_FIELDS.iter().find(|(prefix, _)| field.starts_with(prefix)) {
        Some((_, scale)) => *scale,
        None if field == "s" || field.starts_with("sec") => Some(6),
        None => Some(0),
    }
}

/// The scales of the columns that have been visited.
#[derive(Default)]
struct Scales {
    columns: BTreeMap<ColumnId, Scale>,
    definitions: BTreeMap<CteId, Vec<Scale>>,
}

impl Scales {
    fn column(&self, id: ColumnId) -> Scale {
        self.columns.get(&id).copied().flatten()
    }

    fn define(&mut self, id: ColumnId, expr: &Expr) {
        let scale = self.expr(expr);
        self.columns.insert(id, scale);
    }

    fn define_calls<'a>(&mut self, calls: impl Iterator<Item = (&'a ColumnId, &'a FunctionCall)>) {
        for (id, call) in calls {
            let scale = self.call(call);
            self.columns.insert(*id, scale);
        }
    }

    /// Defines each column with the greatest scale at its position in `rows`.
    fn define_union(&mut self, columns: &[ColumnId], rows: &[Vec<Scale>]) {
        for (position, id) in columns.iter().enumerate() {
            self.columns.insert(*id, greatest(rows.iter().map(|row| row.get(position).copied().flatten())));
        }
    }

    fn operand(&mut self, operand: &Operand) -> Vec<Scale> {
        self.relation(&operand.input);
        operand.columns.iter().map(|id| self.column(*id)).collect()
    }

    fn relation(&mut self, relation: &Relation) {
        match relation {
            Relation::Scan { table, columns } => {
                for (id, position) in columns {
                    let column = table.0.columns().get(*position);
                    self.columns.insert(*id, column.and_then(|it| of_modifier(&it.data_type, it.modifier)));
                }
            }
            Relation::Values { columns, rows } => {
                let rows: Vec<_> = rows.iter().map(|row| row.iter().map(|expr| self.expr(expr)).collect()).collect();
                self.define_union(columns, &rows);
            }
            Relation::Filter { input, .. }
            | Relation::Distinct { input, .. }
            | Relation::Sort { input, .. }
            | Relation::Limit { input, .. } => self.relation(input),
            Relation::Project { input, columns } => {
                self.relation(input);
                columns.iter().for_each(|(id, expr)| self.define(*id, expr));
            }
            Relation::ProjectSet { input, calls, .. } => {
                self.relation(input);
                self.define_calls(calls.iter().map(|(id, call)| (id, call)));
            }
            Relation::Join { left, right, .. } => {
                self.relation(left);
                self.relation(right);
            }
            Relation::Aggregate { input, keys, calls, .. } => {
                self.relation(input);
                keys.iter().for_each(|(id, key)| self.define(*id, key));
                self.define_calls(calls.iter().map(|(id, aggregate)| (id, &aggregate.call)));
            }
            Relation::Window { input, calls, .. } => {
                self.relation(input);
                self.define_calls(calls.iter().map(|(id, window)| (id, &window.call)));
            }
            Relation::SetOperation { operands, columns, .. } => {
                let rows: Vec<_> = operands.iter().map(|operand| self.operand(operand)).collect();
                self.define_union(columns, &rows);
            }
            Relation::With { cte, definition, input } => {
                let scales = self.operand(definition);
                self.definitions.insert(*cte, scales);
                self.relation(input);
            }
            Relation::CteScan { cte, columns } => {
                let scales = self.definitions.get(cte).cloned().unwrap_or_default();
                self.define_union(columns, &[scales]);
            }
            // Each round can add digits.
            Relation::RecursiveUnion { .. }
            | Relation::IndexScan { .. }
            | Relation::Cache { .. }
            | Relation::HashJoin { .. }
            | Relation::TopSort { .. } => {}
        }
    }

    fn expr(&mut self, expr: &Expr) -> Scale {
        if let Some(scale) = of_modifier(&expr.data_type, expr.modifier) {
            return Some(scale);
        }
        match &expr.kind {
            _ if !has_numerics(&expr.data_type) => None,
            ExprKind::Constant(value) => of_constant(value),
            ExprKind::Column(id) => self.column(*id),
            ExprKind::Call(call) => self.call(call),
            ExprKind::Cast(operand) => self.expr(operand),
            ExprKind::Case { branches, otherwise } => {
                greatest(branches.iter().map(|(_, result)| result).chain([&**otherwise]).map(|it| self.expr(it)))
            }
            ExprKind::Coalesce(operands) | ExprKind::Array(operands) => {
                greatest(operands.iter().map(|operand| self.expr(operand)))
            }
            ExprKind::Let { variable, value, body } => {
                self.define(*variable, value);
                self.expr(body)
            }
            ExprKind::Subquery(subquery) => {
                let Subquery { input, kind: SubqueryKind::Scalar(value) | SubqueryKind::Array(value) } = &**subquery
                else {
                    return None;
                };
                self.relation(input);
                self.expr(value)
            }
            _ => None,
        }
    }

    fn call(&mut self, call: &FunctionCall) -> Scale {
        match (&*call.function.name, call.arguments.as_slice()) {
            ("*", [left, right]) => self.expr(left)?.checked_add(self.expr(right)?),
            ("round" | "trunc", [_]) => Some(0),
            ("round" | "trunc", [_, places]) => constant(places)?.as_int()?.max(0).try_into().ok(),
            ("extract", [field, _]) => of_field(constant(field)?.as_text()?),
            (name, _) if WHOLE_NUMBER_FUNCTIONS.contains(&name) => Some(0),
            (name, arguments) if SCALE_KEEPING_FUNCTIONS.contains(&name) => {
                greatest(arguments.iter().map(|argument| self.expr(argument)))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_pg_types::Context;

    use super::*;
    use crate::bind::bind_query;
    use crate::syntax::{CasedNames, Read, split};

    #[test]
    fn a_column_has_the_scale_that_its_plan_implies() {
        for (query, expected) in [
            ("SELECT sum(price * 1.5 + n) FROM t", 3),
            ("SELECT max(CASE WHEN n > 1 THEN 0 ELSE price END) OVER () FROM t", 2),
            ("SELECT (SELECT round(avg(n), 4) FROM t)", 4),
            ("SELECT sum(n::bigint) FROM t UNION SELECT trunc(price) FROM t", 0),
            ("SELECT extract(second FROM TIME '01:02:03') - extract(year FROM now())", 6),
            ("SELECT price / n FROM t", 16),
            ("SELECT n::float8::numeric FROM t", 16),
        ] {
            let text = format!("WITH t (n, price) AS (VALUES (1, 2.5), (2, 0.25)) {query}");
            let tokens = split(&text, &CasedNames::new()).unwrap().remove(0).tokens;
            let Read::Query(parsed) = Read::parse(tokens).unwrap() else { panic!("{query}") };
            let bound = bind_query(&parsed, &[], &Context::default()).unwrap();
            assert_eq!(output_modifiers(&bound), [Some(Modifier::Decimal(38, expected))], "{query}");
        }
    }
}
