//! Binds window aggregates and group aggregates.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Location;
use weir_functions::budget;
use weir_types::Result;
use weir_types::function::{FunctionKind, JobFunctions};
use weir_types::graph::{AggregateFunction, WindowSpec};

use super::binder::{Binder, Source};
use super::group_names::written_out;
use super::numeric_keys::grouped_by_value;
use super::order::Selection;
use super::over::{OverReaders, with_calls};
use super::percentiles::Percentiles;
use super::projection::{Item, ItemExpr, calls_aggregates};
use super::scalar::{Scalar, Scalars, with_scalars};
use crate::bind::grouping::{groupable, set_marker};
use crate::bind::{Accumulators, Context, GroupKey, Grouping, OverCall, Overs, Value, placeholder_index};
use crate::error::{invalid, start};
use crate::relations::deduplicated::is_replaced;
use crate::relations::former_time::is_restored;
use crate::relations::join::filtered;
use crate::relations::over::is_append_only;
use crate::relations::user_call::UserCall;
use crate::relations::{Call, Column, Kind, OnEmpty, Rel, Role, column, column_index, columns_of, tables};
use crate::settings::PercentilePushdown;
use crate::syntax::dialect::Dialect;

/// The parts of SELECT and HAVING that are evaluated on the aggregate's output.
struct Behind {
    having: Option<(Value, Location)>,
    overs: Vec<OverCall>,
    scalars: Vec<Scalar>,
}

impl Behind {
    /// Returns the input columns that these parts and the `selected` values read outside of aggregate calls.
    fn columns_with(&self, selected: &[Value]) -> Result<BTreeSet<usize>> {
        let mut columns = BTreeSet::new();
        let mut add = |index| columns.extend([index]);
        for value in selected.iter().chain(self.having.iter().map(|(condition, _)| condition)) {
            columns_of(&value.expr, &mut add);
        }
        self.scalars.iter().for_each(|scalar| scalar.reads(&mut add));
        for call in &self.overs {
            call.clone().over(|expr, _| {
                columns_of(expr, &mut add);
                Ok(expr.clone())
            })?;
        }
        Ok(columns)
    }
}

