//! Binds `VALUES (1, 'a'), (2, 'b')` and queries without FROM. Both are computed from a single-row source.

use std::sync::Arc;

use arrow::datatypes::DataType;
use sqlparser::ast::{Spanned, Values};
use sqlparser::tokenizer::Location;
use weir_functions::types;
use weir_types::Result;
use weir_types::spelling::plural;

use super::binder::Binder;
use super::unnest::rows_of;
use crate::bind::postgres::common_lossy_type;
use crate::bind::{Context, Scope, Value};
use crate::error::{invalid, start};
use crate::relations::{Column, Kind, Origin, Rel, Table, internal};
use crate::syntax::dialect::Dialect;
use crate::tables::Catalog;

impl Catalog {
    /// Returns the table with one row and one dummy column, which all queries of a script share.
    pub(crate) fn single_row(&self) -> Arc<Table> {
        let table = self.single_row.get_or_init(|| {
            Arc::new(Table {
                name: "VALUES".to_owned(),
                location: Location { line: 1, column: 1 },
                columns: vec![Column::plain("$row", DataType::Boolean, true)],
                origins: vec![Origin::Physical],
                watermark: None,
                primary_key: Vec::new(),
                connector: weir_connector_kinds::single_row(),
                has_change_rows: false,
                on_conflict: Default::default(),
                late_rows_table: None,
                watermark_limits: Default::default(),
                time_zone: "UTC".to_owned(),
                unusable: None,
                lineage: Default::default(),
                stored: None,
                option_sources: Default::default(),
            })
        });
        Arc::clone(table)
    }
}

impl Binder<'_> {
    /// Returns a relation with one row and no column that a query can reference.
    pub(crate) fn single_row(&self) -> Arc<Rel> {
        let table = self.catalog.single_row();
        let columns = table.columns.clone();
        Arc::new(Rel { kind: Kind::Scan(table), columns })
    }

    pub(crate) fn values(&self, values: &Values, at: Location) -> Result<Arc<Rel>> {
        let mut columns: Vec<Vec<Value>> = Vec::new();
        for row in &values.rows {
            let place = start(row.opening_token.0.span, at);
            let cx = self.uncorrelated_context(Scope::nameless(&[]), place);
            if columns.is_empty() {
                columns = vec![Vec::with_capacity(values.rows.len()); row.content.len()];
            }
            if columns.len() != row.content.len() {
                let message = format!(
                    "a row of VALUES has {}, but the first row has {}",
                    plural(row.content.len(), "value"),
                    columns.len()
                );
                return Err(invalid(place, message));
            }
            for (column, expr) in columns.iter_mut().zip(&row.content) {
                column.push(Context { at: start(expr.span(), place), ..cx }.bind(expr)?);
            }
        }
        let cx = Context::new(Scope::nameless(&[]), at, self.time_zone);
        let mut named = Vec::with_capacity(columns.len());
        for (index, values) in columns.iter_mut().enumerate() {
            let common =
                values.iter().try_fold(DataType::Null, |common, value| self.common_type(&common, &value.data_type));
            let Some(common) = common else {
                let given: Vec<DataType> = values.iter().map(|value| value.data_type.clone()).collect();
                let message = format!("column {} of VALUES has incompatible types: {}", index + 1, types::list(&given));
                return Err(invalid(at, message).with_hint("CAST them to a common type."));
            };
            // A single NULL stays untyped and takes the type of its target column. Several NULLs become STRING.
            let common = if common == DataType::Null && values.len() > 1 { DataType::Utf8 } else { common };
            let lossy_type = common_lossy_type(values.iter().map(|value| (&value.data_type, value.lossy_type)), at)?;
            let cast = std::mem::take(values).into_iter().map(|value| cx.cast(value, &common));
            *values = cast.collect::<Result<_>>()?;
            let nullable = values.iter().any(|value| value.nullable);
            let name = match self.rules.dialect() {
                Dialect::Flink => format!("EXPR${index}"),
                Dialect::Postgres => format!("column{}", index + 1),
            };
            named.push(Column { at: Some(at), lossy_type, ..Column::plain(name, common, nullable) });
        }
        let input = self.single_row();
        if let [_] = values.rows.as_slice() {
            let exprs = columns.into_iter().filter_map(|column| column.into_iter().next()).map(|value| value.expr);
            let exprs = exprs.collect();
            return Ok(Arc::new(Rel { kind: Kind::Calc { input, predicate: None, exprs }, columns: named }));
        }
        let function = |name: &str| weir_functions::registry().function(name).map_err(internal);
        let row = function("$row")?;
        let array = function("$array")?;
        let mut columns: Vec<_> = columns.into_iter().map(Vec::into_iter).collect();
        let rows = values.rows.iter().map(|_| {
            let values = columns.iter_mut().filter_map(Iterator::next).map(|value| value.expr);
            row.call(values.collect())
        });
        let rows: Vec<_> = rows.collect();
        // The fields of a row constructor are always typed as nullable.
        let as_field = |column: Column| Column { nullable: true, is_listed_without_null: !column.nullable, ..column };
        let found = named.into_iter().map(as_field).collect();
        Ok(rows_of(input, array.call(rows), found))
    }
}
