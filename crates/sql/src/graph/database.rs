//! Derives the conditions that a JDBC table passes to its database.
//!
//! Invariant: every row that a consumer needs satisfies them. The consumers keep their own filters.

use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, Operator};
use datafusion::prelude::Expr;
use datafusion::scalar::ScalarValue;
use weir_connector_kinds::jdbc;
use weir_connector_kinds::jdbc::pushdown::{Constant, Predicate};
use weir_types::{Code, Error, Result};

use super::scan::Scan;
use crate::lower::{Node, NodeKind};
use crate::relations::shapes::{exact_scale, lossless_column};
use crate::relations::{Column, Origin, Table, column_index, substitute};

/// The deepest alternation of AND and OR that is pushed down.
const DEPTH_MAX: usize = 16;

/// Returns a condition that holds for the rows that any of `readers` needs.
pub(super) fn filter<'n>(table: &Table, scan: &Scan, readers: impl Iterator<Item = &'n Node>) -> Option<Predicate> {
    // Rows that no consumer needs still advance the watermark.
    if !table.kind().descriptor().queries_database
        || table.connector.text(jdbc::FILTER_POLICY) == Some("never")
        || scan.watermark.is_some()
    {
        return None;
    }
    let of_reader = |reader: &Node| {
        let NodeKind::Calc { predicate: Some(predicate), .. } = &reader.kind else { return None };
        match &scan.exprs {
            Some(exprs) => implied(&substitute(predicate, &mut |index| exprs[index].clone()), &scan.columns),
            None => implied(predicate, &scan.columns),
        }
    };
    readers.map(of_reader).reduce(either)?.filter(|predicate| depth(predicate) <= DEPTH_MAX)
}

/// Returns the keys of a lookup join by which the database or the service can be queried.
pub(super) fn lookup_keys(table: &Table, keys: &[(usize, Expr)]) -> Result<Vec<(usize, String)>> {
    if !table.kind().descriptor().queries_by_key {
        return Ok(Vec::new());
    }
    let usable = keys.iter().enumerate().filter_map(|(key, (_, expr))| {
        let index = lossless_column(expr, &table.columns)?;
        let Column { name, data_type, .. } = &table.columns[index];
        let has_constants = exact_scale(data_type).is_some()
            || matches!(
                data_type,
                DataType::Boolean | DataType::Utf8 | DataType::Binary | DataType::Date32 | DataType::Timestamp(..)
            );
        let can_be_sent = if table.is_service() { !data_type.is_nested() } else { has_constants };
        (can_be_sent && table.origins[index] == Origin::Physical).then(|| (key, name.clone()))
    });
    let usable: Vec<_> = usable.collect();
    if usable.is_empty() && table.is_service() {
        let message = format!("the lookup join with table {} has no key that can be sent in a request", table.name);
        return Err(Error::new(Code::Unsupported, message).with_hint(
            "Compare an unmodified top-level column of the table that is not a ROW, ARRAY or MAP, and apply casts to the \
             other side.",
        ));
    }
    if usable.is_empty() {
        return Err(Error::new(
            Code::Unsupported,
            format!("the lookup join with table {} has no key that the database can search", table.name),
        )
        .with_hint(
            "Compare an unmodified column of the table that is not a FLOAT, DOUBLE, TIME or ARRAY, and apply casts \
                 to the other side.",
        ));
    }
    Ok(usable)
}

/// Returns a predicate that holds wherever `condition` is true.
fn implied(condition: &Expr, columns: &[Column]) -> Option<Predicate> {
    let name = |expr: &Expr| Some(columns[lossless_column(expr, columns)?].name.clone());
    let comparison = |left: &Expr, op: Operator, right: &Expr| match (op, constant(right)?) {
        (Operator::Eq, value) => Some(Predicate::In(name(left)?, vec![value])),
        (_, Constant::Boolean(_) | Constant::Text(_) | Constant::Bytes(_)) => None,
        (Operator::Gt | Operator::GtEq, value) => Some(Predicate::AtLeast(name(left)?, value)),
        (Operator::Lt | Operator::LtEq, value) => Some(Predicate::AtMost(name(left)?, value)),
        _ => None,
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::And => both(implied(left, columns), implied(right, columns)),
            Operator::Or => either(implied(left, columns), implied(right, columns)),
            _ => comparison(left, *op, right).or_else(|| comparison(right, op.swap()?, left)),
        },
        Expr::Between(between) if !between.negated => both(
            comparison(&between.expr, Operator::GtEq, &between.low),
            comparison(&between.expr, Operator::LtEq, &between.high),
        ),
        Expr::InList(list) if !list.negated => {
            Some(Predicate::In(name(&list.expr)?, list.list.iter().map(constant).collect::<Option<_>>()?))
        }
        Expr::IsNull(value) => Some(Predicate::IsNull(columns[column_index(value)?].name.clone())),
        Expr::IsNotNull(value) => Some(Predicate::IsNotNull(name(value)?)),
        Expr::Not(value) => Some(Predicate::In(name(value)?, vec![Constant::Boolean(false)])),
        value => Some(Predicate::In(name(value)?, vec![Constant::Boolean(true)])),
    }
}

fn constant(expr: &Expr) -> Option<Constant> {
    let Expr::Literal(value, _) = expr else { return None };
    Some(match value {
        ScalarValue::Boolean(Some(value)) => Constant::Boolean(*value),
        ScalarValue::Utf8(Some(text)) => Constant::Text(text.clone()),
        ScalarValue::Binary(Some(bytes)) => Constant::Bytes(bytes.clone()),
        ScalarValue::Date32(Some(days)) => Constant::Micros(i64::from(*days).checked_mul(86_400_000_000)?),
        ScalarValue::TimestampSecond(Some(seconds), _) => Constant::Micros(seconds.checked_mul(1_000_000)?),
        ScalarValue::TimestampMillisecond(Some(millis), _) => Constant::Micros(millis.checked_mul(1000)?),
        ScalarValue::TimestampMicrosecond(Some(micros), _) => Constant::Micros(*micros),
        ScalarValue::TimestampNanosecond(Some(nanos), _) => Constant::Micros(nanos.div_euclid(1000)),
        number if !number.is_null() && exact_scale(&number.data_type()).is_some() => {
            Constant::Number(number.cast_to(&DataType::Utf8).ok()?.to_string())
        }
        _ => return None,
    })
}

fn both(left: Option<Predicate>, right: Option<Predicate>) -> Option<Predicate> {
    match (left, right) {
        (Some(Predicate::And(mut parts)), right) => {
            parts.extend(right);
            Some(Predicate::And(parts))
        }
        (Some(left), Some(right)) => Some(Predicate::And(vec![left, right])),
        (left, right) => left.or(right),
    }
}

fn either(left: Option<Predicate>, right: Option<Predicate>) -> Option<Predicate> {
    let mut parts = match left? {
        Predicate::Or(parts) => parts,
        other => vec![other],
    };
    parts.push(right?);
    Some(Predicate::Or(parts))
}

fn depth(predicate: &Predicate) -> usize {
    match predicate {
        Predicate::And(parts) | Predicate::Or(parts) => 1 + parts.iter().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