impl Binder<'_> {
    /// Binds an aggregating SELECT. Returns `None` if it has neither GROUP BY nor aggregate calls.
    pub(crate) fn aggregate(
        &self,
        source: &Source,
        groups: &[ast::Expr],
        selection: &mut Selection<'_>,
        having: Option<&ast::Expr>,
        (windows, hint): (&[ast::NamedWindowDefinition], Option<String>),
        at: Location,
    ) -> Result<Option<Arc<Rel>>> {
        let is_aggregating = |expr: &ast::Expr| {
            calls_aggregates(expr, false) || self.context(source.scope(), at).calls_user_aggregates(expr)
        };
        let aggregates = |item: &Item<'_>| matches!(item.expr, ItemExpr::Ast(expr) if is_aggregating(expr));
        let filters_aggregates = having.is_some_and(is_aggregating);
        if groups.is_empty() && !filters_aggregates && !selection.items.iter().any(aggregates) {
            return Ok(None);
        }
        let groups = &written_out(self.uncorrelated_context(source.scope(), at), groups, &selection.items);
        let of_rows = Scalars::new(self);
        let calls = RefCell::new(Vec::new());
        let overs = Overs::new(windows);
        let scalars = Scalars::of_groups(&of_rows);
        let grouped = self.group_window(source, groups, at)?;
        let group_window = grouped.as_ref().map(|(_, window)| *window);
        let source = grouped.as_ref().map_or(source, |(windowed, _)| windowed);
        let plain = Context { group_window, ..self.context(source.scope(), at) };
        let grouping = Grouping::bind(plain, groups, &source.rel.columns)?;
        let cx = Context { calls: Some(&calls), overs: Some(&overs), grouping: Some(&grouping), ..plain };
        let borders = [(Role::WindowStart, Role::WindowEnd), (Role::ClockStart, Role::ClockEnd)];
        let windowed = group_window.is_some() || borders.iter().any(|(a, b)| grouping.by(*a) && grouping.by(*b));
        let cx = Context { scalars: Some(&scalars), accumulators: self.accumulators(&source.rel, windowed), ..cx };
        let mut bound = selection.bind(cx)?;
        bound.iter_mut().for_each(|value| value.expr = scalars.compared(&value.expr, false));
        let of_groups = Context { overs: None, ..cx };
        // HAVING may refer to a SELECT alias if no column has that name.
        let condition = |having| {
            let by_names =
                |error| selection.written_out(cx, having).and_then(|own| of_groups.condition(&own)).map_err(|_| error);
            of_groups.condition(having).or_else(by_names)
        };
        let having = having.map(|having| Ok((condition(having)?, start(having.span(), at)))).transpose()?;
        if !windowed && grouping.keys.iter().any(|key| key.role.is_of_window()) && is_in_window(&source.rel) {
            let place = groups.first().map_or(at, |group| start(group.span(), at));
            if grouping.keys.iter().any(|key| key.role.is_of_clock_window()) {
                return Err(invalid(place, "GROUP BY needs both window_start and window_end")
                    .with_hint("Write GROUP BY window_start, window_end and then the keys."));
            }
            // As in Flink, a single window bound is an ordinary grouping key.
            self.catalog.remark(format!(
                "line {}: grouping by only one of window_start and window_end gives updating results, which are \
                 kept indefinitely; group by both to emit each result once, when its window closes",
                place.line
            ));
        }
        let behind = Behind { having, overs: overs.calls.take(), scalars: scalars.found() };
        let mut grouping = if windowed { grouping.within_windows() } else { grouping };
        if self.rules.dialect() == Dialect::Postgres {
            grouping.add_dependent_columns(&source.rel, behind.columns_with(&bound)?, at);
        }
        grouping.keys.iter().try_for_each(|key| groupable(&key.value, key.place))?;
        let Grouping { keys, sets } = grouping;
        let absent = |key: usize| sets.iter().any(|set| !set[key]);
        let keys = keys.into_iter().enumerate().map(|(index, GroupKey { value, text, .. })| {
            (Value { nullable: value.nullable || absent(index), ..value }, text)
        });
        let number = (!sets.is_empty()).then(|| (Value::new(set_marker(), DataType::Int64, false), "$set".to_owned()));
        let keys: Vec<(Value, String)> = keys.chain(number).collect();
        let (source, calls) = &of_rows.before_aggregate(source, calls.into_inner(), (windowed, at))?;
        let aggregate = aggregate_rel(source, &keys, sets, calls.clone(), windowed, hint);
        Ok(Some(self.project(source, aggregate, &keys, &selection.items, bound, behind)?))
    }

    /// Returns the calls of user-defined functions for which an aggregate over `input` keeps accumulators.
    fn accumulators(&self, input: &Rel, is_windowed: bool) -> Accumulators {
        let stores_rows = self.catalog.functions.settings.stores_rows;
        if is_windowed && !can_group_by_window(input) {
            let merges = !stores_rows && is_in_window(input) && !keeps_windows(input);
            return if merges { Accumulators::IfMergeable } else { Accumulators::Never };
        }
        // A window reads its distinct values only once. Only the array gives an empty scalar subquery a result.
        if stores_rows || is_windowed || self.is_in_expression() {
            return Accumulators::UnlessDistinct;
        }
        if is_append_only(input) { Accumulators::Always } else { Accumulators::UnlessDistinctWithoutRetract }
    }

    /// Chooses the operator of a window aggregate. It becomes a group aggregate if the input is updating, if another
    /// operator is between the window function and the aggregate, for early results, and for user-defined functions
    /// whose accumulators are better not merged.
    fn closing(&self, aggregate: Rel) -> Arc<Rel> {
        let Kind::Aggregate { input, calls, .. } = &aggregate.kind else { return Arc::new(aggregate) };
        let catalog = &self.catalog.functions;
        let ids = calls.iter().filter_map(|call| match call.function {
            AggregateFunction::User(id) => Some(id),
            _ => None,
        });
        let functions = catalog.of_job(ids);
        // Merging would load whole views, whereas a group reads only the entries that a row touches.
        let is_mergeable = |kind| matches!(kind, FunctionKind::Aggregate { can_merge: true, has_views: false, .. });
        let shares_slices = !catalog.settings.stores_rows
            && matches!(window_of(input), Some(WindowSpec::Hop { .. } | WindowSpec::Cumulate { .. }))
            && functions.values().all(|function| is_mergeable(function.signature.kind));
        let prefers_groups = self.catalog.emits_early || (!functions.is_empty() && !shares_slices);
        let closes = (prefers_groups && can_group_by_window(input))
            || keeps_windows(input)
            || reads_borders(input, aggregate.exprs());
        let grouped = if closes { grouped_by_window(&aggregate) } else { None };
        grouped.unwrap_or_else(|| with_merged_accumulators(aggregate, &functions))
    }

    /// Applies HAVING and the SELECT list to an aggregate.
    fn project(
        &self,
        source: &Source,
        aggregate: Rel,
        keys: &[(Value, String)],
        items: &[Item<'_>],
        bound: Vec<Value>,
        behind: Behind,
    ) -> Result<Arc<Rel>> {
        let Behind { having, overs, scalars } = behind;
        let percentiles = Percentiles::after(&aggregate);
        let has_consumers = !scalars.is_empty() || !overs.is_empty();
        let pushdown = self.catalog.percentile_pushdown;
        let extracts =
            has_consumers && matches!(aggregate.kind, Kind::Group { .. }) && pushdown != PercentilePushdown::Nowhere;
        let over = |expr: &Expr, place| {
            let expr = over_aggregate(expr, source, &aggregate, keys, place)?;
            if extracts { percentiles.extract(expr) } else { Ok(expr) }
        };
        let predicate = having.map(|(value, place)| over(&value.expr, place)).transpose()?;
        let in_sets = keys.iter().any(|(key, _)| key.expr == set_marker());
        let values = items.iter().zip(bound).map(|(item, value)| {
            let expr = over(&value.expr, item.at)?;
            // A key is null in the grouping sets that omit it.
            let mut nullable = value.nullable;
            columns_of(&expr, &mut |index| {
                nullable |= in_sets && index < keys.len() && aggregate.columns[index].nullable;
            });
            Ok(Value { expr, nullable, ..value })
        });
        let values = values.collect::<Result<Vec<_>>>()?;
        let overs = overs.into_iter().map(|call| call.over(over)).collect::<Result<Vec<_>>>()?;
        let scalars = scalars.into_iter().map(|scalar| scalar.over(over)).collect::<Result<Vec<_>>>()?;
        let names = items.iter().map(Item::name).zip(values.iter().map(|value| &value.expr));
        let aggregate = grouped_by_value(named_calls(aggregate, keys.len(), names), |rel| self.closing(rel))?;
        let aggregate = percentiles.append_to(aggregate)?;
        let (mut input, scalars) = with_scalars(aggregate, scalars)?;
        let mut filter = predicate.map(|predicate| scalars.resolve(&predicate));
        if !scalars.is_empty() {
            // Apply HAVING now, so that it becomes a condition of the join with the subqueries.
            input = filtered(input, filter.take().into_iter().collect())?;
        }
        if !overs.is_empty() {
            // HAVING is applied before ranks and OVER aggregates.
            let columns = input.columns.clone();
            let exprs = (0..input.columns.len()).map(column).collect();
            input = Arc::new(Rel { kind: Kind::Calc { input, predicate: filter.take(), exprs }, columns });
        }
        let (input, results) = with_calls(input, overs, &OverReaders::new(&values, false, pushdown))?;
        let mut exprs = Vec::with_capacity(items.len());
        let mut columns = Vec::with_capacity(items.len());
        for (index, (item, value)) in items.iter().zip(values).enumerate() {
            let value = Value { expr: scalars.resolve(&results.resolve(&value.expr)?), ..value };
            columns.push(item.column(index, &value, &input.columns)?);
            exprs.push(value.expr);
        }
        Ok(Arc::new(Rel { kind: Kind::Calc { input, predicate: filter, exprs }, columns }))
    }
}

