//! Binds event-time temporal joins: `JOIN t FOR SYSTEM_TIME AS OF a.rowtime ON …`, where `t` is a versioned table.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::lit;
use datafusion::prelude::Expr;
use sqlparser::ast::{JoinConstraint, Spanned, TableFactor, TableVersion};
use sqlparser::tokenizer::Location;
use weir_functions::shape::ExprType;
use weir_functions::types;
use weir_types::Result;
use weir_types::connector::DELETED_COLUMN;
use weir_types::graph::{JoinKind, RankFunction, TimeBounds};

use super::binder::{Binder, Source, both, relations};
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, start, unsupported};
use crate::relations::deduplicated::{as_append_only, timed};
use crate::relations::join::columns;
use crate::relations::simplify::{conjunction, conjuncts};
use crate::relations::{Column, Join, Key, Kind, Origin, Rel, column, column_index, internal, numbered_schema, tables};
use crate::tables::upsert::repeated_changes;

const EXAMPLE: &str = "Write JOIN t FOR SYSTEM_TIME AS OF a.rowtime ON a.k = t.k, where k is the PRIMARY KEY of t, and both have a WATERMARK.";

/// A versioned table: each row is the version of its key that is valid from its event time.
struct Versions {
    rel: Arc<Rel>,
    key: Vec<usize>,
    time: usize,
    /// Whether the relation has tombstones, which only end a version. They have TRUE in an extra last column.
    has_ends: bool,
}

