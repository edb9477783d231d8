//! Evaluates scans and stateless operators symbolically.

use std::collections::BTreeSet;

use arrow_schema::{DataType, Schema};
use datafusion::prelude::Expr;
use weir_functions::failure::can_fail;
use weir_functions::reads_watermark;
use weir_types::Result;
use weir_types::dead_letters::ErrorMode;
use weir_types::function::FunctionId;
use weir_types::graph::{
    CalcSpec, CallSpec, ChangeConversion, JobGraph, LookupJoinSpec, Operator, OperatorSpec, Output, ScalarExpr,
    SourceSpec, UnnestSpec,
};
use weir_types::materialized::TableChangelog;

use crate::conditions::Condition;
use crate::failed_rows::{fallible, require_same_failures};
use crate::rows::Branch;
use crate::tables::{has_other_parameters, required_columns, scanned_columns, significant_options};
use crate::terms::{TermId, Terms, Value, VolatileCalls, decode, internal};

/// Returns the rows that an operator emits or a sink writes, or `None` if the operator has keyed state.
pub(crate) fn rows_of(
    terms: &mut Terms,
    graph: &JobGraph,
    old: Option<&JobGraph>,
    operator: &Operator,
    inputs: &[Vec<Branch>],
) -> Result<Option<Vec<Branch>>> {
    let mut rows = inputs.first().cloned().unwrap_or_default();
    // No error mode covers the conditions of a pattern.
    let can_skip = !matches!(operator.spec, OperatorSpec::Pattern(_));
    terms.has_skipped_rows = can_skip && has_error_mode(graph, operator, old.unwrap_or(graph));
    // Without the mode, the retraction of a skipped row would fail the job, or reach state that lacks the row.
    terms.skips_failed_rows = terms.has_skipped_rows && has_error_mode(graph, operator, graph);
    terms.counts_failed_rows = old.unwrap_or(graph).options.table_group.is_some() && !terms.has_skipped_rows;
    match &operator.spec {
        OperatorSpec::Source(spec) => {
            let origin = terms.named(format!("source {:?}", operator.uid), []);
            let mut scanned = scan(terms, origin, spec);
            let mut input = &spec.scan_schema;
            for round in &spec.calls {
                calc(terms, &mut scanned, &round.arguments, input)?;
                call(terms, &mut scanned, &round.call, &round.schema, graph, old)?;
                input = &round.schema;
            }
            if let Some(computed) = &spec.calc {
                calc(terms, &mut scanned, computed, input)?;
            }
            rows.push(scanned);
        }
        OperatorSpec::Calc(spec) => {
            let input = graph.input_schema(operator.id, 0).ok_or_else(|| internal("an operator has no input"))?;
            rows.iter_mut().try_for_each(|rows| calc(terms, rows, spec, input))?;
        }
        OperatorSpec::LookupJoin(spec) => rows.iter_mut().try_for_each(|rows| lookup(terms, rows, spec))?,
        OperatorSpec::Unnest(spec) => {
            rows.iter_mut().try_for_each(|rows| unnest(terms, rows, spec, &operator.schema))?
        }
        OperatorSpec::Call(spec) => {
            rows.iter_mut().try_for_each(|rows| call(terms, rows, spec, &operator.schema, graph, old))?
        }
        OperatorSpec::Conversion(spec) => rows.iter_mut().for_each(|rows| convert(terms, rows, spec)),
        // The second phase of an aggregation is described together with its first.
        OperatorSpec::LocalAggregate(_) | OperatorSpec::Sink(_) => {}
        OperatorSpec::WindowAggregate(_)
        | OperatorSpec::GroupAggregate(_)
        | OperatorSpec::Rank(_)
        | OperatorSpec::Over(_)
        | OperatorSpec::Pattern(_)
        | OperatorSpec::TemporalFilter(_)
        | OperatorSpec::Join(_) => return Ok(None),
    }
    Ok(Some(rows))
}

/// Returns whether a table from which an operator of `graph` derives its rows has an error mode in `version`.
fn has_error_mode(graph: &JobGraph, operator: &Operator, version: &JobGraph) -> bool {
    let has_mode = |table: &&Operator| matches!(&table.spec, OperatorSpec::Source(scan) if scan.connector.error_mode() != ErrorMode::Fail);
    let tables: BTreeSet<_> = version.operators.iter().filter(has_mode).map(|table| &table.uid).collect();
    if tables.is_empty() {
        return false;
    }
    let mut upstream = BTreeSet::from([operator.id]);
    for other in graph.operators.iter().rev() {
        if upstream.contains(&other.id) {
            if tables.contains(&other.uid) {
                return true;
            }
            upstream
                .extend(graph.inputs(other.id).filter(|edge| edge.output != Output::DeadLetters).map(|edge| edge.from));
        }
    }
    false
}

