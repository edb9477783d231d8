//! Keeps a TTL from breaking the keys of sinks and materialized tables.
//!
//! An operator that has forgotten a table's row cannot retract the results of that row. Its state therefore
//! expires only if every keyed table after it can replace and delete those results by key.

use std::collections::BTreeSet;

use datafusion::common::tree_node::TreeNode;
use datafusion::logical_expr::Expr;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{InputRules, JobOptions, RankSpec, RowChanges, join_side};
use weir_types::ids::OperatorUid;

use crate::lower::changelog::row_keys::{RowKeys, RowOrigin};
use crate::lower::node::{Input, JoinNode, Node, NodeKind};
use crate::lower::{changelog, materialized_state_uids};
use crate::relations::columns_of;
use crate::relations::simplify::can_fail;
use crate::settings::PRESERVE_KEYS;

/// What a node still knows about a result whose state has expired.
struct LateChange {
    /// The output columns that have their old values.
    known: BTreeSet<usize>,
    /// Whether the change may be a delete with placeholders in the other columns, perhaps of a row that was never emitted.
    has_placeholders: bool,
}

impl LateChange {
    fn knows<'a>(&self, columns: impl IntoIterator<Item = &'a usize>) -> bool {
        columns.into_iter().all(|column| self.known.contains(column))
    }

    fn unknown_operands(&self, expr: &Expr) -> Vec<usize> {
        let mut unknown = Vec::new();
        columns_of(expr, &mut |column| unknown.extend(Some(column).filter(|column| !self.known.contains(column))));
        unknown
    }

    fn after(&self, node: &Node, is_known: impl Fn(usize) -> bool) -> Self {
        Self { known: (0..node.columns.len()).filter(|column| is_known(*column)).collect(), ..*self }
    }
}

/// Where the rows of a node end up without being aggregated.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    None,
    KeyedTable,
    /// A materialized table that only an exact retraction can remove a row from.
    KeylessTable,
}

/// The properties of a job's nodes that decide whether their state can expire.
struct KeyFlow<'a> {
    nodes: &'a [Node],
    row_keys: RowKeys<'a>,
    /// The most demanding target of each node.
    targets: Vec<Target>,
}

/// Makes operators replace and delete rows by key, and removes the TTLs for which that is not enough. Returns warnings.
///
/// The operators in `expired` get these rules even without a TTL, because the rows that they have forgotten can still change.
pub(super) fn preserve_keys(
    nodes: &[Node],
    options: &mut JobOptions,
    expired: &BTreeSet<OperatorUid>,
    may_keep_state: bool,
) -> Vec<String> {
    let flow = KeyFlow::of(nodes);
    let mut warnings = Vec::new();
    let mut follows_expiry = vec![false; nodes.len()];
    for (index, node) in nodes.iter().enumerate() {
        let uid = node.uid.clone().unwrap_or_default();
        let mut expiring = match &node.kind {
            NodeKind::Join(join) if join.bounds.is_none() => vec![join_side(&uid, 0), join_side(&uid, 1)],
            NodeKind::Join(join) if join.has_versions() => vec![join_side(&uid, 1)],
            NodeKind::Rank(_) | NodeKind::Group(_) | NodeKind::Over(_) => vec![uid.clone()],
            _ => Vec::new(),
        };
        expiring.retain(|state| options.state_ttl_ms(state).is_some());
        let has_expired = expired.contains(&uid);
        let joined_table = flow.table_joined_with_events(index);
        let forwards_deletes = match flow.row_keys.origins[index] {
            _ if expiring.is_empty() && !has_expired => Some([false; 2]),
            _ if joined_table.is_some() && flow.targets[index] == Target::KeylessTable => None,
            _ if joined_table.is_some_and(|number| flow.is_keyed_by_input(index, number)) => None,
            RowOrigin::Groups | RowOrigin::Table if flow.targets[index] == Target::KeylessTable => None,
            RowOrigin::Table if flow.targets[index] == Target::KeyedTable => flow.forwarded_deletes(index),
            _ => Some([false; 2]),
        };
        if forwards_deletes.is_none() && may_keep_state && !expiring.is_empty() {
            let has_hint = expiring.iter().any(|state| options.state_ttls.contains_key(state));
            warnings.push(warning(&changelog::name(nodes, index), flow.table_after(index), has_hint));
            if !has_hint {
                options.state_ttls.extend(expiring.drain(..).map(|state| (state, 0)));
            }
        }
        // Without the old version of a table's row, the join would add results for the new one beside those that it has emitted.
        if let Some(number) = joined_table.filter(|_| may_keep_state) {
            options.state_ttls.entry(join_side(&uid, number)).or_insert(0);
        }
        if has_expired && expiring.is_empty() {
            options.expiry_rules.entry(uid.clone()).or_default().had_ttl = true;
        }
        follows_expiry[index] =
            has_expired || !expiring.is_empty() || node.inputs.iter().any(|input| follows_expiry[input.from]);
        let inputs = [0, 1].map(|number| {
            let forwards_deletes = forwards_deletes.is_some_and(|forwards| forwards[number]);
            let consumer_keys = if forwards_deletes { flow.consumer_keys(index, number) } else { Vec::new() };
            InputRules { row_key: flow.stored_row_key(node, number), forwards_deletes, consumer_keys }
        });
        if follows_expiry[index] && inputs.iter().any(|rules| *rules != InputRules::default()) {
            options.expiry_rules.entry(uid).or_default().inputs = inputs;
        }
    }
    warnings
}