/// Rewrites a window aggregate so that it emits the partial accumulators of its user-defined `functions`, which a
/// projection then merges.
fn with_merged_accumulators(aggregate: Rel, functions: &JobFunctions) -> Arc<Rel> {
    if functions.is_empty() {
        return Arc::new(aggregate);
    }
    let Rel { mut kind, columns } = aggregate;
    let mut partial_columns = columns.clone();
    let mut exprs: Vec<Expr> = (0..columns.len()).map(column).collect();
    if let Kind::Aggregate { keys, calls, .. } = &mut kind {
        let partials = DataType::List(Field::new("element", DataType::Binary, true).into());
        for (index, call) in (keys.len()..).zip(calls) {
            if let AggregateFunction::User(id) = call.function
                && let Some(function) = functions.get(&id)
            {
                let result = std::mem::replace(&mut call.data_type, partials.clone());
                partial_columns[index].data_type = partials.clone();
                exprs[index] = UserCall::expr(id, function, result, vec![column(index)]);
            }
        }
    }
    let input = Arc::new(Rel { kind, columns: partial_columns });
    Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns })
}

/// Rewrites a window aggregate as a group aggregate that is keyed by the window bounds and emits when the window ends.
/// Returns `None` for processing-time windows.
fn grouped_by_window(aggregate: &Rel) -> Option<Arc<Rel>> {
    let Kind::Aggregate { input, keys, sets, calls, hint } = &aggregate.kind else { return None };
    let border = |role| input.columns.iter().position(|column| column.role == role);
    let start = border(Role::WindowStart)?;
    let end = border(Role::WindowEnd)?;
    // The window bounds come first, because the last key may be the grouping set number.
    let borders: Vec<usize> = [start, end].into_iter().chain(border(Role::WindowTime)).collect();
    let lead = borders.len();
    let results = aggregate.columns.len() - 3;
    let calls = calls.clone();
    let hint = hint.clone();
    let kind = Kind::Group {
        input: Arc::clone(input),
        keys: borders.into_iter().map(column).chain(keys.iter().cloned()).collect(),
        sets: sets.iter().map(|set| [&vec![true; lead], set.as_slice()].concat()).collect(),
        calls,
        hint,
        window_end: Some(1),
        on_empty: OnEmpty::NoRow,
    };
    let columns = aggregate.columns[results..results + lead].iter().chain(&aggregate.columns[..results]);
    let columns = columns.cloned().collect();
    let input = Arc::new(Rel { kind, columns });
    let last_instant = || column(1) - lit(ScalarValue::DurationMillisecond(Some(1)));
    let time = if lead == 3 { column(2) } else { last_instant() };
    let exprs = (lead..lead + results).map(column).chain([column(0), column(1), time]).collect();
    Some(Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns: aggregate.columns.clone() }))
}