/// Records that the rows depend on which of `values` can be computed, if failed rows are skipped.
fn require_success<'a>(terms: &mut Terms, rows: &mut Branch, values: impl IntoIterator<Item = &'a Value>) {
    if terms.skips_failed_rows {
        rows.conditions.extend(values.into_iter().map(|value| Condition::of_success(terms, value)));
    }
}

/// Returns the rows that a connector produces. `origin` identifies its table.
fn scan(terms: &mut Terms, origin: TermId, spec: &SourceSpec) -> Branch {
    let columns = scanned_columns(spec).into_iter();
    let columns =
        columns.map(|(label, field)| Value::new(terms.named(label, [origin]), field.data_type(), field.name()));
    let columns: Vec<Value> = columns.collect();
    let mut rows = Branch::new(origin, columns.clone());
    require_success(terms, &mut rows, &columns);
    rows
}

/// Returns the term of an expression whose `input` has the values `columns`.
pub(crate) fn term_of(terms: &mut Terms, expr: &ScalarExpr, input: &Schema, columns: &[Value]) -> Result<TermId> {
    Ok(terms.value(&decode(expr, input)?, columns, &mut VolatileCalls::new())?.id)
}

fn calc(terms: &mut Terms, rows: &mut Branch, spec: &CalcSpec, input: &Schema) -> Result<()> {
    let predicate = spec.predicate.as_ref().map(|predicate| decode(predicate, input)).transpose()?;
    let exprs = spec.projection.iter().map(|expr| decode(expr, input)).collect::<Result<Vec<_>>>()?;
    if rows.difference.is_none() && exprs.iter().chain(&predicate).any(reads_watermark) {
        rows.difference.clone_from(&rows.time_difference);
    }
    if let Some(predicate) = &predicate {
        rows.conditions.extend(Condition::all_of(terms, predicate, &rows.columns, &mut rows.volatile_calls)?);
        if terms.counts_failed_rows && can_fail(predicate) {
            let value = terms.value(predicate, &rows.columns, &mut VolatileCalls::new())?;
            require_same_failures(terms, rows, [&value]);
        }
    }
    let columns = exprs.iter().map(|expr| terms.value(expr, &rows.columns, &mut rows.volatile_calls));
    let columns: Vec<Value> = columns.collect::<Result<_>>()?;
    let computed = exprs.iter().zip(&columns).filter(|(expr, _)| !matches!(expr, Expr::Column(_) | Expr::Literal(..)));
    require_success(terms, rows, computed.map(|(_, value)| value));
    require_same_failures(terms, rows, fallible(&exprs, &columns));
    rows.columns = columns;
    Ok(())
}

pub(crate) fn selected(columns: &[Value], indexes: &[usize]) -> Vec<Value> {
    indexes.iter().map(|index| columns[*index].clone()).collect()
}

fn lookup(terms: &mut Terms, rows: &mut Branch, spec: &LookupJoinSpec) -> Result<()> {
    let LookupJoinSpec { table, scanned, calc: kept, keys, primary_key, outer, input_columns, table_columns, .. } =
        spec;
    let connector = &table.connector;
    let shown = connector.shown();
    let address: Vec<_> =
        connector.kind.descriptor().identity.iter().map(|key| connector.non_default(key).and(shown.get(key))).collect();
    let definition = (address, significant_options(connector), required_columns(table), &table.pushed_filters);
    let origin = match TableChangelog::table_of(connector) {
        // Its stream changes with its columns.
        Some(name) => terms.named(format!("materialized table {name}"), []),
        None => terms.named(format!("lookup table {} {definition:?}", connector.kind), []),
    };
    // No scan of the old version is compared with this one, so the types are part of the terms.
    let columns = scanned_columns(table).into_iter().map(|(label, field)| {
        Value::new(terms.named(format!("{label} {}", field.data_type()), [origin]), field.data_type(), field.name())
    });
    let mut found = Branch::new(origin, columns.collect());
    if let Some(computed) = &table.calc {
        calc(terms, &mut found, computed, &table.scan_schema)?;
    }
    calc(terms, &mut found, kept, scanned)?;
    let keys =
        terms.named("keys", keys.iter().flat_map(|(own, other)| [rows.columns[*own].id, found.columns[*other].id]));
    let primary_key = terms.named("primary key", primary_key.iter().map(|index| found.columns[*index].id));
    let filter = terms.named("filter", found.conditions.iter().map(|condition| condition.id));
    rows.origin = terms.named(format!("lookup {outer}"), [rows.origin, origin, keys, primary_key, filter]);
    rows.columns = selected(&rows.columns, input_columns);
    for value in selected(&found.columns, table_columns) {
        rows.columns.push(Value::new(terms.named("found", [rows.origin, value.id]), &value.data_type, &value.sql));
    }
    Ok(())
}

