//! Converts nodes to operator specs and operator names, and encodes their expressions.

use arrow::datatypes::SchemaRef;
use datafusion::common::Column as DfColumn;
use datafusion::prelude::Expr;
use weir_connector_kinds::formats::{DECLARED_FIELDS, JSON_STRICT, RegistryOptions};
use weir_connector_kinds::row_group_filter;
use weir_functions::encode_expr;
use weir_functions::shape::Shape;
use weir_types::connector::KEY_FIELDS;
use weir_types::connector::settings::{SESSION_TIME_ZONE, SOURCE_KEY};
use weir_types::graph::{
    CalcSpec, CallRound, CallSpec, GroupAggregateSpec, JoinInput, JoinSpec, OperatorSpec, OverSpec, RankSpec,
    ScalarExpr, SinkSpec, SourceSpec, WatermarkSpec, WindowAggregateSpec, WindowSpec,
};
use weir_types::{Code, Error, Result};

use super::scan::Scan;
use super::schema::schema_of;
use crate::error::too_deep;
use crate::lower::{GroupNode, JoinNode, Round, WindowNode, source_rounds};
use crate::relations::simplify::{guard, guard_predicate, simplify};
use crate::relations::text::{duration, text};
use crate::relations::user_call::has_user_calls;
use crate::relations::{Column, Origin, Table, substitute};
use crate::tables::formats;

/// The maximum depth of an expression in a job, including implicit casts and inlined views. Evaluation is recursive.
const EVALUATED_DEPTH_MAX: usize = 1_000;

/// Encodes an expression over numbered columns for an input of this schema.
pub(super) fn encode(expr: &Expr, input: &SchemaRef) -> Result<ScalarExpr> {
    encode_as(expr, guard(expr.clone())?, input)
}

/// Encodes `guarded`, using the original `expr` for its display text.
fn encode_as(expr: &Expr, guarded: Expr, input: &SchemaRef) -> Result<ScalarExpr> {
    if Shape::of(&guarded).depth > EVALUATED_DEPTH_MAX {
        return Err(too_deep());
    }
    let name = |index: usize| input.fields().get(index).map_or("?".to_owned(), |field| field.name().clone());
    let shown = text(expr, &name);
    if has_user_calls(expr) {
        return Err(Error::new(Code::Unsupported, format!("a Python or Java function cannot be called here: {shown}"))
            .with_hint("Call it in a subquery or in WHERE. docs/sql/user-functions.md lists the restrictions."));
    }
    let named = substitute(&guarded, &mut |index| Expr::Column(DfColumn::new_unqualified(name(index))));
    encode_expr(&named, shown)
}

pub(super) fn calc_spec(predicate: Option<&Expr>, exprs: &[Expr], input: &SchemaRef) -> Result<CalcSpec> {
    Ok(CalcSpec {
        predicate: predicate
            .map(|predicate| encode_as(predicate, guard_predicate(predicate.clone())?, input))
            .transpose()?,
        projection: exprs.iter().map(|expr| encode(expr, input)).collect::<Result<_>>()?,
    })
}