impl Binder<'_> {
    /// Binds `left JOIN factor`, where `factor` is a table AS OF the event time of the left rows.
    pub(super) fn join_version(
        &self,
        kind: JoinKind,
        left: Source,
        factor: &TableFactor,
        constraint: &JoinConstraint,
        at: Location,
    ) -> Result<Source> {
        let TableFactor::Table { version: Some(TableVersion::ForSystemTimeAsOf(time)), .. } = factor else {
            return Err(unsupported(at, "this table version syntax", EXAMPLE));
        };
        let left = Source { rel: timed(&left.rel), ..left };
        let place = start(time.span(), at);
        let value = Context::new(left.scope(), place, self.time_zone).bind(time)?;
        let time_of_left = column_index(&value.expr).filter(|index| left.rel.columns[*index].role.is_event_time());
        let Some(time_of_left) = time_of_left else {
            return Err(unsupported(
                place,
                format!("FOR SYSTEM_TIME AS OF {time}, which is not an event time attribute,"),
                EXAMPLE,
            ));
        };
        if !matches!(constraint, JoinConstraint::On(_) | JoinConstraint::Using(_)) {
            return Err(invalid(at, "FOR SYSTEM_TIME AS OF needs ON").with_hint(EXAMPLE));
        }
        if !matches!(kind, JoinKind::Inner | JoinKind::Left) {
            return Err(unsupported(at, "this JOIN with FOR SYSTEM_TIME AS OF", "INNER and LEFT JOIN are supported."));
        }
        let mut latest = factor.clone();
        if let TableFactor::Table { version, .. } = &mut latest {
            *version = None;
        }
        let mut right = self.factor(&latest, at)?;
        let Some(versions) = versions(&right.rel) else {
            return Err(invalid(at, format!("{latest} is not a versioned table"))
                .with_detail(
                    "A temporal join requires a table with a PRIMARY KEY and a WATERMARK, or a view with the \
                     first or last row of each key by event time.",
                )
                .with_hint(EXAMPLE));
        };
        right.rel = Arc::clone(&versions.rel);
        let JoinConstraint::On(condition) = constraint else {
            let combine = |left, right, on| self.versioned(kind, [left, right], (&versions, time_of_left), on, at);
            return self.join_using(kind, [left, right], constraint, at, combine);
        };
        let at = start(condition.span(), at);
        let all = both(&left, &right);
        let relations = relations(&left, &right);
        let cx = self.uncorrelated_context(Scope { columns: &all, relations: &relations }, at);
        let on = vec![cx.condition(condition)?.expr];
        self.versioned(kind, [left, right], (&versions, time_of_left), on, at)
    }

    /// Joins each left row with the version that is valid at its `time_of_left` column, if the pair satisfies `on`.
    fn versioned(
        &self,
        kind: JoinKind,
        [left, right]: [Source; 2],
        (versions, time_of_left): (&Versions, usize),
        on: Vec<Expr>,
        at: Location,
    ) -> Result<Source> {
        let &Versions { ref key, time, has_ends, .. } = versions;
        let all = both(&left, &right);
        let relations = relations(&left, &right);
        let cx = self.uncorrelated_context(Scope { columns: &all, relations: &relations }, at);
        let width = left.rel.columns.len();
        let (mut keys, mut rest): (Vec<Key>, Vec<Expr>) = (Vec::new(), Vec::new());
        for condition in on.iter().flat_map(conjuncts) {
            let names = |found: &Key| column_index(&found.sides[1]).is_some_and(|column| key.contains(&column));
            match Key::of(&condition, width).filter(names) {
                Some(found) if !keys.iter().any(|known| known.sides[1] == found.sides[1]) => keys.push(found),
                _ => rest.push(condition),
            }
        }
        // These equalities stay conditions too: a value that the key's type cannot hold matches no version.
        for found in rest.iter().filter_map(|condition| Key::of(condition, width)) {
            if let Some(narrowed) = in_type_of_key(cx, found, &right.rel, key)?
                && !keys.iter().any(|known| known.sides[1] == narrowed.sides[1])
            {
                keys.push(narrowed);
            }
        }
        if has_ends {
            // A tombstone is the current version until the next one, and matches no row.
            rest.push(Expr::IsNull(Box::new(column(all.len() - 1))));
            self.tell_of_ends(&right.rel);
        }
        if let Some(missing) = key.iter().find(|key| !keys.iter().any(|found| found.sides[1] == column(**key))) {
            let name = &right.rel.columns[*missing].name;
            let detail = format!(
                "{name} must be compared in its own type, or in a wider integer or DECIMAL type; CAST the other side."
            );
            return Err(invalid(at, format!("ON has no equality with {name}, a key column of the versioned table"))
                .with_detail(detail)
                .with_hint(EXAMPLE));
        }
        let bounds = Some(TimeBounds::Version { times: [time_of_left, time] });
        let columns = columns(kind, &left.rel, &right.rel, bounds.as_ref());
        let join = Join {
            kind,
            left: left.rel,
            right: right.rel,
            keys,
            condition: conjunction(rest),
            bounds,
            hint: None,
            ttls_ms: [None; 2],
            placement: None,
        };
        let rel = Arc::new(Rel { kind: Kind::Join(Box::new(join)), columns });
        Ok(Source { rel: if has_ends { without_last(rel) } else { rel }, relations })
    }

    /// Warns if deletes cannot end a version, because the table's tombstones have only a key and no event time.
    fn tell_of_ends(&self, versions: &Rel) {
        for table in tables(versions) {
            let time = table.watermark.as_ref().map(|watermark| &table.origins[watermark.column]);
            if !table.connector.has_change_format() && !matches!(time, Some(Origin::Metadata { .. })) {
                self.catalog.remark(format!(
                    "rows that are deleted from table {} keep their last version in FOR SYSTEM_TIME AS OF: a record \
                     without a value has no event time, unless that is METADATA FROM 'timestamp'",
                    table.name
                ));
            }
        }
    }
}

/// Rewrites `value = CAST(k AS wider)` to `TRY_CAST(value AS type of k) = k`, where `k` is an integer or decimal column of the
/// versions' key. Versions are stored by the key in its own type. Returns `None` for other equalities.
fn in_type_of_key(cx: Context<'_>, equality: Key, versions: &Rel, key: &[usize]) -> Result<Option<Key>> {
    let Key { sides: [value, widened], nulls_equal } = equality;
    let operand = match &widened {
        Expr::Cast(cast) => Some(cast.expr.as_ref()),
        Expr::ScalarFunction(call) if call.func.name() == "$cast" => call.args.first(),
        _ => None,
    };
    let Some(index) = operand.and_then(column_index).filter(|index| key.contains(index)) else { return Ok(None) };
    let own = &versions.columns[index].data_type;
    let wider = widened.get_type(&numbered_schema(&versions.columns)?).map_err(internal)?;
    let digits = |data_type: &DataType| {
        types::decimal_of(data_type).map(|(precision, scale)| (i16::from(precision) - i16::from(scale), scale))
    };
    let is_lossless = digits(own).zip(digits(&wider)).is_some_and(|(own, wider)| own.0 <= wider.0 && own.1 <= wider.1);
    if !is_lossless {
        return Ok(None);
    }
    let value = cx.try_cast(Value::new(value, wider, true), own)?.expr;
    Ok(Some(Key { sides: [value, column(index)], nulls_equal }))
}

