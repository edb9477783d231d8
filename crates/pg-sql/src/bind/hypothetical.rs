//! The hypothetical-set aggregates, which return the rank that a further row would have in a group.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use sqlparser::ast::{self, FunctionArgumentList};
use weir_pg_types::{Accumulator, Body, Call, Datum, Function, Param, Result, Type, WindowKind, resolve};

use super::aggregate::sort_key;
use super::call::wrong_kind;
use super::coerce::types_of;
use super::{Binder, ForeignCall};
use crate::plan::{Expr, FunctionCall};

/// Returns the window function whose result a hypothetical-set aggregate has.
pub(super) fn ranking_named(name: &str) -> Option<WindowKind> {
    match name {
        "cume_dist" => Some(WindowKind::CumeDist),
        "dense_rank" => Some(WindowKind::DenseRank),
        "percent_rank" => Some(WindowKind::PercentRank),
        "rank" => Some(WindowKind::Rank),
        _ => None,
    }
}

impl Binder<'_> {
    /// Binds the call as one of an ordered-set aggregate, whose direct argument and whose sort key are rows.
    pub(super) fn hypothetical_call(
        &mut self,
        kind: WindowKind,
        arguments: Vec<Expr>,
        function: &ast::Function,
        list: &FunctionArgumentList,
    ) -> Result<Expr> {
        let name = function.name.to_string();
        if function.over.is_some() {
            return Err(wrong_kind(format!("window function {name} cannot have WITHIN GROUP")));
        }
        let keys = self.exprs(function.within_group.iter().map(|key| &key.expr))?;
        if arguments.len() != keys.len() {
            let error = resolve::undefined(&name, &types_of(arguments.iter().chain(&keys)));
            return Err(error.with_hint("Give one argument for each sort key."));
        }
        let mut rows = [Vec::new(), Vec::new()];
        let mut directions = Vec::new();
        for ((argument, key), written) in arguments.into_iter().zip(keys).zip(&function.within_group) {
            let (pair, _) = self.unify("WITHIN GROUP", vec![argument, key])?;
            let key = sort_key(pair[1].clone(), written)?;
            directions.push(Direction { is_descending: key.is_descending, has_nulls_first: key.has_nulls_first });
            rows.iter_mut().zip(pair).for_each(|(row, value)| row.push(value));
        }
        let arguments = rows.into_iter().map(|row| self.row_of(row)).collect::<Result<_>>()?;
        let name = format!("{name} {directions:?}");
        let create = move || {
            let ranking = Ranking { kind, directions: directions.clone(), counts: BTreeMap::new(), rows_bytes: 0 };
            Box::new(ranking) as Box<dyn Accumulator>
        };
        let aggregate = Function::new(&name, &[Param::Record; 2], Param::Any, Body::OrderedSet(Arc::new(create)));
        let result_type =
            if matches!(kind, WindowKind::Rank | WindowKind::DenseRank) { Type::INT8 } else { Type::FLOAT8 };
        let resolved = ForeignCall { call: FunctionCall { function: Arc::new(aggregate), arguments }, result_type };
        let within_group = function.within_group.iter().take(1).cloned().collect();
        self.aggregate_call(resolved, &ast::Function { within_group, ..function.clone() }, list)
    }
}

#[derive(Clone, Copy, Debug)]
struct Direction {
    is_descending: bool,
    has_nulls_first: bool,
}

impl Direction {
    fn compare(self, left: &Datum, right: &Datum) -> Ordering {
        let (order, is_reversed) = match (left.is_null(), right.is_null()) {
            (false, false) => (left.cmp(right), self.is_descending),
            (is_left_null, is_right_null) => (is_left_null.cmp(&is_right_null), self.has_nulls_first),
        };
        if is_reversed { order.reverse() } else { order }
    }
}

struct Ranking {
    kind: WindowKind,
    directions: Vec<Direction>,
    /// The number of times that each row occurs.
    counts: BTreeMap<Vec<Datum>, i64>,
    rows_bytes: usize,
}

impl Accumulator for Ranking {
    fn update(&mut self, call: &Call<'_>) -> Result<()> {
        let count = self.counts.entry(call.record(0)?.to_vec()).or_default();
        if *count == 0 {
            self.rows_bytes += call.get(0).size_bytes();
        }
        *count += 1;
        Ok(())
    }

    fn finish(&mut self, call: &Call<'_>) -> Result<Datum> {
        let hypothetical = call.record(0)?;
        let counts_at = |place: Ordering| {
            let is_at_place = |row: &[Datum]| {
                let fields = self.directions.iter().zip(row).zip(hypothetical);
                let mut orders = fields.map(|((direction, field), other)| direction.compare(field, other));
                orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal) == place
            };
            self.counts.iter().filter(|(row, _)| is_at_place(row)).map(|(_, count)| *count).collect::<Vec<_>>()
        };
        let preceding = counts_at(Ordering::Less);
        let preceding_count: i64 = preceding.iter().sum();
        let total: i64 = self.counts.values().sum();
        Ok(match self.kind {
            WindowKind::DenseRank => (preceding.len() as i64 + 1).into(),
            WindowKind::PercentRank => (preceding_count as f64 / total.max(1) as f64).into(),
            WindowKind::CumeDist => {
                let peer_count: i64 = counts_at(Ordering::Equal).iter().sum();
                ((preceding_count + peer_count + 1) as f64 / (total + 1) as f64).into()
            }
            _ => (preceding_count + 1).into(),
        })
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.rows_bytes
    }
}