pub(super) fn source_spec(table: &Table, scan: Scan, output: &SchemaRef) -> Result<OperatorSpec> {
    formats::check(table, &scan.columns)?;
    let scan_schema = schema_of(&scan.columns);
    let mut connector = table.connector.clone();
    let has_keys = connector.text("key.format").is_some();
    let names: Vec<&str> = table.primary_key.iter().map(|key| table.columns[*key].name.as_str()).collect();
    if connector.has_change_format() {
        // A changelog format needs the key to recognise a before image that contains only the key columns.
        if connector.text(KEY_FIELDS).is_some() && !connector.is_upsert() {
            connector.set(&SOURCE_KEY, &names.join(";"));
        }
        if !names.is_empty() && !has_keys {
            connector.options.insert(KEY_FIELDS.to_owned(), names.join(";"));
        }
    } else if !connector.brings().is_inserts() && !names.is_empty() {
        // A CDC source emits an update of the key as a delete and an insert.
        connector.set(&SOURCE_KEY, &names.join(";"));
    }
    if connector.boolean(JSON_STRICT, false)? || RegistryOptions::of(&connector).is_some() {
        connector.set(&DECLARED_FIELDS, &formats::declared_fields(table));
    }
    if scan.retracts_by_key {
        connector.set_retracts_by_key();
    }
    scan.pushdown.store(&mut connector);
    scan.row_filter.store(&mut connector);
    row_group_filter::store(&scan.row_group_ranges, &mut connector);
    let split_filter = scan.split_filter.map(|filter| encode(&filter, &scan_schema)).transpose()?;
    let mut exprs = scan.exprs;
    let mut calls: Vec<CallRound> = Vec::new();
    let mut calc_input = SchemaRef::clone(&scan_schema);
    // The reader of a lookup table has no watermark, and makes no calls.
    if let Some(exprs) = exprs.as_mut().filter(|_| table.watermark.is_some()) {
        for Round { exprs, columns, call, output } in source_rounds(&scan.columns, exprs)? {
            let arguments = calc_spec(None, &exprs, &calc_input)?;
            calc_input = schema_of(&output);
            let schema = SchemaRef::clone(&calc_input);
            calls.push(CallRound { arguments, argument_schema: schema_of(&columns), call, schema });
        }
    }
    let calc = exprs.map(|exprs| calc_spec(None, &exprs, &calc_input)).transpose()?;
    let watermark = match scan.watermark {
        Some((column, expr, constant_delay_ms)) => Some(WatermarkSpec {
            column,
            expr: encode(&expr, output)?,
            constant_delay_ms,
            limits: table.watermark_limits.clone(),
        }),
        None => None,
    };
    Ok(OperatorSpec::Source(SourceSpec {
        table: table.name.clone(),
        connector,
        scan_schema,
        metadata: scan.metadata,
        pushed_filters: scan.filters,
        split_filter,
        calls,
        calc,
        watermark,
    }))
}

pub(super) fn window_spec(window: &WindowNode) -> OperatorSpec {
    let WindowNode { window, time, keys, calls, window_columns, late } = window;
    OperatorSpec::WindowAggregate(WindowAggregateSpec {
        window: *window,
        time_column: *time,
        keys: keys.clone(),
        aggregates: calls.clone(),
        window_columns: window_columns.clone(),
        emit_late_rows: *late,
        combined: false,
        former_windows: Vec::new(),
    })
}

pub(super) fn group_spec(group: &GroupNode) -> OperatorSpec {
    let GroupNode { keys, calls, retracting, update_before, window_end, emits_early } = group;
    OperatorSpec::GroupAggregate(GroupAggregateSpec {
        keys: keys.clone(),
        aggregates: calls.clone(),
        retracting: *retracting,
        update_before: *update_before,
        window_end: *window_end,
        emits_early: *emits_early,
        combined: false,
    })
}

pub(super) fn call_name(call: &CallSpec, output: &[Column]) -> String {
    let names: Vec<&str> = output[call.input_columns.len()..].iter().map(|result| result.name.as_str()).collect();
    format!("Call({})", names.join(", "))
}

pub(super) fn rank_name(rank: &RankSpec, input: &SchemaRef) -> String {
    let what = if rank.is_deduplicate() {
        "Deduplicate"
    } else if rank.is_buffer() {
        "FinalRows"
    } else {
        "Rank"
    };
    keyed_name(what, &rank.keys, input)
}

pub(super) fn keyed_name(what: &str, keys: &[usize], input: &SchemaRef) -> String {
    let name = |key: &usize| input.fields().get(*key).map_or("?", |field| field.name().as_str());
    let keys: Vec<&str> = keys.iter().map(name).collect();
    if keys.is_empty() { what.to_owned() } else { format!("{what} by {}", keys.join(", ")) }
}