fn warning(name: &str, table: Option<&str>, has_hint: bool) -> String {
    let table = table.map_or_else(|| "a later table".to_owned(), |table| format!("the table {table}"));
    if has_hint {
        return format!(
            "with the STATE_TTL hint of {name}, a row that changes after it has expired can stay in {table} or appear twice"
        );
    }
    format!(
        "the TTL does not apply to {name}, because {table} could not replace or delete its expired rows by key; if rows \
         never change after the TTL, SET '{PRESERVE_KEYS}' = 'false'"
    )
}

/// Returns whether a rank keeps the row of each key that has arrived last.
fn keeps_last_arrival(rank: &RankSpec) -> bool {
    rank.newest_first && rank.order.is_empty()
}

impl<'a> KeyFlow<'a> {
    fn of(nodes: &'a [Node]) -> Self {
        let tables = Vec::from_iter(materialized_state_uids(nodes));
        let mut targets = vec![Target::None; nodes.len()];
        for (index, node) in nodes.iter().enumerate().rev() {
            let is_table = node.uid.as_ref().is_some_and(|uid| tables.contains(&uid));
            let target = match &node.kind {
                NodeKind::Group(_) if is_table => Target::KeylessTable,
                NodeKind::Sink(sink) if sink.is_keyed() || sink.table.is_materialized() => Target::KeyedTable,
                NodeKind::Group(_) | NodeKind::Window(_) | NodeKind::Pattern(_) | NodeKind::Conversion(_) => {
                    Target::None
                }
                _ => targets[index],
            };
            if matches!(node.kind, NodeKind::Sink(_)) {
                targets[index] = target;
            }
            // A new version changes no earlier result of a temporal join.
            let is_version =
                |input: &&Input| matches!(&node.kind, NodeKind::Join(join) if join.has_versions() && input.number == 1);
            for input in node.inputs.iter().filter(|input| !is_version(input)) {
                targets[input.from] = targets[input.from].max(target);
            }
        }
        Self { nodes, row_keys: RowKeys::of(nodes), targets }
    }

