//! Binds scalar subqueries, as in `price > (SELECT AVG(price) FROM bid)`.
//!
//! Each subquery is left-joined to the outer rows. If it has no row, its value is NULL, except for aggregates such as
//! COUNT that have a value for an empty input. If it might have several rows, they are collected first, so that a
//! second row fails the job.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column as DfColumn, ScalarValue};
use datafusion::logical_expr::{Case, Operator, binary_expr, lit};
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Query, Spanned};
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::graph::{AggregateFunction, JoinKind, RankFunction};

use super::binder::{Binder, Source};
use super::empty_aggregate::Needed;
use super::keyed::{Rows, single_select};
use super::subquery::asks;
use crate::bind::aggregates::result_type;
use crate::bind::context::Subqueries;
use crate::bind::{Context, Value};
use crate::error::{invalid, refuse_if, start, unsupported};
use crate::relations::decorrelate::Correlated;
use crate::relations::join::{filtered, join};
use crate::relations::simplify::simplify;
use crate::relations::user_call::has_user_calls;
use crate::relations::{Call, Column, Kind, Rel, Role, column, columns_of, internal, substitute};

/// The collector of the subqueries that are found while an expression is bound.
pub(crate) struct Scalars<'a> {
    pub(super) binder: &'a Binder<'a>,
    found: RefCell<Vec<Scalar>>,
    of_rows: Option<&'a Scalars<'a>>,
}

/// A scalar subquery that has not yet been joined to the outer rows.
pub(crate) struct Scalar {
    /// The unique number of the subquery's placeholder.
    number: usize,
    /// The subquery's relation. It has at most one row per key, and the keys are its first columns.
    pub(super) rows: Correlated,
    /// For each key, the expression over the outer columns that it must equal, and the equality operator.
    pub(super) keys: Vec<(Expr, Operator)>,
    /// The outer values that the subquery references, as expressions over the outer columns.
    named: BTreeMap<usize, Expr>,
    /// The result, over the subquery's columns. These are NULL if no row matches.
    pub(super) value: Expr,
    /// An extra join condition over the subquery's columns. A row that fails it is treated as missing.
    condition: Option<Expr>,
}

/// The value expressions of joined subqueries, by placeholder number.
#[derive(Default)]
pub(crate) struct Joined(BTreeMap<usize, Expr>);

impl<'a> Scalars<'a> {
    pub(crate) fn new(binder: &'a Binder<'a>) -> Self {
        Self { binder, found: RefCell::default(), of_rows: None }
    }

    /// Creates a collector for expressions over groups. Subqueries inside aggregate calls go to `of_rows`.
    pub(crate) fn of_groups(of_rows: &'a Scalars<'a>) -> Self {
        Self { of_rows: Some(of_rows), ..Self::new(of_rows.binder) }
    }

    /// Removes and returns the collected subqueries.
    pub(crate) fn found(&self) -> Vec<Scalar> {
        self.found.take()
    }

    /// Joins the subqueries in aggregate calls to the aggregate's input. Returns that input and the rewritten calls.
    pub(crate) fn before_aggregate(
        &self,
        source: &Source,
        calls: Vec<Call>,
        (windowed, at): (bool, Location),
    ) -> Result<(Source, Vec<Call>)> {
        for call in &calls {
            let mut own = false;
            let mut outer = false;
            for expr in call.argument.iter().chain(&call.filter) {
                own |= expr.any_column_refs();
                outer |= expr.contains_outer();
            }
            // In standard SQL, such an aggregate belongs to the enclosing query.
            let hint = "Compute the aggregate in a derived table of the outer query, and refer to its column.";
            refuse_if(outer && !own, at, "an aggregate over only outer columns in a correlated subquery", hint)?;
        }
        let calls: Vec<Call> = calls.iter().map(|call| call.map(|expr| self.compared(expr, false))).collect();
        let (rel, joined) = with_scalars(Arc::clone(&source.rel), self.found())?;
        let hint = "Windows process each row once, but a subquery's value can change: join a table FOR SYSTEM_TIME AS \
             OF instead.";
        refuse_if(windowed && !joined.is_empty(), at, "a subquery within a window aggregate", hint)?;
        let calls = calls.iter().map(|call| call.map(|expr| joined.resolve(expr))).collect();
        Ok((Source { rel, relations: source.relations.clone() }, calls))
    }

    /// Registers a subquery and returns the placeholder for `value`, an expression over its one row per key. `further`
    /// defines the outer values that are not columns of the outer row.
    pub(super) fn add(
        &self,
        rows: (Correlated, Vec<(Expr, Operator)>),
        value: Expr,
        further: &BTreeMap<usize, Expr>,
    ) -> Expr {
        self.add_if(rows, (value, None), further)
    }