/// Removes the last column of a relation.
fn without_last(rel: Arc<Rel>) -> Arc<Rel> {
    let width = rel.columns.len() - 1;
    let columns = rel.columns[..width].to_vec();
    let exprs = (0..width).map(column).collect();
    Arc::new(Rel { kind: Kind::Calc { input: rel, predicate: None, exprs }, columns })
}

/// Returns the version history of a relation, with the same columns, or `None` if it is not a versioned table.
fn versions(rel: &Arc<Rel>) -> Option<Versions> {
    // A repeated event only repeats a version.
    let rel = repeated_changes(rel).unwrap_or(rel);
    match &rel.kind {
        Kind::Scan(table) => {
            let key = table.primary_key.clone();
            let time = table.watermark.as_ref()?.column;
            (!key.is_empty()).then(|| Versions { rel: Arc::clone(rel), key, time, has_ends: false })
        }
        Kind::Calc { input, predicate: None, exprs } => projected(rel, versions(input)?, exprs),
        // An upsert table normally keeps the latest record per key. Here, every record is a version.
        Kind::Calc { input, predicate: Some(Expr::IsNull(mark)), exprs } => {
            let Kind::Rank { input: records, ranking } = &input.kind else { return None };
            let Kind::Scan(table) = &records.kind else { return None };
            let last = table.columns.len().checked_sub(1)?;
            if column_index(mark) != Some(last) || table.columns[last].name != DELETED_COLUMN {
                return None;
            }
            let key = ranking.keys.iter().map(column_index).collect::<Option<Vec<_>>>()?;
            let time = table.watermark.as_ref()?.column;
            projected(rel, Versions { rel: Arc::clone(records), key, time, has_ends: true }, exprs)
        }
        // A deduplication that keeps the last row per key by event time.
        Kind::Rank { input, ranking } => {
            let is_last = ranking.function == RankFunction::RowNumber && (ranking.from, ranking.to) == (1, Some(1));
            let [order] = ranking.order.as_slice() else { return None };
            let time = column_index(&order.expr).filter(|time| input.columns[*time].role.is_event_time())?;
            let key = ranking.keys.iter().map(column_index).collect::<Option<Vec<_>>>()?;
            if !is_last || key.is_empty() {
                return None;
            }
            if !order.descending {
                // The first row of each key is its only version.
                return as_append_only(rel).map(|rel| Versions { rel, key, time, has_ends: false });
            }
            let first = lit(ScalarValue::Int64(Some(1)));
            let exprs = (0..input.columns.len()).map(column).chain([first]).take(rel.columns.len()).collect();
            let columns = input.columns.iter().chain(rel.columns.last()).take(rel.columns.len()).cloned().collect();
            let kind = Kind::Calc { input: Arc::clone(input), predicate: None, exprs };
            Some(Versions { rel: Arc::new(Rel { kind, columns }), key, time, has_ends: false })
        }
        _ => None,
    }
}

/// Applies a projection to a versioned table. Returns `None` if it drops the key or the event time.
fn projected(rel: &Rel, below: Versions, exprs: &[Expr]) -> Option<Versions> {
    let place = |index: usize| exprs.iter().position(|expr| column_index(expr) == Some(index));
    let key = below.key.iter().map(|key| place(*key)).collect::<Option<Vec<_>>>()?;
    let time = place(below.time)?;
    // The rank has been bypassed, so restore the time attributes of its input.
    let columns = rel.columns.iter().zip(exprs).map(|(column, expr)| {
        let role = column_index(expr).map_or(column.role, |index| below.rel.columns[index].role);
        Column { role, ..column.clone() }
    });
    let (mut columns, mut exprs): (Vec<Column>, Vec<Expr>) = (columns.collect(), exprs.to_vec());
    if below.has_ends {
        exprs.push(column(below.rel.columns.len() - 1));
        columns.extend(below.rel.columns.last().cloned());
    }
    let kind = Kind::Calc { input: below.rel, predicate: None, exprs };
    Some(Versions { rel: Arc::new(Rel { kind, columns }), key, time, has_ends: below.has_ends })
}