/// Returns whether [`grouped_by_window`] can rewrite any window aggregate over `rel`.
fn can_group_by_window(rel: &Rel) -> bool {
    let has = |role| rel.columns.iter().any(|column| column.role == role);
    let has_fixed_windows = window_of(rel).is_some_and(|window| !matches!(window, WindowSpec::Session { .. }));
    has(Role::WindowStart)
        && has(Role::WindowEnd)
        && has_fixed_windows
        && tables(rel).iter().all(|table| table.late_rows_table.is_none())
}

/// Returns whether event-time windows must be aggregated by the bounds stored in each row. That is the case if the
/// input is updating, if windows vary in length because of a time zone, or if the rows come from an operator that emits
/// each before the watermark closes its window.
fn keeps_windows(rel: &Rel) -> bool {
    budget::check();
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => keeps_windows(input),
        Kind::Window { zone: Some(_), .. } => true,
        Kind::Window { input, window, time, .. } => {
            let changes = |table: &Arc<crate::relations::Table>| !table.brings().is_inserts();
            let may_change = is_replaced(input) || is_restored(input, *time) || tables(input).iter().any(changes);
            !matches!(window, WindowSpec::Session { .. }) && may_change
        }
        Kind::Group { window_end, .. } => window_end.is_some(),
        Kind::Join(_) | Kind::Over { .. } | Kind::Rank { .. } => true,
        _ => false,
    }
}

