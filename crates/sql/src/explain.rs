//! `EXPLAIN`: the job graph as a tree of operators, from the sinks up to the sources, and as JSON.

mod pattern;
mod ranks;
mod state_bounds;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use arrow::datatypes::SchemaRef;
use serde_json::{Value, json};
use weir_connector_kinds::formats::row_filter::ROW_FILTER;
use weir_connector_kinds::jdbc::pushdown::{PUSHDOWN, Pushdown};
use weir_connector_kinds::row_group_filter::{self, ROW_GROUP_FILTER};
use weir_functions::budget;
use weir_functions::types;
use weir_types::changelog::Changelog;
use weir_types::graph::{
    AggregateSpec, CalcSpec, CallSpec, Edge, Exchange, JobGraph, JoinSpec, Operator, OperatorSpec, Output, SourceSpec,
    TimeBounds, WindowAggregateSpec, WindowColumn, WindowSpec,
};
use weir_types::ids::{ChainId, OperatorId, OperatorUid, Parallelism};

use crate::graph::over_label;
use crate::relations::text::duration;
use ranks::{over_details, rank_details, rank_line};
use words::{by, call_text, column_name};

/// The chain, inputs and changelog mode of each operator, computed once for the whole graph.
struct Wiring<'g> {
    graph: &'g JobGraph,
    /// Each operator's chain and that chain's parallelism.
    chains: BTreeMap<OperatorId, (ChainId, Parallelism)>,
    inputs: BTreeMap<OperatorId, Vec<&'g Edge>>,
    changelogs: BTreeMap<OperatorId, Changelog>,
    state_bounds: BTreeMap<OperatorId, String>,
}

impl<'g> Wiring<'g> {
    fn of(graph: &'g JobGraph) -> Self {
        Self {
            graph,
            chains: graph.chain_of_each(),
            inputs: graph.inputs_of_each(),
            changelogs: graph.changelog_of_each(),
            state_bounds: state_bounds::describe(graph),
        }
    }

    fn inputs(&self, operator: &Operator) -> impl Iterator<Item = &'g Edge> {
        self.inputs.get(&operator.id).into_iter().flatten().copied()
    }

    fn input_schema(&self, operator: &Operator) -> Option<&'g SchemaRef> {
        self.graph.edge_schema(self.inputs(operator).find(|edge| edge.input == 0)?)
    }

    fn changelog(&self, operator: &Operator) -> Changelog {
        self.changelogs.get(&operator.id).copied().unwrap_or(Changelog::INSERTS)
    }
}

/// For each join, the explanation of its position in the join order.
pub(crate) type Reasons = BTreeMap<OperatorUid, String>;

fn reason<'r>(reasons: &'r Reasons, operator: &Operator) -> Option<&'r String> {
    reasons.get(operator.uid.as_ref()?)
}

/// Renders the plan as human-readable text.
pub(crate) fn text(graph: &JobGraph, reasons: &Reasons) -> String {
    let wiring = Wiring::of(graph);
    let mut out = String::new();
    let mut shown = BTreeSet::new();
    for operator in &graph.operators {
        if matches!(operator.spec, OperatorSpec::Sink(_)) {
            tree(&wiring, operator, None, 0, &mut shown, &mut out);
        }
    }
    let joins = graph.operators.iter().filter_map(|operator| Some((operator.id, reason(reasons, operator)?)));
    for (place, (id, why)) in joins.enumerate() {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "{}  [{id}] {why}", if place == 0 { "\nJoin order:\n" } else { "" });
    }
    out
}

