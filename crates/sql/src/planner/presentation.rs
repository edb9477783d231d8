//! The metadata that a client needs to display a query result. Rows arrive unordered, so the client sorts them.

use std::sync::Arc;

use weir_functions::budget;
use weir_functions::shape::ExprType;
use weir_types::Result;
use weir_types::graph::{RankFunction, SortColumn};

use crate::query::SortedRel;
use crate::relations::over::time_of;
use crate::relations::{Column, Kind, Rel, column, column_index, internal, numbered_schema};

/// How a client shows the rows of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presentation {
    /// The columns by which the client sorts the rows.
    pub order: Vec<SortColumn>,
    /// Whether `order` begins with a time attribute, ascending. Rows that never change then arrive in that order.
    pub is_in_time_order: bool,
    /// How many trailing columns only sort or identify rows, and are not shown.
    pub hidden_columns: usize,
    /// The columns in which a retraction may differ from its row, such as one that holds `CURRENT_TIMESTAMP`.
    pub volatile_columns: Vec<usize>,
    /// The maximum number of result rows, if the query has a `LIMIT`.
    pub limit: Option<u64>,
}

impl Presentation {
    /// Returns the rows that the client receives: the selected columns, followed by the sort keys that are not among them.
    pub(super) fn of(sorted: SortedRel) -> Result<(Arc<Rel>, Self)> {
        let SortedRel { rel, order: sorts, width } = sorted;
        let schema = numbered_schema(&rel.columns)?;
        let mut sent: Vec<_> = (0..width).map(|index| (column(index), rel.columns[index].clone())).collect();
        let mut order = Vec::with_capacity(sorts.len());
        for sort in &sorts {
            let index = match column_index(&sort.expr).filter(|index| *index < width) {
                Some(index) => index,
                None => {
                    let data_type = sort.expr.get_type(&schema).map_err(internal)?;
                    sent.push((sort.expr.clone(), Column::plain(format!("$sort{}", order.len()), data_type, true)));
                    sent.len() - 1
                }
            };
            order.push(SortColumn { column: index, descending: sort.descending, nulls_first: sort.nulls_first });
        }
        let presentation = Self {
            order,
            is_in_time_order: sorts.first().is_some_and(|sort| !sort.descending && time_of(&sort.expr, &rel).is_some()),
            hidden_columns: sent.len() - width,
            volatile_columns: Vec::new(),
            limit: rows_max(&rel),
        };
        let is_unchanged = sent.len() == width && width == rel.columns.len();
        Ok((if is_unchanged { rel } else { rel.project(sent) }, presentation))
    }
}

/// Returns the maximum row count implied by a `LIMIT` in the relation, its subqueries or its UNION branches.
fn rows_max(rel: &Rel) -> Option<u64> {
    budget::check();
    match &rel.kind {
        Kind::Calc { input, .. } | Kind::StateTtl { input, .. } => rows_max(input),
        Kind::Rank { input, ranking, .. } if ranking.keys.is_empty() && ranking.function == RankFunction::RowNumber => {
            let last = [ranking.to, rows_max(input)].into_iter().flatten().min()?;
            Some(last.saturating_sub(ranking.from - 1))
        }
        Kind::Union(inputs) => inputs.iter().try_fold(0_u64, |sum, input| sum.checked_add(rows_max(input)?)),
        _ => None,
    }
}
