//! Builds the job graph from nodes: plans the scans, simplifies, guards and encodes expressions, and chooses exchanges.

mod correlate;
mod database;
pub(crate) mod dead_letters;
mod key_images;
mod multisets;
pub(crate) mod outlets;
mod pattern;
pub(crate) mod phases;
mod placed;
mod row_filter;
mod row_groups;
mod scan;
mod schema;
mod spec;
mod splits;
mod watermarks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Expr;
use weir_functions::EXPRESSION_VERSION;
use weir_types::graph::{
    Edge, Exchange, JobGraph, JobOptions, Operator, OperatorSpec, Output, ScalarExpr, TemporalFilterSpec,
};
use weir_types::ids::{OperatorId, OperatorUid, Parallelism};
use weir_types::{Error, Result};

use crate::lower::{Input, Node, NodeKind, SinkNode};
use crate::relations::simplify::simplify;
use crate::relations::{Column, column, column_index, columns_of, substitute};
use placed::{is_sorted, placed_by};
use scan::{Scan, ScanExtent};
use schema::{schema_of, unique_names};
pub(crate) use spec::over_label;
use spec::{
    calc_spec, group_spec, join_name, join_spec, keyed_name, rank_name, sink_spec, source_spec, window_name,
    window_spec,
};

/// Builds the graph of a job. The `serial` operators run in one subtask. Nothing is pushed into the `shared` sources.
pub(crate) fn build(
    mut nodes: Vec<Node>,
    serial: &BTreeSet<OperatorUid>,
    shared: &BTreeSet<OperatorUid>,
    name: String,
    options: JobOptions,
) -> Result<JobGraph> {
    simplify_calcs(&mut nodes)?;
    nodes.iter().try_for_each(watermarks::check)?;
    prune_windows(&mut nodes);
    multisets::count_in_aggregates(&mut nodes);
    let mut scans = BTreeMap::new();
    for index in 0..nodes.len() {
        if !matches!(nodes[index].kind, NodeKind::Source(_)) {
            continue;
        }
        if nodes[index].uid.as_ref().is_some_and(|uid| shared.contains(uid)) {
            scans.insert(index, scan::finish(&mut nodes, index, ScanExtent::Declared)?);
        } else {
            let retracts_by_key = key_images::suffice(&nodes, index);
            let mut scan = Scan { retracts_by_key, ..scan::finish(&mut nodes, index, ScanExtent::Used)? };
            if let NodeKind::Source(table) = &nodes[index].kind {
                let readers = nodes.iter().filter(|node| node.inputs.iter().any(|input| input.from == index));
                scan.split_filter = splits::filter(table, &scan, readers.clone());
                scan.pushdown.filter = database::filter(table, &scan, readers.clone());
                scan.row_filter = row_filter::of(table, &scan, readers.clone())?;
                scan.row_group_ranges = row_groups::ranges(table, &scan, readers);
            }
            scans.insert(index, scan);
        }
    }
    let kept = elide(&mut nodes);
    let ids: BTreeMap<usize, OperatorId> =
        (0_u32..).zip(&kept).map(|(number, index)| (*index, OperatorId(number))).collect();
    let schemas: BTreeMap<usize, SchemaRef> =
        kept.iter().map(|index| (*index, schema_of(&nodes[*index].columns))).collect();
    let mut graph = JobGraph {
        name,
        options,
        operators: Vec::new(),
        edges: Default::default(),
        expression_version: EXPRESSION_VERSION.to_owned(),
    };
    let mut single: BTreeSet<usize> = BTreeSet::new();
    for index in kept {
        let node = &nodes[index];
        let (spec, name) = match &node.kind {
            NodeKind::Source(table) => {
                let scan = scans.remove(&index).ok_or_else(|| Error::internal("a source without a scan"))?;
                (source_spec(table, scan, &schemas[&index])?, format!("Source({})", table.name))
            }
            NodeKind::Calc { predicate, exprs } => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                let calc = calc_spec(predicate.as_ref(), exprs, &input)?;
                let name = if calc.predicate.is_some() { "Filter" } else { "Calc" };
                (OperatorSpec::Calc(calc), name.to_owned())
            }
            NodeKind::Window(window) => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                (window_spec(window), window_name(window, &input))
            }
            NodeKind::Group(group) => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                (group_spec(group), keyed_name("GroupAggregate", &group.keys, &input))
            }
            NodeKind::Rank(rank) => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                (OperatorSpec::Rank(rank.clone()), rank_name(rank, &input))
            }
            NodeKind::Over(over) => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                (OperatorSpec::Over(over.clone()), keyed_name(over_label(over), &over.keys, &input))
            }
            NodeKind::Pattern(pattern) => {
                let input = input_schema(&nodes, &schemas, node, 0)?;
                (pattern::spec(pattern)?, keyed_name("MatchRecognize", &pattern.keys, &input))
            }
            NodeKind::TemporalFilter { keys, conditions, .. } => {
                let input = TemporalFilterSpec::with_clock(input_schema(&nodes, &schemas, node, 0)?.as_ref());
                let conditions = conditions.iter().map(|it| spec::encode(it, &input)).collect::<Result<_>>()?;
                (
                    OperatorSpec::TemporalFilter(TemporalFilterSpec { keys: keys.clone(), conditions }),
                    "TemporalFilter".to_owned(),
                )
            }
            NodeKind::Join(join) => {
                let inputs = [input_schema(&nodes, &schemas, node, 0)?, input_schema(&nodes, &schemas, node, 1)?];
                (join_spec(join, &inputs)?, join_name(join, &inputs))
            }
            NodeKind::Correlate(each) => (correlate::spec(each, &schemas[&index])?, each.name()),
            NodeKind::Conversion(conversion) => {
                (OperatorSpec::Conversion(conversion.clone()), conversion.name().to_owned())
            }
            NodeKind::Call(call) => (OperatorSpec::Call(call.clone()), spec::call_name(call, &node.columns)),
            NodeKind::Sink(SinkNode { table, ignores_update_before, .. }) => {
                (sink_spec(table, *ignores_update_before)?, format!("Sink({})", table.name))
            }
        };
        let is_single = is_single(&node.kind) || node.uid.as_ref().is_some_and(|uid| serial.contains(uid));
        if is_single {
            single.insert(index);
        }
        let edges = edges(&nodes, index, &ids, &mut single, &graph.options);
        let parallelism_max = is_single.then_some(Parallelism::ONE).or(sink_parallelism(&node.kind));
        let schema = Arc::clone(&schemas[&index]);
        graph.operators.push(Operator { id: ids[&index], uid: node.uid.clone(), name, spec, schema, parallelism_max });
        graph.edges.extend(edges);
    }
    graph.validate()?;
    Ok(graph)
}

