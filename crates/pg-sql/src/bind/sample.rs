//! Binds `TABLESAMPLE`. A table has no pages, so `SYSTEM` chooses single rows, as `BERNOULLI` does.

use sqlparser::ast::{TableSample, TableSampleKind, TableSampleMethod, TableSampleQuantity};
use weir_pg_types::{Error, Result, Type};

use super::from::Source;
use super::{Binder, build, intrinsics};

impl Binder<'_> {
    /// Keeps each row of a table with the probability that the clause gives.
    pub(super) fn sample(&mut self, table: Source, clause: &TableSampleKind) -> Result<Source> {
        let unsupported = || {
            Error::unsupported("this form of TABLESAMPLE").with_hint(
                "Write TABLESAMPLE BERNOULLI (percentage). For a repeatable sample, filter by md5 of the key.",
            )
        };
        let (TableSampleKind::BeforeTableAlias(clause) | TableSampleKind::AfterTableAlias(clause)) = clause;
        let TableSample {
            name: Some(TableSampleMethod::Bernoulli | TableSampleMethod::System),
            quantity: Some(TableSampleQuantity { parenthesized: true, value, unit: None }),
            seed: None,
            offset: None,
            ..
        } = &**clause
        else {
            return Err(unsupported());
        };
        let percentage = self.expr(value)?;
        let references = percentage.references();
        if references.is_volatile || !references.columns.is_empty() {
            return Err(unsupported());
        }
        let percentage = self.require(percentage, &Type::FLOAT4, "TABLESAMPLE")?;
        let probability = build::call(intrinsics::sample_probability(), vec![percentage], Type::FLOAT8);
        let draw = self.builtin("random", Vec::new())?;
        let is_chosen = self.operator("<", draw, probability)?;
        Ok(Source { relation: build::filter(table.relation, is_chosen), ..table })
    }
}