/// Updates the text of a plan to the parallelism of `graph`. The text cannot be rendered again after a rescale, because
/// the graph does not record the reasons for its join order.
pub fn with_current_parallelism(plan: &str, graph: &JobGraph) -> String {
    let chains = graph.chain_of_each();
    let update = |line: &str| {
        let (id, _) = line.trim_start().strip_prefix('[')?.split_once(']')?;
        let (_, parallelism) = chains.get(&OperatorId(id.parse().ok()?))?;
        let (operator, rest) = line.rsplit_once(" parallelism=")?;
        let exchange = rest.trim_start_matches(|character: char| character.is_ascii_digit());
        Some(format!("{operator} parallelism={parallelism}{exchange}"))
    };
    plan.split_inclusive('\n').map(|line| update(line).unwrap_or_else(|| line.to_owned())).collect()
}

fn tree(
    wiring: &Wiring<'_>,
    operator: &Operator,
    edge: Option<&Edge>,
    depth: usize,
    shown: &mut BTreeSet<OperatorId>,
    out: &mut String,
) {
    budget::check();
    let Wiring { graph, chains, .. } = wiring;
    let parallelism = chains.get(&operator.id).map_or(graph.options.parallelism, |(_, parallelism)| *parallelism);
    let indent = "  ".repeat(depth);
    let via = edge.map(|edge| exchange(graph, edge)).unwrap_or_default();
    let input = wiring.input_schema(operator);
    // Writing to a String cannot fail.
    let _ = write!(
        out,
        "{indent}[{}] {}{}",
        operator.id,
        line(operator, input),
        changelog_note(wiring.changelog(operator), operator)
    );
    if !shown.insert(operator.id) {
        let _ = writeln!(out, "{via} (see above)");
        return;
    }
    let _ = writeln!(out, " parallelism={parallelism}{via}");
    for detail in details(operator, input)
        .into_iter()
        .chain(functions(graph, operator))
        .chain(wiring.state_bounds.get(&operator.id).map(|bound| format!("state: {bound}")))
    {
        let _ = writeln!(out, "{indent}      {detail}");
    }
    for edge in wiring.inputs(operator) {
        if let Some(input) = graph.operator(edge.from) {
            tree(wiring, input, Some(edge), depth + 1, shown, out);
        }
    }
}

fn exchange(graph: &JobGraph, edge: &Edge) -> String {
    let rows = match edge.output {
        Output::Main => "",
        Output::Late => ", late rows",
        Output::DeadLetters => ", dead letters",
    };
    let name = |key: &usize| match graph.edge_schema(edge).and_then(|schema| schema.fields().get(*key)) {
        Some(field) => field.name().clone(),
        None => format!("${key}"),
    };
    let via = match &edge.exchange {
        Exchange::Chained => "chained".to_owned(),
        Exchange::Forward => "forward".to_owned(),
        Exchange::Rebalance => "rebalance".to_owned(),
        Exchange::Hash { keys } if keys.is_empty() => "all to one".to_owned(),
        Exchange::Hash { keys } => format!("hash({})", keys.iter().map(name).collect::<Vec<_>>().join(", ")),
    };
    format!(" → {via}{rows}")
}