/// Encodes an expression whose only column is a time.
pub(crate) fn encode_over_clock(expr: &Expr) -> Result<ScalarExpr> {
    spec::encode(expr, &TemporalFilterSpec::with_clock(&schema_of(&[])))
}

fn simplify_calcs(nodes: &mut [Node]) -> Result<()> {
    for index in 0..nodes.len() {
        let Some(Input { from, output, .. }) = nodes[index].inputs.first().copied() else { continue };
        let late = if output == Output::Late { late_input(nodes, from) } else { None };
        let columns = late.unwrap_or_else(|| nodes[from].columns.clone());
        if let NodeKind::Calc { predicate, exprs } = &mut nodes[index].kind {
            if let Some(condition) = predicate.take() {
                *predicate = Some(simplify(condition, &columns)?);
            }
            for expr in exprs {
                *expr = simplify(expr.clone(), &columns)?;
            }
        }
    }
    Ok(())
}

/// Returns the columns of a window's late-row output, which are the columns of its input.
fn late_input(nodes: &[Node], window: usize) -> Option<Vec<Column>> {
    let input = nodes[window].inputs.first()?;
    Some(nodes[input.from].columns.clone())
}

/// Removes the `window_start`, `window_end` and `window_time` columns that no consumer reads.
fn prune_windows(nodes: &mut [Node]) {
    for (index, mut consumers) in readers(nodes).into_iter().enumerate() {
        let NodeKind::Window(window) = &nodes[index].kind else { continue };
        let first = window.keys.len() + window.calls.len();
        consumers.retain(|node| nodes[*node].inputs.contains(&Input::only(index)));
        if consumers.iter().any(|consumer| !matches!(nodes[*consumer].kind, NodeKind::Calc { .. })) {
            continue;
        }
        let mut used = BTreeSet::new();
        for consumer in &consumers {
            if let NodeKind::Calc { predicate, exprs } = &nodes[*consumer].kind {
                predicate.iter().chain(exprs).for_each(|expr| {
                    columns_of(expr, &mut |column| {
                        used.insert(column);
                    })
                });
            }
        }
        let kept: Vec<usize> = (0..first).chain((first..first + 3).filter(|column| used.contains(column))).collect();
        let position = |column: usize| kept.binary_search(&column).unwrap_or(0);
        for consumer in consumers {
            if let NodeKind::Calc { predicate, exprs } = &mut nodes[consumer].kind {
                for expr in predicate.iter_mut().chain(exprs) {
                    *expr = substitute(expr, &mut |index| column(position(index)));
                }
            }
        }
        let columns = kept.iter().map(|column| nodes[index].columns[*column].clone()).collect();
        nodes[index].columns = columns;
        if let NodeKind::Window(window) = &mut nodes[index].kind {
            let all = window.window_columns.clone();
            window.window_columns =
                kept.iter().filter_map(|column| all.get(column.checked_sub(first)?).copied()).collect();
        }
    }
}

