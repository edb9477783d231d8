//! Which changes every node of the dataflow produces, and which it is asked for, as Flink infers them.
//!
//! Two passes. From the sources down: what may come out of a node, and by which columns its rows are told apart (its
//! upsert key); a node that cannot take what comes is an error. Only where all changes of a row go one way do they stay in order, so
//! that a row may be replaced by its key; elsewhere a delete may come behind the insert that followed it, and rows are taken back
//! as they were. From the sinks up: whether anybody needs the old version of
//! a row that changes; where nobody does, it is not made. A consumer that could do without takes it all the same, where
//! another one needs it.

mod identity;
mod keys;
mod volatile;

use sqlparser::tokenizer::Location;
use weir_types::changelog::Takes;
use weir_types::graph::{JobOptions, JoinKind, Output, OverMode, OverSpec, RankSpec, RowChanges, TimeBounds};
use weir_types::{Error, Result};

use super::node::{EachKind, EachNode, Input, JoinNode, Node, NodeKind, SinkNode};
use crate::error::{invalid, unsupported};
use crate::relations::columns_of;
use keys::StandsFor;
use volatile::VolatileColumns;

pub(super) use identity::add_identity_columns;

/// What comes out of a node.
#[derive(Clone, Debug, Default)]
struct Produced {
    updates: bool,
    deletes: bool,
    /// By which columns rows are told apart, if they are.
    upsert_key: Option<Vec<usize>>,
    /// All changes of the rows that share an upsert key come from one subtask, in their order.
    in_order: bool,
    /// Which node began with updates or deletes.
    origin: Option<usize>,
}

impl Produced {
    fn is_inserts(&self) -> bool {
        !self.updates && !self.deletes
    }

    /// Whether rows keep the order of their changes where they are placed by these columns: all that share the upsert key go to the
    /// same subtask then. A row that only comes, once, has no order to lose.
    fn stays_in_order(&self, keys: &[usize]) -> bool {
        let within = |upsert_key: &Vec<usize>| keys.iter().all(|key| upsert_key.contains(key));
        self.is_inserts() || (self.in_order && self.upsert_key.as_ref().is_some_and(within))
    }

    /// The upsert key, if rows that are placed by these columns may replace one another by it.
    fn upserts_within(&self, keys: &[usize]) -> Option<Vec<usize>> {
        self.upsert_key.clone().filter(|_| self.stays_in_order(keys))
    }
}

/// Finds out what flows where, and tells the nodes that depend on it. Returns warnings for the user.
///
/// # Errors
/// `INVALID_SQL` at a sink that cannot take what comes to it.
pub(crate) fn infer(nodes: &mut [Node]) -> Result<Vec<String>> {
    let mut produced: Vec<Produced> = Vec::with_capacity(nodes.len());
    for index in 0..nodes.len() {
        let node = produce(nodes, &produced, index, keys::distinct)?;
        produced.push(node);
    }
    let needed = needed_before(nodes, &produced);
    let volatile = VolatileColumns::of(nodes, &produced);
    let warnings = volatile.warnings(nodes, &produced);
    for (node, update_before) in nodes.iter_mut().zip(needed) {
        let updating =
            node.inputs.iter().any(|input| input.output == Output::Main && !produced[input.from].is_inserts());
        match &mut node.kind {
            NodeKind::Join(join) => {
                for (number, retracting) in join.retracting.iter_mut().enumerate() {
                    *retracting = !merged(&node.inputs, &produced, number).is_inserts();
                }
                join.volatile = [0, 1].map(|number| volatile.entering(&node.inputs, number));
                // Rows that may be taken back at any time are kept for good.
                let has_versions = join.has_versions();
                join.bounds = join.bounds.filter(|_| join.retracting == [false; 2] || has_versions);
            }
            NodeKind::Group(group) => {
                // A group of a window goes as one does whose rows are taken back.
                group.retracting = updating || group.window_end.is_some();
                group.update_before = update_before;
            }
            NodeKind::Rank(rank) => {
                rank.input = row_changes(&produced, &volatile, &node.inputs, &rank.keys);
                rank.update_before = update_before;
                // The rows of a window are final only if nothing is taken back.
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
                sink.volatile = volatile.entering(&node.inputs, 0);
            }
            NodeKind::Source(_)
            | NodeKind::Calc { .. }
            | NodeKind::Window(_)
            | NodeKind::Pattern(_)
            | NodeKind::Correlate(_) => {}
        }
    }
    Ok(warnings)
}

/// Tells nodes what the job's options say of how long state lives.
pub(crate) fn assign_state_ttls(nodes: &mut [Node], options: &JobOptions) {
    for node in nodes {
        let Some(uid) = &node.uid else { continue };
        match &mut node.kind {
            // Groups that will be forgotten keep their distinct values as those do that rows are taken back from: one by one, so that
            // they can go with their group.
            NodeKind::Group(group) if options.state_ttl_ms(uid).is_some() => {
                group.retracting |= group.calls.iter().any(|call| call.distinct);
            }
            // What an idle source brings later is not late for a join without bounds. And rows go in one way only.
            NodeKind::Join(join) if options.source_idle_timeout_ms > 0 || options.join_ttls_ms(uid) != [None; 2] => {
                join.bounds = join.bounds.filter(|bounds| !matches!(bounds, TimeBounds::Until { .. }));
            }
            _ => {}
        }
    }
}

