//! Lowers the input of an aggregate that has a group per window, with a window assigner directly before the aggregate.
//!
//! The assigner is the only operator that depends on the window definition, so an update can change the windows at a cut.
//! The aggregate has the same keys, arguments and state as after expressions that compute the bounds ([`super::copies`]).

use std::sync::Arc;

use datafusion::prelude::Expr;
use weir_types::Result;
use weir_types::graph::{AggregateSpec, WindowSpec};

use super::copies::{COPIES_MAX, copies};
use super::lowering::Lowering;
use super::node::{EachKind, EachNode, Input, Node, NodeKind};
use super::piece::PreCalc;
use super::window::Windowed;
use crate::relations::{Kind, Rel, column, column_index, columns_of, substitute};

/// The input of an aggregate, divided into the window bounds and the columns that are computed without them.
pub(super) struct Assignment<'r> {
    windowed: Windowed<'r>,
    /// The number of leading input columns that are bounds: the start, the end and possibly the last instant.
    lead: usize,
    /// The other input columns, over the input of the window function.
    exprs: Vec<Expr>,
}

impl<'r> Assignment<'r> {
    /// Divides the projection `pre` of `input`. Returns `None` unless the rows come directly from fixed windows, whose
    /// bounds are used only as the leading `keys`.
    pub(super) fn of(input: &'r Arc<Rel>, pre: &PreCalc, (keys, sets): (&[usize], &[Vec<bool>])) -> Option<Self> {
        let mut below = input;
        while let Kind::Calc { input, .. } = &below.kind {
            below = input;
        }
        let Kind::Window { window, zone: None, .. } = &below.kind else { return None };
        if matches!(window, WindowSpec::Session { .. }) || copies(*window).0 > COPIES_MAX {
            return None;
        }
        let windowed = Windowed::of_input(input, below.columns.get(below.columns.len() - 3)?).ok()?;
        let width = windowed.base.columns.len();
        let over_window = |expr: &Expr| substitute(expr, &mut |index| windowed.exprs[index].clone());
        let mut exprs: Vec<Expr> = pre.exprs.iter().map(over_window).collect();
        // The bounds are in every grouping set. A later key that equals one of them may not be.
        let is_bound = |place: &usize| {
            exprs.get(*place).and_then(column_index) == Some(width + place)
                && keys.get(*place) == Some(place)
                && sets.iter().all(|set| set.get(*place) == Some(&true))
        };
        let lead = (0..3).take_while(is_bound).count();
        exprs.drain(..lead);
        let mut reads_bounds = false;
        for expr in exprs.iter().chain(&windowed.predicate) {
            columns_of(expr, &mut |index| reads_bounds |= index >= width);
        }
        (lead >= 2 && !reads_bounds).then_some(Self { windowed, lead, exprs })
    }
}

impl Lowering<'_> {
    /// Lowers the input of an aggregate, and returns the edges from its assigners. These emit the bounds last, so the
    /// columns of `keys` and `calls` are renumbered.
    pub(super) fn assigned(
        &mut self,
        Assignment { windowed, lead, exprs }: Assignment<'_>,
        mut pre: PreCalc,
        (keys, sets): (&mut [usize], &[Vec<bool>]),
        calls: &mut [AggregateSpec],
    ) -> Result<Vec<Input>> {
        let Windowed { base, window, time, predicate, .. } = windowed;
        let width = exprs.len();
        let arguments = calls.iter_mut().flat_map(|call| call.argument.iter_mut().chain(&mut call.filter));
        for place in keys.iter_mut().chain(arguments) {
            *place = place.checked_sub(lead).unwrap_or(width + *place);
        }
        pre.columns.rotate_left(lead);
        let columns = pre.columns.clone();
        pre.columns.truncate(width);
        pre.columns.push(base.columns[time].clone());
        pre.exprs = exprs;
        pre.exprs.push(column(time));
        let mut inputs = Vec::new();
        // Unlike `computed`, this pushes no filter into a join, whose operator is then the same in both forms.
        for piece in self.pieces(&base)? {
            let piece = self.compose(piece, predicate.as_ref(), &pre.exprs, &base.columns);
            inputs.push(Input::only(self.materialise(piece, &pre.columns)));
        }
        let sets: Vec<Vec<bool>> = sets.iter().map(|set| set[lead..].to_vec()).collect();
        let assigner = EachNode {
            what: EachKind::Windows { time: width, window },
            input_columns: (0..width).collect(),
            found_columns: (0..lead).collect(),
            outer: false,
        };
        let inputs = self.in_sets(inputs, &pre, (&keys[lead..], &sets))?;
        let assign = |input: Input| {
            let kind = NodeKind::Correlate(assigner.clone());
            self.nodes.push(Node { kind, columns: columns.clone(), inputs: vec![input], uid: None });
            Input::only(self.nodes.len() - 1)
        };
        Ok(inputs.into_iter().map(assign).collect())
    }
}