/// Returns whether `exprs` or the relation's filters read the bounds of overlapping windows. If so, a row may
/// contribute differently to each of its windows.
fn reads_borders(rel: &Rel, exprs: Vec<&Expr>) -> bool {
    let mut read = BTreeSet::new();
    for expr in exprs {
        columns_of(expr, &mut |index| read.extend([index]));
    }
    match &rel.kind {
        Kind::Calc { input, predicate, exprs } => {
            reads_borders(input, read.iter().map(|index| &exprs[*index]).chain(predicate).collect())
        }
        Kind::Window { input, window: WindowSpec::Hop { .. } | WindowSpec::Cumulate { .. }, .. } => {
            read.last() >= Some(&input.columns.len())
        }
        _ => false,
    }
}

/// Names aggregate results after their SELECT aliases, which users then see when they inspect state. Only directly
/// selected calls are renamed, and names stay unique.
fn named_calls<'n>(aggregate: Rel, keys: usize, selected: impl Iterator<Item = (Option<&'n str>, &'n Expr)>) -> Rel {
    let calls = keys..keys + aggregate.calls();
    let Rel { kind, mut columns } = aggregate;
    for (name, expr) in selected {
        let (Some(name), Some(index)) = (name, column_index(expr)) else { continue };
        if calls.contains(&index) && !name.contains('$') && columns.iter().all(|column| column.name != name) {
            columns[index].name = name.to_owned();
        }
    }
    Rel { kind, columns }
}

/// Returns whether `rel` is the output of a window function, ignoring filters and projections.
fn is_in_window(rel: &Rel) -> bool {
    window_of(rel).is_some()
}

fn window_of(rel: &Rel) -> Option<WindowSpec> {
    match &rel.kind {
        Kind::Calc { input, .. } => window_of(input),
        Kind::Window { window, .. } => Some(*window),
        _ => None,
    }
}

/// Returns the distinct rows of `input`.
pub(crate) fn distinct(input: Arc<Rel>, hint: Option<String>, place: Location) -> Result<Arc<Rel>> {
    for found in &input.columns {
        groupable(&Value::of_column(0, found), found.at.unwrap_or(place))?;
    }
    let columns = input.columns.iter().map(|found| Column { role: Role::Plain, ..found.clone() }).collect();
    let keys = (0..input.columns.len()).map(column).collect();
    let kind = Kind::Group {
        input,
        keys,
        sets: Vec::new(),
        calls: Vec::new(),
        hint,
        window_end: None,
        on_empty: OnEmpty::NoRow,
    };
    grouped_by_value(Rel { kind, columns }, Arc::new)
}

