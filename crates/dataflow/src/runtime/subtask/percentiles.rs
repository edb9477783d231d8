//! Finds the lists of an updating aggregation or an `OVER` that only `PERCENTILE` reads, so that [summaries](weir_operators::aggregate::summary)
//! can replace them.
//!
//! The readers must be calcs in the aggregation's chain. No summary then reaches an exchange or a snapshot.

use std::sync::Arc;

use arrow::array::{Array, AsArray};
use arrow::datatypes::Float64Type;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::Expr as LogicalExpr;
use weir_functions::codec::decode_logical;
use weir_functions::{PERCENTILE, encode_expr};
use weir_types::graph::{AggregateFunction, Exchange, JobGraph, Operator, OperatorSpec};

use weir_operators::aggregate::summary::Summarizer;
use weir_operators::calc::Expr;

/// Returns a summarizer for each such column of an operator.
pub(crate) fn summarizers_of_output(graph: &JobGraph, operator: &Operator) -> Vec<Summarizer> {
    let calls = match &operator.spec {
        // A group that is emitted only at the end of its window reads its list only once.
        OperatorSpec::GroupAggregate(group) if group.window_end.is_none() || group.emits_early => &group.aggregates,
        OperatorSpec::Over(over) => &over.aggregates,
        _ => return Vec::new(),
    };
    let calls = (operator.schema.fields().len().saturating_sub(calls.len())..).zip(calls);
    let mut lists = calls.filter(|(_, call)| call.function == AggregateFunction::ArrayAgg).peekable();
    if lists.peek().is_none() {
        return Vec::new();
    }
    let Some(readers) = chained_expressions(graph, operator) else { return Vec::new() };
    lists.filter_map(|(column, _)| summarizer(operator, column, &readers)).collect()
}

/// Returns the summarizers of the operator whose rows a calc receives.
pub(crate) fn summarizers_of_input(graph: &JobGraph, calc: &Operator) -> Vec<Summarizer> {
    let producer = graph.inputs(calc.id).next().and_then(|edge| graph.operator(edge.from));
    producer.map(|producer| summarizers_of_output(graph, producer)).unwrap_or_default()
}

/// Returns all expressions over an operator's output, or `None` if it has another consumer than a chained calc.
fn chained_expressions(graph: &JobGraph, operator: &Operator) -> Option<Vec<LogicalExpr>> {
    let mut expressions = Vec::new();
    for edge in graph.outputs(operator.id) {
        let OperatorSpec::Calc(calc) = &graph.operator(edge.to)?.spec else { return None };
        if edge.exchange != Exchange::Chained || graph.inputs(edge.to).count() > 1 {
            return None;
        }
        for expr in calc.predicate.iter().chain(&calc.projection) {
            expressions.push(decode_logical(expr).ok()?);
        }
    }
    Some(expressions)
}

/// Returns `None` unless all readers of a column are calls of `PERCENTILE` with the same first argument and constant fractions.
fn summarizer(operator: &Operator, column: usize, readers: &[LogicalExpr]) -> Option<Summarizer> {
    let schema = Arc::new(operator.schema.project(&[column]).ok()?);
    let name = schema.field(0).name();
    let mut argument: Option<LogicalExpr> = None;
    let mut fractions = Vec::new();
    let mut has_other_reader = false;
    let mut visit = |node: &LogicalExpr| {
        if let LogicalExpr::ScalarFunction(call) = node
            && let (PERCENTILE, [list, LogicalExpr::Literal(fraction, _)]) = (call.name(), call.args.as_slice())
            && is_column(without_cast(list), name)
            && let Some(constants) = constant_fractions(fraction)
        {
            has_other_reader |= argument.get_or_insert_with(|| list.clone()) != list;
            fractions.extend(constants);
            return Ok(TreeNodeRecursion::Jump);
        }
        has_other_reader |= is_column(node, name);
        Ok(TreeNodeRecursion::Continue)
    };
    readers.iter().try_for_each(|reader| reader.apply(&mut visit).map(drop)).ok()?;
    let argument = encode_expr(&argument.filter(|_| !has_other_reader)?, "PERCENTILE".to_owned()).ok()?;
    let argument = Expr::decode(&argument, &schema).ok()?;
    Summarizer::new(column, schema, argument, fractions)
}

fn is_column(expr: &LogicalExpr, name: &str) -> bool {
    matches!(expr, LogicalExpr::Column(column) if column.name == name)
}

/// Returns the operand of a cast. A call with frequencies casts its list to the type of a summary.
fn without_cast(expr: &LogicalExpr) -> &LogicalExpr {
    match expr {
        LogicalExpr::Cast(cast) => &cast.expr,
        LogicalExpr::ScalarFunction(call) if call.name() == "$cast" => call.args.first().unwrap_or(expr),
        _ => expr,
    }
}

fn constant_fractions(literal: &ScalarValue) -> Option<Vec<f64>> {
    match literal {
        ScalarValue::Float64(fraction) => Some(Vec::from_iter(*fraction)),
        ScalarValue::List(lists) if lists.is_valid(0) => {
            Some(lists.value(0).as_primitive_opt::<Float64Type>()?.iter().flatten().collect())
        }
        _ => None,
    }
}
