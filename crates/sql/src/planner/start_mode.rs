//! Applies the `START_MODE` of a materialized table to the sources that its query reads.

use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::prelude::Expr;
use sqlparser::ast;
use sqlparser::tokenizer::Location;
use weir_types::Result;
use weir_types::materialized::TableChangelog;

use super::Planner;
use crate::bind::{Context, Scope};
use crate::error::{invalid, unsupported};
use crate::relations::simplify::simplify;
use crate::relations::{Rel, Table};
use crate::syntax::start_mode::StartPoint;

impl Planner<'_> {
    /// Returns a relation whose unbounded sources start at `point`. Bounded and materialized tables are read in full.
    pub(super) fn starting_at(&self, rel: &Arc<Rel>, point: &StartPoint, at: Location) -> Result<Arc<Rel>> {
        let time_ms = match point {
            StartPoint::Now => None,
            StartPoint::Millis(time_ms) => Some(*time_ms),
            StartPoint::Time(time) => Some(self.start_time_ms(time, at)?),
        };
        let started = rel.with_scans(&mut |table, columns| {
            let is_materialized = table.stored.is_some() || TableChangelog::table_of(&table.connector).is_some();
            if is_materialized || table.kind().is_bounded(&table.connector) {
                return Ok(None);
            }
            let Some(connector) = table.kind().starting_at(&table.connector, time_ms) else {
                let what = format!("this START_MODE for table {}, whose connector is '{}',", table.name, table.kind());
                return Err(unsupported(at, what, "Omit START_MODE, and filter the rows by their time."));
            };
            Ok(Some(self.catalog.scan_of_variant(Table { connector, ..table.clone() }, columns)))
        })?;
        if Arc::ptr_eq(rel, &started) {
            return Err(invalid(at, "START_MODE has no effect, because the query reads no stream directly")
                .with_hint("Omit it, or put it on the materialized table that reads the stream."));
        }
        Ok(started)
    }

    fn start_time_ms(&self, time: &ast::Expr, at: Location) -> Result<u64> {
        let cx = Context::new(Scope::nameless(&[]), at, self.time_zone());
        let value = cx.bind(time)?;
        if matches!(value.data_type, DataType::Timestamp(..)) && !value.expr.is_volatile() {
            let instant = cx.cast(value, &DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())))?;
            if let Expr::Literal(ScalarValue::TimestampMillisecond(Some(time_ms), _), _) = simplify(instant.expr, &[])?
            {
                return Ok(u64::try_from(time_ms).unwrap_or(0));
            }
        }
        Err(invalid(at, "FROM_TIMESTAMP needs a constant time")
            .with_hint("Write FROM_TIMESTAMP(TIMESTAMP '2027-01-01 00:00:00')."))
    }
}
