//! Infers, as Flink does, which kinds of changes each dataflow node produces and which its consumers require.
//!
//! The first pass runs from the sources to the sinks. It derives the changes that each node may emit and its upsert
//! key, and fails if a node cannot consume its input. The changes of a row stay in order only if they all take the same
//! path, and only then may a row be replaced by key. Otherwise a delete may arrive after the insert that followed it,
//! so rows must be retracted by their full content.
//!
//! The second pass runs from the sinks to the sources. It determines whether any consumer needs update-before rows; if
//! none does, the node does not emit them. If one consumer needs them, all consumers of that node receive them.

mod final_rows;
mod identity;
mod keys;
mod replay;
pub(super) mod row_keys;
mod volatile;

use sqlparser::tokenizer::Location;
use weir_types::changelog::Takes;
use weir_types::dead_letters::ErrorMode;
use weir_types::graph::{
    ChangeConversion, JobOptions, JoinKind, Output, OverMode, OverSpec, RankSpec, RowChanges, TimeBounds,
};
use weir_types::{Error, Result};

use super::node::{EachKind, EachNode, Input, JoinNode, Node, NodeKind, SinkNode};
use crate::error::{invalid, unsupported};
use crate::relations::simplify::can_fail;
use crate::relations::{Table, columns_of};
use keys::StandsFor;
use volatile::VolatileColumns;

pub(super) use final_rows::{versioned_nodes, with_final_rows};
pub(super) use identity::add_identity_columns;
pub(super) use volatile::necessary_stores;

/// The changelog properties of a node's output.
#[derive(Clone, Debug, Default)]
struct Produced {
    updates: bool,
    deletes: bool,
    /// The columns that uniquely identify a row, if any.
    upsert_key: Option<Vec<usize>>,
    /// Whether all changes with the same upsert key come from one subtask, in order.
    in_order: bool,
    /// The index of the node that introduced the updates or deletes.
    origin: Option<usize>,
}

impl Produced {
    fn is_inserts(&self) -> bool {
        !self.updates && !self.deletes
    }

    /// Returns whether changes stay in order after partitioning by `keys`, which requires that all changes with the
    /// same upsert key go to the same subtask. Always true for append-only output.
    fn stays_in_order(&self, keys: &[usize]) -> bool {
        let within = |upsert_key: &Vec<usize>| keys.iter().all(|key| upsert_key.contains(key));
        self.is_inserts() || (self.in_order && self.upsert_key.as_ref().is_some_and(within))
    }

    /// Returns the upsert key if rows can still be replaced by that key after partitioning by `keys`.
    fn upserts_within(&self, keys: &[usize]) -> Option<Vec<usize>> {
        self.upsert_key.clone().filter(|_| self.stays_in_order(keys))
    }
}

/// The means by which the changes of a node's output identify their rows.
pub(super) struct RowIdentity {
    pub(super) is_updating: bool,
    /// The upsert key, unless it has a volatile column.
    pub(super) key: Option<Vec<usize>>,
    /// Whether the changes of each key are in order.
    pub(super) is_in_order: bool,
    /// The columns in which a retraction may differ from its row.
    pub(super) volatile: Vec<usize>,
}

impl RowIdentity {
    pub(super) fn of(nodes: &[Node], index: usize) -> Self {
        let produced = produced_by(nodes, keys::distinct);
        let volatile = VolatileColumns::of(nodes, &produced);
        Self {
            is_updating: !produced[index].is_inserts(),
            key: volatile.stable_key(index, &produced).map(<[usize]>::to_vec),
            is_in_order: produced[index].in_order,
            volatile: volatile.entering(&[Input::only(index)], 0),
        }
    }
}

