//! Pending projections and filters. They become nodes as late as possible, so that consecutive ones can be merged.

use std::ops::Range;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use weir_functions::shape::{ExprType, Shape};
use weir_types::Result;
use weir_types::graph::AggregateSpec;

use super::lowering::{Lowering, Piece};
use super::node::{Input, Node, NodeKind};
use crate::bind::grouping::set_marker;
use crate::relations::simplify::encoded_depth;
use crate::relations::{Call, Column, Rel, column, column_index, columns_of, internal, numbered_schema, substitute};

impl Lowering<'_> {
    /// Applies a calc to a piece. The two are merged unless that would evaluate an expression twice or nest too deeply.
    pub(super) fn compose(
        &mut self,
        piece: Piece,
        predicate: Option<&Expr>,
        exprs: &[Expr],
        columns: &[Column],
    ) -> Piece {
        if !repeats(&piece.exprs, predicate, exprs) {
            let merged = merge(&piece, predicate, exprs);
            if merged.exprs.iter().chain(&merged.predicate).all(is_shallow) {
                return merged;
            }
        }
        let node = self.materialise(piece, columns);
        merge(&Piece::whole(node, columns.len()), predicate, exprs)
    }

    /// Turns a piece into a calc node and returns the node's index.
    pub(super) fn materialise(&mut self, piece: Piece, columns: &[Column]) -> usize {
        let kind = NodeKind::Calc { predicate: piece.predicate, exprs: piece.exprs };
        let inputs = vec![Input::only(piece.node)];
        self.nodes.push(Node { kind, columns: columns.to_vec(), inputs, uid: None });
        self.nodes.len() - 1
    }

    /// Lowers `input` with `predicate` and the projection `pre` applied, and returns edges from the resulting nodes.
    pub(super) fn computed(&mut self, input: &Arc<Rel>, predicate: Option<&Expr>, pre: &PreCalc) -> Result<Vec<Input>> {
        let pieces = self.selected(input, predicate.cloned(), pre.exprs.clone())?;
        Ok(pieces.into_iter().map(|piece| Input::only(self.materialise(piece, &pre.columns))).collect())
    }
}

impl Lowering<'_> {
    /// Expands the inputs of an aggregate so that each row is repeated once per grouping set.
    pub(super) fn in_sets(
        &mut self,
        inputs: Vec<Input>,
        pre: &PreCalc,
        (keys, sets): (&[usize], &[Vec<bool>]),
    ) -> Result<Vec<Input>> {
        let Some((number, keys)) = keys.split_last().filter(|_| !sets.is_empty()) else { return Ok(inputs) };
        let mut repeated = Vec::with_capacity(inputs.len() * sets.len());
        for (set, has) in (0i64..).zip(sets) {
            let mut exprs: Vec<Expr> = (0..pre.columns.len()).map(column).collect();
            exprs[*number] = lit(set);
            for (&key, _) in keys.iter().zip(has).filter(|(_, has)| !**has) {
                let null = ScalarValue::try_from(&pre.columns[key].data_type).map_err(internal)?;
                exprs[key] = Expr::Literal(null, None);
            }
            let mut calc = |input: &Input| {
                let piece = Piece { node: input.from, predicate: None, exprs: exprs.clone() };
                Input { from: self.materialise(piece, &pre.columns), ..*input }
            };
            repeated.extend(inputs.iter().map(&mut calc));
        }
        Ok(repeated)
    }
}

/// The maximum encoded depth of a merged expression. It leaves headroom for expressions that later wrap it.
const MERGED_DEPTH_MAX: usize = 85;

/// The maximum depth of a merged expression if each operator of a chain counts as a level.
const MERGED_CHAIN_MAX: usize = 500;

/// Returns whether an expression is shallow enough to be the result of a merge.
pub(super) fn is_shallow(expr: &Expr) -> bool {
    Shape::of(expr).depth <= MERGED_CHAIN_MAX && encoded_depth(expr) <= MERGED_DEPTH_MAX
}

pub(super) fn merge(piece: &Piece, predicate: Option<&Expr>, exprs: &[Expr]) -> Piece {
    let over = |expr: &Expr| substitute(expr, &mut |index| piece.exprs[index].clone());
    let predicates = piece.predicate.iter().cloned().chain(predicate.map(over));
    let predicate = crate::relations::simplify::conjunction(predicates);
    Piece { node: piece.node, predicate, exprs: exprs.iter().map(over).collect() }
}

