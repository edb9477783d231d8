//! Derives filters that let a source skip whole files, from conditions on partition directories and file names.
//!
//! Invariant: a file is skipped only if no consumer needs its rows and no result needs it to advance event time.

use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use weir_connector_kinds::filesystem::monitor_interval;
use weir_functions::reads_watermark;
use weir_types::connector::Partitions;

use super::scan::Scan;
use crate::lower::{Node, NodeKind};
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::user_call::has_user_calls;
use crate::relations::{Table, columns_of, substitute};
use crate::tables::metadata::is_of_format;

/// Returns the condition, over the scan's columns, that a file must satisfy for any of `readers` to need it.
pub(super) fn filter<'n>(table: &Table, scan: &Scan, readers: impl Iterator<Item = &'n Node>) -> Option<Expr> {
    // In an unbounded source, files without matching rows still advance the watermark and so fire windows.
    let is_timed = table.watermark.is_some() && monitor_interval(&table.connector).is_some();
    if table.kind().descriptor().partitions != Partitions::Folders || is_timed {
        return None;
    }
    let scanned = |condition: Expr| match &scan.exprs {
        Some(exprs) => substitute(&condition, &mut |index| exprs[index].clone()),
        None => condition,
    };
    let is_per_file = |index: usize| scan.metadata.get(&index).is_some_and(|key| !is_of_format(&table.connector, key));
    let is_about_files = |condition: &Expr| {
        let mut some = false;
        let mut all = true;
        columns_of(condition, &mut |index| (some, all) = (true, all && is_per_file(index)));
        some && all && !condition.is_volatile() && !reads_watermark(condition) && !has_user_calls(condition)
    };
    let mut wanted: Vec<Expr> = Vec::new();
    for reader in readers {
        let NodeKind::Calc { predicate: Some(predicate), .. } = &reader.kind else { return None };
        let own = implied(&scanned(predicate.clone()), &is_about_files)?;
        if !wanted.contains(&own) {
            wanted.push(own);
        }
    }
    Some(wanted).filter(|wanted| wanted.len() <= READERS_MAX)?.into_iter().reduce(Expr::or)
}

/// Returns a condition that `predicate` implies and that has only usable terms: `d = 1 OR d = 2` for
/// `d = 1 OR (d = 2 AND id < 9)`.
fn implied(predicate: &Expr, is_usable: &impl Fn(&Expr) -> bool) -> Option<Expr> {
    let of_conjunct = |term: Expr| match &term {
        _ if is_usable(&term) => Some(term),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some(implied(left, is_usable)?.or(implied(right, is_usable)?))
        }
        _ => None,
    };
    conjunction(conjuncts(predicate).into_iter().filter_map(of_conjunct))
}

/// The maximum number of distinct filters that are combined with OR. Each one adds a level of nesting.
const READERS_MAX: usize = 8;