/// Infers the changelog modes and stores them in the nodes that depend on them. Returns warnings for the user.
///
/// # Errors
/// `INVALID_SQL` if a sink cannot consume the changes that it would receive.
pub(crate) fn infer(nodes: &mut [Node], options: &JobOptions) -> Result<Vec<String>> {
    let mut produced: Vec<Produced> = Vec::with_capacity(nodes.len());
    for index in 0..nodes.len() {
        let node = produce(nodes, &produced, index, keys::distinct)?;
        produced.push(node);
    }
    let mut needed = needed_before(nodes, &produced, options);
    let volatile = VolatileColumns::of(nodes, &produced);
    let mut warnings = volatile.warnings(nodes, &produced);
    let mut logging_sinks = Vec::new();
    if options.checkpoint_interval_ms.is_some() {
        logging_sinks = replay::request_old_rows(nodes, &produced, &mut needed);
    } else {
        warnings.extend(nodes.iter().filter_map(|node| replay::obsolete_rows_warning(nodes, node, &produced)));
    }
    for (index, (node, update_before)) in nodes.iter_mut().zip(needed).enumerate() {
        let updating =
            node.inputs.iter().any(|input| input.output == Output::Main && !produced[input.from].is_inserts());
        match &mut node.kind {
            NodeKind::Join(join) => {
                for (number, retracting) in join.retracting.iter_mut().enumerate() {
                    *retracting = !merged(&node.inputs, &produced, number).is_inserts();
                }
                join.volatile = [0, 1].map(|number| volatile.entering(&node.inputs, number));
                // Rows that may be retracted at any time must be kept indefinitely, so time bounds do not apply.
                let has_versions = join.has_versions();
                join.bounds = join.bounds.filter(|_| join.retracting == [false; 2] || has_versions);
            }
            NodeKind::Group(group) => {
                // The group of a window is removed in the same way as a group whose rows have all been retracted.
                group.retracting = updating || group.window_end.is_some();
                group.update_before = update_before;
            }
            NodeKind::Rank(rank) => {
                rank.input = row_changes(&produced, &volatile, &node.inputs, &rank.keys);
                rank.update_before = update_before;
                // The rows of a window are final only if the input has no retractions.
                rank.window_end = rank.window_end.filter(|_| !updating);
            }
            NodeKind::Over(over) => {
                if updating || matches!(over.mode, OverMode::Updates { .. }) {
                    let input = row_changes(&produced, &volatile, &node.inputs, &over.keys);
                    over.mode = OverMode::Updates { input, update_before };
                }
            }
            NodeKind::Sink(sink) => {
                sink.updating = updating;
                sink.ignores_update_before = logging_sinks.contains(&index);
                sink.volatile = volatile.entering(&node.inputs, 0);
            }
            NodeKind::Conversion(ChangeConversion::ToRows { key }) => {
                let stable = node.inputs.first().and_then(|input| volatile.stable_key(input.from, &produced));
                *key = stable.unwrap_or_default().to_vec();
            }
            NodeKind::Source(_)
            | NodeKind::Conversion(ChangeConversion::FromRows { .. })
            | NodeKind::Calc { .. }
            | NodeKind::Window(_)
            | NodeKind::Pattern(_)
            | NodeKind::TemporalFilter { .. }
            | NodeKind::Call(_)
            | NodeKind::Correlate(_) => {}
        }
    }
    Ok(warnings)
}

/// Returns the upsert key of each node, or `None` for a node that is append-only or has no key.
pub(crate) fn upsert_keys(nodes: &[Node]) -> Vec<Option<Vec<usize>>> {
    // Do not track keys through casts here, because the result determines which columns are stored in state.
    produced_by(nodes, keys::same)
        .into_iter()
        .map(|node| node.upsert_key.clone().filter(|_| !node.is_inserts()))
        .collect()
}

/// Derives the output properties of all nodes, ignoring errors, which `infer` reports later.
fn produced_by(nodes: &[Node], stands_for: StandsFor) -> Vec<Produced> {
    let mut produced: Vec<Produced> = Vec::with_capacity(nodes.len());
    for index in 0..nodes.len() {
        let node = produce(nodes, &produced, index, stands_for).unwrap_or_default();
        produced.push(node);
    }
    produced
}

/// Returns the sinks that write by PRIMARY KEY but may receive the changes of a key out of order, because the changes
/// come from several subtasks or several rows share the key.
pub(crate) fn out_of_order(nodes: &[Node]) -> Vec<usize> {
    let produced = produced_by(nodes, keys::distinct);
    let is_unordered = |index: &usize| {
        let NodeKind::Sink(sink) = &nodes[*index].kind else { return false };
        let input = merged(&nodes[*index].inputs, &produced, 0);
        let key = sink.key_columns();
        let in_order =
            input.in_order && input.upsert_key.is_some_and(|own| own.iter().all(|column| key.contains(column)));
        sink.is_keyed() && (input.updates || input.deletes) && !in_order
    };
    (0..nodes.len()).filter(is_unordered).collect()
}

