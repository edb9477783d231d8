//! Binds GROUP BY clauses: plain keys, `GROUPING SETS`, `ROLLUP` and `CUBE`.
//!
//! With several grouping sets, each row is aggregated once per set. An additional key, [`set_marker`], holds the index
//! of the set, and keys that are not in the set are null. `GROUPING`, `GROUPING_ID` and `GROUP_ID` are computed from
//! that index.

use arrow::datatypes::DataType;
use datafusion::common::{Column as DfColumn, ScalarValue};
use datafusion::logical_expr::{Case, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;

use super::context::{Context, GroupKey, Grouping, Value};
use super::group_window::is_group_window;
use super::postgres::numerics::comparable;
use crate::error::{invalid, start, unsupported};
use crate::relations::{Column, Role, column_index};

/// Maximum number of grouping sets in a query. Each adds a branch to the dataflow.
const SETS_MAX: usize = 64;

/// Grouping sets, each a list of key indexes.
type Sets = Vec<Vec<usize>>;

/// Returns the synthetic key column that holds the index of the grouping set.
pub(crate) fn set_marker() -> Expr {
    Expr::Column(DfColumn::new_unqualified("@set"))
}

impl Grouping {
    /// Binds GROUP BY over these columns.
    pub(crate) fn bind(cx: Context<'_>, groups: &[ast::Expr], columns: &[Column]) -> Result<Self> {
        let mut grouping = Self::default();
        // The grouping sets are the cross product of the sets of all GROUP BY elements.
        let mut sets: Sets = vec![Vec::new()];
        for group in groups.iter().filter(|group| !is_group_window(group)) {
            let place = start(group.span(), cx.at);
            let element = grouping.element(cx, group, columns)?;
            if element.len() * sets.len() > SETS_MAX {
                return Err(unsupported(
                    place,
                    format!("more than {SETS_MAX} grouping sets"),
                    "Write several queries.",
                ));
            }
            let joined = |set: &Vec<usize>| {
                let set = set.clone();
                element.iter().map(move |more| set.iter().chain(more).copied().collect())
            };
            sets = sets.iter().flat_map(joined).collect();
        }
        if sets.len() > 1 {
            let keys = 0..grouping.keys.len();
            grouping.sets = sets.iter().map(|set| keys.clone().map(|key| set.contains(&key)).collect()).collect();
        }
        Ok(grouping)
    }

    /// Returns the grouping sets of one GROUP BY element.
    fn element(&mut self, cx: Context<'_>, group: &ast::Expr, columns: &[Column]) -> Result<Sets> {
        let mut parts = |lists: &[Vec<ast::Expr>]| -> Result<Sets> {
            lists.iter().map(|list| self.keys_of(cx, list, columns)).collect()
        };
        match group {
            ast::Expr::GroupingSets(lists) => {
                let mut sets = Sets::new();
                for list in lists {
                    // A nested CUBE or ROLLUP, as in `GROUPING SETS (CUBE (a, b), c)`, contributes all of its sets.
                    let within = match list.as_slice() {
                        [ast::Expr::Function(call)] => sets_of_call(call),
                        _ => None,
                    };
                    match within {
                        Some(within) => sets.extend(self.element(cx, &within, columns)?),
                        None => sets.push(self.keys_of(cx, list, columns)?),
                    }
                }
                Ok(sets)
            }
            ast::Expr::Rollup(lists) => {
                let parts = parts(lists)?;
                Ok((0..=parts.len()).rev().map(|length| parts[..length].concat()).collect())
            }
            ast::Expr::Cube(lists) => {
                let parts = parts(lists)?;
                if parts.len() > SETS_MAX.ilog2() as usize {
                    let place = start(group.span(), cx.at);
                    let what = format!("a CUBE of more than {SETS_MAX} grouping sets");
                    return Err(unsupported(place, what, "List the sets that you need: GROUPING SETS (…)."));
                }
                // Each subset is a bitmask whose highest bit stands for `parts[0]`. Count down from the full set to the
                // empty set.
                let chosen = |subset: u32| {
                    let has = |part: &usize| subset >> (parts.len() - 1 - part) & 1 == 1;
                    (0..parts.len()).filter(has).flat_map(|part| parts[part].clone()).collect()
                };
                Ok((0..1u32 << parts.len()).rev().map(chosen).collect())
            }
            // `(a, b)` is one set with both keys, and `()` puts all rows in one group.
            ast::Expr::Tuple(list) => parts(std::slice::from_ref(list)),
            expr => Ok(vec![vec![self.key(cx, expr, columns)?]]),
        }
    }

    fn keys_of(&mut self, cx: Context<'_>, list: &[ast::Expr], columns: &[Column]) -> Result<Vec<usize>> {
        list.iter().map(|expr| self.key(cx, expr, columns)).collect()
    }

    fn key(&mut self, cx: Context<'_>, expr: &ast::Expr, columns: &[Column]) -> Result<usize> {
        let place = start(expr.span(), cx.at);
        let value = cx.bind(expr)?;
        if let Some(known) = self.keys.iter().position(|key| key.value.expr == value.expr) {
            return Ok(known);
        }
        let role = column_index(&value.expr).map_or(Role::Plain, |index| columns[index].role);
        self.keys.push(GroupKey { value, role, text: expr.to_string(), place });
        Ok(self.keys.len() - 1)
    }

    /// Returns whether every grouping set has a key with this role.
    pub(crate) fn by(&self, role: Role) -> bool {
        let has = |keys: &dyn Fn(usize) -> bool| {
            self.keys.iter().enumerate().any(|(index, key)| key.role == role && keys(index))
        };
        if self.sets.is_empty() { has(&|_| true) } else { self.sets.iter().all(|set| has(&|index| set[index])) }
    }

    /// Removes the keys that identify a row's window.
    #[must_use]
    pub(crate) fn within_windows(self) -> Self {
        let kept: Vec<bool> = self.keys.iter().map(|key| !key.role.is_of_window()).collect();
        let keep = |set: Vec<bool>| set.into_iter().zip(&kept).filter(|(_, kept)| **kept).map(|(has, _)| has).collect();
        let sets = self.sets.into_iter().map(keep).collect();
        Self { keys: self.keys.into_iter().filter(|key| !key.role.is_of_window()).collect(), sets }
    }
}

/// Recognizes `CUBE (…)` or `ROLLUP (…)` within GROUPING SETS, where sqlparser parses them as function calls.
fn sets_of_call(call: &ast::Function) -> Option<ast::Expr> {
    let ast::FunctionArguments::List(list) = &call.args else { return None };
    let part = |arg: &ast::FunctionArg| match arg {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(ast::Expr::Tuple(part))) => Some(part.clone()),
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(part)) => Some(vec![part.clone()]),
        _ => None,
    };
    let parts = list.args.iter().map(part).collect::<Option<Vec<_>>>()?;
    match call.name.to_string().to_uppercase().as_str() {
        "CUBE" => Some(ast::Expr::Cube(parts)),
        "ROLLUP" => Some(ast::Expr::Rollup(parts)),
        _ => None,
    }
}