/// For every node whose rows change, the columns by which they are told apart, if they are.
pub(crate) fn upsert_keys(nodes: &[Node]) -> Vec<Option<Vec<usize>>> {
    // No more than that: it decides which columns are in state.
    produced_by(nodes, keys::same)
        .into_iter()
        .map(|node| node.upsert_key.clone().filter(|_| !node.is_inserts()))
        .collect()
}

/// What comes out of nodes that may still be refused.
fn produced_by(nodes: &[Node], stands_for: StandsFor) -> Vec<Produced> {
    let mut produced: Vec<Produced> = Vec::with_capacity(nodes.len());
    for index in 0..nodes.len() {
        let node = produce(nodes, &produced, index, stands_for).unwrap_or_default();
        produced.push(node);
    }
    produced
}

/// The sinks of tables that are written by their PRIMARY KEY, while the query does not keep the changes of such a key in order: they
/// come from several subtasks, or several rows share it.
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

/// How the rows of a node's only input are taken back. Those of one upsert key come in order if they all have the key by
/// which the node places them.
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

/// What comes into an input of a node.
fn merged(inputs: &[Input], produced: &[Produced], number: usize) -> Produced {
    let several: Vec<&Input> = inputs.iter().filter(|input| input.number == number).collect();
    match several.as_slice() {
        // Late rows are as they came to a window, which takes inserts only.
        [] | [Input { output: Output::Late, .. }] => Produced::default(),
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

/// What a join produces: rows come and go. They are told apart by what tells the rows of both inputs apart; by that of one
/// alone, if the other has one row to a key.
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
    // Rows of one key go through one subtask: only there is the order of their changes kept.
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
    // Event time goes on behind a join that it bounds. Whoever goes by it is told which table's rows change.
    let bounded = join.bounds.is_some_and(|bounds| !matches!(bounds, TimeBounds::Until { .. }));
    let origin = changing.filter(|_| bounded).map_or(Some(index), |input| input.origin);
    let in_order = inputs.iter().all(|input| input.in_order || input.is_inserts());
    Ok(Produced { updates: false, deletes, upsert_key, in_order, origin: origin.filter(|_| deletes) })
}

/// What a join with versions produces: each left row once, with the version of its time. What becomes of a version later does not matter.
fn as_of(nodes: &[Node], join: &JoinNode, [left, right]: [&Produced; 2]) -> Result<Produced> {
    let is_version = |column: &usize| join.keys[1].contains(column);
    // Of rows that change, one of each key is a version: else one that is deleted would bring back another.
    if !right.is_inserts() && !right.upsert_key.as_ref().is_some_and(|key| key.iter().all(is_version)) {
        let what = "an event time temporal join on columns other than the PRIMARY KEY";
        return Err(over_changes(nodes, right, what, "Join the table itself."));
    }
    let place = |column: &usize| join.output.iter().position(|output| output == column);
    let upsert_key = left.upsert_key.as_ref().and_then(|key| key.iter().map(place).collect());
    let in_order = left.stays_in_order(&join.keys[0]);
    Ok(Produced { updates: false, deletes: !left.is_inserts(), upsert_key, in_order, origin: left.origin })
}

/// What a node produces, given what those above it do.
fn produce(nodes: &[Node], produced: &[Produced], index: usize, stands_for: StandsFor) -> Result<Produced> {
    let node = &nodes[index];
    let input = merged(&node.inputs, produced, 0);
    Ok(match &node.kind {
        NodeKind::Source(table) => {
            let changes = table.connector.brings();
            let upsert_key = (!table.primary_key.is_empty()).then(|| table.primary_key.clone());
            let origin = (!changes.is_inserts()).then_some(index);
            let in_order = table.has_rows_in_order();
            Produced { updates: changes.update_after, deletes: changes.delete, upsert_key, in_order, origin }
        }
        NodeKind::Calc { exprs, .. } => {
            let columns = node.inputs.first().map_or(&[][..], |input| nodes[input.from].columns.as_slice());
            let upsert_key = input.upsert_key.as_ref().and_then(|key| keys::passed_on(key, exprs, columns, stands_for));
            Produced { upsert_key, ..input }
        }
        // What is taken back would meet other rows of the table than it did when it came.
        NodeKind::Correlate(EachNode { what: EachKind::Lookup { table, .. }, .. }) if !input.is_inserts() => {
            let what = format!("a lookup join with table {} for rows that are updated or deleted", table.name);
            let hint = "Do the lookup before aggregating, or join the table without FOR SYSTEM_TIME AS OF.";
            return Err(unsupported(table.location, what, hint));
        }
        // Several rows may be found for one.
        NodeKind::Correlate(_) => Produced { upsert_key: None, ..input },
        // Watermarks do not pass an updating aggregate: only a table's own changes get here, and only to sessions and to windows of
        // the clock. Others are groups.
        NodeKind::Window(_) if !input.is_inserts() => {
            let hint = "TUMBLE, HOP and CUMULATE over event time accept updating input.";
            return Err(over_changes(nodes, &input, "this kind of window", hint));
        }
        NodeKind::Pattern(pattern) if !input.is_inserts() => {
            let hint = "Match the rows before they are aggregated or joined, or aggregate them over a window.";
            return Err(unsupported(pattern.at, "MATCH_RECOGNIZE over rows that are updated or deleted", hint));
        }
        NodeKind::Window(_) | NodeKind::Pattern(_) => Produced::default(),
        NodeKind::Group(group) if group.window_end.is_some() => Produced::default(),
        NodeKind::Group(group) => {
            let updates = !group.calls.is_empty();
            let deletes = !input.is_inserts();
            let upsert_key = Some((0..group.keys.len()).collect());
            let origin = (updates || deletes).then_some(index);
            Produced { updates, deletes, upsert_key, in_order: true, origin }
        }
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

/// Refuses updates and deletes at a sink that takes inserts only.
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
    let hint = "Aggregate over a window, or write with 'format' = 'debezium-json', or to print or blackhole.";
    Err(invalid(sink.at, message).with_hint(hint))
}

/// Whether rows are told apart by exactly these columns.
fn has_key(produced: &Produced, key: &[usize]) -> bool {
    let within = |one: &[usize], other: &[usize]| one.iter().all(|column| other.contains(column));
    produced.upsert_key.as_ref().is_some_and(|upsert_key| within(upsert_key, key) && within(key, upsert_key))
}

/// Refuses what goes by event time over a table whose rows change.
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

/// A node as messages name it.
fn name(nodes: &[Node], index: usize) -> String {
    let columns = |list: &[usize]| {
        let names = list.iter().map(|column| nodes[index].columns[*column].name.as_str());
        names.collect::<Vec<_>>().join(", ")
    };
    match &nodes[index].kind {
        NodeKind::Group(group) => {
            format!("GroupAggregate(groupBy=[{}])", columns(&(0..group.keys.len()).collect::<Vec<_>>()))
        }
        NodeKind::Rank(rank) => format!("Rank(partitionBy=[{}])", columns(&rank.keys)),
        NodeKind::Over(over) => format!("OverAggregate(partitionBy=[{}])", columns(&over.keys)),
        NodeKind::Source(table) => format!("TableSourceScan({})", table.name),
        NodeKind::Calc { .. } => "Calc".to_owned(),
        NodeKind::Window(_) => "WindowAggregate".to_owned(),
        NodeKind::Pattern(_) => "Match".to_owned(),
        NodeKind::Join(join) => format!("Join(joinType=[{:?}Join])", join.kind),
        NodeKind::Correlate(each) => each.name(),
        NodeKind::Sink(sink) => format!("Sink({})", sink.table.name),
    }
}

/// For every node, whether somebody behind it needs the old versions of rows that change.
fn needed_before(nodes: &[Node], produced: &[Produced]) -> Vec<bool> {
    let mut needed = vec![false; nodes.len()];
    for (index, node) in nodes.iter().enumerate().rev() {
        for Input { from, output, number } in &node.inputs {
            let input = &produced[*from];
            if *output == Output::Late || !input.updates {
                continue;
            }
            needed[*from] |= match &node.kind {
                // A row that no longer passes has to be taken back, unless it passes by its key.
                NodeKind::Calc { predicate: Some(predicate), .. } => {
                    let mut by_key = true;
                    columns_of(predicate, &mut |column| {
                        by_key &= input.upsert_key.as_ref().is_some_and(|key| key.contains(&column));
                    });
                    needed[index] || !by_key
                }
                NodeKind::Calc { predicate: None, .. } => needed[index],
                // A row whose table key changes leaves its old version behind, unless that is deleted.
                NodeKind::Sink(sink) => match sink.table.connector.takes() {
                    Takes::Inserts => false,
                    Takes::AllButUpdateBefore => {
                        sink.table.connector.is_upsert() && !has_key(input, &sink.key_columns())
                    }
                    Takes::All => true,
                },
                NodeKind::Rank(RankSpec { keys, .. }) | NodeKind::Over(OverSpec { keys, .. }) => {
                    node.inputs.len() > 1 || input.upserts_within(keys).is_none()
                }
                // A version lasts until the next one.
                NodeKind::Join(join) => *number == 0 || !join.has_versions(),
                NodeKind::Group(_)
                | NodeKind::Window(_)
                | NodeKind::Pattern(_)
                | NodeKind::Source(_)
                | NodeKind::Correlate(_) => true,
            };
        }
    }
    needed
}