pub(super) fn join_spec(join: &JoinNode, inputs: &[SchemaRef; 2]) -> Result<OperatorSpec> {
    let JoinNode {
        kind,
        keys,
        nulls_equal,
        condition,
        output,
        bounds,
        matches_at_window_end,
        meanings,
        retracting,
        volatile,
    } = join;
    let joined = JoinSpec::joined(&inputs[0], &inputs[1]);
    let input = |number: usize| JoinInput {
        keys: keys[number].clone(),
        retracting: retracting[number],
        columns: meanings[number].clone(),
        volatile: volatile[number].clone(),
    };
    let condition = match condition {
        Some(condition) => {
            let columns: Vec<Column> = joined
                .fields()
                .iter()
                .map(|field| Column::plain(field.name(), field.data_type().clone(), field.is_nullable()))
                .collect();
            let condition = simplify(condition.clone(), &columns)?;
            Some(encode_as(&condition, guard_predicate(condition.clone())?, &joined)?)
        }
        None => None,
    };
    Ok(OperatorSpec::Join(JoinSpec {
        kind: *kind,
        inputs: [input(0), input(1)],
        nulls_equal: nulls_equal.clone(),
        condition,
        output: output.clone(),
        bounds: *bounds,
        matches_at_window_end: *matches_at_window_end,
    }))
}

pub(super) fn join_name(join: &JoinNode, inputs: &[SchemaRef; 2]) -> String {
    let name =
        |number: usize, key: &usize| inputs[number].fields().get(*key).map_or("?", |field| field.name().as_str());
    let keys = join.keys[0].iter().zip(&join.keys[1]);
    let keys: Vec<String> = keys.map(|(left, right)| format!("{} = {}", name(0, left), name(1, right))).collect();
    if keys.is_empty() { format!("{:?}Join", join.kind) } else { format!("{:?}Join on {}", join.kind, keys.join(", ")) }
}

pub(super) fn window_name(window: &WindowNode, input: &SchemaRef) -> String {
    let name = |index: usize| input.fields().get(index).map_or("?", |field| field.name().as_str());
    let time = window.time.map_or("PROCTIME", name);
    let shape = match window.window {
        WindowSpec::Tumble { size_ms, .. } => format!("TumbleWindow({time}, {})", duration(size_ms)),
        WindowSpec::Hop { size_ms, slide_ms, .. } => {
            format!("HopWindow({time}, {} every {})", duration(size_ms), duration(slide_ms))
        }
        WindowSpec::Cumulate { size_ms, step_ms, .. } => {
            format!("CumulateWindow({time}, {} by {})", duration(size_ms), duration(step_ms))
        }
        WindowSpec::Session { gap_ms } => format!("SessionWindow({time}, {})", duration(gap_ms)),
    };
    let keys: Vec<&str> = window.keys.iter().map(|key| name(*key)).collect();
    if keys.is_empty() { shape } else { format!("{shape} by {}", keys.join(", ")) }
}

pub(super) fn sink_spec(table: &Table, ignores_update_before: bool) -> Result<OperatorSpec> {
    let writable = table.writable();
    formats::check(table, writable.iter().map(|index| &table.columns[*index]))?;
    let position = |column: &usize| writable.iter().position(|written| written == column);
    let metadata = writable.iter().enumerate().filter_map(|(position, column)| match &table.origins[*column] {
        Origin::Metadata { key, .. } => Some((position, key.clone())),
        Origin::Physical | Origin::Computed(_) => None,
    });
    let mut connector = table.connector.clone();
    if connector.kind.descriptor().needs_time_zone {
        connector.set(&SESSION_TIME_ZONE, &table.time_zone);
    }
    Ok(OperatorSpec::Sink(SinkSpec {
        table: table.name.clone(),
        connector,
        metadata: metadata.collect(),
        primary_key: table.primary_key.iter().filter_map(position).collect(),
        ignores_update_before,
        lineage: table.lineage.clone(),
    }))
}

/// Returns the kind of an `OVER` operator for its name. Without aggregates, it only sorts its rows.
pub(crate) fn over_label(over: &OverSpec) -> &'static str {
    if over.aggregates.is_empty() { "Sort" } else { "OverAggregate" }
}