/// Returns how a single-input node receives changes. It can treat them as upserts if its partitioning `keys` are part
/// of the upsert key, so that they stay in order.
fn row_changes(produced: &[Produced], volatile: &VolatileColumns, inputs: &[Input], keys: &[usize]) -> RowChanges {
    if inputs.iter().all(|input| produced[input.from].is_inserts()) {
        return RowChanges::Inserts;
    }
    if let [input] = inputs
        && let Some(key) = produced[input.from].upserts_within(keys)
    {
        return RowChanges::Upserts(key);
    }
    let volatile = volatile.entering(inputs, 0);
    if volatile.is_empty() { RowChanges::Retracts } else { RowChanges::RetractsVolatile(volatile) }
}

/// Returns the combined changelog properties of all edges into input `number` of a node.
fn merged(inputs: &[Input], produced: &[Produced], number: usize) -> Produced {
    let several: Vec<&Input> = inputs.iter().filter(|input| input.number == number).collect();
    match several.as_slice() {
        // Late rows are the unchanged input of a window, which is append-only.
        [] | [Input { output: Output::Late | Output::DeadLetters, .. }] => Produced::default(),
        [Input { from, output: Output::Main, .. }] => produced[*from].clone(),
        several => {
            let inputs = || several.iter().map(|input| &produced[input.from]);
            Produced {
                updates: inputs().any(|input| input.updates),
                deletes: inputs().any(|input| input.deletes),
                upsert_key: None,
                in_order: false,
                origin: inputs().find_map(|input| input.origin),
            }
        }
    }
}

/// Derives the output of a join, which emits inserts and deletes but no updates. Its upsert key combines those of both
/// inputs, or is that of one input if the other has at most one row per join key.
fn joined(nodes: &[Node], join: &JoinNode, inputs: [&Produced; 2], index: usize) -> Result<Produced> {
    if join.has_versions() {
        return as_of(nodes, join, inputs);
    }
    let changing = inputs.into_iter().find(|input| !input.is_inserts());
    let appends = matches!(join.kind, JoinKind::Inner | JoinKind::Semi) || join.bounds.is_some();
    let deletes = changing.is_some() || !appends;
    let width = join.meanings[0].len();
    let place = |number: usize, column: usize| {
        let column = column + if number == 0 { 0 } else { width };
        join.output.iter().position(|output| *output == column)
    };
    // An upsert key survives only if it contains the join key, so that its changes pass through one subtask in order.
    let key = |number: usize| {
        let key = inputs[number].upsert_key.as_ref()?;
        join.keys[number].iter().all(|column| key.contains(column)).then_some((number, key))
    };
    let single = |number: usize| {
        inputs[number]
            .upsert_key
            .as_ref()
            .is_some_and(|key| key.iter().all(|column| join.keys[number].contains(column)))
    };
    let of = |(number, key): (usize, &Vec<usize>)| {
        key.iter().map(|column| place(number, *column)).collect::<Option<Vec<_>>>()
    };
    let upsert_key = match (key(0), key(1)) {
        (Some(left), _) if join.kind.is_filter() || (single(1) && !join.kind.pads(1)) => of(left),
        (_, Some(right)) if single(0) && !join.kind.pads(0) && !join.kind.is_filter() => of(right),
        (Some(left), Some(right)) if join.kind == JoinKind::Inner => {
            of(left).zip(of(right)).map(|(left, right)| [left, right].concat())
        }
        _ => None,
    };
    // A time-bounded join preserves event time. Keep the input's origin, so that errors of downstream event-time
    // operators name the updating table.
    let bounded = join.bounds.is_some_and(|bounds| !matches!(bounds, TimeBounds::Until { .. }));
    let origin = changing.filter(|_| bounded).map_or(Some(index), |input| input.origin);
    let in_order = inputs.iter().all(|input| input.in_order || input.is_inserts());
    Ok(Produced { updates: false, deletes, upsert_key, in_order, origin: origin.filter(|_| deletes) })
}

/// Derives the output of a temporal join. Each left row is joined once, with the version valid at its time; later
/// changes to that version have no effect.
fn as_of(nodes: &[Node], join: &JoinNode, [left, right]: [&Produced; 2]) -> Result<Produced> {
    let is_version = |column: &usize| join.keys[1].contains(column);
    // An updating right input must be unique on the join key. Otherwise deleting one row would expose another.
    if !right.is_inserts() && !right.upsert_key.as_ref().is_some_and(|key| key.iter().all(is_version)) {
        let what = "an event time temporal join on columns other than the PRIMARY KEY";
        return Err(over_changes(nodes, right, what, "Join the table itself."));
    }
    let place = |column: &usize| join.output.iter().position(|output| output == column);
    let upsert_key = left.upsert_key.as_ref().and_then(|key| key.iter().map(place).collect());
    let in_order = left.stays_in_order(&join.keys[0]);
    Ok(Produced { updates: false, deletes: !left.is_inserts(), upsert_key, in_order, origin: left.origin })
}