    /// Registers a subquery like `add`, with an optional extra join condition.
    pub(super) fn add_if(
        &self,
        (mut rows, keys): (Correlated, Vec<(Expr, Operator)>),
        (value, condition): (Expr, Option<Expr>),
        further: &BTreeMap<usize, Expr>,
    ) -> Expr {
        rows.rel = self.binder.with_known_empty_result(rows.rel, rows.row);
        let mut named: Vec<usize> = rows.row.read_by(&rows.rel).into_keys().collect();
        for expr in condition.iter().chain([&value]) {
            rows.row.replace(expr, &mut |index| {
                named.push(index);
                column(index)
            });
        }
        let named = named.into_iter().map(|at| (at, further.get(&at).cloned().unwrap_or_else(|| column(at)))).collect();
        let number = self.binder.catalog.number();
        self.found.borrow_mut().push(Scalar { number, rows, keys, named, value, condition });
        placeholder(number)
    }

    /// Removes and returns the subquery of a placeholder, if `is_wanted` accepts it and no subquery depends on another.
    pub(super) fn take(&self, of: &Expr, is_wanted: impl Fn(&Scalar) -> bool) -> Option<Scalar> {
        let mut found = self.found.borrow_mut();
        let is_nested = found.iter().flat_map(Scalar::asked_for).any(has_placeholder);
        let place = found.iter().position(|scalar| placeholder(scalar.number) == *of && is_wanted(scalar));
        Some(found.remove(place.filter(|_| !is_nested)?))
    }

    /// Binds the scalar subquery `(SELECT …)`.
    fn scalar(&self, cx: Context<'_>, query: &Query) -> Result<Value> {
        let at = cx.at;
        let unordered = query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
        let Rows { mut rel, row, keys, aggregates, order: _ } = match single_select(query).filter(|_| unordered) {
            Some(select) => self.binder.rows_by_key(cx.scope, select, &[], at)?,
            None => self.binder.rows(cx.scope, query, at)?,
        };
        let width = keys.len();
        if rel.columns.len() != width + 1 {
            let selected = rel.columns.len() - width;
            return Err(invalid(at, format!("a scalar subquery must return one column, not {selected}"))
                .with_hint("Select one."));
        }
        let data_type = rel.columns[width].data_type.clone();
        let lossy_type = rel.columns[width].lossy_type;
        let mut value = column(width);
        let mut nullable = true;
        let mut knows_nothing = true;
        // If HAVING or another query is between the aggregate and the value, `value_of_nothing` cannot compute the
        // value.
        // Nor can it call a user-defined aggregate, which must therefore produce its own row.
        let is_user_defined = |(value, _, calls): (&Expr, &Rel, &[Call])| {
            has_user_calls(value) || calls.iter().any(|call| matches!(call.function, AggregateFunction::User(_)))
        };
        let is_uncorrelated = width == 0 && row.read_by(&rel).is_empty();
        let has_own_row =
            self.binder.catalog.is_batch && is_uncorrelated && aggregate_of(&rel, width).is_some_and(is_user_defined);
        let is_known = !has_own_row && aggregate_of(&rel, width).is_some();
        let needed = if is_known { Needed::ValuesIfAny } else { Needed::Values };
        rel = self.binder.with_empty_aggregates(rel, row, needed);
        let has_one_row = aggregates || (keys.is_empty() && is_single(&rel));
        if !has_one_row {
            // Several rows for a key are an error only if an outer row has that key.
            let is_asked = !row.read_by(&rel).is_empty() || (width > 0 && !self.binder.catalog.as_written);
            (rel, value) = gathered(rel, (width, is_asked), at)?;
        } else if has_own_row {
            knows_nothing = false;
        } else if let Some(missing) = value_of_nothing(&rel, width)? {
            let there = (lit(true), Column::plain("$there", DataType::Boolean, false));
            let passed: Vec<_> = (0..).map(column).zip(rel.columns.iter().cloned()).chain([there]).collect();
            rel = rel.project(passed);
            nullable = missing.contains_outer();
            let when_then_expr = vec![(Box::new(column(width + 1).is_not_null()), Box::new(value))];
            value = Expr::Case(Case { expr: None, when_then_expr, else_expr: Some(Box::new(missing)) });
        } else {
            knows_nothing = aggregate_of(&rel, width).is_some();
        }
        let rows = Correlated { rel, row, knows_nothing, at };
        Ok(Value { lossy_type, ..Value::new(self.add((rows, keys), value, &BTreeMap::new()), data_type, nullable) })
    }
}

