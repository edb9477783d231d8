//! Derives the value ranges by which a source skips Parquet row groups, from comparisons of columns with constants.
//!
//! Invariant: every row that a consumer needs is within all ranges.

use std::collections::BTreeMap;

use arrow::datatypes::Schema;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use datafusion::scalar::ScalarValue;
use weir_connector_kinds::row_group_filter::{Bound, ColumnRange};

use super::scan::Scan;
use super::schema_of;
use crate::lower::{Node, NodeKind};
use crate::relations::{Table, column_index, substitute};

/// The range of each restricted column.
pub(super) type Ranges = BTreeMap<usize, ColumnRange>;

/// Returns the ranges of the scan's columns that contain the rows that any of `readers` needs.
pub(super) fn ranges<'n>(table: &Table, scan: &Scan, readers: impl Iterator<Item = &'n Node>) -> Vec<ColumnRange> {
    // Rows that no consumer needs still advance the watermark.
    let has_statistics =
        table.connector.text("format") == Some("parquet") || table.kind().descriptor().catalog.is_some();
    if !has_statistics || scan.watermark.is_some() {
        return Vec::new();
    }
    let schema = schema_of(&scan.columns);
    let of_reader = |reader: &Node| {
        let NodeKind::Calc { predicate: Some(predicate), .. } = &reader.kind else { return Ranges::new() };
        match &scan.exprs {
            Some(exprs) => implied(&substitute(predicate, &mut |index| exprs[index].clone()), &schema),
            None => implied(predicate, &schema),
        }
    };
    let ranges = readers.map(of_reader).reduce(either).unwrap_or_default().into_values();
    ranges
        .filter(|range| !scan.metadata.contains_key(&range.column) && (range.lower.is_some() || range.upper.is_some()))
        .collect()
}

/// Returns the ranges that hold where `condition` is true.
pub(super) fn implied(condition: &Expr, schema: &Schema) -> Ranges {
    let compare = |left: &Expr, op: Operator, right: &Expr| -> Ranges {
        let range = comparison(left, op, right, schema).or_else(|| comparison(right, op.swap()?, left, schema));
        range.map(|range| (range.column, range)).into_iter().collect()
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => both(implied(left, schema), implied(right, schema)),
            Operator::Or => either(implied(left, schema), implied(right, schema)),
            _ => compare(left, *op, right),
        },
        Expr::Between(between) if !between.negated => both(
            compare(&between.expr, Operator::GtEq, &between.low),
            compare(&between.expr, Operator::LtEq, &between.high),
        ),
        Expr::InList(list) if !list.negated => {
            list.list.iter().map(|value| compare(&list.expr, Operator::Eq, value)).reduce(either).unwrap_or_default()
        }
        _ => Ranges::new(),
    }
}

fn comparison(left: &Expr, op: Operator, right: &Expr, schema: &Schema) -> Option<ColumnRange> {
    let Expr::Literal(value, _) = right else { return None };
    let column = match left {
        Expr::Cast(cast) => column_index(&cast.expr)?,
        _ => column_index(left)?,
    };
    let stored = schema.field(column).data_type();
    let compared = value.data_type();
    let is_widened = stored.is_signed_integer()
        && compared.is_signed_integer()
        && stored.primitive_width() <= compared.primitive_width();
    if *stored != compared && !is_widened {
        return None;
    }
    let bound = bound(value)?;
    let (lower, upper) = match op {
        Operator::Eq => (Some(bound.clone()), Some(bound)),
        Operator::Gt | Operator::GtEq => (Some(bound), None),
        Operator::Lt | Operator::LtEq => (None, Some(bound)),
        _ => return None,
    };
    Some(ColumnRange { column, lower, upper })
}

/// Floating-point values have no bound, because the statistics of a row group omit NaN.
fn bound(value: &ScalarValue) -> Option<Bound> {
    Some(Bound::Number(match value {
        ScalarValue::Utf8(Some(text)) => return Some(Bound::Text(text.clone().into_bytes())),
        ScalarValue::Int8(Some(number)) => (*number).into(),
        ScalarValue::Int16(Some(number)) => (*number).into(),
        ScalarValue::Int32(Some(number)) | ScalarValue::Date32(Some(number)) => (*number).into(),
        ScalarValue::Int64(Some(number))
        | ScalarValue::TimestampSecond(Some(number), _)
        | ScalarValue::TimestampMillisecond(Some(number), _)
        | ScalarValue::TimestampMicrosecond(Some(number), _)
        | ScalarValue::TimestampNanosecond(Some(number), _) => (*number).into(),
        ScalarValue::Decimal128(Some(number), ..) => *number,
        _ => return None,
    }))
}

fn both(mut left: Ranges, right: Ranges) -> Ranges {
    for (column, mut range) in right {
        if let Some(other) = left.remove(&column) {
            range.lower = range.lower.into_iter().chain(other.lower).max();
            range.upper = range.upper.into_iter().chain(other.upper).min();
        }
        left.insert(column, range);
    }
    left
}

pub(super) fn either(left: Ranges, mut right: Ranges) -> Ranges {
    let widen = |(column, range): (usize, ColumnRange)| {
        let other = right.remove(&column)?;
        let lower = range.lower.zip(other.lower).map(|(left, right)| left.min(right));
        let upper = range.upper.zip(other.upper).map(|(left, right)| left.max(right));
        Some((column, ColumnRange { column, lower, upper }))
    };
    left.into_iter().filter_map(widen).collect()
}