/// Derives the output properties of a node from those of its upstream nodes.
fn produce(nodes: &[Node], produced: &[Produced], index: usize, stands_for: StandsFor) -> Result<Produced> {
    let node = &nodes[index];
    let input = merged(&node.inputs, produced, 0);
    Ok(match &node.kind {
        NodeKind::Source(table) => {
            let changes = table.brings();
            let declared = (!table.primary_key.is_empty()).then(|| table.primary_key.clone());
            let upsert_key = table.stored.as_ref().map_or(declared, |stored| stored.key.clone());
            let origin = (!changes.is_inserts()).then_some(index);
            let in_order = table.has_rows_in_order();
            Produced { updates: changes.update_after, deletes: changes.delete, upsert_key, in_order, origin }
        }
        NodeKind::Calc { exprs, .. } => {
            let columns = node.inputs.first().map_or(&[][..], |input| nodes[input.from].columns.as_slice());
            let upsert_key = input.upsert_key.as_ref().and_then(|key| keys::passed_on(key, exprs, columns, stands_for));
            Produced { upsert_key, ..input }
        }
        // A rank follows that stores the results.
        NodeKind::Correlate(each) if each.is_database_key_lookup() && !input.is_inserts() => {
            let position = |column: &usize| each.input_columns.iter().position(|passed| passed == column);
            let upsert_key = input.upsert_key.as_ref().and_then(|key| key.iter().map(position).collect());
            Produced { upsert_key, ..input }
        }
        // A retraction might match different rows of the lookup table than the original row did.
        NodeKind::Correlate(EachNode { what: EachKind::Lookup { table, .. }, .. }) if !input.is_inserts() => {
            return Err(updating_lookup(table));
        }
        NodeKind::Call(call) => {
            let position = |column: &usize| call.input_columns.iter().position(|passed| passed == column);
            let upsert_key = input.upsert_key.as_ref().and_then(|key| key.iter().map(position).collect());
            Produced { upsert_key, ..input }
        }
        NodeKind::Conversion(conversion) => {
            let changes = conversion.changelog();
            let origin = (!changes.is_inserts()).then_some(index);
            let upsert_key = match conversion {
                ChangeConversion::FromRows { key, .. } if !key.is_empty() => Some(key.clone()),
                _ => None,
            };
            let in_order = upsert_key.is_some();
            Produced { updates: changes.update_after, deletes: changes.delete, upsert_key, in_order, origin }
        }
        // One input row may produce several output rows.
        NodeKind::Correlate(_) => Produced { upsert_key: None, ..input },
        // Watermarks do not pass an updating aggregate, so these changes come from a table. Only session and
        // processing-time windows get here; other windows over changes are planned as group aggregates.
        NodeKind::Window(_) if !input.is_inserts() => {
            let hint = "TUMBLE, HOP and CUMULATE over event time accept updating input.";
            return Err(over_changes(nodes, &input, "this kind of window", hint));
        }
        NodeKind::Pattern(pattern) if !input.is_inserts() => {
            let hint = "Match the rows before they are aggregated or joined, or aggregate them over a window.";
            return Err(unsupported(pattern.at, "MATCH_RECOGNIZE over rows that are updated or deleted", hint));
        }
        NodeKind::Window(_) | NodeKind::Pattern(_) => Produced::default(),
        NodeKind::Group(group) if group.window_end.is_some() && !group.emits_early => Produced::default(),
        NodeKind::Group(group) => {
            let updates = !group.calls.is_empty();
            let deletes = !input.is_inserts();
            let upsert_key = Some((0..group.keys.len()).collect());
            let origin = (updates || deletes).then_some(index);
            Produced { updates, deletes, upsert_key, in_order: true, origin }
        }
        NodeKind::TemporalFilter { keys, .. } => {
            // The rows of an append-only table may repeat its key, which is not enforced.
            let upsert_key = input.upsert_key.clone().filter(|_| !input.is_inserts());
            Produced {
                updates: false,
                deletes: true,
                upsert_key,
                in_order: input.stays_in_order(keys),
                origin: Some(index),
            }
        }
        NodeKind::Rank(rank) if rank.at_end => Produced::default(),
        NodeKind::Rank(rank) => {
            let input_changes = if input.is_inserts() { RowChanges::Inserts } else { RowChanges::Retracts };
            let window_end = rank.window_end.filter(|_| input.is_inserts());
            let changes = RankSpec { input: input_changes, window_end, ..rank.clone() }.changelog();
            let place = rank.rank_column.then(|| nodes[index].columns.len() - 1);
            let (upsert_key, in_order) = match (rank.updates_places(), rank.is_single()) {
                (true, false) => (Some(rank.keys.iter().copied().chain(place).collect()), true),
                (true, true) => (Some(rank.keys.clone()), true),
                _ => (input.upsert_key.clone(), input.stays_in_order(&rank.keys)),
            };
            let origin = (!changes.is_inserts()).then_some(index);
            Produced { updates: changes.update_after, deletes: changes.delete, upsert_key, in_order, origin }
        }
        NodeKind::Over(over) => {
            let updates = !input.is_inserts() || matches!(over.mode, OverMode::Updates { .. });
            let deletes = !input.is_inserts();
            let in_order = input.stays_in_order(&over.keys);
            Produced { updates, deletes, in_order, origin: updates.then_some(index), ..input }
        }
        NodeKind::Join(join) => joined(nodes, join, [&input, &merged(&node.inputs, produced, 1)], index)?,
        NodeKind::Sink(sink) => {
            if sink.table.connector.takes() == Takes::Inserts {
                refuse(nodes, &input, sink)?;
            }
            input
        }
    })
}