impl Subqueries for Scalars<'_> {
    fn bind(&self, cx: Context<'_>, expr: &ast::Expr) -> Result<Value> {
        match (expr, asks(expr)) {
            (ast::Expr::Subquery(query), _) => self.scalar(cx, query),
            (_, Some(asks)) => self.quantified(cx, &asks),
            (_, None) => {
                let hint = "Supported operators are =, <>, <, <=, > and >=; lists of values support only = ANY and <> \
                     ALL.";
                Err(unsupported(cx.at, "this comparison with ALL or ANY", hint))
            }
        }
    }

    fn of_rows(&self) -> Option<&dyn Subqueries> {
        self.of_rows.map(|scalars| scalars as &dyn Subqueries)
    }
}

impl Scalar {
    /// Applies `rewrite` to the subquery's expressions over the outer columns.
    pub(crate) fn over(mut self, mut rewrite: impl FnMut(&Expr, Location) -> Result<Expr>) -> Result<Self> {
        for expr in self.keys.iter_mut().map(|(key, _)| key).chain(self.named.values_mut()) {
            *expr = rewrite(expr, self.rows.at)?;
        }
        Ok(self)
    }

    /// Calls `into` for each outer column that the subquery depends on.
    pub(super) fn reads(&self, into: &mut impl FnMut(usize)) {
        self.asked_for().for_each(|expr| columns_of(expr, into));
    }

    fn asked_for(&self) -> impl Iterator<Item = &Expr> {
        self.keys.iter().map(|(key, _)| key).chain(self.named.values())
    }
}

/// Left-joins the subqueries to `input`. Returns the joined relation and the subqueries' values.
pub(crate) fn with_scalars(input: Arc<Rel>, scalars: Vec<Scalar>) -> Result<(Arc<Rel>, Joined)> {
    let mut rel = input;
    let mut joined = Joined::default();
    for scalar in scalars {
        // A subquery may depend on the value of an earlier one.
        let Scalar { number, rows, keys, named, value, condition } = scalar.over(|expr, _| Ok(joined.resolve(expr)))?;
        let first = rel.columns.len();
        let named = |index: usize| named.get(&index).cloned().unwrap_or_else(|| column(index));
        let of_both =
            |expr: &Expr| rows.row.replace(&substitute(expr, &mut |index| column(first + index)), &mut &named);
        joined.0.insert(number, of_both(&value));
        let condition = condition.as_ref().map(of_both);
        let (found, asked) = rows.joinable(&rel, &named)?;
        let keys = keys.into_iter().zip(first..).map(|((key, op), index)| binary_expr(key, op, column(index)));
        rel = join(JoinKind::Left, rel, found, keys.chain(asked).chain(condition).collect(), None)?;
    }
    Ok((rel, joined))
}

impl Joined {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces the placeholders of subqueries by their values.
    pub(crate) fn resolve(&self, expr: &Expr) -> Expr {
        self.resolve_as(expr, &Expr::clone)
    }

    /// Replaces placeholders like `resolve`, and applies `moved` to each value to adjust its column indexes.
    pub(super) fn resolve_as(&self, expr: &Expr, moved: &dyn Fn(&Expr) -> Expr) -> Expr {
        let value = |expr: &Expr| match expr {
            Expr::Column(column) => self.0.get(&column.name.strip_prefix('?')?.parse().ok()?),
            _ => None,
        };
        let replaced =
            expr.clone().transform(|expr| Ok(value(&expr).map(moved).map_or(Transformed::no(expr), Transformed::yes)));
        // Neither the closure nor the traversal can fail.
        replaced.data().unwrap_or_else(|_| expr.clone())
    }
}

impl Binder<'_> {
    /// Filters `source` by a condition that contains subqueries.
    pub(super) fn compare(&self, source: &Source, condition: &ast::Expr, at: Location) -> Result<Arc<Rel>> {
        let scalars = Scalars::new(self);
        let plain = self.context(source.scope(), start(condition.span(), at));
        let condition = Context { scalars: Some(&scalars), ..plain }.condition(condition)?.expr;
        // A lone comparison needs no rewriting, because it becomes the condition of an inner join.
        let is_either = matches!(&condition, Expr::BinaryExpr(binary) if binary.op == Operator::Or);
        let condition = if is_either { scalars.compared(&condition, true) } else { condition };
        let (rel, joined) = with_scalars(Arc::clone(&source.rel), scalars.found())?;
        filtered(rel, vec![joined.resolve(&condition)])
    }
}

/// Returns whether a relation has at most one row.
fn is_single(rel: &Rel) -> bool {
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => is_single(input),
        Kind::Group { keys, sets, .. } => keys.is_empty() && sets.is_empty(),
        Kind::Rank { ranking, .. } => {
            ranking.keys.is_empty() && ranking.function == RankFunction::RowNumber && ranking.to == Some(ranking.from)
        }
        Kind::Scan(table) => table.is_single_row(),
        _ => false,
    }
}