fn aggregate_rel(
    source: &Source,
    keys: &[(Value, String)],
    sets: Vec<Vec<bool>>,
    calls: Vec<Call>,
    windowed: bool,
    hint: Option<String>,
) -> Rel {
    let input = &source.rel.columns;
    let mut columns: Vec<Column> = keys
        .iter()
        .map(|(value, text)| match column_index(&value.expr) {
            // A time attribute that is used as a grouping key becomes a plain column.
            Some(index) => Column { role: Role::Plain, nullable: value.nullable, ..input[index].clone() },
            None => Column::plain(text, value.data_type.clone(), value.nullable),
        })
        .collect();
    for (index, call) in calls.iter().enumerate() {
        let name = format!("{}${index}", call.function.name().to_lowercase());
        columns.push(Column::plain(name, call.data_type.clone(), call.nullable));
    }
    let group_keys: Vec<Expr> = keys.iter().map(|(value, _)| value.expr.clone()).collect();
    let rel = Arc::clone(&source.rel);
    if !windowed {
        return Rel {
            kind: Kind::Group {
                input: rel,
                keys: group_keys,
                sets,
                calls,
                hint,
                window_end: None,
                on_empty: OnEmpty::NoRow,
            },
            columns,
        };
    }
    let local = Column::plain("", DataType::Timestamp(TimeUnit::Millisecond, None), false);
    let like = |roles: &[Role]| input.iter().find(|column| roles.contains(&column.role)).unwrap_or(&local);
    let border = like(&[Role::WindowStart, Role::WindowEnd, Role::ClockStart, Role::ClockEnd]);
    let time =
        input.iter().find(|column| matches!(column.role, Role::WindowTime | Role::WindowProctime)).unwrap_or(border);
    // A processing-time window has already closed when its results are emitted, and no watermark tracks its bounds.
    let roles = match input.iter().any(|column| column.role.is_of_clock_window()) {
        true => [Role::Plain, Role::Plain, Role::WindowProctime],
        false => [Role::WindowStart, Role::WindowEnd, Role::WindowTime],
    };
    for ((name, like), role) in
        [("window_start", border), ("window_end", border), ("window_time", time)].into_iter().zip(roles)
    {
        columns.push(Column {
            role,
            is_shown_local: like.is_shown_local,
            ..Column::plain(name, like.data_type.clone(), false)
        });
    }
    Rel { kind: Kind::Aggregate { input: rel, keys: group_keys, sets, calls, hint }, columns }
}

/// Rewrites an expression over an aggregate's input, with call placeholders, to one over its output.
fn over_aggregate(
    expr: &Expr,
    source: &Source,
    aggregate: &Rel,
    keys: &[(Value, String)],
    place: Location,
) -> Result<Expr> {
    let calls = aggregate.calls();
    let windowed = matches!(aggregate.kind, Kind::Aggregate { .. });
    let mut foreign = None;
    let rewritten = expr
        .clone()
        .transform_down(|node| {
            if let Some(key) = keys.iter().position(|(key, _)| key.expr == node) {
                return Ok(Transformed::new(column(key), true, TreeNodeRecursion::Jump));
            }
            if let Some(call) = placeholder_index(&node) {
                return Ok(Transformed::new(column(keys.len() + call), true, TreeNodeRecursion::Jump));
            }
            if let Some(index) = column_index(&node) {
                let first = keys.len() + calls;
                let position = match source.rel.columns[index].role {
                    Role::WindowStart | Role::ClockStart => Some(first),
                    Role::WindowEnd | Role::ClockEnd => Some(first + 1),
                    Role::WindowTime | Role::WindowProctime => Some(first + 2),
                    Role::Plain | Role::Multiset | Role::Rowtime | Role::Proctime => None,
                };
                if let Some(position) = position.filter(|_| windowed) {
                    return Ok(Transformed::new(column(position), true, TreeNodeRecursion::Jump));
                }
                foreign.get_or_insert(index);
            }
            Ok(Transformed::no(node))
        })
        .data()
        .map_err(crate::relations::internal)?;
    match foreign {
        Some(index) => {
            Err(invalid(place, format!("column {} must appear in GROUP BY", source.rel.columns[index].name))
                .with_hint("Add it to GROUP BY, or aggregate it: MAX(…)."))
        }
        None => Ok(rewritten),
    }
}