/// Returns the error for a lookup join that does not support its updating input.
pub(super) fn updating_lookup(table: &Table) -> Error {
    let what = format!("a lookup join with table {} for rows that are updated or deleted", table.name);
    let hint = if table.kind().descriptor().queries_by_key {
        "Declare the table's PRIMARY KEY and join on all of its columns, or join without FOR SYSTEM_TIME AS OF."
    } else {
        "Do the lookup before aggregating, or join the table without FOR SYSTEM_TIME AS OF."
    };
    unsupported(table.location, what, hint)
}

/// Rejects updates and deletes at an append-only sink.
fn refuse(nodes: &[Node], input: &Produced, sink: &SinkNode) -> Result<()> {
    let changes = match (input.updates, input.deletes) {
        (false, false) => return Ok(()),
        (true, false) => "update",
        (false, true) => "delete",
        (true, true) => "update and delete",
    };
    let origin = input.origin.ok_or_else(|| Error::internal("changes without an origin"))?;
    let message = format!(
        "table sink {} doesn't support consuming {changes} changes which is produced by node {}",
        sink.table.name,
        name(nodes, origin)
    );
    let hint = sink.table.kind().descriptor().upsert_hint.unwrap_or(
        "Aggregate over a window, or write upserts (a PRIMARY KEY with upsert-kafka, or with 'changelog.mode' = \
         'upsert' on a stream), or use 'format' = 'debezium-json'.",
    );
    let is_stream =
        |node: &Node| matches!(&node.kind, NodeKind::Source(table) if !table.kind().is_bounded(&table.connector));
    let mut hint =
        format!("{hint} To append each change as a row with a column op, select from TO_CHANGELOG((SELECT …)).");
    if !nodes.iter().any(is_stream) {
        hint += " To write only the final result, SET 'execution.runtime-mode' = 'batch'.";
    }
    Err(invalid(sink.at, message).with_hint(hint))
}

/// Returns whether the upsert key consists of exactly the columns in `key`.
fn has_key(produced: &Produced, key: &[usize]) -> bool {
    let within = |one: &[usize], other: &[usize]| one.iter().all(|column| other.contains(column));
    produced.upsert_key.as_ref().is_some_and(|upsert_key| within(upsert_key, key) && within(key, upsert_key))
}

/// Creates the error for a time-based operation that does not support its updating input.
fn over_changes(nodes: &[Node], input: &Produced, what: &str, hint: &str) -> Error {
    match input.origin.map(|origin| &nodes[origin].kind) {
        Some(NodeKind::Source(table)) => unsupported(
            table.location,
            format!("{what} over table {}, whose rows are updated and deleted,", table.name),
            hint,
        ),
        Some(_) => {
            let origin = input.origin.unwrap_or_default();
            let at = nodes[origin].columns.iter().find_map(|column| column.at);
            let what = format!("{what} over the updating output of {}", name(nodes, origin));
            unsupported(at.unwrap_or(Location { line: 1, column: 1 }), what, hint)
        }
        None => Error::internal(format!("{what} over an updating input")),
    }
}