/// Matches a projection over an aggregate with exactly `keys` keys. Returns the expression selected after the keys, the
/// aggregate and its calls.
fn aggregate_of(rel: &Rel, keys: usize) -> Option<(&Expr, &Rel, &[Call])> {
    let Kind::Calc { input, predicate: None, exprs } = &rel.kind else { return None };
    let Kind::Group { keys: grouped, calls, .. } = &input.kind else { return None };
    (grouped.len() == keys).then(|| (&exprs[keys], input.as_ref(), calls.as_slice()))
}

/// Returns the value of an aggregate subquery for an empty input, or `None` if it is NULL. A value that cannot be
/// computed, such as a ratio of counts, is also NULL, because the subquery's rows may just not have arrived yet.
fn value_of_nothing(rel: &Rel, keys: usize) -> Result<Option<Expr>> {
    let Some((value, input, calls)) = aggregate_of(rel, keys) else { return Ok(None) };
    Ok(match without_rows(value, input, (keys, calls))? {
        Expr::Literal(value, _) if value.is_null() => None,
        value => Some(value).filter(is_computable),
    })
}

/// Evaluates an expression over an aggregate for an empty input: counts become 0 and all other columns NULL.
fn without_rows(value: &Expr, input: &Rel, (keys, calls): (usize, &[Call])) -> Result<Expr> {
    let mut failed = None;
    let of_nothing = substitute(value, &mut |index| {
        let counts = index.checked_sub(keys).and_then(|call| calls.get(call)).map(|call| call.function);
        if counts == Some(AggregateFunction::Count) {
            return lit(0_i64);
        }
        let null = ScalarValue::try_from(&input.columns[index].data_type);
        null.map_or_else(
            |error| {
                failed = Some(error);
                lit(ScalarValue::Null)
            },
            |null| Expr::Literal(null, None),
        )
    });
    if let Some(error) = failed {
        return Err(internal(error));
    }
    simplify(of_nothing, &[])
}

/// Returns whether a relation is a single global aggregate value that is NULL for an empty input.
pub(super) fn is_null_without_rows(rel: &Rel) -> Result<bool> {
    Ok(rel.columns.len() == 1 && aggregate_of(rel, 0).is_some() && value_of_nothing(rel, 0)?.is_none())
}

/// Returns whether a constant expression evaluates without an error.
fn is_computable(expr: &Expr) -> bool {
    if matches!(expr, Expr::Literal(..)) {
        return true;
    }
    let nothing = Arc::new(Schema::empty());
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::clone(&nothing), Vec::new(), &options);
    let encoded = weir_functions::encode_expr(expr, String::new());
    let expr = encoded.and_then(|encoded| weir_functions::decode_expr(&encoded, &nothing));
    expr.ok()
        .zip(row.ok())
        .is_none_or(|(expr, row)| weir_functions::bounded(usize::MAX, || expr.evaluate(&row)).is_ok())
}

/// Collects the rows of each key, and returns that relation and an expression for the key's only value. Several rows
/// fail the job; with `is_asked`, only once an outer row is joined with them.
fn gathered(rel: Arc<Rel>, (width, is_asked): (usize, bool), at: Location) -> Result<(Arc<Rel>, Expr)> {
    let value = &rel.columns[width];
    let Some(data_type) = result_type(AggregateFunction::ArrayAgg, &value.data_type) else {
        let what = format!("a scalar subquery of type {}", weir_functions::types::name(&value.data_type));
        return Err(unsupported(at, what, "Select a field of it, or join the tables."));
    };
    let columns = rel.columns.iter().map(|found| Column { role: Role::Plain, ..found.clone() });
    let columns: Vec<Column> = columns.collect();
    let keys = (0..width).map(column).zip(columns.iter().cloned()).collect();
    let mut grouped = rel.group(keys, vec![Call::of(AggregateFunction::ArrayAgg, column(width), data_type)]);
    "$rows".clone_into(&mut Arc::make_mut(&mut grouped).columns[width].name);
    let only = weir_functions::registry().function("$only").map_err(internal)?.call(vec![column(width)]);
    if is_asked {
        return Ok((grouped, only));
    }
    let columns = columns.into_iter().map(|column| Column { nullable: true, ..column });
    Ok((grouped.project((0..width).map(column).chain([only]).zip(columns)), column(width)))
}

fn placeholder(number: usize) -> Expr {
    Expr::Column(DfColumn::new_unqualified(format!("?{number}")))
}

/// Returns whether an expression contains the placeholder of a subquery that has not been joined yet.
pub(super) fn has_placeholder(expr: &Expr) -> bool {
    expr.column_refs().iter().any(|column| column.name.starts_with('?'))
}