/// Returns the distinct consumers of each node, indexed by node.
fn readers(nodes: &[Node]) -> Vec<Vec<usize>> {
    let mut readers = vec![Vec::new(); nodes.len()];
    for (index, node) in nodes.iter().enumerate() {
        node.inputs.iter().for_each(|input| readers[input.from].push(index));
    }
    readers.iter_mut().for_each(Vec::dedup);
    readers
}

/// Bypasses identity calcs, and returns the indexes of the remaining nodes in order.
fn elide(nodes: &mut [Node]) -> Vec<usize> {
    let mut kept = Vec::new();
    for (index, readers) in readers(nodes).into_iter().enumerate() {
        if let (NodeKind::Calc { predicate: None, exprs }, [Input { from, output: Output::Main, .. }]) =
            (&nodes[index].kind, nodes[index].inputs.as_slice())
        {
            let input = *from;
            let below = unique_names(&nodes[input].columns);
            let same = |(a, b): (&Column, &Column)| a.data_type == b.data_type && a.nullable == b.nullable;
            let is_identity = exprs.len() == nodes[input].columns.len()
                && exprs.iter().enumerate().all(|(position, expr)| column_index(expr) == Some(position))
                && nodes[index].columns.iter().zip(&nodes[input].columns).all(same)
                && unique_names(&nodes[index].columns) == below;
            if is_identity {
                for reader in readers {
                    for given in nodes[reader].inputs.iter_mut().filter(|given| given.from == index) {
                        given.from = input;
                    }
                }
                continue;
            }
        }
        kept.push(index);
    }
    kept
}

fn input_schema(nodes: &[Node], schemas: &BTreeMap<usize, SchemaRef>, node: &Node, number: usize) -> Result<SchemaRef> {
    let missing = || Error::internal("an operator without an input");
    let input = node.inputs.iter().find(|input| input.number == number).ok_or_else(missing)?;
    let from = match input.output {
        Output::Main => input.from,
        Output::Late => nodes[input.from].inputs.first().ok_or_else(missing)?.from,
        Output::DeadLetters => return Ok(Arc::clone(weir_types::dead_letters::schema())),
    };
    schemas.get(&from).cloned().ok_or_else(missing)
}