fn line(operator: &Operator, input: Option<&SchemaRef>) -> String {
    match &operator.spec {
        OperatorSpec::Source(source) => format!("Source({}) {}", source.table, source.connector.kind),
        OperatorSpec::Calc(_) => format!("Calc [{}]", columns(&operator.schema)),
        OperatorSpec::WindowAggregate(window) => {
            let time = window.time_column.map_or("PROCTIME".to_owned(), |column| column_name(input, column));
            let by = by(&window.keys, input);
            format!("WindowAggregate({}, {time}){by}", window_text(&window.window))
        }
        OperatorSpec::LocalAggregate(local) => format!("LocalAggregate{}", by(&local.keys, input)),
        OperatorSpec::GroupAggregate(group) => format!("GroupAggregate{}", by(&group.keys, input)),
        OperatorSpec::Rank(rank) => rank_line(rank, input),
        OperatorSpec::Over(over) => format!("{}{}", over_label(over), by(&over.keys, input)),
        OperatorSpec::Pattern(pattern) => {
            format!("MatchRecognize({}){}", pattern::text(pattern), by(&pattern.keys, input))
        }
        OperatorSpec::Call(_)
        | OperatorSpec::Conversion(_)
        | OperatorSpec::Join(_)
        | OperatorSpec::TemporalFilter(_) => {
            format!("{} [{}]", operator.name, columns(&operator.schema))
        }
        OperatorSpec::LookupJoin(join) => {
            let keys = join.keys.iter().map(|(column, found)| {
                format!("{} = {}", column_name(input, *column), join.schema.field(*found).name())
            });
            let outer = if join.outer { "left, " } else { "" };
            format!("LookupJoin({outer}{}) on {}", join.table.table, keys.collect::<Vec<_>>().join(", "))
        }
        OperatorSpec::Unnest(unnest) => {
            let read = column_name(input, unnest.column);
            let output = columns(&operator.schema);
            match &unnest.windows {
                Some(assigned) => format!("AssignWindows({}, {read}) [{output}]", window_text(&assigned.window)),
                None => format!("Unnest({}{read}) [{output}]", if unnest.outer { "left, " } else { "" }),
            }
        }
        OperatorSpec::Sink(sink) => {
            format!("Sink({}) {} [{}]", sink.table, sink.connector.kind, columns(&operator.schema))
        }
    }
}

/// Formats the changelog mode of an operator's output or a sink's input. Insert-only is shown only for sinks.
fn changelog_note(changelog: Changelog, operator: &Operator) -> String {
    match operator.spec {
        OperatorSpec::Sink(_) => format!(" changelogMode={changelog}"),
        _ if changelog.is_inserts() => String::new(),
        _ => format!(" changelogMode={changelog}"),
    }
}

fn columns(schema: &SchemaRef) -> String {
    schema.fields().iter().map(|field| field.name().as_str()).collect::<Vec<_>>().join(", ")
}

/// Returns the detail lines that are printed below an operator.
fn details(operator: &Operator, input: Option<&SchemaRef>) -> Vec<String> {
    match &operator.spec {
        OperatorSpec::Source(source) => source_details(source, &operator.schema),
        OperatorSpec::Calc(calc) => calc_details(calc, &operator.schema),
        OperatorSpec::WindowAggregate(window) => window_details(window, input),
        OperatorSpec::LocalAggregate(local) => {
            let slices = local.slices.map(|slices| format!("within: {} of event time", duration(slices.size_ms)));
            calls_text(&local.aggregates, input).into_iter().chain(slices).collect()
        }
        OperatorSpec::GroupAggregate(group) => {
            let emitted = group.window_end.map(|_| "emitted: at the end of the window".to_owned());
            calls_text(&group.aggregates, input).into_iter().chain(emitted).collect()
        }
        OperatorSpec::Rank(rank) => rank_details(rank, input),
        OperatorSpec::Over(over) => over_details(over, input),
        OperatorSpec::Pattern(pattern) => pattern::details(pattern, input),
        OperatorSpec::TemporalFilter(filter) => {
            let conditions = filter.conditions.iter().map(|condition| format!("condition: {}", condition.text));
            conditions.chain(["state: each row until its conditions are true".to_owned()]).collect()
        }
        OperatorSpec::Join(join) => join_details(join),
        OperatorSpec::LookupJoin(join) => {
            let mut details = source_details(&join.table, &join.scanned);
            details.extend(calc_details(&join.calc, &join.schema));
            details
        }
        OperatorSpec::Unnest(_) | OperatorSpec::Conversion(_) => Vec::new(),
        OperatorSpec::Call(spec) => call_details(spec, input, &operator.schema),
        OperatorSpec::Sink(sink) => {
            sink.connector.shown().into_iter().map(|(key, value)| format!("{key}: {value}")).collect()
        }
    }
}