impl Context<'_> {
    /// Binds the grouping functions. `GROUPING(a, …)` and `GROUPING_ID(a, …)` return one bit per argument, which is set
    /// if the row's grouping set lacks that key. `GROUP_ID()` returns the number of identical sets listed before the
    /// row's set.
    pub(crate) fn grouping_call(self, name: &str, arguments: &[&ast::Expr]) -> Result<Value> {
        let Some(grouping) = self.grouping.filter(|_| self.calls.is_some()) else {
            return Err(invalid(self.at, format!("{name} cannot be used here"))
                .with_hint(format!("{name} is allowed in SELECT and HAVING of a query with GROUP BY.")));
        };
        if (name == "GROUP_ID") != arguments.is_empty() {
            let takes = if name == "GROUP_ID" { "no arguments" } else { "one or more GROUP BY expressions" };
            return Err(invalid(self.at, format!("{name} takes {takes}")));
        }
        let plain = Self { calls: None, ..self };
        let keys = arguments.iter().map(|argument| {
            let value = plain.bind(argument)?;
            grouping.keys.iter().position(|key| key.value.expr == value.expr).ok_or_else(|| {
                invalid(start(argument.span(), self.at), format!("{argument} does not appear in GROUP BY"))
                    .with_hint(format!("The arguments of {name} must be GROUP BY expressions."))
            })
        });
        let keys = keys.collect::<Result<Vec<usize>>>()?;
        let of_set = |(number, set): (usize, &Vec<bool>)| match name {
            "GROUP_ID" => grouping.sets[..number].iter().filter(|earlier| *earlier == set).count() as i64,
            _ => keys.iter().fold(0, |bits: i64, key| bits << 1 | i64::from(!set[*key])),
        };
        let values: Vec<i64> = grouping.sets.iter().enumerate().map(of_set).collect();
        let value = |value: i64| lit(ScalarValue::Int64(Some(value)));
        let first = values.first().copied().unwrap_or(0);
        if values.iter().all(|value| *value == first) {
            return Ok(Value::new(value(first), DataType::Int64, false));
        }
        let of_number =
            |(number, given): (i64, &i64)| (Box::new(set_marker().eq(value(number))), Box::new(value(*given)));
        let whens = (0..).zip(&values).skip(1).map(of_number).collect();
        let case = Case { expr: None, when_then_expr: whens, else_expr: Some(Box::new(value(first))) };
        Ok(Value::new(Expr::Case(case), DataType::Int64, false))
    }
}

/// Rejects an untyped NULL as a grouping key.
pub(crate) fn groupable(value: &Value, place: Location) -> Result<()> {
    match value.data_type {
        DataType::Null => Err(unsupported(place, "grouping by NULL", "CAST it to a type.")),
        _ => comparable(value.clone(), place).map(drop),
    }
}