    /// Returns the name of a table that is the target of a node's rows.
    fn table_after(&self, index: usize) -> Option<&'a str> {
        if let NodeKind::Sink(sink) = &self.nodes[index].kind {
            return Some(&sink.table.name);
        }
        let consumers = (index + 1..self.nodes.len())
            .filter(|later| self.nodes[*later].inputs.iter().any(|input| input.from == index));
        self.table_after(consumers.max_by_key(|consumer| self.targets[*consumer])?)
    }

    /// Returns the key by which a node replaces the stored rows of an input, if it can.
    fn stored_row_key(&self, node: &Node, number: usize) -> Option<Vec<usize>> {
        let stores_rows = match &node.kind {
            NodeKind::Join(join) => join.bounds.is_none() && (number == 0 || !join.kind.is_filter()),
            NodeKind::Rank(rank) => !rank.at_end,
            _ => false,
        };
        self.row_keys.entering(node, number).filter(|_| stores_rows)
    }

    /// Returns the input with a table's rows, if a node joins them with rows that have no identity and a table stores the results.
    fn table_joined_with_events(&self, index: usize) -> Option<usize> {
        let node = &self.nodes[index];
        let is_regular = matches!(&node.kind, NodeKind::Join(join) if join.bounds.is_none() && !join.kind.is_filter());
        let is_wanted =
            is_regular && self.row_keys.origins[index] == RowOrigin::Events && self.targets[index] != Target::None;
        let table = node.inputs.iter().find(|input| self.row_keys.origins[input.from] == RowOrigin::Table);
        table.filter(|_| is_wanted).map(|input| input.number)
    }

    /// Returns whether the columns of a join's input make up the key of a table that stores its results.
    fn is_keyed_by_input(&self, index: usize, number: usize) -> bool {
        let NodeKind::Join(join) = &self.nodes[index].kind else { return false };
        let known = (0..join.output.len()).filter(|output| join.input_column(number, *output).is_some()).collect();
        self.reaches_key(index, &LateChange { known, has_placeholders: false })
    }

    fn reaches_key(&self, producer: usize, change: &LateChange) -> bool {
        weir_functions::budget::check();
        let consumers = self.nodes.iter().enumerate().skip(producer + 1);
        consumers.filter(|(_, node)| node.inputs.iter().any(|input| input.from == producer)).any(|(index, node)| {
            match &node.kind {
                NodeKind::Calc { exprs, .. } => self.reaches_key(
                    index,
                    &change.after(node, |column| change.unknown_operands(&exprs[column]).is_empty()),
                ),
                NodeKind::Rank(rank) if keeps_last_arrival(rank) => self.reaches_key(index, change),
                NodeKind::Sink(sink) => !sink.key_columns().is_empty() && change.knows(&sink.key_columns()),
                _ => false,
            }
        })
    }

    /// Returns the inputs whose deletes a node must forward so that its state can expire, or `None` if it cannot.
    fn forwarded_deletes(&self, index: usize) -> Option<[bool; 2]> {
        let node = &self.nodes[index];
        match &node.kind {
            NodeKind::Join(join) => self.forwarded_deletes_of_join(index, join),
            NodeKind::Rank(rank) if rank.newest_first && !rank.is_newest() && rank.window_end.is_none() => {
                let tombstones = node.columns.iter().position(|column| column.name == DELETED_COLUMN);
                let has_placeholders = tombstones.is_some() || rank.input != RowChanges::Inserts;
                let change =
                    LateChange { known: rank.keys.iter().copied().chain(tombstones).collect(), has_placeholders };
                self.is_applied(index, &change).then_some([has_placeholders, false])
            }
            // These operators do not know what they have emitted for a forgotten row, or how its change affects other rows.
            NodeKind::Rank(rank) if !rank.newest_first && !rank.passes_all_rows() && rank.window_end.is_none() => None,
            NodeKind::Over(_) => None,
            _ => Some([false; 2]),
        }
    }

    fn forwarded_deletes_of_join(&self, index: usize, join: &JoinNode) -> Option<[bool; 2]> {
        let node = &self.nodes[index];
        let is_applied = [0, 1].map(|number| {
            let known = (0..join.output.len()).filter(|output| join.input_column(number, *output).is_some()).collect();
            self.row_keys.identifies_results(node, join, number)
                && self.stored_row_key(node, number).is_some()
                && self.is_applied(index, &LateChange { known, has_placeholders: !join.kind.pads(number) })
        });
        // An outer join emits a result for each change anyway.
        is_applied.contains(&true).then(|| [0, 1].map(|number| is_applied[number] && !join.kind.pads(number)))
    }

    /// Returns the columns of a join's input, besides its row key, whose old values a late change needs to reach its row.
    fn consumer_keys(&self, index: usize, number: usize) -> Vec<usize> {
        let node = &self.nodes[index];
        let NodeKind::Join(join) = &node.kind else { return Vec::new() };
        let row_key = self.stored_row_key(node, number).unwrap_or_default();
        let is_needed = |column: &usize| {
            let is_known = |output: &usize| join.input_column(number, *output).is_some_and(|read| read != *column);
            let known = (0..join.output.len()).filter(is_known).collect();
            !self.is_applied(index, &LateChange { known, has_placeholders: false })
        };
        (0..join.meanings[number].len()).filter(|column| !row_key.contains(column)).filter(is_needed).collect()
    }

    /// Returns whether a late change of a node reaches the right row of every keyed table, and harms no other consumer.
    fn is_applied(&self, producer: usize, change: &LateChange) -> bool {
        weir_functions::budget::check();
        (producer + 1..self.nodes.len()).all(|index| {
            let mut inputs = self.nodes[index].inputs.iter().filter(|input| input.from == producer);
            inputs.all(|input| self.is_applied_by(index, input, change))
        })
    }

    fn is_applied_by(&self, index: usize, input: &Input, change: &LateChange) -> bool {
        let node = &self.nodes[index];
        let finds_row = || self.stored_row_key(node, input.number).is_some_and(|key| change.knows(&key));
        match &node.kind {
            _ if self.targets[index] == Target::None => !change.has_placeholders,
            NodeKind::Group(_) => !change.has_placeholders,
            NodeKind::Calc { predicate, exprs } => {
                predicate.iter().all(|predicate| change.unknown_operands(predicate).is_empty())
                    && exprs.iter().all(|expr| self.can_evaluate(expr, input, change))
                    && self.is_applied(
                        index,
                        &change.after(node, |column| change.unknown_operands(&exprs[column]).is_empty()),
                    )
            }
            NodeKind::Call(call) if !change.has_placeholders => {
                let is_known = |column: usize| call.input_columns.get(column).is_some_and(|read| change.knows([read]));
                self.is_applied(index, &change.after(node, is_known))
            }
            NodeKind::Join(join) => {
                // The key finds the other input's rows, so their columns are known.
                let is_known = |output| change.knows(&join.input_column(input.number, output));
                finds_row()
                    && !(change.has_placeholders && join.condition.iter().any(can_fail))
                    && self.is_applied(index, &change.after(node, is_known))
            }
            // These ranks pass on the retractions of rows that they do not have.
            NodeKind::Rank(rank) if keeps_last_arrival(rank) || rank.passes_all_rows() => {
                finds_row() && self.is_applied(index, change)
            }
            NodeKind::Rank(_) => finds_row(),
            NodeKind::Sink(sink) if sink.table.is_materialized() => true,
            NodeKind::Sink(sink) => {
                change.knows(&sink.key_columns())
                    && (!change.has_placeholders || sink.table.kind().writes_upserts(&sink.table.connector))
            }
            _ => false,
        }
    }

    /// Returns whether an expression cannot fail on the placeholders of a change. These are NULL where that is allowed.
    fn can_evaluate(&self, expr: &Expr, input: &Input, change: &LateChange) -> bool {
        let operands = change.unknown_operands(expr);
        let columns = &self.nodes[input.from].columns;
        let tests_null = |node: &Expr| match node {
            Expr::ScalarFunction(call) => ["$not_null", "coalesce", "ifnull"].contains(&call.func.name()),
            _ => matches!(node, Expr::Case(_)),
        };
        let is_null = operands.iter().all(|column| columns[*column].nullable)
            && !expr.exists(|node| Ok(tests_null(node))).unwrap_or(true);
        !change.has_placeholders || operands.is_empty() || !can_fail(expr) || is_null
    }
}