/// Applies a conversion of changes. Every column and condition of its input can decide which changes there are.
fn convert(terms: &mut Terms, rows: &mut Branch, spec: &ChangeConversion) {
    let columns = rows.columns.iter().map(|column| column.id);
    let conditions = rows.conditions.iter().map(|condition| condition.id);
    rows.origin = terms.named(spec.name(), columns.chain(conditions).chain([rows.origin]));
    match spec {
        ChangeConversion::ToRows { .. } => {
            rows.columns.push(Value::new(terms.named("kind of change", [rows.origin]), &DataType::Int8, "op"));
        }
        ChangeConversion::FromRows { .. } => drop(rows.columns.pop()),
    }
}

fn unnest(terms: &mut Terms, rows: &mut Branch, spec: &UnnestSpec, output: &Schema) -> Result<()> {
    let UnnestSpec { column, outer, input_columns, element_columns, condition, windows } = spec;
    let read = &rows.columns[*column];
    let elements = match windows {
        // The aggregation that takes the state inherits the former windows.
        Some(assigned) => terms.named(format!("windows {:?}", assigned.window), [read.id]),
        None => terms.named(format!("unnest {outer} {}", read.data_type), [rows.origin, read.id]),
    };
    rows.columns = selected(&rows.columns, input_columns);
    for (index, field) in element_columns.iter().zip(output.fields().iter().skip(input_columns.len())) {
        rows.columns.push(Value::new(
            terms.named(format!("element {index}"), [elements]),
            field.data_type(),
            field.name(),
        ));
    }
    // The windows are keys of the only consumer, so the comparison of its keys tells whether the copies are the same.
    if windows.is_some() {
        return Ok(());
    }
    if let Some(condition) = condition.as_ref().map(|condition| decode(condition, output)).transpose()?.filter(can_fail)
    {
        let value = terms.value(&condition, &rows.columns, &mut VolatileCalls::new())?;
        require_same_failures(terms, rows, [&value]);
    }
    let condition = condition.as_ref().map(|condition| term_of(terms, condition, output, &rows.columns)).transpose()?;
    rows.origin = terms.named("elements", condition.into_iter().chain([elements]));
    Ok(())
}

/// Applies calls of user-defined functions. `old` is the old version of `graph`, if it has one.
fn call(
    terms: &mut Terms,
    rows: &mut Branch,
    spec: &CallSpec,
    output: &Schema,
    graph: &JobGraph,
    old: Option<&JobGraph>,
) -> Result<()> {
    let mut columns = selected(&rows.columns, &spec.input_columns);
    for (call, field) in spec.calls.iter().zip(output.fields().iter().skip(spec.input_columns.len())) {
        let function = graph.function(call.function)?;
        let operands = call.arguments.iter().chain(&call.guard).map(|index| rows.columns[*index].id);
        let mut id = terms.named(format!("{:?} {}", call.function, call.arguments.len()), operands);
        if !function.signature.is_deterministic {
            id = terms.evaluation(id, &mut rows.volatile_calls);
        }
        let arguments: Vec<&str> = call.arguments.iter().map(|index| rows.columns[*index].sql.as_str()).collect();
        columns.push(Value::new(
            id,
            field.data_type(),
            &format!("{}({})", function.definition.name, arguments.join(", ")),
        ));
        rows.difference = rows.difference.take().or_else(|| changed_function(old?, graph, call.function));
    }
    require_success(terms, rows, &columns[spec.input_columns.len()..]);
    require_same_failures(terms, rows, &columns[spec.input_columns.len()..]);
    rows.columns = columns;
    Ok(())
}

/// Returns a reason if both versions have a function, with different code, signatures or parameters.
pub(crate) fn changed_function(old: &JobGraph, new: &JobGraph, id: FunctionId) -> Option<String> {
    if has_other_parameters(old, new) {
        return Some("the job parameters have changed".to_owned());
    }
    let old = old.options.functions.get(&id)?;
    let new = new.options.functions.get(&id)?;
    (old.version != new.version || old.signature != new.signature)
        .then(|| format!("function {} has changed", new.definition.name))
}
