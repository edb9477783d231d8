//! Finds the key columns that follow event time, so that the watermark can free their keys. See [`KeyBound`].

use datafusion::logical_expr::Expr;
use weir_types::Result;
use weir_types::graph::{Frame, JobOptions, KeyBound, Output, OverMode};

use super::Encoder;
use crate::lower::changelog::RowIdentity;
use crate::lower::materialized_state_uids;
use crate::lower::node::{Node, NodeKind};
use crate::lower::temporal_filters::{clock_as, rising_with_clock};
use crate::relations::simplify::simplify;
use crate::relations::{Column, Origin, Role, Table, columns_of, substitute};

/// A column as a function of its row's event time, for which the clock stands.
type TimeFunction = Option<Expr>;

pub(super) fn assign(nodes: &[Node], options: &mut JobOptions, encode: Encoder) -> Result<()> {
    let tables = Vec::from_iter(materialized_state_uids(nodes).cloned());
    let mut functions: Vec<Vec<TimeFunction>> = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        functions.push(of_output(nodes, index, &functions)?);
        let Some(uid) = node.uid.clone().filter(|uid| !tables.contains(uid) && can_remove_keys(&node.kind)) else {
            continue;
        };
        for key in 0..node.kind.keys(0).map_or(0, <[usize]>::len) {
            let Some(of_time) = of_key(node, key, &functions).map(rising_with_clock).transpose()?.flatten() else {
                continue;
            };
            options.expiry_rules.entry(uid).or_default().key_bound = Some(KeyBound { key, of_time: encode(&of_time)? });
            break;
        }
    }
    Ok(())
}

fn can_remove_keys(kind: &NodeKind) -> bool {
    match kind {
        NodeKind::Group(group) => group.window_end.is_none(),
        NodeKind::Rank(rank) => rank.window_end.is_none() && !rank.at_end,
        NodeKind::Join(join) => join.bounds.is_none() && !join.kind.is_filter(),
        NodeKind::Over(over) => {
            !matches!(over.mode, OverMode::Updates { .. })
                && matches!(over.frame, Frame::Rows { preceding: None } | Frame::Range { preceding: None })
        }
        _ => false,
    }
}

/// Returns the function of an input column, if all inputs have the same. `column_of` returns its index in each input.
fn of_inputs(node: &Node, functions: &[Vec<TimeFunction>], column_of: impl Fn(usize) -> Option<usize>) -> TimeFunction {
    let mut all = node.inputs.iter().map(|input| {
        functions[input.from].get(column_of(input.number)?)?.as_ref().filter(|_| input.output == Output::Main)
    });
    let first = all.next()??;
    all.all(|other| other == Some(first)).then(|| first.clone())
}

fn of_key(node: &Node, key: usize, functions: &[Vec<TimeFunction>]) -> TimeFunction {
    of_inputs(node, functions, |number| node.kind.keys(number)?.get(key).copied())
}

/// A keyed operator changes a result only for a row with the same key, so its key columns keep their functions.
fn of_output(nodes: &[Node], index: usize, functions: &[Vec<TimeFunction>]) -> Result<Vec<TimeFunction>> {
    let node = &nodes[index];
    let is_append_only = !RowIdentity::of(&nodes[..=index], index).is_updating;
    let passed = |read: usize| of_inputs(node, functions, |_| Some(read));
    let of_column = |output: usize| {
        let own = &node.columns[output];
        Ok(match &node.kind {
            NodeKind::Calc { exprs, .. } => {
                let input = node.inputs.first().map_or(&[][..], |input| &nodes[input.from].columns);
                of_expression(&exprs[output], input, passed)?
            }
            _ if is_append_only && matches!(own.role, Role::Rowtime | Role::WindowTime | Role::WindowEnd) => {
                Some(clock_as(&own.data_type)?)
            }
            NodeKind::Source(table) if is_append_only => of_computed_column(table, output)?,
            NodeKind::Group(group) if group.window_end.is_none() => of_key(node, output, functions),
            NodeKind::Rank(rank) if rank.window_end.is_none() && (is_append_only || rank.keys.contains(&output)) => {
                passed(output)
            }
            NodeKind::Over(over) if is_append_only || over.keys.contains(&output) => passed(output),
            NodeKind::Call(call) => call.input_columns.get(output).copied().and_then(passed),
            NodeKind::Correlate(each) => each.input_columns.get(output).copied().and_then(passed),
            NodeKind::Join(join) if join.bounds.is_none() => (0..2).find_map(|number| {
                let read = join.input_column(number, output)?;
                of_key(node, join.keys[number].iter().position(|key| *key == read)?, functions)
            }),
            _ => None,
        })
    };
    (0..node.columns.len()).map(of_column).collect()
}

fn of_expression(expr: &Expr, input: &[Column], of_operand: impl Fn(usize) -> TimeFunction) -> Result<TimeFunction> {
    let mut reads = Vec::new();
    columns_of(expr, &mut |read| reads.push(read));
    let [read] = reads[..] else { return Ok(None) };
    let Some(operand) = of_operand(read).filter(|_| !expr.is_volatile()) else { return Ok(None) };
    Ok(Some(substitute(&simplify(expr.clone(), input)?, &mut |_| operand.clone())))
}

fn of_computed_column(table: &Table, index: usize) -> Result<TimeFunction> {
    let Origin::Computed(expr) = &table.origins[index] else { return Ok(None) };
    let time = |read: usize| Some(&table.columns[read]).filter(|column| column.role == Role::Rowtime);
    of_expression(expr, &table.columns, |read| clock_as(&time(read)?.data_type).ok())
}