/// Returns the name of a node for use in messages.
pub(super) fn name(nodes: &[Node], index: usize) -> String {
    let columns = |list: &[usize]| {
        let names = list.iter().map(|column| nodes[index].columns[*column].name.as_str());
        names.collect::<Vec<_>>().join(", ")
    };
    match &nodes[index].kind {
        NodeKind::Group(group) => {
            format!("GroupAggregate(groupBy=[{}])", columns(&(0..group.keys.len()).collect::<Vec<_>>()))
        }
        NodeKind::Rank(rank) if rank.is_deduplicate() => format!("Deduplicate(key=[{}])", columns(&rank.keys)),
        NodeKind::Rank(rank) => format!("Rank(partitionBy=[{}])", columns(&rank.keys)),
        NodeKind::Over(over) => format!("OverAggregate(partitionBy=[{}])", columns(&over.keys)),
        NodeKind::Source(table) => format!("TableSourceScan({})", table.name),
        NodeKind::Calc { .. } => "Calc".to_owned(),
        NodeKind::Window(_) => "WindowAggregate".to_owned(),
        NodeKind::Pattern(_) => "Match".to_owned(),
        NodeKind::TemporalFilter { .. } => "TemporalFilter".to_owned(),
        NodeKind::Join(join) => format!("Join(joinType=[{:?}Join])", join.kind),
        NodeKind::Correlate(each) => each.name(),
        NodeKind::Conversion(conversion) => conversion.name().to_owned(),
        NodeKind::Call(_) => "Call".to_owned(),
        NodeKind::Sink(sink) => format!("Sink({})", sink.table.name),
    }
}

/// Returns for each node whether its rows derive from a table whose failed rows do not fail the job.
fn skips_failed_rows(nodes: &[Node]) -> Vec<bool> {
    let mut skips: Vec<bool> = Vec::with_capacity(nodes.len());
    for node in nodes {
        skips.push(match &node.kind {
            NodeKind::Source(table) => table.connector.error_mode() != ErrorMode::Fail,
            _ => node.inputs.iter().any(|input| skips[input.from]),
        });
    }
    skips
}

/// Returns for each node whether a downstream consumer needs update-before rows.
fn needed_before(nodes: &[Node], produced: &[Produced], options: &JobOptions) -> Vec<bool> {
    let skips_failed_rows =
        if options.table_group.is_some() { vec![true; nodes.len()] } else { skips_failed_rows(nodes) };
    let mut needed = vec![false; nodes.len()];
    for (index, node) in nodes.iter().enumerate().rev() {
        for Input { from, output, number } in &node.inputs {
            let input = &produced[*from];
            if *output == Output::Late || !input.updates {
                continue;
            }
            needed[*from] |= match &node.kind {
                // If the new row of an update is skipped, its old row must still be retracted.
                NodeKind::Call(_) if skips_failed_rows[index] => true,
                NodeKind::Calc { predicate, exprs }
                    if skips_failed_rows[index] && predicate.iter().chain(exprs).any(can_fail) =>
                {
                    true
                }
                // An updated row that no longer passes the filter must be retracted, unless the filter reads only the
                // upsert key.
                NodeKind::Calc { predicate: Some(predicate), .. } => {
                    let mut by_key = true;
                    columns_of(predicate, &mut |column| {
                        by_key &= input.upsert_key.as_ref().is_some_and(|key| key.contains(&column));
                    });
                    needed[index] || !by_key
                }
                NodeKind::Calc { predicate: None, .. } | NodeKind::Call(_) => needed[index],
                // If an update can change the table's key, the sink needs the old row in order to delete it.
                NodeKind::Sink(sink) => match sink.table.connector.takes() {
                    Takes::Inserts => false,
                    Takes::AllButUpdateBefore => {
                        sink.table.kind().writes_upserts(&sink.table.connector) && !has_key(input, &sink.key_columns())
                    }
                    Takes::All => true,
                },
                NodeKind::Rank(RankSpec { keys, .. }) | NodeKind::Over(OverSpec { keys, .. }) => {
                    node.inputs.len() > 1 || input.upserts_within(keys).is_none()
                }
                // A version is valid until the next one replaces it, so the versioned input needs no update-before.
                NodeKind::Join(join) => *number == 0 || !join.has_versions(),
                NodeKind::Group(_)
                | NodeKind::Window(_)
                | NodeKind::Pattern(_)
                | NodeKind::TemporalFilter { .. }
                | NodeKind::Source(_)
                | NodeKind::Conversion(_)
                | NodeKind::Correlate(_) => true,
            };
        }
    }
    needed
}