fn source_details(source: &SourceSpec, output: &SchemaRef) -> Vec<String> {
    let typed = |field: &arrow::datatypes::FieldRef| format!("{} {}", field.name(), types::column(field));
    let scan: Vec<String> = source.scan_schema.fields().iter().map(typed).collect();
    let mut details: Vec<String> = source
        .connector
        .shown()
        .into_iter()
        .filter(|(key, _)| ![PUSHDOWN.key(), ROW_FILTER.key(), ROW_GROUP_FILTER.key()].contains(key))
        .map(|(key, value)| format!("{key}: {value}"))
        .collect();
    details.push(format!("scan: {}", scan.join(", ")));
    for (index, key) in &source.metadata {
        details.push(format!("metadata: {} from '{key}'", source.scan_schema.field(*index).name()));
    }
    for filter in &source.pushed_filters {
        let values: Vec<String> = filter.values.iter().map(ToString::to_string).collect();
        details.push(format!("pushed filter: {} IN ({})", filter.column, values.join(", ")));
    }
    details.extend(source.split_filter.iter().map(|filter| format!("only files with: {}", filter.text)));
    details.extend(Pushdown::of(&source.connector).filter.map(|filter| format!("pushed filter: {filter}")));
    let ranges = row_group_filter::load(&source.connector);
    let restricted = ranges.iter().filter_map(|range| source.scan_schema.fields().get(range.column));
    details.extend(restricted.map(|field| format!("skips row groups by: {}", field.name())));
    for round in &source.calls {
        details.extend(calc_details(&round.arguments, &round.argument_schema));
        details.extend(call_details(&round.call, Some(&round.argument_schema), &round.schema));
    }
    details.extend(source.calc.iter().flat_map(|calc| calc_details(calc, output)));
    if let Some(watermark) = &source.watermark {
        let name = output.field(watermark.column).name();
        details.push(format!("watermark: {name} AS {}", watermark.expr.text));
    }
    details
}

fn calc_details(calc: &CalcSpec, output: &SchemaRef) -> Vec<String> {
    let filter = calc.predicate.iter().map(|predicate| format!("where: {}", predicate.text));
    let computed = calc.projection.iter().zip(output.fields()).map(|(expr, field)| match &expr.text == field.name() {
        true => expr.text.clone(),
        false => format!("{} AS {}", expr.text, field.name()),
    });
    let computed: Vec<String> = computed.collect();
    filter.chain([format!("select: {}", computed.join(", "))]).collect()
}

fn call_details(spec: &CallSpec, input: Option<&SchemaRef>, output: &SchemaRef) -> Vec<String> {
    let mut details = Vec::new();
    for (call, result) in spec.calls.iter().zip(&output.fields()[spec.input_columns.len()..]) {
        let arguments: Vec<String> = call.arguments.iter().map(|argument| column_name(input, *argument)).collect();
        let guard = call.guard.map(|guard| format!(" if {}", column_name(input, guard))).unwrap_or_default();
        details.push(format!("call: {}({}){guard}", result.name(), arguments.join(", ")));
    }
    details.extend(spec.skips_retractions.then(|| "results: stored by the next operator for retractions".to_owned()));
    details
}

/// Describes the user-defined functions that an operator calls.
fn functions(graph: &JobGraph, operator: &Operator) -> Vec<String> {
    let functions = operator.spec.user_functions().into_iter().filter_map(|id| graph.options.functions.get(&id));
    functions.map(|function| format!("function: {}, version {}", function.definition.name, function.version)).collect()
}

fn window_details(window: &WindowAggregateSpec, input: Option<&SchemaRef>) -> Vec<String> {
    let calls: Vec<String> = window.aggregates.iter().map(|call| call_text(call, input)).collect();
    let added: Vec<&str> = window.window_columns.iter().map(window_column).collect();
    let mut details = vec![format!("aggregates: {}", calls.join(", "))];
    if !added.is_empty() {
        details.push(format!("window columns: {}", added.join(", ")));
    }
    if window.emit_late_rows {
        details.push("late rows: to a side output".to_owned());
    }
    details
}