/// Returns whether merging would evaluate a non-trivial expression more than once, which is wrong if it is volatile.
pub(super) fn repeats(below: &[Expr], predicate: Option<&Expr>, exprs: &[Expr]) -> bool {
    let mut uses = vec![0_usize; below.len()];
    for expr in exprs.iter().chain(predicate) {
        columns_of(expr, &mut |index| uses[index] += 1);
    }
    below.iter().zip(uses).any(|(expr, uses)| uses > 1 && !is_cheap(expr))
}

pub(super) fn is_cheap(expr: &Expr) -> bool {
    match expr {
        Expr::Column(_) | Expr::Literal(..) => true,
        Expr::ScalarFunction(call) => call.func.name() == "$field" && call.args.iter().all(is_cheap),
        _ => false,
    }
}

/// The projection that computes the input columns of a stateful operator. Equal expressions share one column.
pub(super) struct PreCalc {
    schema: datafusion::common::DFSchema,
    input: Vec<Column>,
    pub(super) exprs: Vec<Expr>,
    pub(super) columns: Vec<Column>,
    /// The key columns of grouping sets. They are null in some sets, so aggregate calls must not reuse them.
    of_sets: Range<usize>,
}

impl PreCalc {
    pub(super) fn new(base: &Rel) -> Result<Self> {
        let schema = numbered_schema(&base.columns)?;
        Ok(Self { schema, input: base.columns.clone(), exprs: Vec::new(), columns: Vec::new(), of_sets: 0..0 })
    }

    /// Adds the arguments and filters of `calls` and returns their specs. `over` rewrites each expression onto the
    /// input.
    pub(super) fn calls(&mut self, calls: &[Call], over: impl Fn(&Expr) -> Result<Expr>) -> Result<Vec<AggregateSpec>> {
        let mut specs = Vec::with_capacity(calls.len());
        for call in calls {
            let argument = call.argument.as_ref().map(|argument| self.add(over(argument)?, "")).transpose()?;
            let filter = call.filter.as_ref().map(|filter| self.add(over(filter)?, "")).transpose()?;
            specs.push(AggregateSpec { function: call.function, argument, distinct: call.distinct, filter });
        }
        Ok(specs)
    }

    /// Adds the keys of an aggregate, with names from `named`, and returns their indexes. With grouping sets, each key
    /// gets its own column because it is null in some sets, and the last key is the set number.
    pub(super) fn keys(&mut self, keys: Vec<Expr>, sets: &[Vec<bool>], named: &[Column]) -> Result<Vec<usize>> {
        if sets.is_empty() {
            let key = |(key, named): (Expr, &Column)| {
                let place = self.add(key, &named.name)?;
                // The plan relies on the key's declared NOT NULL, which cannot always be derived from the expression.
                self.columns[place].nullable &= named.nullable;
                Ok(place)
            };
            return keys.into_iter().zip(named).map(key).collect();
        }
        let first = self.exprs.len();
        self.exprs.extend(keys.into_iter().map(|key| if key == set_marker() { lit(0i64) } else { key }));
        let places = first..self.exprs.len();
        self.columns.extend(named[..places.len()].iter().cloned());
        self.of_sets = places.clone();
        Ok(places.collect())
    }

    pub(super) fn add(&mut self, expr: Expr, name: &str) -> Result<usize> {
        let is_known = |index: &usize| !self.of_sets.contains(index) && self.exprs[*index] == expr;
        if let Some(index) = (0..self.exprs.len()).find(is_known) {
            return Ok(index);
        }
        let column = match column_index(&expr) {
            Some(index) => self.input[index].clone(),
            None => {
                let name = if name.is_empty() { format!("$f{}", self.exprs.len()) } else { name.to_owned() };
                let data_type = expr.get_type(&self.schema).map_err(internal)?;
                Column::plain(name, data_type, expr.nullable(&self.schema).map_err(internal)?)
            }
        };
        self.exprs.push(expr);
        self.columns.push(column);
        Ok(self.exprs.len() - 1)
    }
}