/// Builds the input edges of a node. `single` has the nodes that run as one subtask, and gains this node if it is chained
/// to one of them.
fn edges(
    nodes: &[Node],
    index: usize,
    ids: &BTreeMap<usize, OperatorId>,
    single: &mut BTreeSet<usize>,
    options: &JobOptions,
) -> Vec<Edge> {
    let node = &nodes[index];
    let alone = node.inputs.len() == 1;
    let mut edges = Vec::with_capacity(node.inputs.len());
    for Input { from, output, number } in &node.inputs {
        // A node with several inputs never has a forward edge from a single-subtask node, because the job may be
        // rescaled.
        let narrow = single.contains(from) && (!alone || options.has_parallel_plan());
        let exchange = match &node.kind {
            // The sink may have fewer subtasks than its input. Preserve the order per key, and the total order of
            // keyless updates.
            NodeKind::Sink(sink) if sink_parallelism(&node.kind).is_some() && !(alone && single.contains(from)) => {
                match sink.record_key(&node.columns) {
                    keys if keys.is_empty() && !sink.updating => Exchange::Rebalance,
                    keys => Exchange::Hash { keys },
                }
            }
            NodeKind::Sink(sink) if sink.has_writer_per_partition() && !(alone && single.contains(from)) => {
                Exchange::Hash { keys: sink.partition_columns() }
            }
            // Updates of one row must not overtake one another.
            NodeKind::Sink(SinkNode { updating: true, .. }) if narrow && !alone => Exchange::Hash { keys: Vec::new() },
            // Preserve the order of records with the same key, and of rows that the query has sorted.
            NodeKind::Sink(sink) if !sink.updating && narrow && !(alone && is_sorted(nodes, *from)) => {
                match sink.record_key(&node.columns) {
                    keys if keys.is_empty() => Exchange::Rebalance,
                    keys => Exchange::Hash { keys },
                }
            }
            // Barriers overtake rows only in exchanges, so the results of a window or a join must reach a slow sink
            // through one. Restored in-flight rows keep their order per key only in a hash exchange.
            NodeKind::Sink(sink)
                if options.unaligned_after_ms().is_some()
                    && !sink.updating
                    && !narrow
                    && (!alone || follows_keyed_node(nodes, *from)) =>
            {
                match sink.record_key(&node.columns) {
                    keys if keys.is_empty() => Exchange::Forward,
                    keys => Exchange::Hash { keys },
                }
            }
            NodeKind::Sink(_) if !alone => Exchange::Forward,
            kind => match kind.keys(*number) {
                // The input is already partitioned by these keys.
                Some(keys)
                    if alone
                        && *output == Output::Main
                        && single.contains(from) == single.contains(&index)
                        && placed_by(nodes, *from).as_deref() == Some(keys) =>
                {
                    Exchange::Chained
                }
                Some(keys) => Exchange::Hash { keys: keys.to_vec() },
                None => {
                    if single.contains(from) {
                        single.insert(index);
                    }
                    Exchange::Chained
                }
            },
        };
        edges.push(Edge { from: ids[from], output: *output, to: ids[&index], input: *number, exchange });
    }
    edges
}

/// Returns whether a node has keyed state, or is chained to a node that has.
fn follows_keyed_node(nodes: &[Node], index: usize) -> bool {
    let mut upstream = std::iter::successors(Some(&nodes[index]), |node| Some(&nodes[node.inputs.first()?.from]));
    upstream.any(|node| node.kind.keys(0).is_some())
}

/// Returns whether a node runs as one subtask regardless of the job's parallelism.
fn is_single(node: &NodeKind) -> bool {
    match node {
        NodeKind::TemporalFilter { is_serial: true, .. } => true,
        NodeKind::Source(table) => table.is_read_in_order() || table.has_change_rows,
        node => node.keys(0).is_some_and(<[usize]>::is_empty),
    }
}

/// Returns the maximum parallelism that a sink table sets with `sink.parallelism`.
fn sink_parallelism(node: &NodeKind) -> Option<Parallelism> {
    let NodeKind::Sink(sink) = node else { return None };
    let most = sink.table.connector.integer("sink.parallelism", 0).ok()?;
    Parallelism::new(u32::try_from(most).ok()?).ok()
}