fn join_details(join: &JoinSpec) -> Vec<String> {
    let condition = join.condition.iter().map(|condition| format!("condition: {}", condition.text));
    let bounds = join.bounds.map(|bounds| match bounds {
        TimeBounds::Interval { lower_ms, upper_ms, .. } => {
            format!("interval: right time - left time from {} to {}", duration(lower_ms), duration(upper_ms))
        }
        TimeBounds::Window { .. } if join.matches_at_window_end => "within: one window, matched at its end".to_owned(),
        TimeBounds::Window { .. } => "within: one window".to_owned(),
        TimeBounds::Version { .. } => "right rows: versions as of the left row's time".to_owned(),
        TimeBounds::Until { waits_ms, .. } => {
            let inputs = ["left", "right"].into_iter().zip(waits_ms);
            let kept = inputs.filter_map(|(input, wait_ms)| Some(format!("{input} ones for {}", duration(wait_ms?))));
            format!("rows kept: {}", kept.collect::<Vec<_>>().join(", "))
        }
    });
    condition.chain(bounds).collect()
}

fn window_column(column: &WindowColumn) -> &'static str {
    match column {
        WindowColumn::Start => "window_start",
        WindowColumn::End => "window_end",
        WindowColumn::Time => "window_time",
    }
}

/// Formats the aggregate calls, or returns `None` if there are none.
fn calls_text(calls: &[AggregateSpec], input: Option<&SchemaRef>) -> Option<String> {
    let calls: Vec<String> = calls.iter().map(|call| call_text(call, input)).collect();
    (!calls.is_empty()).then(|| format!("aggregates: {}", calls.join(", ")))
}

/// Renders the plan as JSON.
pub(crate) fn json(graph: &JobGraph, reasons: &Reasons) -> Value {
    let wiring = Wiring::of(graph);
    let operators: Vec<Value> = graph
        .operators
        .iter()
        .map(|operator| {
            let input = wiring.input_schema(operator);
            let inputs: Vec<Value> = wiring.inputs(operator)
                .map(|edge| json!({ "from": edge.from, "output": edge.output, "input": edge.input, "exchange": edge.exchange }))
                .collect();
            let chain = wiring.chains.get(&operator.id);
            let mut shown = json!({
                "id": operator.id,
                "uid": operator.uid,
                "name": operator.name,
                "chain": chain.map(|(chain, _)| chain.0),
                "parallelism": chain.map(|(_, parallelism)| parallelism),
                "operator": line(operator, input),
                "changelog_mode": wiring.changelog(operator).to_string(),
                "details": details(operator, input),
                "columns": operator.schema.fields().iter()
                    .map(|field| json!({ "name": field.name(), "type": types::column(field) })).collect::<Vec<_>>(),
                "inputs": inputs,
            });
if let Some(bound) = wiring.state_bounds.get(&operator.id) { shown["state"] = json!(bound); }
            if let Some(why) = reason(reasons, operator) {
                shown["join_order"] = json!(why);
            }
            shown
        })
        .collect();
    json!({ "name": graph.name, "operators": operators })
}

fn window_text(window: &WindowSpec) -> String {
    match *window {
        WindowSpec::Tumble { size_ms, offset_ms } => format!("TUMBLE {}{}", duration(size_ms), offset_text(offset_ms)),
        WindowSpec::Hop { size_ms, slide_ms, offset_ms } => {
            format!("HOP {} every {}{}", duration(size_ms), duration(slide_ms), offset_text(offset_ms))
        }
        WindowSpec::Cumulate { size_ms, step_ms, offset_ms } => {
            format!("CUMULATE {} by {}{}", duration(size_ms), duration(step_ms), offset_text(offset_ms))
        }
        WindowSpec::Session { gap_ms } => format!("SESSION {}", duration(gap_ms)),
    }
}

fn offset_text(offset_ms: i64) -> String {
    if offset_ms == 0 { String::new() } else { format!(" offset {}", duration(offset_ms)) }
}
